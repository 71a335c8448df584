//! Answers a query from the files of one node, as they were when the query came.

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::sync::Arc;

use outpost_api::features::history::{LastValue, RecordedMessage};
use outpost_health::readings::Meaning;
use outpost_model::TopicTable;
use outpost_model::topic::pattern_matches;

use crate::bytes::{self, BLOCK_BYTES, MAGIC};
use crate::files::{DAY_MS, File, Folder, Kind};
use crate::gaps::{self, Cause, Gap};
use crate::hours::{self, HOUR_MS};
use crate::last::Last;
use crate::plot::{Plot, key_of};
use crate::query::{Cursor, Part, Query, Question, Selection};
use crate::source::{Entry, ORDER_BITS, Source, Visitor};
use crate::summary::Summary;
use crate::{log, sealed, values};

/// Payloads and names after which a page ends.
pub(crate) const PAGE_BYTES: usize = 1 << 20;

pub struct Snapshot {
    folder: Arc<dyn Folder>,
    node: String,
    /// The place of each device in the selection.
    devices: BTreeMap<String, usize>,
    described: TopicTable<usize>,
    pub(crate) query: Query,
    pub(crate) files: Vec<File>,
    pub(crate) blocks: Vec<Arc<[u8]>>,
    pub(crate) pending: Vec<(Arc<Source>, Vec<Entry>)>,
    pub(crate) gaps: Vec<Gap>,
    pub(crate) last: Vec<Last>,
}

/// One run over the files.
struct Scan<'a> {
    of: &'a Snapshot,
    is_late: &'a dyn Fn() -> bool,
    part: Part,
}

/// Keeps the first messages behind a cursor.
struct Page<'a> {
    of: &'a Snapshot,
    after: Option<&'a Cursor>,
    limit: usize,
    newest_first: bool,
    /// By rank, and by arrival for the equal stamps that a clock can give when it is set back.
    kept: BTreeMap<(u64, usize), (Arc<Source>, Entry)>,
    arrivals: usize,
    bytes: usize,
    /// The first rank that did not fit.
    cut: Option<u64>,
}

struct Plotter<'a> {
    of: &'a Snapshot,
    fields: &'a [String],
    points: u64,
    step_ms: u64,
    series_max: usize,
    /// The present file ends before the span, and is read only for the values that shadows had at its start.
    is_looking_back: bool,
    plots: Vec<Plot>,
}

impl Snapshot {
    pub(crate) fn new(folder: Arc<dyn Folder>, query: Query, node: &str) -> Self {
        let mut described = TopicTable::default();
        for (place, filter) in &query.selection.described {
            described.insert(&Arc::from(&**filter), *place);
        }
        Self {
            described,
            folder,
            node: node.to_owned(),
            devices: query.selection.devices.iter().cloned().zip(0..).collect(),
            query,
            files: Vec::new(),
            blocks: Vec::new(),
            pending: Vec::new(),
            gaps: Vec::new(),
            last: Vec::new(),
        }
    }

    /// `None`: `is_late` became true between two files.
    pub fn answer(&self, is_late: &dyn Fn() -> bool) -> Option<Part> {
        let mut scan = Scan { of: self, is_late, part: Part::default() };
        match &self.query.question {
            Question::Messages { after, limit, newest_first } => scan.page(Page {
                of: self,
                after: after.as_ref(),
                limit: *limit,
                newest_first: *newest_first,
                kept: BTreeMap::new(),
                arrivals: 0,
                bytes: 0,
                cut: None,
            })?,
            Question::Plots { fields, points, series } => scan.plots(Plotter {
                of: self,
                fields,
                points: *points as u64,
                step_ms: self.query.selection.step_ms(*points),
                series_max: *series,
                is_looking_back: false,
                plots: (0..self.query.selection.devices.len().max(1))
                    .map(|_| Plot::default())
                    .collect(),
            })?,
            Question::Last { limit, .. } => {
                scan.part.has_more = self.last.len() > *limit;
                scan.part.last =
                    self.last.iter().take(*limit).map(|last| self.last_value(last)).collect();
            }
        }
        Some(scan.part)
    }

    pub(crate) fn selects(&self, source: &Source) -> bool {
        !self.places_of(source).is_empty()
    }

    /// The places of the selected devices that a message belongs to. It belongs to its sender, and to each level of its
    /// topic, which covers shadows, sensors behind a gateway, and hardware under the name `NODE:DEVICE`. It also
    /// belongs to the devices that have described its topic.
    fn places_of(&self, source: &Source) -> Vec<usize> {
        let filter = self.query.selection.topic.as_deref();
        if filter.is_some_and(|filter| !pattern_matches(filter, &source.topic)) {
            return Vec::new();
        }
        if self.devices.is_empty() {
            return vec![0];
        }
        let levels = source.topic.split('/');
        let named = [&*source.user, &*source.client_id].into_iter().chain(levels.clone());
        let mut places: Vec<_> = named.filter_map(|name| self.devices.get(name).copied()).collect();
        if source.client_id.is_empty() {
            places.extend(
                levels.filter_map(|level| self.devices.get(&format!("{}:{level}", self.node))),
            );
        }
        self.described.matches(&source.topic, |place| places.push(*place));
        places.sort_unstable();
        places.dedup();
        places
    }

    fn last_value(&self, last: &Last) -> LastValue {
        let (payload, payload_hex) = shown(last.beginning.clone());
        LastValue {
            topic: last.source.topic.clone(),
            timestamp: last.stamp >> ORDER_BITS,
            payload,
            payload_hex,
            bytes: last.payload_bytes as u64,
            truncated: last.beginning.len() < last.payload_bytes,
            node: self.node.clone(),
        }
    }

    fn files_of(&self, kind: Kind, since_ms: u64) -> Vec<&File> {
        let is_needed = |file: &&File| {
            file.kind == kind && file.overlaps(since_ms, self.query.selection.until_ms)
        };
        self.files.iter().filter(is_needed).collect()
    }
}

impl Scan<'_> {
    fn page(&mut self, mut page: Page<'_>) -> Option<()> {
        let of = self.of;
        let ranks = |file: &File| {
            let ends = [file.first_ms() << ORDER_BITS, ((file.last_ms() + 1) << ORDER_BITS) - 1];
            let [a, b] = ends.map(|stamp| rank(stamp, page.newest_first));
            (a.min(b), a.max(b))
        };
        let start = page.after.map_or(0, |after| rank(after.stamp, page.newest_first));
        let files = of.files_of(Kind::Messages, of.query.selection.since_ms).into_iter();
        let mut files: Vec<_> = files.map(|file| (ranks(file), file)).collect();
        files.sort();
        if page.newest_first {
            self.read_newest(&mut page);
        }
        for ((first, _), file) in files.into_iter().filter(|((_, last), _)| *last >= start) {
            if page.cut.is_none_or(|cut| first <= cut) {
                self.read_messages(file, &mut page)?;
            }
        }
        if !page.newest_first {
            self.read_newest(&mut page);
        }
        self.part.has_more = page.cut.is_some();
        for (source, entry) in page.kept.into_values() {
            let timestamp = entry.wall_ms();
            let (payload, payload_hex) = shown(entry.payload);
            let message = RecordedMessage {
                timestamp,
                time_uncertain: source.is_time_uncertain.then_some(true),
                topic: source.topic.clone(),
                clientid: source.client_id.clone(),
                username: Some(source.user.clone()).filter(|user| !user.is_empty()),
                qos: source.qos,
                retain: source.retain,
                payload,
                payload_hex,
                node: of.node.clone(),
            };
            self.part.messages.push((entry.stamp, message));
        }
        Some(())
    }

    /// Each file counts once: by its summaries if a step is an hour or more, and otherwise by its messages. One stands in
    /// for the other when that is deleted or damaged.
    fn plots(&mut self, mut plotter: Plotter<'_>) -> Option<()> {
        let of = self.of;
        let Selection { since_ms, until_ms, .. } = of.query.selection;
        let is_coarse = plotter.step_ms >= HOUR_MS;
        let is_inside = |file: &&File| since_ms <= file.first_ms() && file.last_ms() <= until_ms;
        let files = of.files_of(Kind::Messages, since_ms.saturating_sub(DAY_MS)).into_iter();
        let (summarized, detailed): (Vec<_>, Vec<_>) =
            files.partition(|file| is_coarse && is_inside(file));
        let mut done = BTreeSet::new();
        for file in &detailed {
            plotter.is_looking_back = file.last_ms() < since_ms;
            if self.read_messages(file, &mut plotter)? {
                done.insert(file.key());
            }
        }
        plotter.is_looking_back = false;
        let has_start = detailed.iter().any(|file| file.first_ms() <= since_ms);
        if is_coarse || !has_start || done.len() < detailed.len() {
            for file in of.files_of(Kind::Hours, since_ms) {
                self.read_summaries(file, &mut done, &mut plotter)?;
            }
        }
        for file in summarized.into_iter().filter(|file| !done.contains(&file.key())) {
            self.read_messages(file, &mut plotter)?;
        }
        self.read_newest(&mut plotter);
        self.part.plots = plotter.plots;
        Some(())
    }

    /// `Some(false)`: the file is damaged, or was deleted meanwhile.
    fn read_messages(&mut self, file: &File, visitor: &mut dyn Visitor) -> Option<bool> {
        (!(self.is_late)()).then_some(())?;
        match sealed::read(&*self.of.folder, file, visitor) {
            Ok(gaps) => self.add_gaps(&gaps),
            Err(error) => {
                if self.note_damage(file, &error) {
                    let (since_ms, until_ms) = (file.first_ms(), file.last_ms());
                    self.add_gaps(&[Gap {
                        since_ms,
                        until_ms,
                        cause: Cause::Damaged,
                        messages: 0,
                    }]);
                }
                return Some(false);
            }
        }
        Some(true)
    }

    fn read_summaries(
        &mut self,
        file: &File,
        done: &mut BTreeSet<u64>,
        plotter: &mut Plotter<'_>,
    ) -> Option<()> {
        let of = self.of;
        let Selection { since_ms, until_ms, .. } = of.query.selection;
        let length = file.bytes.min(4 * BLOCK_BYTES as u64) as usize;
        let read = of.folder.read(&file.name(), 0, length);
        let Ok(bytes) = read.inspect_err(|error| _ = self.note_damage(file, error)) else {
            return Some(());
        };
        let mut rest = bytes.strip_prefix(MAGIC).unwrap_or(&bytes);
        while let Some((key, deflated)) =
            bytes::take_frame(&mut rest).and_then(<[u8]>::split_first_chunk)
        {
            (!(self.is_late)()).then_some(())?;
            let key = u64::from_le_bytes(*key);
            // The key has the first second of the frame's messages.
            if (key >> 24) * 1_000 > until_ms || !done.insert(key) {
                continue;
            }
            let rows = bytes::inflate(deflated).unwrap_or_default();
            hours::read_rows(&rows, &mut |source| of.selects(source), &mut |source, field, row| {
                if row.first_ms <= until_ms && since_ms <= row.last_ms {
                    plotter.add_row(source, field, &row);
                }
            });
        }
        if !rest.is_empty() {
            self.note_damage(file, &io::Error::other("its end is torn or damaged"));
        }
        Some(())
    }

    /// The log, and the messages that are not written yet.
    fn read_newest(&mut self, visitor: &mut dyn Visitor) {
        let of = self.of;
        self.add_gaps(&log::read(&of.blocks, visitor));
        self.add_gaps(&of.gaps);
        for (source, entries) in &of.pending {
            if visitor.wants(source) {
                visitor.visit(source, entries.clone());
            }
        }
    }

    fn add_gaps(&mut self, found: &[Gap]) {
        let Selection { since_ms, until_ms, .. } = self.of.query.selection;
        for gap in found.iter().filter(|gap| gap.since_ms <= until_ms && since_ms <= gap.until_ms) {
            gaps::add(&mut self.part.gaps, *gap);
        }
    }

    /// `false`: retention has deleted the file, which is no damage.
    fn note_damage(&mut self, file: &File, error: &io::Error) -> bool {
        let is_damaged = error.kind() != io::ErrorKind::NotFound;
        self.part.damaged.extend(is_damaged.then(|| (file.name(), error.to_string())));
        is_damaged
    }
}

impl Visitor for Page<'_> {
    fn wants(&mut self, source: &Source) -> bool {
        self.of.selects(source)
    }

    fn visit(&mut self, source: &Source, mut entries: Vec<Entry>) {
        let (source, span) = (Arc::new(source.clone()), &self.of.query.selection);
        let after =
            self.after.map(|after| (rank(after.stamp, self.newest_first), after.node.as_str()));
        if self.newest_first {
            entries.reverse();
        }
        for entry in entries {
            let rank = rank(entry.stamp, self.newest_first);
            if !(span.since_ms..=span.until_ms).contains(&entry.wall_ms())
                || after.is_some_and(|after| (rank, self.of.node.as_str()) <= after)
                || self.cut.is_some_and(|cut| rank >= cut)
            {
                continue;
            }
            self.bytes += source.topic.len() + entry.payload.len();
            self.arrivals += 1;
            self.kept.insert((rank, self.arrivals), (Arc::clone(&source), entry));
            while (self.kept.len() > self.limit || self.bytes > PAGE_BYTES)
                && let Some(((rank, _), (source, entry))) = self.kept.pop_last()
            {
                self.bytes -= source.topic.len() + entry.payload.len();
                self.cut = Some(rank);
            }
        }
    }
}

impl Plotter<'_> {
    /// Commands and discovery messages are no readings of a device. A query for their topic still plots them.
    fn places_of(&self, source: &Source) -> Vec<usize> {
        let Selection { devices, topic, .. } = &self.of.query.selection;
        let is_open = |at| {
            source
                .topic
                .split('/')
                .nth(at)
                .is_some_and(|level| !self.of.devices.contains_key(level))
        };
        let is_no_reading = || {
            !source.topic.starts_with('$')
                && matches!(
                    Meaning::of(&source.topic, b"", &is_open),
                    Meaning::Command | Meaning::Description
                )
        };
        if topic.is_none() && !devices.is_empty() && is_no_reading() {
            Vec::new()
        } else {
            self.of.places_of(source)
        }
    }

    fn add_row(&mut self, source: &Source, field: &str, row: &Summary) {
        let key = key_of(&source.topic);
        for place in self.places_of(source) {
            self.add(place, &key, field, row, true);
        }
    }

    fn add(&mut self, place: usize, key: &str, field: &str, value: &Summary, is_row: bool) {
        let (plot, since_ms) = (&mut self.plots[place], self.of.query.selection.since_ms);
        if !self.fields.is_empty() && self.fields.iter().all(|wanted| wanted != field) {
            return plot.note_other(field);
        }
        let Some(steps) = plot.steps(key, field, self.series_max) else { return };
        if value.last_ms < since_ms {
            steps.add_before(value);
        } else {
            let number = value.first_ms.saturating_sub(since_ms) / self.step_ms;
            steps.add(number.min(self.points.saturating_sub(1)), value, is_row);
        }
    }
}

impl Visitor for Plotter<'_> {
    fn wants(&mut self, source: &Source) -> bool {
        if self.is_looking_back && !values::is_shadow(&source.topic) {
            return false;
        }
        let places = self.places_of(source);
        let key = if places.is_empty() { String::new() } else { key_of(&source.topic) };
        places.into_iter().any(|place| self.plots[place].has_room_for(&key, self.series_max))
    }

    fn visit(&mut self, source: &Source, entries: Vec<Entry>) {
        let Selection { since_ms, until_ms, .. } = self.of.query.selection;
        let first_ms = if values::is_shadow(&source.topic) { 0 } else { since_ms };
        let (key, places) = (key_of(&source.topic), self.places_of(source));
        for entry in entries.iter().filter(|entry| (first_ms..=until_ms).contains(&entry.wall_ms()))
        {
            for &place in &places {
                self.plots[place].messages += u64::from(entry.wall_ms() >= since_ms);
                values::numbers(&source.topic, &entry.payload, &mut |field, value, is_flag| {
                    self.add(
                        place,
                        &key,
                        field,
                        &Summary::of(entry.wall_ms(), value, is_flag),
                        false,
                    );
                });
            }
        }
    }
}

/// Rises in the order of a page.
pub(crate) fn rank(stamp: u64, newest_first: bool) -> u64 {
    if newest_first { !stamp } else { stamp }
}

/// UTF-8 is shown as text, and other bytes as hexadecimal digits.
fn shown(payload: Vec<u8>) -> (Option<String>, Option<String>) {
    match String::from_utf8(payload) {
        Ok(text) => (Some(text), None),
        Err(error) => (None, Some(hex::encode(error.as_bytes()))),
    }
}
