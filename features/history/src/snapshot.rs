//! Answers a query from the files of one node, as they were when the query came.

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::sync::Arc;

use outpost_api::features::history::{LastValue, RecordedMessage};
use outpost_model::TopicTable;
use outpost_model::topic::pattern_matches;

use crate::bytes::{self, BLOCK_BYTES, MAGIC};
use crate::files::{DAY_MS, File, Folder, Kind};
use crate::gaps::{self, Cause, Gap};
use crate::hours::{self, HOUR_MS, Row};
use crate::last::{LAST_SEARCH_TOPICS_MAX, Last, Search};
use crate::plotter::Plotter;
use crate::query::{Cursor, Part, Query, Question, Selection};
use crate::source::{Entry, ORDER_BITS, Source, Visitor};
use crate::{log, sealed};

/// Payloads and names after which a page ends.
pub(crate) const PAGE_BYTES: usize = 1 << 20;

/// The hourly summaries in which a plot searches for the value that a shadow or a flag had at its start.
const LOOK_BACK_MS: u64 = 7 * DAY_MS;

/// The time of the last removal of a device that a topic or a login names.
type PassedOn = dyn Fn(&str) -> Option<u64> + Send + Sync;

pub struct Snapshot {
    folder: Arc<dyn Folder>,
    node: String,
    now_ms: u64,
    /// The place of each device in the selection.
    pub(crate) devices: BTreeMap<String, usize>,
    /// Those of the form `NODE:DEVICE`. The cloud knows the devices of a site under such names.
    of_sites: Vec<(String, usize)>,
    described: TopicTable<usize>,
    passed_on_ms: Box<PassedOn>,
    pub(crate) query: Query,
    pub(crate) files: Vec<File>,
    pub(crate) blocks: Vec<Arc<[u8]>>,
    pub(crate) pending: Vec<(Arc<Source>, Vec<Entry>)>,
    pub(crate) gaps: Vec<Gap>,
    /// From the table of last values. The files and the log are there only if that table lacks topics.
    pub(crate) last: Vec<Last>,
    pub(crate) last_gap: Option<Gap>,
    /// No last value is older.
    pub(crate) last_since_ms: u64,
    /// Earlier messages may be deleted.
    pub(crate) kept_since_ms: u64,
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
    /// By rank, and by arrival for equal stamps. A cursor is a stamp, so a page has all messages of a stamp or none.
    kept: BTreeMap<(u64, usize), (Arc<Source>, Entry)>,
    arrivals: usize,
    bytes: usize,
    /// The first rank that did not fit.
    cut: Option<u64>,
}

impl Snapshot {
    pub(crate) fn new(folder: Arc<dyn Folder>, query: Query, node: &str, now_ms: u64) -> Self {
        let mut described = TopicTable::default();
        for (place, filter) in &query.selection.described {
            described.insert(&Arc::from(&**filter), *place);
        }
        let devices = query.selection.devices.iter().cloned().zip(0..);
        let devices: BTreeMap<String, usize> = devices.collect();
        Self {
            of_sites: devices.clone().into_iter().filter(|(name, _)| name.contains(':')).collect(),
            devices,
            described,
            passed_on_ms: Box::new(|_| None),
            folder,
            node: node.to_owned(),
            now_ms,
            query,
            files: Vec::new(),
            blocks: Vec::new(),
            pending: Vec::new(),
            gaps: Vec::new(),
            last: Vec::new(),
            last_gap: None,
            last_since_ms: 0,
            kept_since_ms: 0,
        }
    }

    /// Ends the held values of removed devices. `passed_on_ms` gives the last removal that a topic or a login names.
    #[must_use]
    pub fn with_removals(
        self,
        passed_on_ms: impl Fn(&str) -> Option<u64> + Send + Sync + 'static,
    ) -> Self {
        Self { passed_on_ms: Box::new(passed_on_ms), ..self }
    }

    /// `None`: `is_late` became true between two files.
    pub fn answer(&self, is_late: &dyn Fn() -> bool) -> Option<Part> {
        let part = Part { kept_since_ms: self.kept_since_ms, ..Part::default() };
        let mut scan = Scan { of: self, is_late, part };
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
            Question::Plots { fields, points, series } => {
                scan.plots(Plotter::new(self, fields, *points, *series))?;
            }
            Question::Last { after, limit } => scan.last_values(after.as_deref(), *limit)?,
        }
        Some(scan.part)
    }

    /// The times of the removals that end the held values of a source.
    pub(crate) fn removals_of(&self, source: &Source) -> Vec<u64> {
        source.names().filter_map(&self.passed_on_ms).collect()
    }

    pub(crate) fn selects(&self, source: &Source) -> bool {
        !self.places_of(source).is_empty()
    }

    /// Whether a message may be listed as a last value.
    pub(crate) fn lists(&self, source: &Source, stamp: u64) -> bool {
        let from_ms = self.selects_from_ms(source);
        from_ms.is_some_and(|from_ms| stamp >> ORDER_BITS >= from_ms.max(self.last_since_ms))
    }

    /// The time from which the messages of a source are selected. `None`: they never are.
    pub(crate) fn selects_from_ms(&self, source: &Source) -> Option<u64> {
        let passed_on_ms = &self.query.selection.passed_on_ms;
        let begin_ms = |place| passed_on_ms.get(&place).map_or(0, |removed_ms| removed_ms + 1);
        self.places_of(source).into_iter().map(begin_ms).min()
    }

    /// The places of the selected devices that a message belongs to. It belongs to its sender, and to each level of its
    /// topic, which covers shadows, sensors behind a gateway, and hardware under the name `NODE:DEVICE`. It also
    /// belongs to the devices that have described its topic.
    pub(crate) fn places_of(&self, source: &Source) -> Vec<usize> {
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
        // The topic of a message from a leaf usually begins with the name of that leaf.
        let first_level = levels.clone().next().unwrap_or_default();
        for (name, place) in &self.of_sites {
            let at = |node: &str| name.strip_prefix(node)?.strip_prefix(':');
            let is_sender =
                at(&self.node).is_some_and(|it| it == source.user || it == source.client_id);
            let is_level =
                |node| at(node).is_some_and(|it| levels.clone().any(|level| level == it));
            if is_sender
                || source.client_id.is_empty() && (is_level(&self.node) || is_level(first_level))
            {
                places.push(*place);
            }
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
        let mut unread = Vec::new();
        for ((first, last), file) in files {
            if last >= start && page.cut.is_none_or(|cut| first <= cut) {
                self.read_messages(file, &mut page)?;
            } else {
                unread.push(file);
            }
        }
        if !page.newest_first {
            self.read_newest(&mut page);
        }
        // A gap has a part in each file that was written meanwhile. A page that names it has the whole count.
        for file in if self.part.gaps.is_empty() { Vec::new() } else { unread } {
            self.read_messages(file, &mut sealed::Nothing)?;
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

    fn last_values(&mut self, after: Option<&str>, limit: usize) -> Option<()> {
        let of = self.of;
        let page = of.last.iter().map(|last| (last.source.topic.clone(), last.clone())).collect();
        let length = limit.saturating_add(1);
        let mut search = Search { of, after, length, page, until_ms: u64::MAX, topics_seen: 0 };
        self.read_newest(&mut search);
        for file in of.files.iter().rev().filter(|file| file.kind == Kind::Messages) {
            if search.topics_seen > LAST_SEARCH_TOPICS_MAX {
                self.part.searched_since_ms = self.part.searched_since_ms.max(Some(file.last_ms()));
            } else {
                search.until_ms = file.last_ms();
                self.read_messages(file, &mut search)?;
            }
        }
        self.part.last_gap = of.last_gap;
        self.part.has_more = search.page.len() > limit;
        self.part.last = search.page.values().take(limit).map(|last| of.last_value(last)).collect();
        Some(())
    }

    /// Each file counts once: by its summaries if a step is an hour or more, and otherwise by its messages. One stands in
    /// for the other when that is deleted or damaged.
    fn plots(&mut self, mut plotter: Plotter<'_>) -> Option<()> {
        let of = self.of;
        let Selection { since_ms, until_ms, .. } = of.query.selection;
        let is_coarse = plotter.grid.step_ms >= HOUR_MS;
        let is_inside = |file: &&File| since_ms <= file.first_ms() && file.last_ms() <= until_ms;
        let files = of.files_of(Kind::Messages, since_ms.saturating_sub(DAY_MS)).into_iter();
        let (summarized, detailed): (Vec<_>, Vec<_>) =
            files.partition(|file| is_coarse && is_inside(file));
        let mut done = BTreeSet::new();
        for file in &detailed {
            plotter.earlier_end_ms = Some(file.last_ms()).filter(|end_ms| *end_ms < since_ms);
            if self.read_messages(file, &mut plotter)? {
                done.insert(file.key());
            }
            plotter.flush();
        }
        plotter.earlier_end_ms = None;
        let has_start = detailed.iter().any(|file| file.first_ms() <= since_ms);
        if is_coarse || !has_start || done.len() < detailed.len() {
            for file in of.files_of(Kind::Hours, since_ms) {
                self.read_summaries(file, &summarized, &mut done, &mut plotter)?;
            }
        }
        for file in summarized.into_iter().filter(|file| !done.contains(&file.key())) {
            self.read_messages(file, &mut plotter)?;
            plotter.flush();
        }
        self.read_newest(&mut plotter);
        plotter.flush();
        self.look_back(&mut plotter)?;
        self.part.plots = plotter.finish(of.now_ms);
        Some(())
    }

    /// `Some(false)`: the file is damaged, or was deleted meanwhile.
    fn read_messages(&mut self, file: &File, visitor: &mut dyn Visitor) -> Option<bool> {
        (!(self.is_late)()).then_some(())?;
        match sealed::read(&*self.of.folder, file, visitor) {
            Ok(gaps) => self.add_gaps(&gaps),
            Err(error) => {
                if self.note_damage(file, &error) {
                    let since_ms = file.first_ms();
                    let until_ms = file.last_ms();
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

    /// Summaries that lack fields, or the times of their held values, are passed over, if their messages are among `kept`.
    fn read_summaries(
        &mut self,
        file: &File,
        kept: &[&File],
        done: &mut BTreeSet<u64>,
        plotter: &mut Plotter<'_>,
    ) -> Option<()> {
        let of = self.of;
        for (key, deflated) in self.frames(file) {
            (!(self.is_late)()).then_some(())?;
            if first_ms_of(key) > of.query.selection.until_ms || done.contains(&key) {
                continue;
            }
            let rows = bytes::inflate(&deflated).unwrap_or_default();
            let wants = &mut |source: &Source| of.selects(source);
            let gaps = hours::unsummarized(&rows, first_ms_of(key), wants);
            let is_lacking = !gaps.is_empty() || hours::lacks_times(&rows, wants);
            if is_lacking && kept.iter().any(|file| file.key() == key) {
                continue;
            }
            self.add_gaps(&gaps);
            done.insert(key);
            hours::read_rows(&rows, wants, &mut |source, field, row| {
                plotter.add_row(source, field, row);
            });
        }
        Some(())
    }

    /// Reads the summaries before the span from the newest on, until each held series has a value at its start.
    fn look_back(&mut self, plotter: &mut Plotter<'_>) -> Option<()> {
        let of = self.of;
        let since_ms = plotter.grid.since_ms;
        let earlier = since_ms.saturating_sub(LOOK_BACK_MS)..since_ms;
        for file in of.files_of(Kind::Hours, earlier.start).into_iter().rev() {
            if file.first_ms() >= since_ms || !plotter.lacks_start() {
                continue;
            }
            let frames = self.frames(file).into_iter().rev();
            for (_, deflated) in frames.filter(|(key, _)| earlier.contains(&first_ms_of(*key))) {
                (!(self.is_late)()).then_some(())?;
                let rows = bytes::inflate(&deflated).unwrap_or_default();
                hours::read_rows(
                    &rows,
                    &mut |source| of.selects(source),
                    &mut |source, field, row| {
                        if let Row::Run(run) = row {
                            plotter.add_start(source, field, run);
                        }
                    },
                );
                if !plotter.lacks_start() {
                    break;
                }
            }
        }
        Some(())
    }

    /// The key and the deflated rows of each frame in a file of summaries.
    fn frames(&mut self, file: &File) -> Vec<(u64, Vec<u8>)> {
        let length = file.bytes.min(4 * BLOCK_BYTES as u64) as usize;
        let read = self.of.folder.read(&file.name(), 0, length);
        let bytes = read.inspect_err(|error| _ = self.note_damage(file, error)).unwrap_or_default();
        let mut rest = bytes.strip_prefix(MAGIC).unwrap_or(&bytes);
        let mut frames = Vec::new();
        while let Some((key, deflated)) =
            bytes::take_frame(&mut rest).and_then(<[u8]>::split_first_chunk)
        {
            frames.push((u64::from_le_bytes(*key), deflated.to_vec()));
        }
        if !rest.is_empty() {
            self.note_damage(file, &io::Error::other("its end is torn or damaged"));
        }
        frames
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
            let is_new = matches!(gap.cause, Cause::Crash | Cause::Unsummarized);
            gaps::add(if is_new { &mut self.part.more_gaps } else { &mut self.part.gaps }, *gap);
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
        !source.is_end && self.of.selects(source)
    }

    fn visit(&mut self, source: &Source, mut entries: Vec<Entry>) {
        let source = Arc::new(source.clone());
        let span = &self.of.query.selection;
        let since_ms = span.since_ms.max(self.of.selects_from_ms(&source).unwrap_or(0));
        let after =
            self.after.map(|after| (rank(after.stamp, self.newest_first), after.node.as_str()));
        if self.newest_first {
            entries.reverse();
        }
        for entry in entries {
            let rank = rank(entry.stamp, self.newest_first);
            if !(since_ms..=span.until_ms).contains(&entry.wall_ms())
                || after.is_some_and(|after| (rank, self.of.node.as_str()) <= after)
                || self.cut.is_some_and(|cut| rank >= cut)
            {
                continue;
            }
            self.bytes += source.topic.len() + entry.payload.len();
            self.arrivals += 1;
            self.kept.insert((rank, self.arrivals), (Arc::clone(&source), entry));
            self.shorten();
        }
    }
}

impl Page<'_> {
    /// Drops the messages of the last stamps while the page is too long. The first stamp stays, however many messages it has.
    fn shorten(&mut self) {
        while (self.kept.len() > self.limit || self.bytes > PAGE_BYTES)
            && let Some(&(last, _)) = self.kept.keys().next_back()
            && self.kept.keys().next().is_some_and(|(first, _)| *first < last)
        {
            for (source, entry) in self.kept.split_off(&(last, 0)).into_values() {
                self.bytes -= source.topic.len() + entry.payload.len();
            }
            self.cut = Some(last);
        }
    }
}

/// The key of a frame has the first second of its messages.
fn first_ms_of(key: u64) -> u64 {
    (key >> 24) * 1_000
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
