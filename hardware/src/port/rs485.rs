//! The kernel's RS-485 mode. Polarity, delays and termination stay as the board's device tree has set them.
//!
//! `serial2` hides those settings while the mode is off, which is how most boards start.

use std::io;
use std::os::fd::{AsRawFd as _, BorrowedFd};

const ENABLED: u32 = 1 << 0;
const RTS_ON_SEND: u32 = 1 << 1;
const RTS_AFTER_SEND: u32 = 1 << 2;

/// `struct serial_rs485` of `linux/serial.h`.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
#[repr(C)]
struct Settings {
    flags: u32,
    /// The delays before and after sending, addresses and padding.
    rest: [u32; 7],
}

#[allow(unsafe_code, reason = "no crate has a safe form that keeps the settings")]
pub(super) fn enable(port: BorrowedFd<'_>) -> io::Result<()> {
    let call = |request, settings: &mut Settings| {
        // SAFETY: both requests read or write one `serial_rs485`, and the descriptor is open.
        let result =
            unsafe { libc::ioctl(port.as_raw_fd(), request, std::ptr::from_mut(settings)) };
        if result < 0 { Err(io::Error::last_os_error()) } else { Ok(()) }
    };
    let mut board = Settings::default();
    call(libc::TIOCGRS485, &mut board)?;
    enabled(board).map_or(Ok(()), |mut settings| call(libc::TIOCSRS485, &mut settings))
}

/// `None`: the board has enabled the mode. Some drivers reject any change.
fn enabled(board: Settings) -> Option<Settings> {
    let polarity = if board.flags & (RTS_ON_SEND | RTS_AFTER_SEND) == 0 { RTS_ON_SEND } else { 0 };
    (board.flags & ENABLED == 0)
        .then_some(Settings { flags: board.flags | ENABLED | polarity, ..board })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_polarity_delays_and_termination_of_the_board_stay() {
        const TERMINATE_BUS: u32 = 1 << 5;
        let board = Settings { flags: RTS_AFTER_SEND | TERMINATE_BUS, rest: [2, 5, 0, 0, 0, 0, 0] };
        let on = Settings { flags: board.flags | ENABLED, ..board };
        assert_eq!(enabled(board), Some(on));
        assert_eq!(enabled(on), None);
        assert_eq!(enabled(Settings::default()).unwrap().flags, ENABLED | RTS_ON_SEND);
        assert_eq!(size_of::<Settings>(), 32);
    }
}
