//! The work that time brings: reminders, and the retries of parked messages.

use outpost_keyed::Unreadable;
use xxhash_rust::xxh3::{xxh3_64, xxh3_64_with_seed};

use super::steps::DEADLY;
use super::{Loaded, TURN_BYTES, Turn};
use crate::code::Call;
use crate::guard::Verdict;
use crate::rows::{self, NEVER, Reminder, Retry};

/// Keys in the longest scan for due work. The scans of a turn grow to this size.
const DUE_KEYS: usize = 512;

impl Turn<'_> {
    /// Does the work that is due, the oldest first. Call it before the messages of the turn.
    pub fn fire_due(&mut self) -> Result<(), Unreadable> {
        let now_ms = self.moment.now_ms;
        // An order or a start has changed rows, which a scan would not show yet.
        let is_due = |due_ms: &mut u64| *due_ms <= now_ms && self.table.written_bytes == 0;
        let Some(from_ms) = self.engine.due_ms.take_if(is_due) else { return Ok(()) };
        // Most scans find one key, or none.
        let mut limit = 2;
        let mut from = rows::due(from_ms, "");
        loop {
            let is_enough = limit > DUE_KEYS;
            let page = self.table.rows.scan(rows::DUE, &from, if is_enough { 1 } else { limit })?;
            for (due_ms, key) in page.iter().filter_map(|(row_key, _)| rows::read_due(row_key)) {
                if due_ms > now_ms || is_enough || !self.fire_key(key)? {
                    let rest = self.engine.due_ms.map_or(due_ms, |other_ms| other_ms.min(due_ms));
                    self.engine.due_ms = Some(rest);
                    return Ok(());
                }
            }
            let Some((last, _)) = page.get(limit - 1) else { return Ok(()) };
            from = [last, &[0][..]].concat();
            limit *= 4;
        }
    }

    /// Fires the reminders of a key that were due at this time, each once.
    pub(super) fn fire_reminders(&mut self, loaded: &mut Loaded<'_>, upto_ms: u64) {
        loop {
            let all = loaded.row.reminders.iter().map(|(name, it)| (it.next_ms(), name));
            let due = all.min().filter(|(due_ms, _)| *due_ms <= upto_ms.min(self.moment.now_ms));
            let Some(name) = due.map(|(_, name)| name.clone()) else { return };
            let key = loaded.key;
            match self.admit(xxh3_64_with_seed(name.as_bytes(), xxh3_64(key.as_bytes()))) {
                Verdict::Wait => return,
                Verdict::Run => self.fire(loaded, &name),
                Verdict::Deadly => {
                    let retry = Retry { due_ms: NEVER, failures: 0, cause: DEADLY.to_owned() };
                    loaded.change().reminders.entry(name).and_modify(|it| it.retry = Some(retry));
                }
            }
        }
    }

    /// Returns whether the key has no further work that is due.
    fn fire_key(&mut self, key: &str) -> Result<bool, Unreadable> {
        if !self.has_room(TURN_BYTES / 2) {
            return Ok(false);
        }
        let mut loaded = self.load(key)?;
        self.fire_reminders(&mut loaded, self.moment.now_ms);
        self.retry_parked(&mut loaded)?;
        let is_done = loaded.row.due_ms().is_none_or(|due_ms| due_ms > self.moment.now_ms);
        self.store(loaded);
        Ok(is_done)
    }

    /// A repeating reminder keeps its beat, and leaves out the beats that it has missed.
    fn fire(&mut self, loaded: &mut Loaded<'_>, name: &str) {
        let Some(before) = loaded.change().reminders.remove(name) else { return };
        let now_ms = self.moment.now_ms;
        let age_ms = now_ms.saturating_sub(before.due_ms);
        if let Some(period_ms) = before.period_ms {
            let due_ms = now_ms.saturating_add(period_ms - age_ms % period_ms);
            loaded
                .row
                .reminders
                .insert(name.to_owned(), Reminder { due_ms, retry: None, ..before });
        }
        let reminder = Some(name).filter(|name| !name.is_empty());
        let epoch = self.moment.epoch;
        let call =
            Call { key: loaded.key, letter: None, reminder, age_ms, epoch, is_repeat: false };
        if let Err(failure) = self.step(loaded, call) {
            let mut retry = before.retry.clone().unwrap_or_default();
            let (_, cause) = failure.into_parts();
            let what = reminder.map_or("start".to_owned(), |name| format!("reminder {name:?}"));
            retry.fail(format!("{what}: {cause}"), now_ms);
            loaded.row.reminders.insert(name.to_owned(), Reminder { retry: Some(retry), ..before });
        }
    }
}
