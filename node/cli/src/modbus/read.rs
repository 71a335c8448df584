//! `outpost modbus read`: a register in each type and byte order, or several values of one type.

use clap::Args;
use outpost_modbus::raw::{self, NUMBERS, ORDERS, Order};
use outpost_modbus::{Exception, Failure as UnitFailure, Format, Table};
use serde_json::{Map, Value, json};

use super::link::{Target, explain};
use super::register_args::{RegisterArgs, describe};
use crate::failure::Failure;
use crate::output::{self, Paint};

/// Show a register in each type and byte order, or several values
#[derive(Debug, Args)]
#[command(after_help = "Example:
  outpost modbus read tcp://10.0.0.7:502 40011
  outpost modbus read /dev/ttyUSB0 0 --baud 19200 --unit 7 --table input --count 10
  outpost modbus read meter 10 --type f32 --order CDAB
  outpost modbus read meter 10 --site hall")]
pub struct Read {
    #[command(flatten)]
    target: Target,
    #[command(flatten)]
    place: RegisterArgs,
    /// List this many values; for a text, the number of its registers
    #[arg(short = 'n', long, value_parser = clap::value_parser!(u16).range(1..=2_000))]
    count: Option<u16>,
    /// The site, or the other member, that has the device
    #[arg(long, value_name = "NAME")]
    site: Option<String>,
    /// Print JSON
    #[arg(long)]
    json: bool,
}

impl Read {
    pub fn run(self) -> Result<(), Failure> {
        let (table, address) = self.place.locate(false)?;
        let mut link = match &self.site {
            Some(site) => self.target.open_at(site)?,
            None => self.target.open()?,
        };
        let unit = link.unit(&self.target, self.place.unit)?;
        let is_survey = self.count.is_none() && self.place.format.is_none() && !table.holds_bits();
        let format = match self.place.format {
            Some(Format::Text(_)) => Format::Text(self.count.unwrap_or(1)),
            Some(format) => format,
            None if table.holds_bits() => Format::Bit(0),
            None => Format::U16,
        };
        let values = if matches!(format, Format::Text(_)) { 1 } else { self.count.unwrap_or(1) };
        // The unit may end behind the register, or permit only whole values. Some units then stay silent.
        let fits = |count: &u16| address.checked_add(count - 1).is_some();
        let counts = if is_survey {
            [4, 2, 1].into_iter().filter(fits).collect()
        } else {
            vec![values * format.words()]
        };
        let mut outcome = Ok(Vec::new());
        for count in counts {
            outcome = link.read(unit, table, address, count)?;
            if !matches!(
                outcome,
                Err(UnitFailure::Exception(Exception(2..=4)) | UnitFailure::Timeout)
            ) {
                break;
            }
        }
        let place = format!("unit {unit}, {}", describe(table, address));
        let words =
            outcome.map_err(|failure| Failure::new(format!("{place}: {}", explain(failure))))?;
        let order = self.place.order.unwrap_or_default();
        if self.json {
            let table = raw::name_of(&raw::TABLES, &table);
            let mut json =
                json!({ "unit": unit, "table": table, "address": address, "words": words });
            if is_survey {
                json["types"] = survey_json(&words);
            } else {
                let values = words.chunks(format.words().into());
                json["values"] = values.map(|words| value_json(words, format, order)).collect();
            }
            return output::print(&format!("{json:#}\n"));
        }
        if is_survey {
            return output::print(&format!("{place}: {}\n\n{}", hex(&words), survey(&words)));
        }
        output::print(&list(table, address, &words, format, order))
    }
}

/// A row for each value.
pub fn list(table: Table, first: u16, words: &[u16], format: Format, order: Order) -> String {
    let mut rows = vec![["ADDRESS", "REFERENCE", "HEX", "VALUE"].map(str::to_owned)];
    let step = usize::from(format.words());
    for (address, words) in (first..=u16::MAX).step_by(step).zip(words.chunks(step)) {
        let value = raw::show(words, format, order).unwrap_or_default();
        rows.push([address.to_string(), raw::reference(table, address), hex(words), value]);
    }
    output::columns(&rows, Paint::for_stdout())
}

fn survey(words: &[u16]) -> String {
    let heading = ["TYPE", "ABCD", "CDAB (word_swap)", "BADC (byte_swap)", "DCBA (both)"];
    let mut rows = vec![heading.map(str::to_owned)];
    for (name, format) in formats(words) {
        let has_words = format.is_number() && format.words() > 1;
        let [a, b, c, d] = ORDERS.map(|(_, order)| {
            raw::show(words, format, order)
                .filter(|_| has_words || !order.word_swap)
                .unwrap_or_default()
        });
        rows.push([name.to_owned(), a, b, c, d]);
    }
    let first = words.first().copied().unwrap_or_default();
    let bits = |word: u16| format!("{:08b} {:08b}", word >> 8, word & 0xff);
    rows.push([
        "bits".to_owned(),
        bits(first),
        String::new(),
        bits(first.swap_bytes()),
        String::new(),
    ]);
    output::columns(&rows, Paint::for_stdout())
}

fn survey_json(words: &[u16]) -> Value {
    let orders = |format| -> Map<_, _> {
        ORDERS
            .iter()
            .map(|(name, order)| ((*name).to_owned(), value_json(words, format, *order)))
            .collect()
    };
    formats(words).map(|(name, format)| (name, orders(format))).collect()
}

/// The types for which there are enough words.
fn formats(words: &[u16]) -> impl Iterator<Item = (&'static str, Format)> {
    let count = words.len() as u16;
    let all = NUMBERS.into_iter().chain([("text", Format::Text(count))]);
    all.filter(move |(_, format)| format.words() <= count)
}

/// NaN and infinity are texts, because JSON has no such numbers.
fn value_json(words: &[u16], format: Format, order: Order) -> Value {
    let text = raw::show(words, format, order).unwrap_or_default();
    let parsed = serde_json::from_str(&text).ok().filter(|_| !matches!(format, Format::Text(_)));
    parsed.unwrap_or(Value::String(text))
}

pub fn hex(words: &[u16]) -> String {
    words.iter().map(|word| format!("{word:04X}")).collect::<Vec<_>>().join(" ")
}
