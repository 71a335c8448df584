//! The time of a shard, and the effects of a changed clock on sessions, retained messages and peers.

use outpost_membership::timeline::Basis;
use outpost_model::age_clock::{AgeCorrection, ClockSet};
use outpost_model::node_time::Stamp;
use outpost_model::{Message, NodeId, Now, Time};
use outpost_store::ReadError;

use crate::shard::cluster::peers::peer_clocks::offer_wall_clock;
use crate::shard::{CONNECT_STALL_MS_MAX, LogLevel, Shard};

impl Shard {
    /// The time of the node. The driver calls the shard at every beat, because a longer gap counts as a freeze.
    pub fn time(&mut self, now: Now) -> Time {
        self.set_now(now);
        self.look_at_wall_clock();
        self.clocks.node_time(self.now)
    }

    /// The reason to believe the date.
    pub fn date_basis(&self) -> Basis {
        self.clocks.basis()
    }

    pub fn node(&self) -> NodeId {
        self.config.node
    }

    /// The start of this shard.
    pub fn started(&self) -> Stamp {
        self.clocks.started()
    }

    /// Whether certificates can be judged by the wall clock alone.
    pub fn is_wall_clock_right(&self) -> bool {
        self.clocks.is_wall_clock_right()
    }

    /// Milliseconds since a delivered command was published, also beyond bridges. [`outpost_bridge::age::UNKNOWN`] if no clock tells.
    pub fn age_ms(&mut self, message: &Message, now: Now) -> u64 {
        self.set_now(now);
        self.clocks.command_age_ms(message, self.now)
    }

    /// The wall clock may have been set.
    pub fn handle_clock_set(&mut self, now: Now) {
        self.set_now(now);
        self.clocks.stamps_mut().observe_wall_clock(now);
        self.set_stamps_back();
        self.settle();
    }

    /// The time service of the machine has just reached its server.
    pub fn handle_clock_synchronized(&mut self, now: Now) {
        self.set_now(now);
        self.confirm_clock(Basis::Synchronized);
        self.settle();
    }

    /// Called at the beginning of every operation.
    pub(crate) fn set_now(&mut self, now: Now) {
        if now.mono_ms >= self.now.mono_ms + CONNECT_STALL_MS_MAX {
            self.clocks.handle_gap(now.mono_ms - self.now.mono_ms);
            self.wake(now);
        }
        let set = self.clocks.observe(now);
        self.now = self.clocks.time(now);
        if let Some(set) = set {
            self.clock_was_set(&set);
        }
        self.access.follow_gate(&mut self.router, &*self.gate);
    }

    /// At start, before anything is read that has an age.
    pub(crate) fn recover_ages(&mut self, floor_ms: u64) -> Result<(), ReadError> {
        let warn = &mut |text| self.events.log(LogLevel::Warn, text);
        let next_seq = self.message_ids.upcoming();
        self.clocks.recover(floor_ms, next_seq, &self.config, &self.journal, self.now, warn)?;
        self.now = self.clocks.time(self.now);
        if self.clocks.is_uncertain() {
            let text = "no trusted clock has confirmed this machine's clock yet; until then, rules, sinks and the history mark its \
                        times as uncertain";
            self.events.log(LogLevel::Info, text.to_owned());
        }
        if self.clocks.age_clock().settled_at_ms().is_none() {
            let text = "the clock is behind the time that the store knows: until it is right, queued messages that expire wait";
            self.events.log(LogLevel::Warn, text.to_owned());
        }
        self.clocks.keep_ages(true, &mut self.journal, self.now);
        Ok(())
    }

    /// At a leaf: a link begins with the hub's clock.
    pub(crate) fn compare_with_hub(&mut self, hub_ms: u64) {
        if self.clocks.compare_with_hub(hub_ms, self.now) {
            self.confirm_clock(Basis::Hub);
        }
    }

    pub(crate) fn ages_timeout(&mut self) {
        if self.clocks.ages_due_ms().is_some_and(|due_ms| due_ms <= self.now.mono_ms) {
            self.clocks.set_ages_settled(true);
            self.judge_ages(&AgeCorrection { before_ms: 0, older_ms: 0 });
        }
    }

    fn confirm_clock(&mut self, basis: Basis) {
        self.clocks.confirm(basis, self.message_ids.upcoming(), &mut self.journal, self.now);
    }

    fn clock_was_set(&mut self, set: &ClockSet) {
        let text = format!(
            "the clock was set by {} s; messages and sessions expire by the time that has passed",
            set.by_ms / 1_000
        );
        self.events.log(LogLevel::Info, text);
        let is_alone = self.peers.ids().next().is_none();
        self.clocks.begin_span(self.message_ids.upcoming(), is_alone, self.now);
        self.clocks.keep_ages(true, &mut self.journal, self.now);
        for id in self.peers.ids() {
            offer_wall_clock(id, &self.peers, &mut self.journal, self.now, &self.clocks);
        }
        self.restamp_expiring(set);
        self.judge_ages(&set.correction);
    }

    /// Rechecks expiry after the downtime became more certain.
    fn judge_ages(&mut self, correction: &AgeCorrection) {
        let ages = self.clocks.age_clock().clone();
        let now = self.clocks.wall_now(self.now);
        let owed = self.sessions.iter().filter(|(_, slot)| slot.queued > 0);
        let owed: Vec<_> = owed.map(|(session, slot)| (session, slot.cell)).collect();
        for (session, cell) in owed {
            if let Some(body) = self.scheduler.session_mut(cell) {
                body.outbound
                    .recheck_expiry(correction, |message| ages.is_expiry_uncertain(message, now));
            }
            self.transmit_again(session);
        }
    }
}
