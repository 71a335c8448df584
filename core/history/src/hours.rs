//! Hourly summaries. Each rewritten log appends one frame to a file of summaries, with a row for each topic and field.

use std::collections::BTreeMap;

use crate::bytes::{self, Effort, Put as _, Reader};
use crate::layout;
use crate::sealed::Everything;
use crate::source::{Entry, Source};
use crate::summary::Summary;

pub(crate) const HOUR_MS: u64 = 3_600_000;
pub(crate) const MINUTE_MS: u64 = 60_000;

/// Fields of all topics that get a summary for one file of messages. Further ones have plots only while their messages are
/// kept. Metric: `outpost_history_values_unsummarized_total`.
pub const SUMMARY_FIELDS_MAX: usize = 20_000;

/// In the byte of a row's format. The other bits are the decimals.
const FLAG: u8 = 0x80;
/// Decimals of a row whose numbers are stored as floats.
const FLOATS: u8 = 0x7f;

type Fields = BTreeMap<String, Summary>;

/// The rows of one log. A topic counts for the last of its senders.
#[derive(Default)]
pub(crate) struct Rows<'a> {
    topics: BTreeMap<(u64, &'a str), (&'a Source, Fields)>,
    pub left_out: u64,
}

impl<'a> Rows<'a> {
    pub fn of(messages: &'a Everything) -> Self {
        let (mut rows, mut count) = (Self::default(), 0);
        for (source, entries) in &messages.0 {
            let hour = |entry: &Entry| entry.wall_ms() / HOUR_MS;
            for entries in entries.chunk_by(|one, other| hour(one) == hour(other)) {
                let key = (hour(&entries[0]), source.topic.as_str());
                let (sender, fields) = rows.topics.entry(key).or_insert((source, BTreeMap::new()));
                *sender = source;
                layout::summarize(&source.topic, entries, &mut |field, run| {
                    if let Some(summary) = fields.get_mut(field) {
                        summary.merge(run);
                    } else if count < SUMMARY_FIELDS_MAX {
                        fields.insert(field.to_owned(), *run);
                        count += 1;
                    } else {
                        rows.left_out += run.count;
                    }
                });
            }
        }
        rows.topics.retain(|_, (_, fields)| !fields.is_empty());
        rows
    }

    /// `key` names the file of the messages. It is not deflated, so a reader can skip the frame. `None`: there are no rows.
    pub fn frame(&self, key: u64) -> Option<Vec<u8>> {
        let [mut names, mut times, mut lows, mut spreads] = [const { Vec::new() }; 4];
        let mut last_hour = 0;
        for ((hour, _), (source, fields)) in &self.topics {
            names.put(hour - last_hour);
            last_hour = *hour;
            source.write(&mut names);
            names.put(fields.len() as u64);
            for (field, summary) in fields {
                names.put_bytes(field.as_bytes());
                times.extend(
                    [summary.first_ms, summary.last_ms].map(|ms| (ms / MINUTE_MS % 60) as u8),
                );
                times.put(summary.count);
                let Summary { min, mean, max, last, .. } = *summary;
                let decimals = (0..=6).find(|decimals| {
                    [min, max, last].into_iter().all(|value| has_decimals(value, *decimals))
                });
                names.push(decimals.unwrap_or(FLOATS) | if summary.is_flag { FLAG } else { 0 });
                let Some(decimals) = decimals else {
                    lows.extend([min, mean, max, last].into_iter().flat_map(f64::to_le_bytes));
                    continue;
                };
                let scale = 10_f64.powi(decimals.into());
                let low = (min * scale).round();
                lows.put_signed(low as i64);
                // The mean has one more decimal.
                for above in [max * scale - low, last * scale - low, (mean * scale - low) * 10.0] {
                    spreads.put(above.round() as u64);
                }
            }
        }
        (!names.is_empty()).then(|| {
            let deflated = bytes::deflate(&[&names, &times, &lows, &spreads], Effort::Thorough);
            bytes::frame(&[&key.to_le_bytes()[..], &deflated].concat())
        })
    }
}

/// Visits the rows of the wanted topics. Their times are rounded down to minutes.
pub(crate) fn read_rows(
    inflated: &[u8],
    wants: &mut dyn FnMut(&Source) -> bool,
    visit: &mut dyn FnMut(&Source, &str, Summary),
) -> Option<()> {
    let [mut names, mut times, mut lows, mut spreads] = Reader(inflated).sections()?;
    let mut hour = 0_u64;
    while !names.0.is_empty() {
        hour = hour.checked_add(names.number()?)?;
        let (source, hour_ms) = (Source::read(&mut names)?, hour.checked_mul(HOUR_MS)?);
        let is_wanted = wants(&source);
        for _ in 0..names.count()? {
            let (field, format) = (names.text()?, names.byte()?);
            let mut time = || hour_ms.checked_add(u64::from(times.byte()?) * MINUTE_MS);
            let (first_ms, last_ms) = (time()?, time()?);
            let [min, mean, max, last] = if format & !FLAG == FLOATS {
                let mut float =
                    || Some(f64::from_le_bytes(lows.0.split_off(..8)?.try_into().ok()?));
                [float()?, float()?, float()?, float()?]
            } else {
                let (scale, low) = (10_f64.powi((format & !FLAG).into()), lows.signed()? as f64);
                let mut above = || spreads.number().map(|above| above as f64);
                let (max, last, mean) = (above()?, above()?, above()? / 10.0);
                [0.0, mean, max, last].map(|above| (low + above) / scale)
            };
            let (count, is_flag) = (times.number()?, format & FLAG != 0);
            if is_wanted {
                visit(
                    &source,
                    field,
                    Summary { first_ms, last_ms, count, min, mean, max, last, is_flag },
                );
            }
        }
    }
    Some(())
}

#[allow(clippy::float_cmp, reason = "the value must come back exactly")]
fn has_decimals(value: f64, decimals: u8) -> bool {
    let scale = 10_f64.powi(decimals.into());
    (value * scale).abs() < 1e14 && (value * scale).round() / scale == value
}
