//! Addresses as manuals write them: `10`, `0x0A`, `000Ah`, `40011`, `4x0011`, `40011-40012` and `40011.3`.

use outpost_modbus::Table;
use outpost_modbus::raw::{self, TABLES};

/// The numberings by their names in `--numbering`.
pub const NUMBERINGS: [(&str, Numbering); 4] = [
    ("0", Numbering::Zero),
    ("1", Numbering::One),
    ("40001", Numbering::Reference),
    ("hex", Numbering::Hex),
];

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Numbering {
    /// As on the wire.
    Zero,
    One,
    /// The first digit is the table, and the rest counts from 1.
    Reference,
    /// From 0, and in hex even without a mark.
    Hex,
}

#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct Written {
    pub digits: String,
    pub is_marked_hex: bool,
    /// The table of a prefix such as `4x`.
    pub table: Option<Table>,
    /// The end of a range.
    pub last: Option<String>,
    pub bit: Option<u8>,
}

impl Numbering {
    /// Table and address of one address. `table` is what is known from elsewhere.
    pub fn locate(self, text: &str, table: Option<Table>) -> Result<(Option<Table>, u16), String> {
        let written =
            Written::parse(text).filter(|written| written.last.is_none() && written.bit.is_none());
        self.place(
            &written.ok_or_else(|| {
                format!("{text:?} is no address; write it like 10, 0x0A or 40011")
            })?,
            table,
        )
    }

    pub(crate) fn place(
        self,
        written: &Written,
        table: Option<Table>,
    ) -> Result<(Option<Table>, u16), String> {
        let digits = &written.digits;
        let number = written
            .number(self == Self::Hex)
            .ok_or_else(|| format!("{digits} is no decimal number; see --numbering hex"))?;
        let (own, address) = match self {
            _ if written.table.is_some() => (written.table, number.checked_sub(1)),
            Self::Reference if !written.is_marked_hex => {
                let (own, address) = raw::dereference(number)
                    .ok_or_else(|| format!("{digits} is no reference such as 40001"))?;
                (Some(own), Some(address.into()))
            }
            Self::One => (None, number.checked_sub(1)),
            _ => (None, Some(number)),
        };
        if let Some((own, other)) = own.zip(table).filter(|(own, other)| own != other) {
            let [own, other] = [own, other].map(|table| raw::name_of(&TABLES, &table));
            return Err(format!(
                "{digits} is a reference into the table {own}, not {other}; see --numbering"
            ));
        }
        let address = address.and_then(|address| u16::try_from(address).ok());
        Ok((
            own.or(table),
            address
                .ok_or_else(|| format!("{digits} lies outside the 65536 addresses of a table"))?,
        ))
    }
}

impl Written {
    pub fn parse(text: &str) -> Option<Self> {
        let text = text.to_ascii_lowercase().replace("..", "-").replace(" to ", "-");
        // "40001 (0x0000)" has the address twice.
        let mut ends = text.split('(').next()?.split(['-', '~', '/', '&', '…']).map(str::trim);
        let first = Self::single(ends.next()?)?;
        let Some(last) = ends.next_back() else { return Some(first) };
        Some(Self { last: Some(Self::single(last)?.digits), ..first })
    }

    pub fn number(&self, is_hex: bool) -> Option<u32> {
        self.value_of(&self.digits, is_hex)
    }

    /// The registers of a range.
    pub fn span(&self, is_hex: bool) -> Option<u32> {
        self.value_of(self.last.as_ref()?, is_hex)?
            .checked_sub(self.number(is_hex)?)?
            .checked_add(1)
    }

    fn value_of(&self, digits: &str, is_hex: bool) -> Option<u32> {
        let is_hex = self.is_marked_hex || (is_hex && self.table.is_none());
        u32::from_str_radix(digits, if is_hex { 16 } else { 10 }).ok()
    }

    fn single(text: &str) -> Option<Self> {
        let (text, bit) = match text.rsplit_once(['.', ',', ':', ' ', '\'', '’']) {
            // Spreadsheets group thousands, and some add decimals: 40.001 and 40001.00.
            Some((high, low)) if high.len() <= 3 && low.len() == 3 && !low.starts_with('b') => {
                (format!("{high}{low}"), None)
            }
            Some((high, low)) if high.len() == 2 && low.len() == 2 && text.contains(' ') => {
                (format!("{high}{low}"), None)
            }
            Some((address, bit)) => {
                (address.to_owned(), Some(bit.trim_start_matches(['b', 'i', 't']).parse().ok()?))
            }
            None => (text.to_owned(), None),
        };
        let table = [("1x", Table::Discrete), ("3x", Table::Input), ("4x", Table::Holding)]
            .into_iter()
            .find_map(|(prefix, table)| Some((text.strip_prefix(prefix)?, table)));
        let hex = ["0x", "x", "$", "16#", "#"]
            .iter()
            .find_map(|mark| text.strip_prefix(mark))
            .or(text.strip_suffix('h'));
        let digits = table.map(|(digits, _)| digits).or(hex).unwrap_or(&text);
        let has_digit =
            hex.is_some() || digits.len() == 4 || digits.contains(|c: char| c.is_ascii_digit());
        let is_number = (1..=8).contains(&digits.len())
            && has_digit
            && digits.bytes().all(|b| b.is_ascii_hexdigit());
        is_number.then(|| Self {
            digits: digits.to_owned(),
            is_marked_hex: hex.is_some() && table.is_none(),
            table: table.map(|(_, table)| table),
            last: None,
            bit,
        })
    }
}
