//! What a member has learned about a device goes along when the device moves to another member.
//!
//! ```text
//!  former judge: the device has moved ─ Habit ─▶ all members with an overview ─▶ the one that judges it now
//! ```
//! The former judge may not know the new one, and the habit may arrive before the device does. Times travel as ages.
//!
//! A member that is down passes nothing on. So the reports carry the limit of silence, which holds until the new judge knows better.

use std::collections::BTreeMap;

use minicbor::{Decode, Encode};

use crate::absences::Absences;
use crate::checks::{BlindCheck, RunningHold};
use crate::entry::{SLEEPER, STEADY, UNHEARD};
use crate::mirror::{age, time_of};
use crate::moved_values::MovedValues;
use crate::pace::Pace;
use crate::sessions::SAME_REPORT_MS;
use crate::{Health, Id, Kind, Limit, Ms, NEVER, Second};

/// The time for which a habit waits for its device.
const WAIT_MS: Ms = 10_000;

#[derive(Debug, Clone, Encode, Decode)]
pub(crate) struct Habit {
    #[n(0)]
    name: String,
    /// All messages together.
    #[n(1)]
    whole: Rhythm,
    /// By the short id of the topic.
    #[n(2)]
    topics: Vec<(u16, Rhythm)>,
    #[n(3)]
    is_steady: bool,
    #[n(4)]
    is_sleeper: bool,
    #[n(5)]
    absences: Option<Absences>,
    #[n(6)]
    holds: Vec<RunningHold>,
    #[n(7)]
    values: Option<MovedValues>,
    #[cbor(n(8), default)]
    blind_checks: Vec<BlindCheck>,
}

#[derive(Debug, Clone, Encode, Decode)]
pub(crate) struct Rhythm {
    #[n(0)]
    gaps: Vec<u16>,
    /// The age of the last message. `None`: the gap to the next message says nothing.
    #[n(1)]
    heard_ms: Option<u64>,
}

/// What other members have learned about devices.
#[derive(Debug, Default)]
pub(crate) struct Habits {
    /// The habits that have come for devices which this node does not judge.
    by_name: BTreeMap<String, (Habit, Ms)>,
    sweep_at: Ms,
    /// The limit in the last report about each device, whichever member has sent that report.
    pub limits: BTreeMap<Id, KnownLimit>,
    /// The watch in the last report of another member.
    pub watches: BTreeMap<Id, u32>,
}

/// A limit of silence other than the default.
#[derive(Debug, Clone, Copy, Encode, Decode)]
pub(crate) struct KnownLimit {
    #[n(0)]
    is_learned: bool,
    #[n(1)]
    limit_s: u32,
    /// Another member has found it.
    #[cbor(skip)]
    is_inherited: bool,
}

impl Rhythm {
    pub fn new(pace: &Pace, heard: Option<Ms>, now: Ms) -> Self {
        Self { gaps: pace.stored(), heard_ms: heard.and_then(|at| age(at, now)) }
    }

    /// This rhythm followed by the messages here, of which the last came at `heard`. Returns the pace and the last message.
    pub fn join(&self, own: &Pace, heard: Option<Ms>, came: Ms) -> (Pace, Option<Ms>) {
        let earlier = Some(time_of(self.heard_ms, came)).filter(|at| *at > NEVER);
        let mut pace = Pace::restored(&self.gaps);
        if let Some((earlier, heard)) = earlier.zip(heard) {
            let across_ms = heard - own.length_ms() - earlier;
            if across_ms >= SAME_REPORT_MS {
                pace.add(across_ms);
            }
        }
        (Pace::restored(&[pace.stored(), own.stored()].concat()), heard.or(earlier))
    }
}

impl Health {
    /// Like [`Health::release`], for a device that another node judges from now on.
    pub(crate) fn pass_on(&mut self, id: Id) {
        let entry = self.at(id);
        if entry.is_own() && entry.kind == Kind::Device && self.has_overview() {
            let heard = (!entry.is(UNHEARD)).then_some(entry.heard);
            let habit = Habit {
                name: entry.name.to_string(),
                whole: Rhythm::new(&entry.pace, heard, self.now),
                topics: self.rhythms(id),
                is_steady: entry.is(STEADY),
                is_sleeper: entry.is(SLEEPER),
                absences: self.absences.get(&id).map(Absences::lasting),
                holds: self.take_running_holds(id),
                values: self.values_to_move(id),
                blind_checks: self.blind_checks_to_move(id),
            };
            self.tell_habit(&habit);
        }
        if self.at(id).is_own() {
            self.drop_all_values(id);
        }
        self.release(id);
        self.await_answer(id);
    }

    /// The first message of a later visit would be judged together with these values. The probes count on.
    fn drop_all_values(&mut self, id: Id) {
        if self.sensors.contains_key(&id) {
            let probes = self.probes_of(id).to_vec();
            self.keep_values(id, Vec::new());
            self.keep_marks(id, Vec::new());
            self.keep_probes(id, probes);
            self.columns.iter_mut().for_each(|column| column.set(id, None));
        }
    }

    /// Reports a limit that is new, or has changed by more than a tenth.
    pub(crate) fn watch_limit(&mut self, id: Id) {
        let entry = self.at(id);
        let is_shared = self.has_overview() && entry.is_own() && entry.kind == Kind::Device;
        if !is_shared || self.inherited_limit(id).is_some() {
            return;
        }
        let (origin, limit_ms) = self.limit_of(id);
        let is_learned = origin == Limit::Learned;
        let limit_s =
            limit_ms.filter(|_| origin != Limit::Default).map(|ms| ((ms + 999) / 1_000) as u32);
        let known_s = self.habits.limits.get(&id).map(|known| known.limit_s);
        match (limit_s, known_s) {
            (None, None) => return,
            (Some(new), Some(old)) if new.abs_diff(old) <= old / 10 => return,
            (None, _) => self.habits.limits.remove(&id),
            (Some(limit_s), _) => self
                .habits
                .limits
                .insert(id, KnownLimit { is_learned, limit_s, is_inherited: false }),
        };
        self.report_again(id);
    }

    pub(crate) fn take_reported_limit(&mut self, id: Id, limit: Option<KnownLimit>) {
        match limit.filter(|limit| limit.limit_s > 0) {
            Some(limit) => {
                self.habits.limits.insert(id, KnownLimit { is_inherited: true, ..limit })
            }
            None => self.habits.limits.remove(&id),
        };
    }

    /// A learned limit holds until this node has the intervals. Any other holds until a message shows which watch applies here.
    pub(crate) fn inherited_limit(&self, id: Id) -> Option<(Limit, Option<Ms>)> {
        let entry = self.at(id);
        let known = self.habits.limits.get(&id).filter(|it| it.is_inherited && entry.is_own())?;
        let (origin, holds) = if known.is_learned {
            (Limit::Learned, self.beat(id).is_none() && !entry.pace.is_learned())
        } else {
            (Limit::Configured, entry.is(UNHEARD))
        };
        holds.then_some((origin, Some(Ms::from(known.limit_s) * 1_000)))
    }

    pub(crate) fn handle_habit(&mut self, habit: Habit) {
        let now = self.now;
        match self.find(&habit.name).filter(|id| self.at(*id).is_own()) {
            Some(id) => self.adopt_habit(id, habit, now),
            None if self.habits.by_name.len() < self.settings.watched_max => {
                self.habits.by_name.insert(habit.name.clone(), (habit, now));
            }
            None => {}
        }
        if now >= self.habits.sweep_at {
            self.habits.by_name.retain(|_, (_, came)| now - *came < WAIT_MS);
            self.habits.sweep_at = now + WAIT_MS;
        }
    }

    /// This node judges the device from now on.
    pub(crate) fn take_waiting_habit(&mut self, id: Id) {
        let waiting = self.habits.by_name.remove(&*self.entries.at(id).name);
        if let Some((habit, came)) = waiting.filter(|(_, came)| self.now - came < WAIT_MS) {
            self.adopt_habit(id, habit, came);
        }
    }

    fn adopt_habit(&mut self, id: Id, habit: Habit, came: Ms) {
        let entry = self.at(id);
        // Both nodes have judged the device during a cut.
        if entry.kind != Kind::Device || entry.pace.is_learned() {
            return;
        }
        let own_heard = (!entry.is(UNHEARD)).then_some(entry.heard);
        let (pace, heard) = habit.whole.join(&entry.pace, own_heard, came);
        self.join_rhythms(id, &habit.topics, came);
        self.at_mut(id).pace = pace;
        let needs_message = !matches!(self.limit_of(id).0, Limit::Default | Limit::Heartbeat);
        let hold_until = Second::of(self.now + self.settings.silent_after_ms_min);
        let entry = self.at_mut(id);
        if let Some(heard) = heard.filter(|_| own_heard.is_none()) {
            entry.heard = heard;
            entry.set(UNHEARD, false);
            // A connection ends no such silence, but gives time for the first message.
            if needs_message {
                entry.silence_from = heard;
                entry.hold_until = hold_until;
            }
        }
        entry.set(STEADY, entry.is(STEADY) || habit.is_steady);
        entry.set(SLEEPER, entry.is(SLEEPER) || habit.is_sleeper);
        if let Some(absences) = habit.absences {
            self.absences.entry(id).or_insert_with(|| absences.lasting());
        }
        self.continue_holds(id, habit.holds, own_heard.is_some());
        self.continue_blindness(id, habit.blind_checks, own_heard.is_some());
        if let Some(values) = habit.values {
            self.continue_values(id, values, came, own_heard);
        }
        self.note_learned(id);
    }
}
