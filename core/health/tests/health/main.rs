//! Stories of devices under a virtual clock.

mod devices;
mod hostile;
mod leaves;
mod node;
mod nodes;
mod restarts;
mod tree;
