//! The splitting of a byte stream into lines.

/// Longest line from a serial device. A longer line counts in the device's resource `discarded`.
pub const SERIAL_LINE_BYTES_MAX: usize = 1_024;

const STX: u8 = 0x02;
const ETX: u8 = 0x03;

/// A checksum after ETX has up to this many characters.
const CHECKSUM_BYTES: usize = 4;

/// The reason why bytes are no line.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
pub enum Discarded {
    #[error(
        "a line exceeds {SERIAL_LINE_BYTES_MAX} bytes (SERIAL_LINE_BYTES_MAX); check the baud rate"
    )]
    TooLong,
    #[error(
        "the beginning of the line may be missing; see settings.keep_first_line and settings.pause_ms"
    )]
    NoBeginning,
    #[error(
        "the line has no end; if the device ends its messages with a pause, set settings.end = \"pause\""
    )]
    NoEnd,
}

/// The place of the checksum in frames that begin with STX.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub enum Checksum {
    /// It is recognized by its place and its value.
    #[default]
    Auto,
    /// There is none, so short lines of digits are values.
    None,
    /// A frame has one line. All bytes from the end of that line to the next STX are dropped.
    AfterLine,
}

#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
enum Place {
    #[default]
    Line,
    /// In a line whose beginning may be missing.
    Piece,
    /// In a line that has been reported as too long.
    Overflow,
    /// After STX.
    Frame,
    /// After the ETX of a frame.
    Trailer,
    /// After the line end that has followed that ETX.
    AfterFrame,
    /// After the line of a frame, with [`Checksum::AfterLine`].
    Rest,
}

/// A splitter for lines that end in CR, LF or both. Empty lines are skipped.
#[derive(Debug, Default)]
pub struct Lines {
    line: Vec<u8>,
    place: Place,
    has_frames: bool,
    checksum: Checksum,
    /// With [`Checksum::None`]: text that ends in ETX without an STX has lost its beginning.
    has_had_stx: bool,
    /// The bytes since the ETX of a frame. `None` after a pause.
    after_etx: Option<usize>,
    /// The length of the device's checksums, if they are binary. A byte of such a checksum can equal CR, LF, STX or ETX.
    binary_checksum_bytes: usize,
    /// The frame's bytes so far, and those of them before its open line.
    sums: (Sums, Option<Sums>),
    /// A frame has ended with two digits on a line of their own, and they were not its checksum.
    ends_with_digits: bool,
    /// A line that is no checksum has followed a frame, so the device has no checksum on that line.
    has_line_after_frame: bool,
}

/// The usual checksums of one byte.
#[derive(Debug, Clone, Copy, Default)]
struct Sums {
    xor: u8,
    sum: u8,
    /// The same without line ends.
    text_xor: u8,
    text_sum: u8,
}

impl Lines {
    /// A splitter that also takes the text between STX and ETX. `is_at_start`: the device is not in the middle of a line.
    pub fn with_frames(is_at_start: bool) -> Self {
        let place = if is_at_start { Place::Line } else { Place::Piece };
        Self { place, has_frames: true, ..Self::default() }
    }

    #[must_use]
    pub fn with_checksum(self, checksum: Checksum) -> Self {
        Self { checksum, ..self }
    }

    /// Returns the line that this byte completes.
    pub fn push(&mut self, byte: u8) -> Result<Option<Vec<u8>>, Discarded> {
        match (self.checksum, self.place, byte) {
            (Checksum::AfterLine, Place::Frame, b'\r' | b'\n' | ETX) => {
                return self.end(Place::Rest);
            }
            (_, Place::Rest, _) if byte != STX => return Ok(None),
            (Checksum::None, _, STX) => self.has_had_stx = true,
            (Checksum::None, place, ETX) => {
                if place == Place::Line && self.has_had_stx {
                    self.place = Place::Piece;
                }
                return self.end(Place::Line);
            }
            _ => {}
        }
        if matches!(byte, b'\r' | b'\n' | STX | ETX) {
            self.drop_checksum();
        }
        self.after_etx = self.after_etx.map(|bytes| bytes.saturating_add(1));
        self.follow_frame(byte);
        match byte {
            // The frame goes on until ETX, which a checksum may follow.
            b'\r' | b'\n' if self.place == Place::Frame => self.end(Place::Frame),
            b'\r' | b'\n'
                if self.line.is_empty()
                    && matches!(self.place, Place::Trailer | Place::AfterFrame) =>
            {
                self.end(Place::AfterFrame)
            }
            b'\r' | b'\n' => self.end(Place::Line),
            ETX if self.has_frames && self.place == Place::Frame => {
                let is_of_checksum = |bytes: &usize| *bytes <= self.binary_checksum_bytes;
                self.after_etx = self.after_etx.filter(is_of_checksum).or(Some(0));
                self.end(Place::Trailer)
            }
            ETX if self.has_frames => self.end(Place::Line),
            STX if self.has_frames => match self.end(Place::Frame)? {
                Some(before) if before.len() > CHECKSUM_BYTES => Err(Discarded::NoEnd),
                _ => Ok(None),
            },
            // Padding, or a device that is switched on.
            0 if self.has_frames && self.line.is_empty() => Ok(None),
            _ if self.place == Place::Overflow => Ok(None),
            _ if self.line.len() == SERIAL_LINE_BYTES_MAX => {
                (self.line, self.place) = (Vec::new(), Place::Overflow);
                Err(Discarded::TooLong)
            }
            _ => {
                self.line.push(byte);
                Ok(None)
            }
        }
    }

    /// Whether a pause would end or discard bytes.
    pub fn is_open(&self) -> bool {
        !self.line.is_empty()
            || matches!(self.place, Place::Trailer | Place::AfterFrame | Place::Overflow)
    }

    /// The device has fallen silent. `ends_line`: the device has no other end for its lines.
    pub fn handle_pause(&mut self, ends_line: bool) -> Result<Option<Vec<u8>>, Discarded> {
        self.drop_checksum();
        self.after_etx = None;
        if ends_line
            || self.line.is_empty()
            || (self.place == Place::AfterFrame && is_hex_checksum(&self.line))
            || matches!(self.place, Place::Trailer | Place::Overflow)
        {
            return self.end(Place::Line);
        }
        // The next bytes may be the rest of this line, unless the line is a glitch.
        let is_glitch = self.line.iter().all(|byte| *byte == 0xff);
        (self.line, self.place) = (Vec::new(), if is_glitch { Place::Line } else { Place::Piece });
        Err(Discarded::NoEnd)
    }

    /// Drops a checksum that stands between a line end and ETX. Only its value tells it from a short line.
    fn follow_frame(&mut self, byte: u8) {
        match (byte, self.sums.1) {
            (STX, _) => self.sums = Default::default(),
            (ETX, Some(before))
                if self.place == Place::Frame
                    && self.line.len() == 2
                    && is_hex_checksum(&self.line) =>
            {
                let digits = String::from_utf8_lossy(&self.line);
                self.ends_with_digits |=
                    !u8::from_str_radix(&digits, 16).is_ok_and(|value| before.fit(value));
                if !self.ends_with_digits {
                    self.line.clear();
                }
            }
            (b'\r' | b'\n', _) => {
                self.sums.0.add(byte);
                self.sums.1 = Some(self.sums.0);
            }
            _ => self.sums.0.add(byte),
        }
    }

    /// The open line ends here. It is no line if it lies within the checksum of the last frame.
    fn drop_checksum(&mut self) {
        let Some(bytes @ ..=CHECKSUM_BYTES) = self.after_etx else { return };
        if self.place == Place::Trailer && !self.line.iter().all(u8::is_ascii_graphic) {
            self.binary_checksum_bytes = self.binary_checksum_bytes.max(bytes);
        }
        if bytes <= self.binary_checksum_bytes {
            self.line.clear();
        }
    }

    fn end(&mut self, next: Place) -> Result<Option<Vec<u8>>, Discarded> {
        let line = std::mem::take(&mut self.line);
        match std::mem::replace(&mut self.place, next) {
            _ if line.is_empty() => Ok(None),
            Place::AfterFrame if is_hex_checksum(&line) && !self.has_line_after_frame => Ok(None),
            Place::AfterFrame => {
                self.has_line_after_frame = true;
                Ok(Some(line))
            }
            Place::Line | Place::Frame => Ok(Some(line)),
            Place::Trailer if line.len() <= CHECKSUM_BYTES => Ok(None),
            _ => Err(Discarded::NoBeginning),
        }
    }
}

impl Sums {
    fn add(&mut self, byte: u8) {
        (self.xor, self.sum) = (self.xor ^ byte, self.sum.wrapping_add(byte));
        if !matches!(byte, b'\r' | b'\n') {
            (self.text_xor, self.text_sum) =
                (self.text_xor ^ byte, self.text_sum.wrapping_add(byte));
        }
    }

    /// Some devices count STX too.
    fn fit(self, value: u8) -> bool {
        [(self.xor, self.sum), (self.text_xor, self.text_sum)]
            .into_iter()
            .flat_map(|(xor, sum)| {
                [
                    xor,
                    xor ^ STX,
                    sum,
                    sum.wrapping_add(STX),
                    sum.wrapping_neg(),
                    sum.wrapping_add(STX).wrapping_neg(),
                ]
            })
            .any(|one| one == value)
    }
}

/// One or two bytes in hex.
fn is_hex_checksum(line: &[u8]) -> bool {
    matches!(line.len(), 2 | 4) && line.iter().all(u8::is_ascii_hexdigit)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_binary_checksum_is_no_line_whatever_its_bytes() {
        let bytes = [0, STX, ETX, b'\n', b'\r', b'A', 0xff];
        for (first, second) in
            bytes.into_iter().flat_map(|first| bytes.map(|second| (first, second)))
        {
            for (inner, outer, pauses) in
                [("", "", false), ("\r", "", true), ("", "\r\n", false), ("\r\n", "\n", true)]
            {
                let (mut lines, mut found) = (Lines::with_frames(true), Vec::new());
                for checksum in [[0x81, b'x'], [first, second], [first, second]] {
                    let frame =
                        [b"\x027", inner.as_bytes(), &[ETX], &checksum, outer.as_bytes()].concat();
                    found.extend(frame.into_iter().map(|byte| lines.push(byte)));
                    found.extend(pauses.then(|| lines.handle_pause(false)));
                }
                found.retain(|one| *one != Ok(None));
                assert_eq!(
                    found,
                    [(); 3].map(|()| Ok(Some(b"7".to_vec()))),
                    "{first} {second} {inner:?} {outer:?}"
                );
            }
        }
    }

    #[test]
    fn a_checksum_on_a_line_of_its_own_is_no_line_and_a_short_value_is_one() {
        for (stream, expected) in [
            ("\x0212\x03\r\n03\r\n\x0214\x03\r\n05\r\nOK\r\n", "12 14 OK"),
            ("\x0212\r03\x03\x0214\r\n65\x03", "12 14"),
            ("\x0212\r34\x03\x0212\r03\x03", "12 34 12 03"),
            ("\x0212\x03\r\n12.5\r\n34\r\n", "12 12.5 34"),
            ("\x027\x03\r\n980\r\n\x027\x03\r\n1250\r\n", "7 980 7 1250"),
        ] {
            let mut lines = Lines::with_frames(true);
            let found: Vec<_> =
                stream.bytes().filter_map(|byte| lines.push(byte).expect("whole")).collect();
            assert_eq!(String::from_utf8_lossy(&found.join(&b' ')), expected, "{stream:?}");
        }
    }

    #[test]
    fn a_stated_place_of_the_checksum_leaves_no_doubt() {
        let found = |checksum, stream: &[u8]| {
            let mut lines = Lines::with_frames(true).with_checksum(checksum);
            let all: Vec<_> =
                stream.iter().filter_map(|byte| lines.push(*byte).expect("whole")).collect();
            all.join(&b' ')
        };
        for sum in 0..=u8::MAX {
            for (before, after) in
                [("\r", "\n"), ("\r\n", "\x03"), ("\x03\r\n", "\r\n"), ("\r", "")]
            {
                let frame = [b"\x0212.5", before.as_bytes(), &[sum], after.as_bytes()].concat();
                assert_eq!(found(Checksum::AfterLine, &frame.repeat(2)), b"12.5 12.5", "{frame:?}");
            }
        }
        assert_eq!(found(Checksum::None, b"\x0212\r03\x03\r\n75\r\n"), b"12 03 75");
        let mut lines = Lines::with_frames(true).with_checksum(Checksum::None);
        let last =
            b"\x02-125\x0325\x03".iter().map(|byte| lines.push(*byte)).collect::<Vec<_>>().pop();
        assert_eq!(last, Some(Err(Discarded::NoBeginning)));
    }

    #[test]
    fn a_checksum_is_no_line_wherever_the_line_ends_stand() {
        for inner in ["", "\r", "\n", "\r\n"] {
            for outer in ["", "\r", "\n", "\r\n"] {
                let (mut lines, frame) =
                    (Lines::with_frames(true), format!("\x0212.5 kg{inner}\x035A{outer}"));
                let mut found: Vec<_> =
                    frame.repeat(2).bytes().map(|byte| lines.push(byte)).collect();
                found.push(lines.handle_pause(false));
                found.retain(|one| *one != Ok(None));
                assert_eq!(found, [(); 2].map(|()| Ok(Some(b"12.5 kg".to_vec()))), "{frame:?}");
            }
        }
    }
}
