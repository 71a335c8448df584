//! Hourly summaries. Each rewritten log appends one frame to a file of summaries, with a row for each topic and field.
//! A held field also has a [run](crate::held), in a section of its own. The last section names the topics that lack fields.

use std::collections::BTreeMap;

use crate::bytes::{self, Effort, Put as _, Reader};
use crate::gaps::{Cause, Gap};
use crate::held::{self, Mean, Run};
use crate::sealed::Everything;
use crate::source::{Entry, Source};
use crate::summary::Summary;
use crate::{layout, values};

pub(crate) const HOUR_MS: u64 = 3_600_000;
pub(crate) const MINUTE_MS: u64 = 60_000;

/// Fields of one topic that get a summary for one file of messages. Further ones have plots while their messages are kept, and
/// then a plot names the gap. Metric: `outpost_history_values_unsummarized_total`.
pub const SUMMARY_FIELDS_MAX: usize = 20_000;

/// Bytes of the summaries for one file of messages, before compression: about a million fields. Further topics are like those above
/// `SUMMARY_FIELDS_MAX`.
pub const SUMMARY_BYTES_MAX: usize = 16 << 20;

/// In the byte of a row's format. The other bits are the decimals.
const FLAG: u8 = 0x80;
/// Decimals of a row whose numbers are stored as floats.
const FLOATS: u8 = 0x7f;

/// In the byte of a run's form: the numbers that follow.
const HAS_LAST: u8 = 1;
const HAS_MEAN: u8 = 2;
const HAS_END: u8 = 4;

#[derive(Debug, Clone, Copy)]
pub(crate) enum Row {
    Summary(Summary),
    Run(Run),
}

type Fields = BTreeMap<String, Summary>;

/// The rows of one log. They are encoded topic by topic, so that many topics take little memory.
#[derive(Default)]
pub(crate) struct Rows {
    by_hour: BTreeMap<u64, Columns>,
    runs: Vec<u8>,
    /// The hour and the source of each row that lacks fields.
    lacking: Vec<u8>,
    bytes: usize,
    pub left_out: u64,
}

/// The rows of one hour. `names` lacks the hour of its first row.
#[derive(Default)]
struct Columns {
    names: Vec<u8>,
    times: Vec<u8>,
    lows: Vec<u8>,
    spreads: Vec<u8>,
}

impl Rows {
    pub fn of(messages: &Everything) -> Self {
        let mut rows = Self::default();
        let tracks: Vec<_> = messages.0.iter().collect();
        for of_topic in tracks.chunk_by(|(one, _), (other, _)| one.topic == other.topic) {
            rows.add_topic(of_topic);
        }
        rows
    }

    /// A topic counts for the last of its senders.
    fn add_topic(&mut self, tracks: &[(&Source, &Vec<Entry>)]) {
        let mut by_hour: BTreeMap<u64, (&Source, Fields)> = BTreeMap::new();
        let mut held = Vec::new();
        let mut room = if self.bytes < SUMMARY_BYTES_MAX { SUMMARY_FIELDS_MAX } else { 0 };
        for &(source, entries) in tracks {
            let mut may_hold = source.held_s.is_some() || values::is_shadow(&source.topic);
            let hour_of = |entry: &Entry| entry.wall_ms() / HOUR_MS;
            for entries in entries.chunk_by(|one, other| hour_of(one) == hour_of(other)) {
                let hour = hour_of(&entries[0]);
                let (sender, fields) = by_hour.entry(hour).or_insert((source, BTreeMap::new()));
                *sender = source;
                let left_out_before = self.left_out;
                layout::summarize(&source.topic, entries, &mut |field, run| {
                    may_hold |= run.is_flag;
                    if let Some(summary) = fields.get_mut(field) {
                        summary.merge(run);
                    } else if room > 0 {
                        fields.insert(field.to_owned(), *run);
                        room -= 1;
                    } else {
                        self.left_out += run.count;
                    }
                });
                if self.left_out > left_out_before {
                    self.lacking.put(hour);
                    source.write(&mut self.lacking);
                }
            }
            held.extend(entries.iter().filter(|_| may_hold).map(|entry| (source, entry)));
        }
        self.add_runs(held, &by_hour);
        for (hour, (source, fields)) in by_hour.iter().filter(|(_, (_, it))| !it.is_empty()) {
            let columns = self.by_hour.entry(*hour).or_default();
            let bytes_before = columns.bytes();
            columns.add(source, fields);
            self.bytes += columns.bytes() - bytes_before;
        }
    }

    /// Only a field with a summary gets its values. The end of a value may come in an hour without one.
    fn add_runs(
        &mut self,
        messages: Vec<(&Source, &Entry)>,
        rows: &BTreeMap<u64, (&Source, Fields)>,
    ) {
        let sources = messages.iter().map(|(source, _)| *source);
        let Some(source) = sources.max_by_key(|source| source.held_s) else { return };
        let (mut runs, mut count) = (Vec::new(), 0);
        let hour_of = |time_ms: u64| Some(time_ms / HOUR_MS);
        held::runs_of(messages, &hour_of, &|_| Vec::new(), &mut |field, run| {
            let row = rows.get(&(run.first_ms / HOUR_MS));
            let has_summary = row.is_some_and(|(_, fields)| fields.contains_key(field));
            if has_summary || run.last.is_none() && count < values::MESSAGE_FIELDS_MAX {
                write_run(field, &run, &mut runs);
                count += 1;
            }
        });
        if count > 0 {
            source.write(&mut self.runs);
            self.runs.put(count as u64);
            self.bytes += source.bytes() + runs.len();
            self.runs.append(&mut runs);
        }
    }

    /// `key` names the file of the messages. It is not deflated, so a reader can skip the frame. `None`: there are no rows.
    pub fn frame(&self, key: u64) -> Option<Vec<u8>> {
        let mut all = Columns::default();
        let mut last_hour = 0;
        for (hour, columns) in &self.by_hour {
            all.names.put(hour - std::mem::replace(&mut last_hour, *hour));
            all.names.extend(&columns.names);
            all.times.extend(&columns.times);
            all.lows.extend(&columns.lows);
            all.spreads.extend(&columns.spreads);
        }
        (self.bytes > 0).then(|| {
            let Columns { names, times, lows, spreads } = &all;
            let sections = [names, times, lows, spreads, &self.runs, &self.lacking];
            let deflated = bytes::deflate(&sections.map(Vec::as_slice), Effort::Thorough);
            bytes::frame(&[&key.to_le_bytes()[..], &deflated].concat())
        })
    }
}

impl Columns {
    fn add(&mut self, source: &Source, fields: &Fields) {
        let Self { names, times, lows, spreads } = self;
        if !names.is_empty() {
            names.put(0); // the hours since the row before
        }
        source.write(names);
        names.put(fields.len() as u64);
        for (field, summary) in fields {
            names.put_bytes(field.as_bytes());
            times.extend([summary.first_ms, summary.last_ms].map(|ms| (ms / MINUTE_MS % 60) as u8));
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

    fn bytes(&self) -> usize {
        self.names.len() + self.times.len() + self.lows.len() + self.spreads.len()
    }
}

/// The hours in which a frame lacks fields of a wanted topic. `first_ms` is the start of the frame's messages.
pub(crate) fn unsummarized(
    inflated: &[u8],
    first_ms: u64,
    wants: &mut dyn FnMut(&Source) -> bool,
) -> Vec<Gap> {
    let gap = |hour: u64| {
        let since_ms = hour.saturating_mul(HOUR_MS);
        let until_ms = since_ms.saturating_add(HOUR_MS - 1);
        Gap { since_ms, until_ms, cause: Cause::Unsummarized, messages: 0 }
    };
    let Some([.., mut lacking]) = Reader(inflated).sections::<6>() else {
        // Releases up to 0.3 have had that limit for all topics together, and have not named any.
        let mut count = 0;
        if inflated.len() > SUMMARY_FIELDS_MAX {
            read_rows(inflated, &mut |_| true, &mut |_, _, row| {
                count += usize::from(matches!(row, Row::Summary(_)));
            });
        }
        return Vec::from_iter((count >= SUMMARY_FIELDS_MAX).then(|| gap(first_ms / HOUR_MS)));
    };
    let rows = std::iter::from_fn(|| lacking.number().zip(Source::read(&mut lacking)));
    rows.filter(|(_, source)| wants(source)).map(|(hour, _)| gap(hour)).collect()
}

/// Whether a frame is from a release up to 0.3, and has a wanted held value that has changed within its hour.
pub(crate) fn lacks_times(inflated: &[u8], wants: &mut dyn FnMut(&Source) -> bool) -> bool {
    let mut is_lost = false;
    if Reader(inflated).sections::<5>().is_none() {
        read_rows(inflated, wants, &mut |_, _, row| {
            is_lost |= matches!(row, Row::Run(run) if run.mean.is_lost);
        });
    }
    is_lost
}

/// Visits the rows of the wanted topics. The times of summaries are rounded down to minutes.
pub(crate) fn read_rows(
    inflated: &[u8],
    wants: &mut dyn FnMut(&Source) -> bool,
    visit: &mut dyn FnMut(&Source, &str, Row),
) -> Option<()> {
    let [mut names, mut times, mut lows, mut spreads] = Reader(inflated).sections()?;
    let runs = Reader(inflated).sections::<5>().map(|[.., runs]| runs);
    let mut hour = 0_u64;
    while !names.0.is_empty() {
        hour = hour.checked_add(names.number()?)?;
        let source = Source::read(&mut names)?;
        let hour_ms = hour.checked_mul(HOUR_MS)?;
        let is_wanted = wants(&source);
        for _ in 0..names.count()? {
            let field = names.text()?;
            let format = names.byte()?;
            let mut time = || hour_ms.checked_add(u64::from(times.byte()?) * MINUTE_MS);
            let first_ms = time()?;
            let last_ms = time()?;
            let [min, mean, max, last] = if format & !FLAG == FLOATS {
                let mut float =
                    || Some(f64::from_le_bytes(lows.0.split_off(..8)?.try_into().ok()?));
                [float()?, float()?, float()?, float()?]
            } else {
                let scale = 10_f64.powi((format & !FLAG).into());
                let low = lows.signed()? as f64;
                let mut above = || spreads.number().map(|above| above as f64);
                let max = above()?;
                let last = above()?;
                let mean = above()? / 10.0;
                [0.0, mean, max, last].map(|above| (low + above) / scale)
            };
            let count = times.number()?;
            let is_flag = format & FLAG != 0;
            if is_wanted {
                let row = Summary { first_ms, last_ms, count, min, mean, max, last, is_flag };
                visit(&source, field, Row::Summary(row));
                let is_held =
                    is_flag || source.held_s.is_some() || values::is_shadow(&source.topic);
                if is_held && runs.is_none() {
                    visit(&source, field, Row::Run(Run::of_samples(&source, &row)));
                }
            }
        }
    }
    let mut runs = runs.unwrap_or_default();
    while !runs.0.is_empty() {
        let source = Source::read(&mut runs)?;
        let is_wanted = wants(&source);
        for _ in 0..runs.count()? {
            let field = runs.text()?;
            let run = read_run(&mut runs)?;
            if is_wanted {
                visit(&source, field, Row::Run(run));
            }
        }
    }
    Some(())
}

fn write_run(field: &str, run: &Run, out: &mut Vec<u8>) {
    let mean = Some(run.mean.value).filter(|mean| run.mean.ms > 0 && Some(*mean) != run.last);
    let held_ms = (run.until_ms < u64::MAX).then(|| run.until_ms.saturating_sub(run.last_ms));
    let bit = |is_set: bool, bit: u8| if is_set { bit } else { 0 };
    out.put_bytes(field.as_bytes());
    out.push(
        bit(run.last.is_some(), HAS_LAST)
            | bit(mean.is_some(), HAS_MEAN)
            | bit(held_ms.is_some(), HAS_END),
    );
    let times = [run.first_ms, run.last_ms.saturating_sub(run.first_ms), run.mean.ms];
    times.into_iter().chain(held_ms).for_each(|number| out.put(number));
    out.extend(run.last.into_iter().chain(mean).flat_map(f64::to_le_bytes));
}

fn read_run(from: &mut Reader<'_>) -> Option<Run> {
    let form = from.byte()?;
    let first_ms = from.number()?;
    let last_ms = first_ms.checked_add(from.number()?)?;
    let ms = from.number()?;
    let until_ms =
        if form & HAS_END == 0 { u64::MAX } else { last_ms.checked_add(from.number()?)? };
    let mut float = || Some(f64::from_le_bytes(from.0.split_off(..8)?.try_into().ok()?));
    let last = if form & HAS_LAST == 0 { None } else { Some(float()?) };
    let value = if form & HAS_MEAN == 0 { last.unwrap_or(0.0) } else { float()? };
    Some(Run { first_ms, last_ms, last, until_ms, mean: Mean { ms, value, is_lost: false } })
}

#[allow(clippy::float_cmp, reason = "the value must come back exactly")]
fn has_decimals(value: f64, decimals: u8) -> bool {
    let scale = 10_f64.powi(decimals.into());
    (value * scale).abs() < 1e14 && (value * scale).round() / scale == value
}
