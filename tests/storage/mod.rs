//! What the disk keeps through kills, damage and lack of room.

pub mod backups;
pub mod damage;
pub mod durability;
pub mod file_modes;
pub mod full_disk;
pub mod kills;
pub mod wear;
