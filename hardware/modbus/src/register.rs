//! A named value in a unit's tables, and the arithmetic between its words and the value.
//!
//! Reading checks the markers for "no value", and applies mask, shift, base, scale, offset and labels in this order. Writing goes backwards.

use std::fmt;
use std::time::Duration;

use crate::pdu::{REGISTERS_MAX, Table};
use crate::spelling::{self, parse_bool, parse_integer};

/// The first words of the cause when a unit itself marks a value as missing.
const NO_VALUE: &str = "the unit has no value";

/// Whether a reading has failed because the unit itself marks its value as missing. A reading has only the text of its cause.
pub fn is_marked_missing(cause: &str) -> bool {
    cause.starts_with(NO_VALUE)
}

/// The exponents that a scale factor can have (SunSpec, type `sunssf`).
const EXPONENTS: std::ops::RangeInclusive<i16> = -10..=10;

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
    /// A text in this many registers. It is written with a padding of NUL.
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

    /// The contents by which makers mark a missing value: the ends of an integer's range, or the largest float.
    pub fn usual_markers(self) -> Vec<u64> {
        match self {
            Self::U16 | Self::U32 | Self::U64 => vec![u64::MAX >> (64 - self.bits())],
            Self::I16 | Self::I32 | Self::I64 => {
                vec![1 << (self.bits() - 1), u64::MAX >> (65 - self.bits())]
            }
            Self::F32 => vec![f32::MIN.to_bits().into(), f32::MAX.to_bits().into()],
            Self::F64 => vec![f64::MIN.to_bits(), f64::MAX.to_bits()],
            Self::Bit(_) | Self::Text(_) => Vec::new(),
        }
    }

    /// The content for a number, which is signed or not as a manual prints it. `None` if the number does not fit.
    pub fn content(self, number: i128) -> Option<u64> {
        let bits = Some(self).filter(|format| format.is_number())?.bits();
        let fits = (-(1_i128 << (bits - 1))..1_i128 << bits).contains(&number);
        fits.then(|| (number & ((1_i128 << bits) - 1)) as u64)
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
    /// One NUL in front of a text is padding, as for EdgeX. Otherwise it ends the text.
    pub skips_first_nul: bool,
    pub mask: Option<u64>,
    /// To the right, or to the left if negative.
    pub shift: i8,
    /// The value is `base` to the power of the number.
    pub base: Option<f64>,
    /// The scale of writes, where it differs from that of readings.
    pub write_scale: Option<f64>,
    pub scale: f64,
    pub offset: f64,
    /// The address of a signed exponent: the scale is multiplied by ten to this power. Both are read in one request.
    pub scale_register: Option<u16>,
    /// The contents that mean "no value", before mask and shift. `None`: the usual ones, where no real value is likely.
    pub no_value: Option<Vec<u64>>,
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
            skips_first_nul: false,
            mask: None,
            shift: 0,
            base: None,
            write_scale: None,
            scale: 1.0,
            offset: 0.0,
            scale_register: None,
            no_value: None,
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
        let format = self.format;
        let in_bits = self.table.holds_bits();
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
            _ if self.scale_register.is_some() && (in_bits || !format.is_number()) => {
                ("scale_register", "it needs a number in holding or input registers")
            }
            _ if !in_bits && self.end() - u32::from(self.start()) > REGISTERS_MAX.into() => (
                "scale_register",
                "it must be within 125 registers of the value, because one request reads both",
            ),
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
            _ if !self.format.is_integer() || self.shift < 0 || self.scale_register.is_some() => {
                return None;
            }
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

    /// The first address that a read of the value needs.
    pub fn start(&self) -> u16 {
        self.address.min(self.scale_register.unwrap_or(u16::MAX))
    }

    /// The address behind the last one that a read of the value needs.
    pub fn end(&self) -> u32 {
        let after_exponent = self.scale_register.map_or(0, |address| u32::from(address) + 1);
        (u32::from(self.address) + u32::from(self.count())).max(after_exponent)
    }

    /// The value in the words of a read that began at `start` and reaches [`Self::end`].
    pub fn decode_from(&self, start: u16, words: &[u16]) -> Result<Value, String> {
        let own = &words[usize::from(self.address - start)..][..self.count().into()];
        match self.scale_register {
            Some(address) => self.with_exponent(words[usize::from(address - start)])?.decode(own),
            None => self.decode(own),
        }
    }

    /// The register with the scale that this content of its scale register gives.
    pub(crate) fn with_exponent(&self, word: u16) -> Result<Self, String> {
        let exponent = if self.byte_swap { word.swap_bytes() } else { word }.cast_signed();
        if exponent == i16::MIN {
            return Err(format!("{NO_VALUE}: its scale factor is the marker 0x8000"));
        }
        if !EXPONENTS.contains(&exponent) {
            return Err("the scale factor is not from -10 to 10; check scale_register".to_owned());
        }
        let power = 10_u64.pow(exponent.unsigned_abs().into()) as f64;
        let scale = if exponent < 0 { self.scale / power } else { self.scale * power };
        Ok(Self { scale, ..self.clone() })
    }

    /// The value of [`Self::count`] words.
    pub fn decode(&self, words: &[u16]) -> Result<Value, String> {
        let value = self.unlabelled(words);
        let label = self
            .labels
            .iter()
            .find(|(text, _)| value.as_ref().is_ok_and(|value| self.is_spelling(text, value)));
        if let Some(marker) = self.marker(words).filter(|_| label.is_none()) {
            return Err(format!("{NO_VALUE}: it sends the marker {marker:#X} (no_value)"));
        }
        let value = value?;
        if let Some(expected) =
            self.assertion.as_ref().filter(|text| !self.is_spelling(text, &value))
        {
            return Err(format!(
                "the value {:?} fails the assertion {expected:?}",
                value.to_string()
            ));
        }
        if self.labels.is_empty() {
            return Ok(value);
        }
        Ok(Value::Text(label.map_or_else(|| value.to_string(), |(_, label)| label.clone())))
    }

    /// The number or bit that a label replaces. `None`: no value has this label, or several have it.
    pub fn labelled(&self, label: &str) -> Option<Value> {
        let mut keys = self.labels.iter().filter(|(_, one)| one == label).map(|(key, _)| key);
        let key = keys.next().filter(|_| keys.next().is_none())?;
        match self.format {
            Format::Bit(_) => parse_bool(key).ok().map(Value::Bool),
            _ => {
                self.integer(key).map(Value::Integer).or_else(|| key.parse().ok().map(Value::Float))
            }
        }
    }

    /// The reading of a register that has taken a value or label. `None`: the value itself is the best guess, because writes have
    /// a scale of their own, the unit has the scale, or the words are no valid reading.
    pub fn reading_of(&self, text: &str) -> Result<Option<Value>, String> {
        if self.scale_register.is_some() {
            return Ok(None);
        }
        let Patch { words, .. } = self.encode(text)?;
        let is_plain = self.write_scale.is_none() && words.len() == usize::from(self.count());
        Ok(is_plain.then(|| self.decode(&words).ok()).flatten())
    }

    /// The words for a value or label. A value that the register cannot hold is rejected, never cut.
    pub(crate) fn encode(&self, text: &str) -> Result<Patch, String> {
        if let Some(scale) = self.write_scale {
            return Self { scale, write_scale: None, ..self.clone() }.encode(text);
        }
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
            _ => {
                let decimal = self.integer(text).map(|number| number.to_string());
                (self.encode_number(decimal.as_deref().unwrap_or(text))?, self.written_bits())
            }
        };
        let words = |raw: u64| {
            self.swapped((0..self.format.words()).rev().map(|n| (raw >> (n * 16)) as u16).collect())
        };
        Ok(Patch { words: words(raw), kept: mask.map(|mask| words(!mask)) })
    }

    /// The content of `words`, if it means "no value".
    fn marker(&self, words: &[u16]) -> Option<u64> {
        if self.table.holds_bits() || !self.format.is_number() {
            return None;
        }
        let raw =
            self.swapped(words.to_vec()).iter().fold(0, |raw, word| raw << 16 | u64::from(*word));
        // A 16-bit counter or converter reaches its ends, and so do flags and settings. SunSpec excludes that.
        let is_measured = self.format.words() > 1 && !self.writable;
        let has_usual =
            (is_measured || self.scale_register.is_some()) && self.written_bits().is_none();
        let is_nan = match self.format {
            Format::F32 => f32::from_bits(raw as u32).is_nan(),
            Format::F64 => f64::from_bits(raw).is_nan(),
            _ => false,
        };
        match &self.no_value {
            Some(markers) => markers.contains(&raw) || (is_nan && !markers.is_empty()),
            None => has_usual && self.format.usual_markers().contains(&raw),
        }
        .then_some(raw)
    }

    /// A whole number. In a signed register `0xFFFF` is -1.
    fn integer(&self, text: &str) -> Option<i128> {
        let number = parse_integer(text)?;
        let is_content = text.parse::<i128>().is_err() && self.format.is_signed();
        Some(if is_content && number >> self.format.bits() == 0 {
            self.format.wrap(number)
        } else {
            number
        })
    }

    fn is_spelling(&self, text: &str, value: &Value) -> bool {
        match value {
            Value::Bool(value) => parse_bool(text) == Ok(*value),
            Value::Integer(value) => self.integer(text) == Some(*value),
            Value::Float(value) => {
                text.parse().ok().or_else(|| self.integer(text).map(|whole| whole as f64))
                    == Some(*value)
            }
            Value::Text(value) => text.trim_end_matches(' ') == value,
        }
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
                Ok(Value::Text(spelling::text(&bytes, self.skips_first_nul)))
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
            && self.scale_register.is_none()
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

#[cfg(test)]
mod tests;
