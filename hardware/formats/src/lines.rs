//! The splitting of a byte stream into lines.

/// Longest line from a serial device. A longer line counts in the device's resource `discarded`.
pub const SERIAL_LINE_BYTES_MAX: usize = 1_024;

#[derive(Debug, PartialEq, Eq, thiserror::Error)]
#[error(
    "a line exceeds {SERIAL_LINE_BYTES_MAX} bytes (SERIAL_LINE_BYTES_MAX); check the baud rate"
)]
pub struct TooLong;

/// A splitter for lines that end in CR, LF or both. Empty lines are skipped.
#[derive(Debug, Default)]
pub struct Lines {
    line: Vec<u8>,
    is_discarding: bool,
}

impl Lines {
    /// Returns the line that this byte completes.
    pub fn push(&mut self, byte: u8) -> Result<Option<Vec<u8>>, TooLong> {
        if matches!(byte, b'\r' | b'\n') {
            let Self { line, is_discarding } = std::mem::take(self);
            return Ok((!is_discarding && !line.is_empty()).then_some(line));
        }
        if self.line.len() == SERIAL_LINE_BYTES_MAX {
            *self = Self { line: Vec::new(), is_discarding: true };
            return Err(TooLong);
        }
        self.line.push(byte);
        Ok(None)
    }
}
