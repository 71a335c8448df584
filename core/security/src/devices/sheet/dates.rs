//! Dates as spreadsheets write them. A date with two readings is an error.

use std::str::FromStr;

use super::SheetError;
use crate::devices::{DeviceError, parse_date};

const MONTHS: &str =
    "january february march april may june july august september october november december";

/// The order of day, month and year.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum DateOrder {
    Dmy,
    Mdy,
    Ymd,
}

impl FromStr for DateOrder {
    type Err = &'static str;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        match text {
            "dmy" => Ok(Self::Dmy),
            "mdy" => Ok(Self::Mdy),
            "ymd" => Ok(Self::Ymd),
            _ => Err("the order is dmy, mdy or ymd"),
        }
    }
}

/// Milliseconds since 1970. A time without a zone is in UTC.
pub(super) fn read(cell: &str, order: Option<DateOrder>, line: usize) -> Result<u64, SheetError> {
    match readings(cell, order)[..] {
        [ms] => Ok(ms),
        [] if cell.replace(',', ".").parse::<f64>().is_ok() => Err(SheetError::NumberAsDate(line)),
        [] => Err(SheetError::Cell(line, DeviceError::Date)),
        _ => Err(SheetError::AmbiguousDate(line)),
    }
}

/// The different times that a cell can mean.
pub(super) fn readings(cell: &str, order: Option<DateOrder>) -> Vec<u64> {
    if let Ok(ms) = parse_date(cell) {
        return vec![ms];
    }
    let cell = cell.to_ascii_lowercase();
    let (date, time) = cell.split_at(cell.find(':').map_or(cell.len(), |colon| {
        cell[..colon].trim_end_matches(|c: char| c.is_ascii_digit()).len()
    }));
    let parts = date.trim_end_matches('t').split(['-', '/', '.', ',', ' ']);
    let parts: Vec<_> = parts.filter(|part| !part.is_empty()).take(4).collect();
    let (&[first, second, third], Some(time)) = (&parts[..], time_of_day(time)) else {
        return Vec::new();
    };
    // Numbers with points and the year at the end begin with the day, as in 03.04.2031.
    let has_points = date.matches('.').count() >= 2 && third.len() == 4;
    let order = order.or(has_points.then_some(DateOrder::Dmy)).filter(|_| first.len() <= 2);
    let all = [
        (DateOrder::Dmy, [third, second, first]),
        (DateOrder::Mdy, [third, first, second]),
        (DateOrder::Ymd, [first, second, third]),
    ];
    let allowed = all.into_iter().filter(|(one, _)| order.is_none_or(|order| order == *one));
    let mut found: Vec<_> = allowed.filter_map(|(_, parts)| moment(parts, &time)).collect();
    found.dedup();
    found
}

/// `HH:MM:SS` of a time such as `9:30` or `9:30:00 pm`.
fn time_of_day(text: &str) -> Option<String> {
    if text.is_empty() {
        return Some("00:00:00".into());
    }
    let half = [("am", 0), ("pm", 12)].into_iter().find(|(word, _)| text.ends_with(word));
    let (hour, rest) =
        text.strip_suffix(half.map_or("", |(word, _)| word))?.trim().split_once(':')?;
    let hour = match (hour.parse::<u8>().ok()?, half) {
        (hour, None) => hour,
        (hour @ 1..=12, Some((_, start))) => hour % 12 + start,
        _ => return None,
    };
    Some(format!("{hour:02}:{rest}{}", if rest.contains(':') { "" } else { ":00" }))
}

fn moment([year, month, day]: [&str; 3], time: &str) -> Option<u64> {
    // The rule of POSIX `strptime` for a year of two digits.
    let century = match year.len() {
        2 if year < "69" => "20",
        2 => "19",
        _ => "",
    };
    let named = MONTHS.split(' ').position(|name| month.len() >= 3 && name.starts_with(month));
    let month = named.map(|at| at + 1).or_else(|| month.parse().ok())?;
    parse_date(&format!("{century}{year}-{month:02}-{day:0>2}T{time}Z")).ok()
}
