//! The host's side of Firmata 2.5: requests to a board, and its reports.

/// Longest system-exclusive message from a Firmata board; an Arduino Mega's longest has some 700 bytes. Longer ones are noise.
pub const SYSEX_BYTES_MAX: usize = 4_096;

const START_SYSEX: u8 = 0xf0;
const END_SYSEX: u8 = 0xf7;
const VERSION: u8 = 0xf9;
/// The end of a pin's capabilities, or a pin without an analog channel.
const NONE: u8 = 0x7f;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Mode {
    Input = 0,
    Output = 1,
    Analog = 2,
    Servo = 4,
    PullUp = 11,
}

/// Pins are below 128, ports and channels below 16.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Request {
    Version,
    Capabilities,
    AnalogMapping,
    Mode {
        pin: u8,
        mode: Mode,
    },
    Digital {
        pin: u8,
        is_high: bool,
    },
    /// A servo's pulse in microseconds.
    Analog {
        pin: u8,
        value: u16,
    },
    /// Asks for the levels of eight pins, now and at each change.
    ReportPort(u8),
    ReportChannel(u8),
}

impl Request {
    pub fn encode(self) -> Vec<u8> {
        let low = |value: u16| (value & 0x7f) as u8;
        match self {
            Self::Version => vec![VERSION],
            Self::Capabilities => vec![START_SYSEX, 0x6b, END_SYSEX],
            Self::AnalogMapping => vec![START_SYSEX, 0x69, END_SYSEX],
            Self::Mode { pin, mode } => vec![0xf4, pin, mode as u8],
            Self::Digital { pin, is_high } => vec![0xf5, pin, is_high.into()],
            Self::Analog { pin, value } => {
                vec![
                    START_SYSEX,
                    0x6f,
                    pin,
                    low(value),
                    low(value >> 7),
                    low(value >> 14),
                    END_SYSEX,
                ]
            }
            Self::ReportPort(port) => vec![0xd0 | port, 1],
            Self::ReportChannel(channel) => vec![0xc0 | channel, 1],
        }
    }
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Report {
    Version {
        major: u8,
        minor: u8,
    },
    /// The firmware's name, which a board sends after a reset.
    Firmware,
    /// For each pin, its modes with their resolution in bits.
    Capabilities(Vec<Vec<[u8; 2]>>),
    /// For each pin, its analog channel.
    AnalogMapping(Vec<Option<u8>>),
    Port {
        port: u8,
        levels: u8,
    },
    Analog {
        channel: u8,
        value: u16,
    },
}

/// A decoder that resumes at the next command byte after noise.
#[derive(Debug, Default)]
pub struct Decoder {
    message: Vec<u8>,
}

impl Decoder {
    /// Returns the report that this byte completes.
    pub fn push(&mut self, byte: u8) -> Option<Report> {
        if byte == END_SYSEX {
            return sysex(&std::mem::take(&mut self.message));
        }
        if byte >= 0x80 || self.message.len() == SYSEX_BYTES_MAX {
            self.message.clear();
        }
        self.message.push(byte);
        match self.message[..] {
            [VERSION, major, minor] => Some(Report::Version { major, minor }),
            [command @ 0x90..=0x9f, low, high @ (0 | 1)] => {
                Some(Report::Port { port: command & 0x0f, levels: low | high << 7 })
            }
            [command @ 0xe0..=0xef, low, high] => {
                let value = u16::from(low) | u16::from(high) << 7;
                Some(Report::Analog { channel: command & 0x0f, value })
            }
            _ => None,
        }
    }
}

fn sysex(message: &[u8]) -> Option<Report> {
    match message {
        [START_SYSEX, 0x79, ..] => Some(Report::Firmware),
        [START_SYSEX, 0x6a, pins @ ..] => {
            Some(Report::AnalogMapping(pins.iter().map(|&n| (n != NONE).then_some(n)).collect()))
        }
        [START_SYSEX, 0x6c, pins @ .., NONE] => {
            let pins = pins.split(|byte| *byte == NONE);
            Some(Report::Capabilities(pins.map(|modes| modes.as_chunks().0.to_vec()).collect()))
        }
        _ => None,
    }
}
