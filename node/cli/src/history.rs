//! `outpost history`: prints, exports and replays recorded messages.

mod replay;

use std::collections::BTreeSet;
use std::fmt::Write as _;

use clap::Args;
use outpost_api::Route;
use outpost_api::features::history::{
    HistoryFieldsQuery, HistoryGap, HistoryStatus, LastValuesQuery, ListHistoryFields,
    ListLastValues, ListRecorded, PlottedField, RecordedMessage, RecordedQuery, ShowHistory,
};
use outpost_history::{Csv, HISTORY_PAGE_MAX, utc};
use serde_json::json;

use crate::api::SiteApi;
use crate::failure::Failure;
use crate::output::{self, Paint, one_line};

/// Print, export and replay the recorded messages of a topic or a device
#[derive(Debug, Args)]
#[command(
    after_help = "Without a topic and a device, the command shows what this node records. Times are in UTC.

Example:
  outpost history 'plant/#' --since 6h
  outpost history --device pump-07 --since 7d --csv > pump-07.csv
  outpost history 'plant/+/data' --since 1d | outpost rule test --rule hot
  outpost history 'plant/#' --since 2h --until 1h --replay trial
  outpost history 'plant/#' --last"
)]
pub struct History {
    /// A topic, or a filter such as 'plant/#'
    topic: Option<String>,
    /// Only the messages that this device has sent, or whose topic has its name as a level
    #[arg(long, value_name = "NAME")]
    device: Option<String>,
    /// The start, like 90s, 15m, 6h, 7d or 2026-01-31T12:00:00Z; left out: a day before the end
    #[arg(long, value_name = "TIME")]
    since: Option<String>,
    /// The end; left out: now
    #[arg(long, value_name = "TIME")]
    until: Option<String>,
    /// Ask only this node; left out: all nodes
    #[arg(long, value_name = "NAME")]
    node: Option<String>,
    /// Stop after so many messages
    #[arg(long, value_name = "COUNT", value_parser = clap::value_parser!(u64).range(1..))]
    limit: Option<u64>,
    /// Print CSV for a spreadsheet, with a column for each field
    #[arg(long, group = "form")]
    csv: bool,
    /// The columns of the CSV, like motor.temp; left out: the fields of the first messages
    #[arg(long, value_name = "FIELD,...", value_delimiter = ',', requires = "csv")]
    field: Vec<String>,
    /// Print JSON; messages are one a line, as `outpost rule test` reads them, which is also the form in a pipe
    #[arg(long, conflicts_with_all = ["csv", "replay"])]
    json: bool,
    /// Publish the messages again below this prefix, without the retain flag
    #[arg(long, value_name = "PREFIX", group = "form", conflicts_with = "site")]
    replay: Option<String>,
    /// List the last message of each topic
    #[arg(long, group = "form", conflicts_with_all = ["since", "until", "limit"])]
    last: bool,
    /// List the fields with numbers, with their minimum, mean and maximum
    #[arg(long, group = "form", conflicts_with = "limit")]
    summary: bool,
    #[command(flatten)]
    asked: SiteApi,
}

type Pages<'a> = &'a mut dyn FnMut(&[RecordedMessage]) -> Result<(), Failure>;

impl History {
    pub fn run(self) -> Result<(), Failure> {
        let is_narrowed = [&self.topic, &self.device, &self.since, &self.until, &self.node]
            .iter()
            .any(|it| it.is_some());
        if self.last {
            self.print_last_values()
        } else if self.summary {
            self.print_summary()
        } else if let Some(prefix) = &self.replay {
            self.replay(prefix)
        } else if self.csv {
            self.print_csv()
        } else if is_narrowed || self.limit.is_some() {
            let is_json = self.json || !std::io::IsTerminal::is_terminal(&std::io::stdout());
            self.each_page(&mut |page| {
                output::print(&page.iter().map(|one| line(one, is_json)).collect::<String>())
            })
        } else {
            let reply = self.asked.api().fetch(ShowHistory::call())?;
            if self.json { reply.print() } else { output::print(&status(&reply.read()?)) }
        }
    }

    fn print_csv(&self) -> Result<(), Failure> {
        let mut table = None;
        let mut has_any = false;
        self.each_page(&mut |page| {
            let mut text = String::new();
            let csv = table.get_or_insert_with(|| {
                let csv;
                (csv, text) = Csv::begin(&self.field, page);
                csv
            });
            has_any |= !page.is_empty();
            output::print(&(text + &csv.rows(page)))
        })?;
        if let Some(remark) = table.as_ref().and_then(Csv::unmarked_times) {
            eprintln!("outpost: {remark}");
        }
        let unknown = table.and_then(|csv| csv.unknown_field()).filter(|_| has_any);
        unknown.map_or(Ok(()), |why| {
            Err(Failure::new(one_line(&why)).and("--summary lists the fields"))
        })
    }

    /// The first page fixes the span, so messages that arrive meanwhile do not prolong the command. Gaps go to standard
    /// error, and a node that does not answer is a failure at the end.
    fn each_page(&self, take: Pages<'_>) -> Result<(), Failure> {
        let Self { topic, device, since, until, node, .. } = self;
        let topic = topic.clone();
        let device = device.clone();
        let node = node.clone();
        let since = since.clone();
        let until = until.clone();
        let mut query =
            RecordedQuery { topic, device, since, until, node, ..RecordedQuery::default() };
        let mut left = self.limit.unwrap_or(u64::MAX);
        let mut said = Vec::new();
        let mut is_whole = true;
        let mut gaps = Vec::new();
        let mut length = HISTORY_PAGE_MAX;
        loop {
            let mut page = self.fitting(&mut length, |length| {
                query.limit = Some(left.min(length as u64) as usize);
                ListRecorded::call().query(&query)
            })?;
            take(&page.messages)?;
            let note = page.coverage.note.clone().filter(|_| query.after.is_none());
            std::mem::take(&mut page.coverage.gaps)
                .into_iter()
                .for_each(|gap| add_gap(&mut gaps, gap));
            let is_last = left <= page.messages.len() as u64 || page.next.is_none();
            if is_last {
                page.coverage.gaps = std::mem::take(&mut gaps);
            }
            for remark in page.coverage.shortcomings(utc).into_iter().chain(note) {
                if !said.contains(&remark) {
                    eprintln!("outpost: {}", one_line(&remark));
                    said.push(remark);
                }
            }
            is_whole &= page.coverage.unanswered.is_empty();
            left = left.saturating_sub(page.messages.len() as u64);
            if is_last {
                return whole(is_whole);
            }
            query.since = Some(format!("{}Z", utc(page.coverage.since_ms)));
            query.until = Some(format!("{}Z", utc(page.coverage.until_ms)));
            query.after = page.next;
        }
    }

    /// Asks for ever shorter pages until one fits the link of a site.
    fn fitting<R: Route<Answer: serde::de::DeserializeOwned>>(
        &self,
        length: &mut usize,
        mut call: impl FnMut(usize) -> outpost_api::Call<R>,
    ) -> Result<R::Answer, Failure> {
        loop {
            let reply = self.asked.api().attempt(call(*length))?;
            if reply.status != 413 || *length == 1 {
                return reply.accepted()?.exact();
            }
            *length = length.div_ceil(3);
        }
    }

    fn print_last_values(&self) -> Result<(), Failure> {
        let topic = self.topic.clone();
        let device = self.device.clone();
        let node = self.node.clone();
        let mut query = LastValuesQuery { topic, device, node, after: None, limit: None };
        let mut length = HISTORY_PAGE_MAX;
        let mut notes = BTreeSet::new();
        loop {
            let page = self.fitting(&mut length, |length| {
                query.limit = Some(length);
                ListLastValues::call().query(&query)
            })?;
            let mut text = String::new();
            for value in &page.values {
                let payload = shown(value.payload.as_deref(), value.payload_hex.as_deref());
                let time = utc(value.timestamp);
                let topic = one_line(&value.topic);
                let cut = if value.truncated { "…" } else { "" };
                _ = if self.json {
                    writeln!(text, "{}", json!(value))
                } else {
                    writeln!(text, "{time}  {topic}  {payload}{cut}")
                };
            }
            output::print(&text)?;
            notes.extend(page.note);
            if page.next.is_none() {
                notes.iter().for_each(|note| eprintln!("outpost: {}", one_line(note)));
                page.unanswered
                    .iter()
                    .for_each(|node| eprintln!("outpost: node {node} did not answer"));
                return whole(page.unanswered.is_empty());
            }
            query.after = page.next;
        }
    }

    fn print_summary(&self) -> Result<(), Failure> {
        let topic = self.topic.clone();
        let device = self.device.clone();
        let node = self.node.clone();
        let query = HistoryFieldsQuery {
            topic,
            device,
            since: self.since.clone(),
            until: self.until.clone(),
            node,
        };
        let reply = self.asked.api().fetch(ListHistoryFields::call().query(&query))?;
        let found = reply.read()?;
        let row = |one: &PlottedField| {
            let [min, max, last] = [one.min, one.max, one.last].map(|value| value.to_string());
            let mean = one.mean.map_or_else(|| "-".to_owned(), |mean| mean.to_string());
            [
                one_line(&one.topic),
                one_line(&one.field),
                one.count.to_string(),
                min,
                mean,
                max,
                last,
            ]
        };
        let heading = ["TOPIC", "FIELD", "COUNT", "MIN", "MEAN", "MAX", "LAST"].map(str::to_owned);
        let rows: Vec<_> = [heading].into_iter().chain(found.fields.iter().map(row)).collect();
        if self.json {
            reply.print()?
        } else {
            output::print(&output::columns(&rows, Paint::for_stdout()))?
        }
        let more =
            (found.more > 0).then(|| "further fields are left out; choose fewer topics".to_owned());
        for remark in
            found.coverage.shortcomings(utc).into_iter().chain(found.coverage.note).chain(more)
        {
            eprintln!("outpost: {}", one_line(&remark));
        }
        whole(found.coverage.unanswered.is_empty())
    }
}

fn whole(is_whole: bool) -> Result<(), Failure> {
    let partial = || Failure::new("not all nodes have answered; --node NAME asks only one");
    is_whole.then_some(()).ok_or_else(partial)
}

fn line(message: &RecordedMessage, is_json: bool) -> String {
    if is_json {
        return format!("{}\n", json!(message));
    }
    let payload = shown(message.payload.as_deref(), message.payload_hex.as_deref());
    let mark = if message.time_uncertain == Some(true) { " (uncertain)" } else { "" };
    format!("{}{mark}  {}  {payload}\n", utc(message.timestamp), one_line(&message.topic))
}

fn shown(text: Option<&str>, hex: Option<&str>) -> String {
    text.map_or_else(|| format!("hex:{}", hex.unwrap_or_default()), one_line)
}

fn status(status: &HistoryStatus) -> String {
    let HistoryStatus { topics, bytes, limit_bytes, files, messages_days, summaries_days, .. } =
        status;
    let topics = if topics.is_empty() {
        "none; choose some with history.topics".to_owned()
    } else {
        topics.join("  ")
    };
    let megabytes = *bytes as f64 / 1e6;
    let limit = *limit_bytes as f64 / 1e6;
    let mut text = format!(
        "topics   {topics}\nsize     {megabytes:.1} of {limit:.0} MB, files: {files}\nkept     messages for {messages_days} days, hourly summaries for {summaries_days} days\n"
    );
    status.oldest_ms.iter().for_each(|ms| _ = writeln!(text, "oldest   {} UTC", utc(*ms)));
    status.problem.iter().for_each(|why| _ = writeln!(text, "problem  {why}"));
    text
}

/// Several pages may name one gap. It may grow meanwhile, so the fuller view stays.
fn add_gap(gaps: &mut Vec<HistoryGap>, gap: HistoryGap) {
    let is_same = |known: &&mut HistoryGap| {
        (&known.node, &known.cause) == (&gap.node, &gap.cause)
            && known.since_ms <= gap.until_ms
            && gap.since_ms <= known.until_ms
    };
    match gaps.iter_mut().find(is_same) {
        Some(known) if known.messages < gap.messages => *known = gap,
        Some(_) => {}
        None => gaps.push(gap),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_gap_that_several_pages_see_counts_once() {
        let mut gaps = Vec::new();
        for (since_ms, until_ms, messages) in [(1, 2, 207), (1, 5, 2_152), (4, 5, 1_945), (9, 9, 3)]
        {
            add_gap(
                &mut gaps,
                HistoryGap {
                    since_ms,
                    until_ms,
                    node: "a".into(),
                    cause: "overload".into(),
                    messages,
                },
            );
        }
        assert_eq!(gaps.iter().map(|gap| gap.messages).collect::<Vec<_>>(), [2_152, 3]);
    }
}
