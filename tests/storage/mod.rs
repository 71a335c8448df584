//! What the disk keeps through kills, damage and lack of room.

pub mod damage;
pub mod durability;
pub mod full_disk;
pub mod kills;
