//! A named value in a unit's tables, and the arithmetic between its words and the value.
//!
//! Reading applies mask, shift, base, scale, offset and labels in this order. Writing goes backwards.

use std::fmt;
use std::time::Duration;

use crate::pdu::Table;

#[derive(Debug, Clone, PartialEq)]
pub enum Value {
    Bool(bool),
    /// Wide enough for both `u64` and `i64`.
    Integer(i128),
    Float(f64),
    Text(String),
}

impl fmt::Display for Value {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Bool(value) => value.fmt(f),
            Self::Integer(value) => value.fmt(f),
            Self::Float(value) => value.fmt(f),
            Self::Text(value) => value.fmt(f),
        }
    }
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Kind {
    Bool,
    Integer,
    Float,
    Text,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Format {
    /// A bit of a register, 0 being the lowest. Coils and discrete inputs are bit 0.
    Bit(u8),
    U16,
    I16,
    U32,
    I32,
    U64,
    I64,
    F32,
    F64,
    /// A text in this many registers, padded with NUL.
    Text(u16),
}

impl Format {
    pub fn words(self) -> u16 {
        match self {
            Self::Bit(_) | Self::U16 | Self::I16 => 1,
            Self::U32 | Self::I32 | Self::F32 => 2,
            Self::U64 | Self::I64 | Self::F64 => 4,
            Self::Text(words) => words,
        }
    }

    pub fn is_integer(self) -> bool {
        self.is_signed() || matches!(self, Self::U16 | Self::U32 | Self::U64)
    }

    pub fn is_number(self) -> bool {
        !matches!(self, Self::Bit(_) | Self::Text(_))
    }

    pub fn bits(self) -> u32 {
        u32::from(self.words()) * 16
    }

    fn is_signed(self) -> bool {
        matches!(self, Self::I16 | Self::I32 | Self::I64)
    }

    /// The number in the lowest bits of `raw`.
    fn wrap(self, raw: i128) -> i128 {
        let unused = 128 - self.bits();
        if self.is_signed() { raw << unused >> unused } else { raw & ((1 << self.bits()) - 1) }
    }
}

#[derive(Debug, Clone, PartialEq)]
pub struct Register {
    pub name: String,
    pub table: Table,
    /// Counted from 0, as on the wire.
    pub address: u16,
    pub format: Format,
    pub byte_swap: bool,
    pub word_swap: bool,
    pub mask: Option<u64>,
    /// To the right, or to the left if negative.
    pub shift: i8,
    /// The value is `base` to the power of the number.
    pub base: Option<f64>,
    pub scale: f64,
    pub offset: f64,
    /// The lowest value that may be written.
    pub minimum: Option<f64>,
    pub maximum: Option<f64>,
    /// Values as text, each with its label.
    pub labels: Vec<(String, String)>,
    /// The only valid value, as text.
    pub assertion: Option<String>,
    pub readable: bool,
    pub writable: bool,
    /// Writes with function 15 or 16, where 5 or 6 would do.
    pub write_multiple: bool,
    pub interval: Duration,
}

/// The words of a write. The bits in `kept` belong to other values, and are read first.
#[derive(Debug, Clone, PartialEq)]
pub(crate) struct Patch {
    pub words: Vec<u16>,
    pub kept: Option<Vec<u16>>,
}

impl Register {
    /// A plain register that is read each second.
    pub fn new(name: &str, table: Table, address: u16, format: Format) -> Self {
        Self {
            name: name.to_owned(),
            table,
            address,
            format,
            byte_swap: false,
            word_swap: false,
            mask: None,
            shift: 0,
            base: None,
            scale: 1.0,
            offset: 0.0,
            minimum: None,
            maximum: None,
            labels: Vec::new(),
            assertion: None,
            readable: true,
            writable: false,
            write_multiple: false,
            interval: Duration::from_secs(1),
        }
    }

    /// Returns the first unusable field, with the reason. The other methods rely on this check.
    pub fn check(&self) -> Result<(), (&'static str, &'static str)> {
        let (format, in_bits) = (self.format, self.table.holds_bits());
        let is_usable_base = |base: f64| base > 0.0 && base.ln().is_normal();
        Err(match format {
            Format::Text(0 | 124..) => ("length", "a text has 1 to 123 registers"),
            Format::Text(_) if in_bits => ("type", "a text needs holding or input registers"),
            Format::Bit(1..) if in_bits => {
                ("bit", "a coil or discrete input is one bit; give its own address")
            }
            Format::Bit(16..) => ("bit", "a register has the bits 0 to 15"),
            _ if self.end() > 1 << 16 => {
                ("address", "the value must end at address 65535 or below")
            }
            _ if self.writable && !self.table.is_writable() => {
                ("writable", "only coils and holding registers can be written")
            }
            _ if self.writable && in_bits && format.is_number() => {
                ("writable", "coils can only be written as booleans")
            }
            _ if self.mask.is_some_and(|mask| {
                !format.is_integer() || mask == 0 || u128::from(mask) >> format.bits() != 0
            }) =>
            {
                ("mask", "a mask needs an integer type, and must select bits of that type")
            }
            _ if self.shift != 0
                && (!format.is_integer()
                    || u32::from(self.shift.unsigned_abs()) >= format.bits()) =>
            {
                ("shift", "a shift needs an integer type, and must be less than its width")
            }
            _ if !self.scale.is_normal() => ("scale", "give a finite number other than 0"),
            _ if !self.offset.is_finite() => ("offset", "give a finite number"),
            _ if !self.base.is_none_or(is_usable_base) => {
                ("base", "give a positive number other than 1")
            }
            _ if !format.is_number() && self.is_scaled() => {
                ("type", "scale and offset need a numeric type")
            }
            _ if self.minimum.zip(self.maximum).is_some_and(|(low, high)| low > high) => {
                ("minimum", "it must not exceed the maximum")
            }
            _ => return Ok(()),
        })
    }

    /// The type of all values of this register.
    pub fn kind(&self) -> Kind {
        match self.format {
            _ if !self.labels.is_empty() => Kind::Text,
            Format::Bit(_) => Kind::Bool,
            Format::Text(_) => Kind::Text,
            _ if self.is_whole() => Kind::Integer,
            _ => Kind::Float,
        }
    }

    /// The lowest and the highest value of an integer register, after mask and scaling.
    pub fn range(&self) -> Option<(f64, f64)> {
        let ends = match self.format {
            _ if !self.format.is_integer() || self.shift < 0 => return None,
            format if format.is_signed() => {
                [1 << (format.bits() - 1), u64::MAX >> (65 - format.bits())]
            }
            _ => [0, u64::MAX],
        };
        match ends.map(|raw| self.scaled(self.field(raw) as f64)) {
            [Ok(Value::Float(a)), Ok(Value::Float(b))] => Some((a.min(b), a.max(b))),
            _ => None,
        }
    }

    /// The number of addresses that the value takes.
    pub fn count(&self) -> u16 {
        let is_packed = self.table.holds_bits() && self.format.is_number();
        self.format.words() * if is_packed { 16 } else { 1 }
    }

    pub(crate) fn end(&self) -> u32 {
        u32::from(self.address) + u32::from(self.count())
    }

    /// The value of [`Self::count`] words.
    pub fn decode(&self, words: &[u16]) -> Result<Value, String> {
        let value = self.unlabelled(words)?;
        if let Some(expected) = self.assertion.as_ref().filter(|text| !is_spelling(text, &value)) {
            return Err(format!(
                "the value {:?} fails the assertion {expected:?}",
                value.to_string()
            ));
        }
        if self.labels.is_empty() {
            return Ok(value);
        }
        let label = self.labels.iter().find(|(text, _)| is_spelling(text, &value));
        Ok(Value::Text(label.map_or_else(|| value.to_string(), |(_, label)| label.clone())))
    }

    /// The words for a value or label. A value that the register cannot hold is rejected, never cut.
    pub(crate) fn encode(&self, text: &str) -> Result<Patch, String> {
        if !self.writable {
            return Err("the register is read-only".to_owned());
        }
        let text = self.labels.iter().find(|(_, label)| label == text).map_or(text, |(key, _)| key);
        let (raw, mask) = match self.format {
            Format::Text(words) => return self.encode_text(text, words.into()),
            Format::Bit(_) if self.table.holds_bits() => {
                return Ok(Patch { words: vec![parse_bool(text)?.into()], kept: None });
            }
            Format::Bit(bit) => (u64::from(parse_bool(text)?) << bit, Some(1 << bit)),
            _ => (self.encode_number(text)?, self.written_bits()),
        };
        let words = |raw: u64| {
            self.swapped((0..self.format.words()).rev().map(|n| (raw >> (n * 16)) as u16).collect())
        };
        Ok(Patch { words: words(raw), kept: mask.map(|mask| words(!mask)) })
    }

    fn unlabelled(&self, words: &[u16]) -> Result<Value, String> {
        let words = match (self.table.holds_bits(), self.format) {
            (true, Format::Bit(_)) => return Ok(Value::Bool(words == [1])),
            (true, _) => self.swapped(words.chunks(16).map(pack).collect()),
            (false, _) => self.swapped(words.to_vec()),
        };
        let raw = words.iter().fold(0, |raw, word| raw << 16 | u64::from(*word));
        match self.format {
            Format::Bit(bit) => Ok(Value::Bool(raw >> bit & 1 == 1)),
            Format::Text(_) => {
                let bytes: Vec<u8> = words.iter().flat_map(|word| word.to_be_bytes()).collect();
                Ok(Value::Text(String::from_utf8_lossy(&bytes).trim_matches('\0').to_owned()))
            }
            // A cast would turn 230.1 into 230.10000610351562.
            Format::F32 => {
                self.scaled(f32::from_bits(raw as u32).to_string().parse().unwrap_or(f64::NAN))
            }
            Format::F64 => self.scaled(f64::from_bits(raw)),
            _ if self.is_whole() => {
                Ok(Value::Integer(self.field(raw) * self.scale as i128 + self.offset as i128))
            }
            _ => self.scaled(self.field(raw) as f64),
        }
    }

    fn swapped(&self, mut words: Vec<u16>) -> Vec<u16> {
        if self.byte_swap {
            words.iter_mut().for_each(|word| *word = word.swap_bytes());
        }
        if self.word_swap && self.format.is_number() {
            words.reverse();
        }
        words
    }

    fn field(&self, raw: u64) -> i128 {
        let masked = self.format.wrap((raw & self.mask.unwrap_or(u64::MAX)).into());
        self.format.wrap(shift_right(masked, self.shift))
    }

    fn scaled(&self, number: f64) -> Result<Value, String> {
        let product = self.base.map_or(number, |base| base.powf(number)) * self.scale;
        let value = product + self.offset;
        if !value.is_finite() {
            return Err(format!("the value is {value}; check the type and the order of words"));
        }
        // 15 digits of the larger term: 401 × 0.1 − 40 is 0.1, and not 0.10000000000000142.
        let decimals = 14.0 - product.abs().max(self.offset.abs()).log10().floor();
        if !self.is_scaled() || !(0.0..=22.0).contains(&decimals) {
            return Ok(Value::Float(value));
        }
        let power = 10_u128.pow(decimals as u32) as f64;
        Ok(Value::Float((value * power).round() / power))
    }

    fn is_scaled(&self) -> bool {
        (self.base, self.scale, self.offset) != (None, 1.0, 0.0)
    }

    fn is_whole(&self) -> bool {
        let is_whole = |number: f64| number.fract() == 0.0 && number.abs() < 1e15;
        self.format.is_integer()
            && self.base.is_none()
            && is_whole(self.scale)
            && is_whole(self.offset)
    }

    fn written_bits(&self) -> Option<u64> {
        let above_shift = u64::MAX << self.shift.max(0);
        (self.mask.is_some() || self.shift > 0).then(|| self.mask.unwrap_or(u64::MAX) & above_shift)
    }

    fn encode_number(&self, text: &str) -> Result<u64, String> {
        let value = text.parse().ok().filter(|value: &f64| value.is_finite());
        let value = value.ok_or_else(|| format!("{text:?} is neither a number nor a label"))?;
        if let Some(minimum) = self.minimum.filter(|minimum| value < *minimum) {
            return Err(format!("{text} is below the minimum {minimum}"));
        }
        if let Some(maximum) = self.maximum.filter(|maximum| value > *maximum) {
            return Err(format!("{text} is above the maximum {maximum}"));
        }
        let product = (value - self.offset) / self.scale;
        let number = self.base.map_or(product, |base| product.log(base));
        let raw = match self.format {
            _ if !number.is_finite() => None,
            Format::F32 => (number as f32).is_finite().then(|| (number as f32).to_bits().into()),
            Format::F64 => Some(number.to_bits()),
            _ => {
                let exact = text.parse().ok().filter(|_| !self.is_scaled());
                let field = exact.or_else(|| self.round_within_limits(number));
                let field =
                    field.ok_or_else(|| format!("no value near {text} is within the limits"))?;
                let raw = shift_right(field, -self.shift) as u64 & self.mask.unwrap_or(u64::MAX);
                (self.field(raw) == field).then_some(raw)
            }
        };
        raw.ok_or_else(|| format!("{text} does not fit the register"))
    }

    /// The nearest field, or the other neighbour when the nearest one's value crosses a limit.
    fn round_within_limits(&self, number: f64) -> Option<i128> {
        let limits = self.minimum.unwrap_or(f64::MIN)..=self.maximum.unwrap_or(f64::MAX);
        [number.round(), number.floor(), number.ceil()]
            .into_iter()
            .find(|field| matches!(self.scaled(*field), Ok(Value::Float(value)) if limits.contains(&value)))
            .map(|field| field as i128)
    }

    fn encode_text(&self, text: &str, words: usize) -> Result<Patch, String> {
        if text.len() > words * 2 {
            return Err(format!(
                "the text has {} bytes, and the register holds {}",
                text.len(),
                words * 2
            ));
        }
        let byte = |at: usize| text.as_bytes().get(at).copied().unwrap_or(0);
        let words = (0..words).map(|n| u16::from_be_bytes([byte(n * 2), byte(n * 2 + 1)]));
        Ok(Patch { words: self.swapped(words.collect()), kept: None })
    }
}

/// Sixteen coils as the word that their two bytes form on the wire.
fn pack(bits: &[u16]) -> u16 {
    bits.iter().rev().fold(0_u16, |word, bit| word << 1 | bit).swap_bytes()
}

fn shift_right(number: i128, bits: i8) -> i128 {
    if bits < 0 { number << -bits } else { number >> bits }
}

fn is_spelling(text: &str, value: &Value) -> bool {
    match value {
        Value::Bool(value) => text.parse() == Ok(*value),
        Value::Integer(value) => text.parse() == Ok(*value),
        Value::Float(value) => text.parse() == Ok(*value),
        Value::Text(value) => text == value,
    }
}

fn parse_bool(text: &str) -> Result<bool, String> {
    match text.to_ascii_lowercase().as_str() {
        "true" | "on" | "1" => Ok(true),
        "false" | "off" | "0" => Ok(false),
        _ => Err(format!("{text:?} is neither true, false nor a label")),
    }
}

#[cfg(test)]
mod tests;
