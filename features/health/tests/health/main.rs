//! Stories of devices under a virtual clock.

mod by_topic;
mod checks;
mod dates;
mod devices;
mod habits;
mod hostile;
mod leaf_alarms;
mod leaves;
mod member_alarms;
mod node;
mod nodes;
mod pauses;
mod restarts;
mod tree;
mod values;
