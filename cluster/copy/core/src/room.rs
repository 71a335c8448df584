//! The room for copies on the disk of a holder. The holder's own messages come first.

/// The holder's own queues stop at a fifth of their disk space, or at 56 MB. Copies must be gone before that.
const FREE_PARTS: u64 = 4;
const FREE_BYTES_MIN: u64 = 80_000_000;

#[derive(Debug, Clone, Copy)]
pub struct Disk {
    pub free_bytes: u64,
    /// The tables of the holder's own store.
    pub own_bytes: u64,
    /// The reserve and the journal of that store.
    pub reserved_bytes: u64,
}

impl Disk {
    /// Whether copies may take so many more bytes. With 0: whether the present copies may stay.
    pub fn has_room_for(self, bytes: u64) -> bool {
        let free = self.free_bytes.saturating_sub(self.reserved_bytes).saturating_sub(bytes);
        free >= (free.saturating_add(self.own_bytes) / FREE_PARTS).max(FREE_BYTES_MIN)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn copies_leave_a_quarter_of_the_space_that_the_holder_could_use() {
        let has_room = |free_mb: u64, own_mb: u64, copy_mb: u64| {
            let [free_bytes, own_bytes, bytes] =
                [free_mb, own_mb, copy_mb].map(|it| it * 1_000_000);
            Disk { free_bytes, own_bytes, reserved_bytes: 20_000_000 }.has_room_for(bytes)
        };
        assert_eq!([has_room(1_020, 3_000, 0), has_room(1_019, 3_000, 0)], [true, false]);
        assert_eq!([has_room(4_020, 3_000, 3_000), has_room(4_020, 3_000, 3_001)], [true, false]);
        assert_eq!([has_room(100, 0, 0), has_room(99, 0, 0)], [true, false]);
    }
}
