//! Merges the parts of all nodes into the answers of the API. Each node records only what it has accepted itself, so no
//! message comes twice.

use std::collections::BTreeSet;

use outpost_api::features::history::{
    DevicePlot, HistoryCoverage, HistoryFields, HistoryGap, HistoryOverview, HistoryPlot,
    LastValues, RecordedMessages, Series,
};
use outpost_health::readings::{self, SINGLE, name_in};
use outpost_model::topic::{DEVICE_MESSAGES, pattern_matches};

use crate::held::Grid;
use crate::hours::MINUTE_MS;
use crate::plot::Plot;
use crate::query::{Cursor, Part, Query, Question, Selection, whole_places};
use crate::snapshot::{PAGE_BYTES, rank};
use crate::values::is_shadow;
use crate::when::utc;

/// The outcome of a query at all nodes that were asked.
pub struct Parts {
    pub query: Query,
    /// By the names of their nodes.
    pub parts: Vec<(String, Part)>,
    pub unanswered: Vec<String>,
}

impl Parts {
    pub fn messages(mut self) -> RecordedMessages {
        let (limit, newest_first) = match self.query.question {
            Question::Messages { limit, newest_first, .. } => (limit, newest_first),
            _ => (0, false),
        };
        let has_any = self.parts.iter().any(|(_, part)| !part.messages.is_empty());
        let coverage = self.coverage(if has_any { self.deleted() } else { Some(self.why_empty()) });
        let mut all = Vec::new();
        let mut ends = Vec::new();
        for (node, part) in &mut self.parts {
            let last = part.messages.last().filter(|_| part.has_more);
            ends.extend(last.map(|(stamp, _)| (rank(*stamp, newest_first), node.clone())));
            all.append(&mut part.messages);
        }
        all.sort_by_cached_key(|(stamp, message)| {
            (rank(*stamp, newest_first), message.node.clone())
        });
        // Behind the end of a node's part, that node's messages would be missing.
        let end = ends.into_iter().min();
        let mut bytes = 0;
        let fitting = all.iter().take(limit).take_while(|(stamp, message)| {
            let has_room = bytes <= PAGE_BYTES;
            bytes +=
                message.payload.as_ref().or(message.payload_hex.as_ref()).map_or(0, String::len);
            let place = (rank(*stamp, newest_first), &message.node);
            has_room && end.as_ref().is_none_or(|(rank, node)| place <= (*rank, node))
        });
        let count = whole_places(&all, fitting.count(), |(stamp, message)| (*stamp, &message.node));
        let has_more = end.is_some() || count < all.len();
        all.truncate(count);
        let next = all.last().filter(|_| has_more);
        let next =
            next.map(|(stamp, last)| Cursor { stamp: *stamp, node: last.node.clone() }.to_string());
        RecordedMessages {
            messages: all.into_iter().map(|(_, message)| message).collect(),
            next,
            coverage,
        }
    }

    pub fn last_values(mut self) -> LastValues {
        let limit = if let Question::Last { limit, .. } = self.query.question { limit } else { 0 };
        let has_any = self.parts.iter().any(|(_, part)| !part.last.is_empty());
        let notes = [self.unsearched(), self.outdated(), (!has_any).then(|| self.why_empty())];
        let note = notes.into_iter().flatten().reduce(|one, other| format!("{one}; {other}"));
        let HistoryCoverage { nodes, unanswered, note, .. } = self.coverage(note);
        let mut values = Vec::new();
        let mut ends = Vec::new();
        for (_, part) in &mut self.parts {
            ends.extend(part.last.last().filter(|_| part.has_more).map(|last| last.topic.clone()));
            values.append(&mut part.last);
        }
        values.sort_by_cached_key(|value| (value.topic.clone(), !value.timestamp));
        values.dedup_by(|older, newer| older.topic == newer.topic);
        let end = ends.into_iter().min();
        let count = limit.min(
            values.partition_point(|value| end.as_ref().is_none_or(|end| value.topic <= *end)),
        );
        let has_more = end.is_some() || count < values.len();
        values.truncate(count);
        let next = values.last().filter(|_| has_more).map(|last| last.topic.clone());
        LastValues { values, next, nodes, unanswered, note }
    }

    /// The error names a field that the messages do not have.
    pub fn plot(mut self) -> Result<HistoryPlot, String> {
        let mut coverage = self.coverage(None);
        let plot = self.merged(0);
        let grid = self.grid();
        let mut series = plot.series(grid);
        if !self.query.selection.devices.is_empty() {
            // A shadow's series stay last, with each desired value behind the reported one.
            series.sort_by_cached_key(|one| {
                if is_shadow(&one.about.topic) { usize::MAX } else { rank_of(one) }
            });
        }
        if let Question::Plots { fields, .. } = &self.query.question
            && let Some(unknown) =
                fields.iter().find(|field| series.iter().all(|one| one.about.field != **field))
            && plot.more() == 0
            && !(series.is_empty() && plot.others.is_empty())
        {
            let known = series.iter().map(|one| &one.about.field).chain(&plot.others);
            let known: Vec<_> =
                known.map(String::as_str).collect::<BTreeSet<_>>().into_iter().collect();
            return Err(format!(
                "unknown field `{unknown:.200}`: no message of this time has a number there; the messages have {}",
                known.join(", ")
            ));
        }
        coverage.note = series.is_empty().then(|| match plot.messages {
            0 => self.why_empty(),
            1 => "1 message is kept, but it is no JSON with a number to plot".to_owned(),
            count => format!("{count} messages are kept, but none is JSON with a number to plot"),
        });
        Ok(HistoryPlot { step_ms: grid.step_ms, series, more: plot.more(), coverage })
    }

    pub fn fields(self) -> Result<HistoryFields, String> {
        let HistoryPlot { series, more, coverage, .. } = self.plot()?;
        Ok(HistoryFields {
            fields: series.into_iter().map(|one| one.about).collect(),
            more,
            coverage,
        })
    }

    /// For each device, the series that says most about it: a measurement, and among equals one that moves.
    pub fn overview(mut self) -> HistoryOverview {
        let coverage = self.coverage(None);
        let grid = self.grid();
        let mut devices = Vec::new();
        for (place, device) in self.query.selection.devices.clone().into_iter().enumerate() {
            let dullness =
                |one: &Series| (rank_of(one), one.about.min >= one.about.max, one.about.held);
            let series = self.merged(place).series(grid).into_iter().min_by_key(dullness);
            devices.push(DevicePlot { device, series });
        }
        HistoryOverview { step_ms: grid.step_ms, devices, coverage }
    }

    fn grid(&self) -> Grid {
        let points =
            if let Question::Plots { points, .. } = self.query.question { points } else { 1 };
        self.query.selection.grid(points)
    }

    fn merged(&mut self, place: usize) -> Plot {
        let series_max =
            if let Question::Plots { series, .. } = self.query.question { series } else { 0 };
        let mut plot = Plot::default();
        for theirs in self.parts.iter_mut().filter_map(|(_, part)| part.plots.get_mut(place)) {
            plot.merge(std::mem::take(theirs), series_max);
        }
        plot
    }

    fn coverage(&self, note: Option<String>) -> HistoryCoverage {
        let Selection { since_ms, until_ms, .. } = self.query.selection;
        let mut nodes = Vec::new();
        let mut gaps = Vec::new();
        for (node, part) in &self.parts {
            if !part.messages.is_empty()
                || !part.last.is_empty()
                || part.plots.iter().any(Plot::has_data)
            {
                nodes.push(node.clone());
            }
            gaps.extend(part.gaps.iter().chain(&part.more_gaps).map(|gap| HistoryGap {
                since_ms: gap.since_ms,
                until_ms: gap.until_ms,
                node: node.clone(),
                cause: gap.cause.word().to_owned(),
                messages: gap.messages,
            }));
        }
        HistoryCoverage {
            since_ms,
            until_ms,
            nodes,
            unanswered: self.unanswered.clone(),
            gaps,
            note,
        }
    }

    /// Names the node that has deleted most of the span.
    fn deleted(&self) -> Option<String> {
        let (node, part) = self.parts.iter().max_by_key(|(_, part)| part.kept_since_ms)?;
        let has_span = !matches!(self.query.question, Question::Last { .. });
        (has_span && self.query.selection.since_ms + MINUTE_MS < part.kept_since_ms).then(|| {
            let time = utc(part.kept_since_ms);
            format!("node {node} may have deleted messages from before {time} (history.messages_days, history.bytes_max)")
        })
    }

    fn unsearched(&self) -> Option<String> {
        let (node, part) = self.parts.iter().max_by_key(|(_, part)| part.searched_since_ms)?;
        let time = utc(part.searched_since_ms?);
        Some(format!(
            "node {node} leaves out the topics without a message since {time} (LAST_SEARCH_TOPICS_MAX)"
        ))
    }

    /// Names the latest gap in which a listed last value may have had a successor.
    fn outdated(&self) -> Option<String> {
        let values = self.parts.iter().flat_map(|(_, part)| &part.last);
        let oldest_ms = values.map(|value| value.timestamp).min()?;
        let gaps = self.parts.iter().filter_map(|(node, part)| Some((node, part.last_gap?)));
        let (node, gap) = gaps.max_by_key(|(_, gap)| gap.until_ms)?;
        let time = utc(gap.until_ms);
        (oldest_ms <= gap.until_ms).then(|| {
            let cause = gap.cause.word();
            format!("node {node} may lack messages up to {time} ({cause}), so an earlier value may not be the last one")
        })
    }

    fn why_empty(&self) -> String {
        let has_gaps = self.parts.iter().any(|(_, it)| it.gaps.len() + it.more_gaps.len() > 0);
        match self.deleted() {
            Some(deleted) => format!("{}; {deleted}", self.why_none("is kept")),
            None => self.why_none(if has_gaps { "is kept" } else { "was recorded" }),
        }
    }

    /// `is_there` says of a message what is known: that it "was recorded", or only that it "is kept".
    fn why_none(&self, is_there: &str) -> String {
        let chosen = || self.parts.iter().flat_map(|(_, part)| &part.chosen);
        let topic = self.query.selection.topic.as_deref();
        let has_devices = chosen().any(|filter| filter == DEVICE_MESSAGES);
        let is_of_device = topic.is_none() && !self.query.selection.devices.is_empty();
        // A filter such as `+/dev/#` overlaps most others, and explains nothing about them.
        let is_chosen = |filter: &str, topic: &str| {
            let is_partial = has_devices && !topic.starts_with('$');
            if is_partial { pattern_matches(filter, topic) } else { overlap(filter, topic) }
        };
        if !self.unanswered.is_empty() {
            format!("no message was found, and {} did not answer", self.unanswered.join(", "))
        } else if is_of_device && has_devices {
            format!(
                "no message of this device {is_there} in this time; what stays at a site needs --site, a described device of a site that is away needs its topic, and a client without a device key or a watch needs its topics in history.topics"
            )
        } else if is_of_device {
            format!(
                "no message of this device {is_there} in this time; add {DEVICE_MESSAGES:?} or its topics to history.topics"
            )
        } else if chosen().any(|filter| topic.is_none_or(|topic| is_chosen(filter, topic))) {
            format!("no message {is_there} in this time")
        } else if let Some(topic) = topic.filter(|it| has_devices && !it.starts_with('$')) {
            format!(
                "no message of a device {is_there} on {topic:?} in this time; for those of other clients, add it to history.topics"
            )
        } else if let Some(topic) =
            topic.filter(|it| EVENT_ROOTS.iter().any(|root| it.starts_with(root)))
        {
            format!(
                "{topic:?} has events, which are not recorded; a rule can publish them to a recorded topic"
            )
        } else if let Some(topic) = topic {
            format!("{topic:?} is not recorded; add it to history.topics in the configuration")
        } else {
            "no topic is recorded; choose some with history.topics in the configuration".to_owned()
        }
    }
}

fn rank_of(Series { about, .. }: &Series) -> usize {
    readings::rank(&if about.field == SINGLE { name_in(&about.topic) } else { about.field.clone() })
}

/// Only rules read these topics, and `history.topics` refuses them.
const EVENT_ROOTS: [&str; 3] = ["$events/", "$aws/events/", "$timer/"];

/// Whether a topic can match both filters.
fn overlap(a: &str, b: &str) -> bool {
    if a.starts_with('$') != b.starts_with('$') {
        return false;
    }
    let mut a = a.split('/');
    let mut b = b.split('/');
    loop {
        match (a.next(), b.next()) {
            (Some("#"), _) | (_, Some("#")) | (None, None) => return true,
            (Some(a), Some(b)) if a == b || a == "+" || b == "+" => {}
            _ => return false,
        }
    }
}
