//! A history on a disk in memory, under a virtual clock.

mod bench;
mod dates;
mod disk;
mod failures;
mod held;
mod plots;
mod queries;
mod sizes;
