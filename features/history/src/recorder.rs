//! Writes a history. A failure of the disk costs messages, which are counted and marked as a gap, and never more.

use std::collections::BTreeSet;
use std::io;
use std::sync::Arc;

use outpost_model::Now;

use crate::bytes::{BLOCK_BYTES, Effort, MAGIC};
use crate::doubts::Doubts;
use crate::files::{DAY_MS, File, Files, Folder, Kind, PERIOD_MS, Settings};
use crate::flood;
use crate::gaps::{self, Cause, Gap};
use crate::hours::{HOUR_MS, Rows};
use crate::last::{LastValues, Restorer};
use crate::log::{self, Log};
use crate::marks::Marks;
use crate::pending::Pending;
use crate::query::{Query, Question};
use crate::sealed::{self, Everything};
use crate::snapshot::Snapshot;
use crate::source::{Entry, Incoming, ORDER_BITS};

/// The longest time that a message stays only in memory. The rest of the minute is for the disk.
const FLUSH_MS: u64 = 50_000;

/// Messages after which a log is rewritten before the end of its hour, the pending ones included. They are in memory during
/// the rewrite.
const LOG_MESSAGE_BYTES: usize = 8 << 20;

/// Pending messages are written before their time when they fill the log, and are at least this many.
const EARLY_BYTES_MIN: usize = 1 << 20;

/// The interval of the look at the free space. Longer: the store meets a full disk before history has yielded.
const WATCH_MS: u64 = 2_000;

/// A clock that steps back by less does not reorder messages.
const SMOOTHED_MS: u64 = 2_000;

/// The newest files of messages from which a start restores the last values.
const RESTORED_FILES: usize = 168;

pub struct History {
    files: Files,
    /// The files of earlier runs are known. Until then nothing is written, because numbers could clash.
    is_listed: bool,
    /// The start of an earlier run that has not ended in order, until its gap is marked.
    unended_ms: Option<u64>,
    is_stopped: bool,
    /// The number of the first log of this run.
    first_number: u64,
    /// The time of the last [`History::follow_date`].
    dated: Now,
    log: Log,
    pending: Pending,
    /// Not on disk yet.
    gaps: Vec<Gap>,
    /// The last loss that this run or the files of the last values know. A last value from before it may be outdated.
    last_gap: Option<Gap>,
    last: LastValues,
    stamp: u64,
    /// The hour of the messages in the log and of the pending ones.
    hour: u64,
    /// The files of summaries that this run appends to, without and with floods. Those of earlier runs may be torn.
    hours_numbers: [Option<u64>; 2],
    /// The first message of this run.
    began_ms: Option<u64>,
    flush_ms: Option<u64>,
    /// A failed rewrite is not repeated before this time.
    retry_ms: u64,
    watched: Now,
    /// The last leap of the wall clock, or the start.
    leapt_ms: u64,
    limit_bytes: u64,
    figures: Figures,
    /// The last failure was [`NearlyFull`], so its problem ends when the disk has room again.
    lacks_room: bool,
    notices: Vec<Notice>,
}

/// Counts begin at the start.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Figures {
    pub recorded: u64,
    /// In the order of [`Cause::COUNTED`].
    pub lost: [u64; Cause::COUNTED.len()],
    pub written_bytes: u64,
    pub bytes: u64,
    pub limit_bytes: u64,
    pub files: u64,
    pub oldest_ms: Option<u64>,
    pub removed_for_size: u64,
    pub removed_for_disk: u64,
    pub unsummarized: u64,
    pub last_evicted: u64,
    /// The reason why nothing is written now.
    pub problem: Option<String>,
}

/// A line for the log. The driver limits the lines of each subject.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Notice {
    pub subject: &'static str,
    pub text: String,
}

impl History {
    /// Rewrites the log of the last run, and restores the last values.
    pub fn open(folder: Arc<dyn Folder>, settings: Settings, now: Now) -> Self {
        let limit_bytes = settings.bytes_on(folder.room());
        let mut history = Self {
            files: Files {
                folder,
                settings,
                all: Vec::new(),
                doubts: Doubts::default(),
                marks: Marks::default(),
                removed_for_size: 0,
                removed_for_disk: 0,
            },
            first_number: 0,
            dated: now,
            is_listed: false,
            unended_ms: None,
            is_stopped: false,
            log: Log::new(1),
            pending: Pending::default(),
            gaps: Vec::new(),
            last_gap: None,
            last: LastValues::default(),
            stamp: 0,
            hour: now.wall_ms / HOUR_MS,
            hours_numbers: [None; 2],
            began_ms: None,
            flush_ms: None,
            retry_ms: 0,
            watched: now,
            leapt_ms: now.mono_ms,
            limit_bytes,
            figures: Figures::default(),
            lacks_room: false,
            notices: Vec::new(),
        };
        if let Err(error) = history.recover() {
            history.fail(&error);
        }
        history.first_number = history.log.number;
        history.restore_last_values(now);
        history.end_last_run(now);
        history.watch(now);
        history.store_marks(now);
        history
    }

    pub fn set_settings(&mut self, settings: Settings, now: Now) {
        if self.files.settings != settings {
            self.files.settings = settings;
            self.watch(now);
        }
    }

    /// Takes the certainty of the date, after each batch. The retention of the messages under an uncertain date begins when the
    /// date is certain. So does that of the messages of this run when the date leaps forward, which shows their date to be wrong.
    pub fn follow_date(&mut self, is_uncertain: bool, now: Now) {
        let before = std::mem::replace(&mut self.dated, now);
        let expected_ms = before.wall_ms + now.mono_ms.saturating_sub(before.mono_ms);
        if now.wall_ms > expected_ms + HOUR_MS && self.began_ms.is_some() {
            self.files.doubts.begin(self.first_number);
        }
        if !is_uncertain && self.files.doubts.is_open() {
            self.flush(now);
            self.files.doubts.close(self.next_number(), now.wall_ms);
        }
        if !is_uncertain {
            self.files.doubts.limit(now.wall_ms);
        }
        if self.is_listed
            && let Err(error) = self.files.doubts.store(&*self.files.folder)
        {
            self.fail(&error);
        }
        self.store_marks(now);
    }

    pub fn record(&mut self, message: &Incoming<'_>, now: Now) {
        let own = message.wall_ms << ORDER_BITS;
        let is_in_order = own > self.stamp || self.stamp - own > SMOOTHED_MS << ORDER_BITS;
        self.stamp = if is_in_order { own } else { self.stamp + 1 };
        self.enter_hour((self.stamp >> ORDER_BITS) / HOUR_MS, now);
        if message.is_time_uncertain {
            self.files.doubts.begin(self.log.number);
        }
        self.add(message, self.stamp, false, now);
    }

    /// Records a message that has waited at another node, under its own time. It goes into the file of the present hour.
    pub fn record_late(&mut self, message: &Incoming<'_>, now: Now) {
        let Settings { messages_days, summaries_days, .. } = self.files.settings;
        let kept_ms = u64::from(messages_days.max(summaries_days)) * DAY_MS;
        if message.is_time_uncertain {
            self.files.doubts.cover(self.log.number);
        } else if message.wall_ms < now.wall_ms.saturating_sub(kept_ms) {
            return; // retention would delete it at once
        }
        // A page cannot end among equal stamps, so those of one millisecond should differ.
        let own = (message.wall_ms << ORDER_BITS) + 256 + self.figures.recorded % 512;
        self.end_batch();
        let last = self.last.stamp_of(message.topic);
        let follows = last.filter(|last| (last >> ORDER_BITS).wrapping_sub(message.wall_ms) < 100);
        self.add(message, follows.map_or(own, |last| last + 1), true, now);
    }

    fn add(&mut self, message: &Incoming<'_>, stamp: u64, is_late: bool, now: Now) {
        self.pending.add(message, stamp, is_late);
        self.figures.recorded += 1;
        self.began_ms.get_or_insert(message.wall_ms);
        self.flush_ms.get_or_insert(now.mono_ms + FLUSH_MS);
        let room = LOG_MESSAGE_BYTES.saturating_sub(self.log.message_bytes).max(EARLY_BYTES_MIN);
        if self.pending.bytes as u64 >= (room as u64).min(self.limit_bytes / 16) {
            self.flush(now);
        }
    }

    /// Ends the held values on the topics one level below `root`, because their device has gone offline.
    pub fn end_device(&mut self, root: &str, wall_ms: u64, now: Now) {
        self.end_batch();
        let prefix = format!("{root}/");
        let below = self.last.after(Some(&prefix));
        for last in below.take_while(|last| last.source.topic.starts_with(&prefix)) {
            if !last.source.topic[prefix.len()..].contains('/') && last.holds_at(wall_ms) {
                self.pending.add_end(&last.source, (last.stamp + 1).max(wall_ms << ORDER_BITS));
                self.flush_ms.get_or_insert(now.mono_ms + FLUSH_MS);
            }
        }
    }

    /// Ends the held values that this node has accepted under removed names. A query knows only the last removal of a name, and
    /// cannot split the summary of an hour.
    pub fn end_removed(&mut self, names: &BTreeSet<String>, now: Now) {
        self.end_batch();
        let own = self.last.after(None).filter(|last| !last.source.is_late);
        for last in own.filter(|last| last.holds_at(now.wall_ms)) {
            if last.source.names().flat_map(|it| it.split('/')).any(|it| names.contains(it)) {
                self.pending.add_end(&last.source, (last.stamp + 1).max(now.wall_ms << ORDER_BITS));
                self.flush_ms.get_or_insert(now.mono_ms + FLUSH_MS);
            }
        }
    }

    /// Writes all messages at an orderly stop. The held values of this node count until now.
    pub fn stop(&mut self, now: Now) {
        self.end_batch();
        self.end_held_values(now.wall_ms << ORDER_BITS, now);
        self.flush(now);
        self.is_stopped = self.gaps.is_empty();
        self.store_marks(now);
    }

    /// Ends a batch of recorded messages, which become the last values of their topics.
    pub fn end_batch(&mut self) {
        self.pending.note_last_values(&mut self.last);
    }

    /// Messages were lost before they reached the history. The cause is one of [`Cause::COUNTED`].
    pub fn handle_loss(&mut self, gap: Gap, now: Now) {
        self.figures.lost[gap.cause as usize] += gap.messages;
        gaps::add(&mut self.gaps, gap);
        self.last_gap = gaps::latest(self.last_gap.into_iter().chain([gap]));
        self.flush_ms.get_or_insert(now.mono_ms + FLUSH_MS);
    }

    /// The time for [`History::handle_timeout`], by the monotonic clock. An empty history needs none.
    pub fn poll_timeout(&self) -> Option<u64> {
        let has_files = !self.files.all.is_empty() || self.log.file_bytes > 0;
        let watches = has_files || self.figures.problem.is_some();
        self.flush_ms.into_iter().chain(watches.then_some(self.watched.mono_ms + WATCH_MS)).min()
    }

    pub fn handle_timeout(&mut self, now: Now) {
        if self.flush_ms.is_some_and(|due_ms| due_ms <= now.mono_ms) {
            self.flush(now);
        }
        if now.mono_ms >= self.watched.mono_ms + WATCH_MS {
            // The last messages of an hour may still be on their way.
            if now.wall_ms % HOUR_MS >= 2 * WATCH_MS {
                self.enter_hour(now.wall_ms / HOUR_MS, now);
            }
            self.watch(now);
        }
    }

    /// Writes the pending messages now, as for a stop.
    pub fn flush(&mut self, now: Now) {
        self.flush_ms = None;
        self.end_batch();
        let pending = std::mem::take(&mut self.pending);
        let messages = pending.count;
        let span_ms = pending.span_ms();
        if messages == 0 && self.gaps.is_empty() {
            return;
        }
        let fills_log = pending.bytes >= LOG_MESSAGE_BYTES && self.log.message_bytes == 0;
        let written =
            if fills_log { self.skip_log(pending, now) } else { self.append(&pending, now) };
        match written {
            Ok(()) => self.figures.problem = None,
            Err(error) => {
                let cause = self.fail(&error);
                if let Some((since_ms, until_ms)) = span_ms {
                    self.handle_loss(Gap { since_ms, until_ms, cause, messages }, now);
                }
                self.flush_ms = Some(now.mono_ms + FLUSH_MS);
            }
        }
        if self.log.message_bytes >= LOG_MESSAGE_BYTES
            || self.log.file_bytes >= self.limit_bytes / 8
        {
            self.end_log(now);
        }
    }

    /// All that a query needs, so that it can read while the history is written. `node` is this node's name.
    pub fn snapshot(&self, query: Query, node: &str, now: Now) -> Snapshot {
        let settings = &self.files.settings;
        let kept = self.files.all.iter().filter(|file| !self.files.is_expired(file, now.wall_ms));
        let mut snapshot = Snapshot::new(Arc::clone(&self.files.folder), query, node, now.wall_ms);
        let oldest_ms = now.wall_ms.saturating_sub(u64::from(settings.messages_days) * DAY_MS);
        snapshot.kept_since_ms = oldest_ms.max(self.files.marks.deleted_until_ms.unwrap_or(0));
        if let Question::Last { after, limit } = snapshot.query.question.clone() {
            let all = self.last.after(after.as_deref());
            snapshot.last_since_ms = oldest_ms;
            let selected = all.filter(|last| snapshot.lists(&last.source, last.stamp));
            snapshot.last = selected.take(limit.saturating_add(1)).cloned().collect();
            snapshot.last_gap =
                gaps::latest(self.last_gap.into_iter().chain(self.files.marks.gaps()));
            if !self.last.lacks_topics {
                return snapshot;
            }
        }
        let selected = self.pending.tracks().into_iter().filter(|(it, _)| snapshot.selects(it));
        snapshot.pending =
            selected.map(|(it, entries)| (Arc::clone(it), entries.to_vec())).collect();
        snapshot.files = kept.cloned().collect();
        snapshot.blocks.clone_from(&self.log.blocks);
        snapshot.gaps = self.gaps.iter().copied().chain(self.files.marks.gaps()).collect();
        snapshot
    }

    pub fn figures(&self) -> Figures {
        let messages = self.files.all.iter().filter(|file| file.kind == Kind::Messages);
        let is_open = self.log.message_bytes > 0 || self.pending.count > 0;
        Figures {
            bytes: self.files.bytes() + self.log.file_bytes,
            limit_bytes: self.limit_bytes,
            files: self.files.all.len() as u64 + u64::from(self.log.file_bytes > 0),
            oldest_ms: messages
                .map(File::first_ms)
                .chain(self.began_ms.filter(|_| is_open).map(|ms| ms.max(self.hour * HOUR_MS)))
                .min(),
            removed_for_size: self.files.removed_for_size,
            removed_for_disk: self.files.removed_for_disk,
            last_evicted: self.last.evicted,
            ..self.figures.clone()
        }
    }

    pub fn take_notices(&mut self) -> Vec<Notice> {
        std::mem::take(&mut self.notices)
    }

    fn recover(&mut self) -> io::Result<()> {
        if !self.is_listed {
            let listed = self.files.folder.list()?;
            self.files.all =
                listed.iter().filter_map(|(name, bytes)| File::of(name, *bytes)).collect();
            self.files.all.sort();
            let names = || listed.iter().map(|(name, _)| name.as_str());
            self.files.doubts.restore(names());
            self.unended_ms = self.files.marks.restore(names());
            self.log = Log::new(self.next_number());
            self.is_listed = true;
        }
        while self.log.file_bytes == 0
            && let Some(index) = self.files.all.iter().position(|file| file.kind == Kind::Log)
        {
            let file = self.files.all.remove(index);
            let length = file.bytes.min(BLOCK_BYTES as u64) as usize;
            let bytes = self.files.folder.read(&file.name(), 0, length);
            let has_rest;
            (self.log, has_rest) = Log::recover(file.number, bytes.as_deref().unwrap_or(b"?"));
            if has_rest {
                let name = file.name();
                let count = self.log.blocks.len();
                let text = format!(
                    "history/{name} is torn or damaged, as after a power cut; its first {count} blocks are kept"
                );
                self.notice("torn", text);
            }
            self.seal()?;
        }
        Ok(())
    }

    /// A failed write is repeated after the next batch.
    fn store_marks(&mut self, now: Now) {
        let marks = &mut self.files.marks;
        if let Some(began_ms) = self.unended_ms.take() {
            let stored_ms = self.last.after(None).map(|last| last.stamp >> ORDER_BITS);
            let earlier_ms =
                stored_ms.filter(|ms| self.began_ms.is_none_or(|began_ms| *ms < began_ms));
            marks.handle_crash(earlier_ms.fold(began_ms, u64::max), now.wall_ms);
        }
        let since_ms = marks.run_since_ms.or(self.began_ms.and(Some(now.wall_ms)));
        marks.run_since_ms = since_ms.filter(|_| !self.is_stopped);
        if self.is_listed
            && let Err(error) = marks.store(&*self.files.folder)
        {
            let effect = "after a crash, it may not show the gap";
            self.notice("marks", format!("the history cannot store its marks; {effect}: {error}"));
        }
    }

    fn next_number(&self) -> u64 {
        self.files.all.iter().map(|file| file.number).fold(self.log.number, u64::max) + 1
    }

    fn restore_last_values(&mut self, now: Now) {
        let mut restorer = Restorer { table: &mut self.last, until_ms: u64::MAX };
        let mut found = log::read(&self.log.blocks, &mut restorer);
        let Files { all, folder, .. } = &self.files;
        let is_kept =
            |file: &&File| file.kind == Kind::Messages && !self.files.is_expired(file, now.wall_ms);
        self.last.lacks_topics |= all.iter().filter(is_kept).count() > RESTORED_FILES;
        for file in all.iter().rev().filter(is_kept).take(RESTORED_FILES) {
            let mut restorer = Restorer { table: &mut self.last, until_ms: file.last_ms() };
            // The queries that need a damaged file report it.
            found.extend(sealed::read(&**folder, file, &mut restorer).unwrap_or_default());
        }
        self.last_gap = gaps::latest(found);
    }

    /// A crash has no `offline`, so the held values of this node end with the last thing that it has stored.
    fn end_last_run(&mut self, now: Now) {
        let own = self.last.after(None).filter(|last| !last.source.is_late);
        if let Some(newest) = own.map(|last| last.stamp).max() {
            self.end_held_values(newest.max(self.last.restored_end), now);
        }
    }

    fn end_held_values(&mut self, stamp: u64, now: Now) {
        let own = self.last.after(None).filter(|last| !last.source.is_late);
        for last in own.filter(|last| last.holds_at(stamp >> ORDER_BITS)) {
            self.pending.add_end(&last.source, stamp.max(last.stamp) + 1);
            self.flush_ms.get_or_insert(now.mono_ms + FLUSH_MS);
        }
    }

    fn enter_hour(&mut self, hour: u64, now: Now) {
        if hour != self.hour {
            self.flush(now);
            self.end_log(now);
            self.hour = hour;
        }
    }

    fn append(&mut self, pending: &Pending, now: Now) -> io::Result<()> {
        if self.log.is_closed {
            self.end_log(now);
        }
        if self.log.is_closed {
            let is_full = !self.make_room(0);
            return Err(if is_full {
                disk_full()
            } else {
                io::Error::other("the last log is not rewritten yet")
            });
        }
        self.recover()?;
        let block = self.log.block(pending, &self.gaps);
        let bytes = self.log.framed(&block);
        self.make_room(bytes.len() as u64).then_some(()).ok_or_else(disk_full)?;
        self.log.file_bytes += bytes.len() as u64;
        let written = self.write(&File::log(self.log.number), &bytes);
        self.log.is_closed = written.is_err();
        written?;
        self.log.appended(block, pending);
        self.gaps.clear();
        Ok(())
    }

    /// Writes messages as the rewrite of a log that has none of them. The empty log marks the files as incomplete meanwhile.
    fn skip_log(&mut self, pending: Pending, now: Now) -> io::Result<()> {
        if self.log.blocks.is_empty() || self.log.is_closed || !self.gaps.is_empty() {
            self.append(&Pending::default(), now)?;
        }
        self.rewrite(pending.into_everything(), Effort::Quick)?;
        // The next log syncs the folder. A deleted log that came back after a power cut would take the files with it.
        if let Err(error) = self.append(&Pending::default(), now) {
            self.fail(&error);
        }
        Ok(())
    }

    fn end_log(&mut self, now: Now) {
        if self.log.file_bytes == 0 && !self.log.is_closed {
            return;
        }
        self.log.is_closed = true;
        if now.mono_ms >= self.retry_ms
            && let Err(error) = self.seal()
        {
            self.retry_ms = now.mono_ms + FLUSH_MS / 2;
            self.fail(&error);
        }
    }

    fn seal(&mut self) -> io::Result<()> {
        self.rewrite(Everything::default(), Effort::Thorough)
    }

    /// Rewrites the log by topic, together with further `messages`, and appends the summaries. The log is deleted last, so
    /// after a power cut all steps are repeated. Readers skip a repeated frame of summaries.
    fn rewrite(&mut self, mut messages: Everything, effort: Effort) -> io::Result<()> {
        let number = self.log.number;
        let gaps = log::read(&self.log.blocks, &mut messages);
        let packed: usize = self.log.blocks.iter().map(|block| block.len()).sum();
        let hourly_bytes =
            self.limit_bytes / (24 * u64::from(self.files.settings.messages_days.max(1)));
        // A log takes about twice the bytes of its rewrite.
        let is_crowded =
            packed as u64 > 2 * hourly_bytes || flood::bytes_of(&messages) >= LOG_MESSAGE_BYTES;
        let flood = if is_crowded { flood::take(&mut messages) } else { Everything::default() };
        self.remove_rewrite(number)?;
        let done = self
            .write_messages(&messages, &gaps, false, effort)
            .and_then(|()| self.write_messages(&flood, &[], true, effort))
            .and_then(|()| self.files.remove(&File::log(number)));
        self.files.all.sort();
        done.inspect_err(|_| _ = self.remove_rewrite(number))?;
        self.log = Log::new(self.next_number());
        Ok(())
    }

    /// Removes the files of an earlier attempt. Queries must not find them beside the log, even if they cannot be deleted.
    fn remove_rewrite(&mut self, number: u64) -> io::Result<()> {
        let is_rewrite = |file: &mut File| file.number == number && file.kind == Kind::Messages;
        let earlier: Vec<_> = self.files.all.extract_if(.., is_rewrite).collect();
        earlier.iter().try_for_each(|file| self.files.remove(file))
    }

    fn write_messages(
        &mut self,
        messages: &Everything,
        gaps: &[Gap],
        is_flood: bool,
        effort: Effort,
    ) -> io::Result<()> {
        let times = || {
            let of_gaps = gaps.iter().flat_map(|gap| [gap.since_ms, gap.until_ms]);
            messages.0.values().flatten().map(Entry::wall_ms).chain(of_gaps).map(|ms| ms / 1_000)
        };
        let Some((first_s, last_s)) = times().min().zip(times().max()) else { return Ok(()) };
        let bytes = sealed::write(messages, gaps, effort);
        let rows = Rows::of(messages);
        let number = self.log.number;
        let kind = Kind::Messages;
        let file = File { number, kind, is_flood, first_s, last_s, bytes: bytes.len() as u64 };
        let summaries = rows.frame(file.key());
        self.files.remove(&file)?;
        let needed = bytes.len() + summaries.as_ref().map_or(0, Vec::len);
        self.make_room(needed as u64).then_some(()).ok_or_else(disk_full)?;
        self.files.all.push(file.clone());
        self.write(&file, &bytes)?;
        summaries.map_or(Ok(()), |frame| self.append_summaries(&file, &frame))?;
        self.figures.unsummarized += rows.left_out;
        if rows.left_out > 0 {
            let text = "SUMMARY_FIELDS_MAX or SUMMARY_BYTES_MAX is reached: further fields get no hourly summary; choose fewer history.topics";
            self.notice("summaries", text.to_owned());
        }
        Ok(())
    }

    fn append_summaries(&mut self, of: &File, frame: &[u8]) -> io::Result<()> {
        let first_s = of.first_ms() / PERIOD_MS * PERIOD_MS / 1_000;
        let last_s = (of.last_ms() / PERIOD_MS + 1) * PERIOD_MS / 1_000 - 1;
        let is_flood = of.is_flood;
        let limit = self.limit_bytes / 32;
        let open = self.hours_numbers[usize::from(is_flood)].take();
        let fits = |file: &File| {
            (file.kind, Some(file.number), file.first_s, file.last_s)
                == (Kind::Hours, open, first_s, last_s)
                && file.bytes < limit
        };
        let (index, magic) = if let Some(index) = self.files.all.iter().position(fits) {
            (index, &[][..])
        } else {
            let number = self.next_number();
            self.files.all.push(File {
                number,
                kind: Kind::Hours,
                is_flood,
                first_s,
                last_s,
                bytes: 0,
            });
            (self.files.all.len() - 1, MAGIC)
        };
        let file = self.files.all[index].clone();
        let bytes = [magic, frame].concat();
        self.write(&file, &bytes)?;
        self.files.all[index].bytes += bytes.len() as u64;
        self.hours_numbers[usize::from(is_flood)] = Some(file.number);
        Ok(())
    }

    fn write(&mut self, file: &File, bytes: &[u8]) -> io::Result<()> {
        self.files.folder.append(&file.name(), bytes)?;
        self.figures.written_bytes += bytes.len() as u64;
        Ok(())
    }

    /// Applies retention, and gives way when the disk is nearly full.
    fn watch(&mut self, now: Now) {
        let expected_ms = self.watched.wall_ms + now.mono_ms.saturating_sub(self.watched.mono_ms);
        if now.wall_ms.abs_diff(expected_ms) > HOUR_MS {
            self.leapt_ms = now.mono_ms;
        }
        self.watched = now;
        let room = self.files.folder.room();
        self.limit_bytes = self.files.settings.bytes_on(room);
        self.files.expire(now, now.mono_ms >= self.leapt_ms + DAY_MS);
        self.files.doubts.drop_unused(&self.files.all, self.log.number);
        let enough_bytes = self.files.settings.reserve_bytes.saturating_add(self.limit_bytes / 256);
        if self.lacks_room && room.is_some_and(|room| room.free_bytes > enough_bytes) {
            self.figures.problem = None;
        }
        if !self.make_room(0)
            && self.log.file_bytes > 0
            && self.files.remove(&File::log(self.log.number)).is_ok()
        {
            self.files.removed_for_disk += 1;
            self.files.marks.handle_deletion(now.wall_ms);
            self.log = Log::new(self.next_number());
            self.fail(&disk_full());
        }
    }

    fn make_room(&mut self, needed: u64) -> bool {
        let before = (self.files.removed_for_size, self.files.removed_for_disk);
        let has_room = self.files.make_room(needed, self.log.file_bytes);
        if self.files.removed_for_size > before.0 {
            let limit = self.limit_bytes;
            let text = format!(
                "history.bytes_max ({limit}) is reached: the oldest files of history are deleted before their time"
            );
            self.notice("size", text);
        }
        if self.files.removed_for_disk > before.1 {
            let text = "the disk is nearly full: the oldest files of history are deleted, to leave room for the store";
            self.notice("yield", text.to_owned());
        }
        has_room
    }

    fn fail(&mut self, error: &io::Error) -> Cause {
        let text = format!("history is not written now, and devices are served as before: {error}");
        self.figures.problem = Some(text.clone());
        self.lacks_room = matches!(error.get_ref(), Some(inner) if inner.is::<NearlyFull>());
        self.notice("write", text);
        if error.kind() == io::ErrorKind::StorageFull {
            Cause::DiskFull
        } else {
            Cause::WriteFailed
        }
    }

    fn notice(&mut self, subject: &'static str, text: String) {
        if self.notices.iter().all(|notice| notice.subject != subject) {
            self.notices.push(Notice { subject, text });
        }
    }
}

/// The recorder's own refusal to write. A disk may also refuse a write while it has free bytes, for lack of inodes.
#[derive(Debug)]
struct NearlyFull;

impl std::fmt::Display for NearlyFull {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("the disk is nearly full; free some space")
    }
}

impl std::error::Error for NearlyFull {}

fn disk_full() -> io::Error {
    io::Error::new(io::ErrorKind::StorageFull, NearlyFull)
}
