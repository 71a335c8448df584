//! Whether this node keeps the state of a shared rule, and the other facts from which its job takes a role.

use std::collections::BTreeSet;

use outpost_keyed::{Header, Job, Needs, Standing, View};
use outpost_model::NodeId;

use super::Share;
use crate::Definition;
use crate::rule::Round;

impl Share {
    /// `definition` is `None` for a rule that this node cannot read.
    pub(super) fn view(
        &mut self,
        job: &Job,
        definition: Option<&Definition>,
        is_feed_short: bool,
        round: &Round<'_>,
    ) -> View {
        let (now_ms, takeover_ms) = (round.now.mono_ms, round.judge.settings.takeover_ms);
        let is_recent = |ms: Option<u64>| ms.is_some_and(|ms| now_ms < ms + takeover_ms);
        if std::mem::take(&mut self.is_edited) {
            self.edited_ms = Some(now_ms);
        }
        if self.circle.has_earlier {
            self.earlier_ms = Some(now_ms);
        }
        // Members of release 0.3 choose a runner among themselves, so the job begins after the upgrade of the last one.
        let has_begun = job.header().is_some() || matches!(job.standing(), Standing::Follows(_));
        let defers = !has_begun && is_recent(self.earlier_ms);
        self.forwards_to = self.circle.earlier_runner.filter(|_| defers);
        let wants =
            |definition| self.wants_state(job, definition, is_recent(self.edited_ms), round.me);
        self.keeps = self.circle.is_able && !defers && definition.is_some_and(wants);
        let needs = if definition.is_some_and(|it| it.once) { Needs::Any } else { Needs::Half };
        View {
            keeps: self.keeps,
            needs,
            is_draining: self.circle.is_draining,
            is_stopping: round.cluster.is_stopping,
            is_preferred: self.own.as_ref().is_some_and(|own| own.state.figures().keys > 0),
            members: &self.circle.members - &self.circle.down,
            holders: self.awaited_holders(job, needs),
            gone: self.circle.gone.clone(),
            is_feed_short,
            takeover_ms,
            now_ms,
            stamp_ms: round.time.stamp.ms(),
            ..View::default()
        }
    }

    /// A node that is no holder keeps the state until a holder has a copy. It also stands in when no holder can run the rule.
    fn wants_state(&self, job: &Job, definition: &Definition, is_edited: bool, me: NodeId) -> bool {
        let holders = &self.circle.holders;
        let keepers: BTreeSet<_> = job.header().into_iter().flat_map(Header::keepers).collect();
        let carries = keepers.contains(&me) && keepers.is_disjoint(holders);
        if self.circle.is_holder {
            true
        } else if definition.nodes.is_empty() {
            carries || holders.iter().all(|id| job.keeps_at(*id) == Some(false))
        } else {
            // A holder may not have the edit yet.
            carries && holders.iter().any(|id| job.keeps_at(*id).is_some_and(|it| it || is_edited))
        }
    }

    /// The job begins no state, and goes on with no incomplete one, while one of these is away.
    fn awaited_holders(&self, job: &Job, needs: Needs) -> BTreeSet<NodeId> {
        let all = &self.circle.holders;
        let linked: BTreeSet<_> = all.iter().copied().filter(|id| job.has_peer(*id)).collect();
        let may_begin = job.header().is_none() && 2 * (linked.len() + 1) > all.len();
        if needs == Needs::Any || may_begin { linked } else { all.clone() }
    }
}
