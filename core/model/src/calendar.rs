//! Dates as text: the one parser, and the forms that programs and people read. `jiff` does the work.
//!
//! A moment is a number of nanoseconds since 1970 here. A [`Timestamp`] ends on 30 December 9999, so it cannot hold
//! `9999-12-31`, the usual date for "never".

use std::borrow::Cow;

use jiff::civil::{DateTime, datetime};
use jiff::fmt::temporal::Pieces;
use jiff::tz::Offset;
use jiff::{SignedDuration, Timestamp};

const EPOCH: DateTime = datetime(1970, 1, 1, 0, 0, 0, 0);
const NS_PER_S: i128 = 1_000_000_000;
const NS_PER_MS: i128 = 1_000_000;

/// The digits of a fraction of a second that a nanosecond resolves.
const FRACTION_DIGITS: usize = 9;

/// A date as a text has it, perhaps with a time and an offset.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct WrittenDate {
    /// The start of the day, if the text has no time.
    pub local: DateTime,
    pub has_time: bool,
    pub offset: Option<Offset>,
}

impl WrittenDate {
    /// Reads RFC 3339, and the shorter forms of ISO 8601: `2026-01-31`, `2026-01-31 12:00` or `2026-01-31T12:00+0100`.
    pub fn parse(text: &str) -> Option<Self> {
        // The library also reads `20260131`, which a caller could not tell from a number.
        if text.as_bytes().get(4) != Some(&b'-') {
            return None;
        }
        let text = with_short_fraction(text);
        let pieces = Pieces::parse(text.as_bytes()).ok()?;
        // No zone is looked up here, and a date such as `2026-01-31[Europe/Berlin]` must not pass for one without a zone.
        if pieces.time_zone_annotation().is_some() && pieces.offset().is_none() {
            return None;
        }
        Some(Self {
            local: pieces.date().to_datetime(pieces.time().unwrap_or_default()),
            has_time: pieces.time().is_some(),
            offset: pieces.to_numeric_offset(),
        })
    }

    /// Nanoseconds since 1970. A date without an offset counts as UTC.
    pub fn unix_ns(self) -> i128 {
        unix_ns(self.local, self.offset.map_or(0, Offset::seconds))
    }
}

/// Nanoseconds since 1970 of a date with a time and an offset, such as `2026-01-31T12:00:00Z`.
pub fn parse_moment_ns(text: &str) -> Option<i128> {
    WrittenDate::parse(text).filter(|date| date.offset.is_some()).map(WrittenDate::unix_ns)
}

/// Nanoseconds since 1970 of a time on a clock that is `offset_s` ahead of UTC.
pub fn unix_ns(local: DateTime, offset_s: i32) -> i128 {
    local.duration_since(EPOCH).as_nanos() - i128::from(offset_s) * NS_PER_S
}

/// The month of a date in UTC, in milliseconds since 1970. `None`: it ends after the year 9999.
pub fn month_ms(unix_ms: u64) -> Option<std::ops::Range<u64>> {
    let day = local_time(i128::from(unix_ms) * NS_PER_MS, 0)?.start_of_day();
    let ms = |day: DateTime| u64::try_from(unix_ns(day, 0) / NS_PER_MS).ok();
    Some(ms(day.first_of_month())?..ms(day.last_of_month().tomorrow().ok()?)?)
}

/// The time on a clock that is `offset_s` ahead of UTC. `None`: its year is not from -9999 to 9999.
pub fn local_time(unix_ns: i128, offset_s: i32) -> Option<DateTime> {
    let local_ns = unix_ns.checked_add(i128::from(offset_s) * NS_PER_S)?;
    EPOCH.checked_add(SignedDuration::try_from_nanos_i128(local_ns)?).ok()
}

/// The timestamp at which to look up the offset of a time zone. A moment beyond the range gets the nearest one.
pub fn nearest_timestamp(unix_ns: i128) -> Timestamp {
    let edge = if unix_ns < 0 { Timestamp::MIN } else { Timestamp::MAX };
    let seconds = i64::try_from(unix_ns.div_euclid(NS_PER_S)).ok();
    seconds.and_then(|seconds| Timestamp::from_second(seconds).ok()).unwrap_or(edge)
}

/// RFC 3339 in UTC, with as many digits of a second as needed: `2026-01-31T23:59:59.12Z`. The last year is 9999.
pub fn rfc3339(unix_ns: u128) -> String {
    let time = i128::try_from(unix_ns).ok().and_then(|unix_ns| local_time(unix_ns, 0));
    format!("{}Z", time.unwrap_or(DateTime::MAX))
}

/// A time in UTC for people to read: `2026-01-31 23:59:59.123Z`. The last year is 9999.
pub fn utc(wall_ms: u64) -> String {
    let time = local_time(i128::from(wall_ms) * NS_PER_MS, 0).unwrap_or(DateTime::MAX);
    time.strftime("%F %T%.3fZ").to_string()
}

/// Cuts the fraction of a second to nanoseconds. RFC 3339 allows any number of digits, and the library does not.
fn with_short_fraction(text: &str) -> Cow<'_, str> {
    let Some((whole, rest)) = text.split_once('.') else { return text.into() };
    let digits = rest.bytes().take_while(u8::is_ascii_digit).count();
    if digits <= FRACTION_DIGITS {
        return text.into();
    }
    format!("{whole}.{}{}", &rest[..FRACTION_DIGITS], &rest[digits..]).into()
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    const NOON_NS: i128 = 1_769_860_800 * NS_PER_S;

    #[test]
    fn moments_are_dates_in_utc() {
        assert_eq!(utc(0), "1970-01-01 00:00:00.000Z");
        assert_eq!(utc(951_782_400_123), "2000-02-29 00:00:00.123Z");
        assert_eq!(utc(1_798_761_599_999), "2026-12-31 23:59:59.999Z");
        assert_eq!(rfc3339(0), "1970-01-01T00:00:00Z");
        assert_eq!(rfc3339(1_120_000_000), "1970-01-01T00:00:01.12Z");
    }

    #[test]
    fn a_moment_needs_an_offset() {
        for noon in [
            "2026-01-31T12:00:00Z",
            "2026-01-31t12:00:00z",
            "2026-01-31 13:00:00+01:00",
            "2026-01-31T13:00+0100",
            "2026-01-31T09:00:00-03",
            "2026-01-31T12:00:00.000000000999Z",
        ] {
            assert_eq!(parse_moment_ns(noon), Some(NOON_NS), "{noon}");
        }
        assert_eq!(parse_moment_ns("2026-01-31T12:00:00"), None);
        assert_eq!(WrittenDate::parse("2026-01-31 12:00").map(WrittenDate::unix_ns), Some(NOON_NS));
        for wrong in ["", "20260131", "2026-02-30", "2026-01-31T24:00Z", "2026-01-31[Asia/Tokyo]"] {
            assert_eq!(WrittenDate::parse(wrong), None, "{wrong}");
        }
    }

    #[test]
    fn the_last_day_of_9999_is_read_and_written() {
        let last_ns = parse_moment_ns("9999-12-31T23:59:59Z").expect("a date");
        assert_eq!(last_ns, 253_402_300_799 * NS_PER_S);
        assert_eq!(rfc3339(last_ns as u128), "9999-12-31T23:59:59Z");
        assert_eq!(utc(u64::MAX), "9999-12-31 23:59:59.999Z");
        assert_eq!(rfc3339(u128::MAX), "9999-12-31T23:59:59.999999999Z");
    }

    #[test]
    fn moments_beyond_the_calendar_have_no_date() {
        let seconds = [i64::MIN, -(1 << 40), 1 << 40, i64::MAX].map(|s| i128::from(s) * NS_PER_S);
        for unix_ns in seconds.into_iter().chain([i128::MIN, i128::MAX]) {
            assert_eq!(local_time(unix_ns, 0), None);
            assert!([Timestamp::MIN, Timestamp::MAX].contains(&nearest_timestamp(unix_ns)));
        }
    }

    proptest! {
        #[test]
        fn no_text_panics(
            text in r"(0000|9999|2é)-(01-01|12-31)([T ][0-2][0-9](:[056]0){0,2}([.,][09é]{0,12})?(Z|[+-]2[356](:59){0,2}(\.9)?)?)?(\[é?\])?",
        ) {
            if let Some(date) = WrittenDate::parse(&text) {
                let offset_s = date.offset.map_or(0, Offset::seconds);
                prop_assert_eq!(local_time(date.unix_ns(), offset_s), Some(date.local));
            }
        }
    }
}
