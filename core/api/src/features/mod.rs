//! The routes of the node's features, and of devices.

use crate::Group;

pub const GROUPS: &[Group] = &[];
