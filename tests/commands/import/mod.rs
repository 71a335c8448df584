//! `outpost import mosquitto`: the command, and its results beside a running Mosquitto.

mod command;
mod decisions;
mod probe;
mod warnings;
