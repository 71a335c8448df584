//! Registers without a declaration, as people name and inspect them: tables, types, byte orders and references.

use crate::pdu::{BITS_MAX, REGISTERS_MAX, Request, Table};
use crate::register::{Format, Register};

/// Registers in one write, by the standard.
pub const WRITTEN_REGISTERS_MAX: u16 = 123;

/// The tables by their names in the configuration.
pub const TABLES: [(&str, Table); 4] = [
    ("holding", Table::Holding),
    ("input", Table::Input),
    ("coil", Table::Coil),
    ("discrete", Table::Discrete),
];

/// The numeric types by their names in the configuration.
pub const NUMBERS: [(&str, Format); 8] = [
    ("u16", Format::U16),
    ("i16", Format::I16),
    ("u32", Format::U32),
    ("i32", Format::I32),
    ("f32", Format::F32),
    ("u64", Format::U64),
    ("i64", Format::I64),
    ("f64", Format::F64),
];

/// The orders by the letters of manuals. A is the highest byte of a 32-bit number.
pub const ORDERS: [(&str, Order); 4] = [
    ("ABCD", Order { word_swap: false, byte_swap: false }),
    ("CDAB", Order { word_swap: true, byte_swap: false }),
    ("BADC", Order { word_swap: false, byte_swap: true }),
    ("DCBA", Order { word_swap: true, byte_swap: true }),
];

#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Order {
    pub word_swap: bool,
    pub byte_swap: bool,
}

/// The value of a name in one of the lists above. The error has the names.
pub fn by_name<T: Copy>(list: &[(&str, T)], name: &str) -> Result<T, String> {
    let found = list.iter().find(|(known, _)| known.eq_ignore_ascii_case(name));
    found.map(|(_, value)| *value).ok_or_else(|| {
        let names: Vec<_> = list.iter().map(|(known, _)| *known).collect();
        format!("{name:?} is none of {}", names.join(", "))
    })
}

pub fn name_of<T: PartialEq>(list: &[(&'static str, T)], value: &T) -> &'static str {
    list.iter().find(|(_, known)| known == value).map_or("", |(name, _)| name)
}

/// Table and address of a reference with five or six digits: 40001 and 400001 are holding register 0.
pub fn dereference(reference: u32) -> Option<(Table, u16)> {
    let block = if reference >= 100_000 { 100_000 } else { 10_000 };
    let table = match reference / block {
        0 => Table::Coil,
        1 => Table::Discrete,
        3 => Table::Input,
        4 => Table::Holding,
        _ => return None,
    };
    Some((table, u16::try_from((reference % block).checked_sub(1)?).ok()?))
}

/// The reference of an address, with six digits where five do not suffice.
pub fn reference(table: Table, address: u16) -> String {
    let digit = match table {
        Table::Coil => 0,
        Table::Discrete => 1,
        Table::Input => 3,
        Table::Holding => 4,
    };
    let width = if address < 9_999 { 4 } else { 5 };
    format!("{digit}{:0width$}", u32::from(address) + 1)
}

/// The first words as a value, also where a device would see a marker for "no value". `None`: too few words.
pub fn show(words: &[u16], format: Format, order: Order) -> Option<String> {
    let mut words = words.get(..format.words().into())?.to_vec();
    if order.word_swap && format.is_number() {
        words.reverse();
    }
    let in_order =
        |word: &u16| if order.byte_swap { word.to_le_bytes() } else { word.to_be_bytes() };
    let bytes = words.iter().flat_map(in_order);
    let raw = bytes.clone().fold(0, |raw, byte| raw << 8 | u64::from(byte));
    let is_plain = |number: f64| number == 0.0 || (1e-6..1e15).contains(&number.abs());
    Some(match format {
        Format::Bit(bit) => (raw >> bit & 1 == 1).to_string(),
        Format::Text(_) => bytes
            .map(|byte| if matches!(byte, b' '..=b'~') { char::from(byte) } else { '.' })
            .collect(),
        Format::I16 => (raw as i16).to_string(),
        Format::I32 => (raw as i32).to_string(),
        Format::I64 => (raw as i64).to_string(),
        Format::F32 => match f32::from_bits(raw as u32) {
            number if is_plain(number.into()) => number.to_string(),
            number => format!("{number:.3e}"),
        },
        Format::F64 => match f64::from_bits(raw) {
            number if is_plain(number) => number.to_string(),
            number => format!("{number:.3e}"),
        },
        Format::U16 | Format::U32 | Format::U64 => raw.to_string(),
    })
}

/// The words that hold a value. A value that does not fit is rejected, and so is a fraction for an integer.
pub fn words_of(value: &str, format: Format, order: Order) -> Result<Vec<u16>, String> {
    let hex = value.strip_prefix("0x").and_then(|digits| u64::from_str_radix(digits, 16).ok());
    let value = hex.filter(|_| format.is_integer()).map_or(value.to_owned(), |n| n.to_string());
    if format.is_integer() && value.parse::<i128>().is_err() {
        return Err(format!("{value:?} is no whole number"));
    }
    let register = Register {
        writable: true,
        word_swap: order.word_swap,
        byte_swap: order.byte_swap,
        ..Register::new("", Table::Holding, 0, format)
    };
    register.check().map_err(|(_, reason)| reason)?;
    register.encode(&value).map(|patch| patch.words)
}

impl Request {
    /// The write of registers, or of one coil, whose value is 0 or 1.
    pub fn write(
        table: Table,
        address: u16,
        words: &[u16],
        multiple: bool,
    ) -> Result<Self, String> {
        match (table, words) {
            (Table::Holding, _) => {
                Ok(Self::WriteRegisters { address, words: words.to_vec(), multiple })
            }
            (Table::Coil, &[bit @ (0 | 1)]) => {
                Ok(Self::WriteCoil { address, on: bit == 1, multiple })
            }
            (Table::Coil, _) => Err("a coil takes one value, 0 or 1".to_owned()),
            _ => Err("only coils and holding registers can be written".to_owned()),
        }
    }

    /// Checks the limits of the standard, which [`crate::Master`] relies on.
    pub fn check(&self) -> Result<(), String> {
        let (address, count, most) = match *self {
            Self::Read { table, address, count } => {
                (address, count.into(), if table.holds_bits() { BITS_MAX } else { REGISTERS_MAX })
            }
            Self::WriteCoil { .. } => return Ok(()),
            Self::WriteRegisters { address, ref words, .. } => {
                (address, words.len(), WRITTEN_REGISTERS_MAX)
            }
        };
        if !(1..=most.into()).contains(&count) {
            return Err(format!("one request covers 1 to {most} addresses, not {count}"));
        }
        if usize::from(address) + count > 1 << 16 {
            return Err("the request must end at address 65535 or below".to_owned());
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_order_shows_and_writes_the_same_number() {
        let all = [[0x4366, 0x199a], [0x199a, 0x4366], [0x6643, 0x9a19], [0x9a19, 0x6643]];
        for ((_, order), words) in ORDERS.into_iter().zip(all) {
            assert_eq!(show(&words, Format::F32, order).unwrap(), "230.1");
            assert_eq!(words_of("230.1", Format::F32, order).unwrap(), words);
            let wide = words_of("-5000000000", Format::I64, order).unwrap();
            assert_eq!(show(&wide, Format::I64, order).unwrap(), "-5000000000");
        }
    }

    #[test]
    fn markers_are_shown_as_they_are() {
        let shown = |format| show(&[0xffff, 0xffff], format, Order::default());
        assert_eq!(shown(Format::U32).unwrap(), "4294967295");
        assert_eq!(shown(Format::F32).unwrap(), "NaN");
        assert_eq!(shown(Format::F64), None);
    }

    #[test]
    fn values_that_do_not_fit_are_rejected() {
        for value in ["65536", "-1", "21.5", "1,5", "", "0x10000"] {
            assert!(words_of(value, Format::U16, Order::default()).is_err(), "{value}");
        }
        assert!(Request::Read { table: Table::Input, address: 65_535, count: 2 }.check().is_err());
        assert!(Request::write(Table::Holding, 0, &[0; 124], false).unwrap().check().is_err());
    }

    #[test]
    fn references_have_five_or_six_digits() {
        assert_eq!(dereference(40_001), Some((Table::Holding, 0)));
        assert_eq!(dereference(365_536), Some((Table::Input, 65_535)));
        assert_eq!([40_000, 20_001, 465_537].map(dereference), [None; 3]);
        assert_eq!([9_998, 9_999].map(|at| reference(Table::Input, at)), ["39999", "310000"]);
    }
}
