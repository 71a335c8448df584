//! The figures of each leaf's link. Only its hub has them, so other members ask that hub.

use std::collections::{BTreeMap, BTreeSet};

use futures_util::future::join_all;
use outpost_actors::shard::{LeafStats, Shard};
use outpost_api::features::sites::{SiteReport, SiteState, SiteSummary};
use outpost_model::NodeId;
use outpost_problems::{ListedProblem, fleet};
use outpost_sites::report;
use serde_json::{Value, json};

use super::Sites;
use crate::cluster::queries::Responder;
use crate::http::BoxFuture;
use crate::leaves::Leaf;
use crate::system::clock;

/// The query is the first and the last id of the leaves that it asks for.
pub(super) const SUBJECT: &str = "sites";

/// Leaves in one answer, which must stay below `ANSWER_BYTES_MAX`.
const ANSWER_LEAVES: usize = 2_000;

const DAY_MS: u64 = 86_400_000;

/// Part of the wire between nodes: 1 while linked, the time of the link's last change or 0, the backlog, the bytes of
/// today and of yesterday, and the drops outside the share.
pub(super) type Figures = [u64; 6];

impl Sites {
    /// A leaf whose hub does not answer is missing.
    pub(super) async fn figures(&self, leaves: &[&Leaf]) -> BTreeMap<u64, Figures> {
        let ids = leaves.iter().map(|leaf| leaf.id().0);
        let (Some(first), Some(last)) = (ids.clone().min(), ids.max()) else {
            return BTreeMap::new();
        };
        let hubs: BTreeSet<&str> = leaves.iter().map(|leaf| &*leaf.hub).collect();
        let answers = join_all(hubs.into_iter().map(|hub| self.figures_of(hub, first, last))).await;
        answers.into_iter().flatten().collect()
    }

    pub(super) fn describe(
        &self,
        leaf: &Leaf,
        figures: Option<&Figures>,
    ) -> (SiteSummary, SiteReport) {
        let (report, has_reported) =
            self.registry.read(|table| report::compared(table, &leaf.name, &leaf.labels));
        let figure = |at: usize| figures.map(|figures| figures[at]);
        let (state, cause) = report::judge(&report, has_reported, figure(0).map(|up| up == 1));
        // The backlog of a site without a link has grown since its report.
        let at_site = report.backlog.clone().filter(|_| figure(0) == Some(1));
        let causes = cause.into_iter().chain(at_site.as_ref().map(fleet::backlog_at_site));
        let cause = causes.reduce(|one, other| format!("{one}; {other}"));
        let summary = SiteSummary {
            name: leaf.name.clone(),
            hub: leaf.hub.clone(),
            labels: leaf.labels.clone(),
            state,
            cause,
            since_wall_ms: figure(1).filter(|ms| *ms > 0),
            backlog: figure(2),
            at_site,
            version: Some(report.version.clone()).filter(|version| !version.is_empty()),
            settings: report::settings_fault(&report),
            bytes_today: figure(3),
            bytes_yesterday: figure(4),
            outside_share: figure(5),
        };
        (summary, report)
    }

    pub(super) async fn problems(&self) -> Vec<ListedProblem> {
        let all = self.leaves.all();
        let leaves = all.values().filter(|_| !self.leaves.is_leaf());
        let leaves: Vec<&Leaf> = leaves.map(|leaf| &**leaf).collect();
        let figures = self.figures(&leaves).await;
        let of_leaf = |leaf: &&Leaf| {
            let (summary, report) = self.describe(leaf, figures.get(&leaf.id().0));
            let found = fleet::site(
                &summary,
                &report,
                &report::failing(&report.items).collect::<Vec<_>>(),
            )?;
            Some((report::sort_key(&summary), found))
        };
        let sorted: BTreeMap<_, _> = leaves.iter().filter_map(of_leaf).collect();
        fleet::sites(sorted.into_values().collect())
    }

    /// The leaves of this hub in each state. The leaves of a hub that this member does not reach are `unknown`.
    pub(super) fn count(&self) -> [u64; SiteState::WORDS.len()] {
        let mut counts = [0; SiteState::WORDS.len()];
        for leaf in self.leaves.all().values().filter(|_| !self.leaves.is_leaf()) {
            if leaf.hub == self.node {
                let (summary, _) = self.describe(leaf, Some(&self.own_figures(leaf.id(), 0)));
                counts[summary.state as usize] += 1;
            } else if !self.peers.is_linked(&leaf.hub) {
                counts[SiteState::Unknown as usize] += 1;
            }
        }
        counts
    }

    async fn figures_of(&self, hub: &str, mut first: u64, last: u64) -> Vec<(u64, Figures)> {
        let mut all = Vec::new();
        loop {
            let page = if hub == self.node {
                self.own_page(first, last).await
            } else {
                let answers =
                    self.peers.ask([hub.to_owned()].into(), SUBJECT, &json!([first, last])).await;
                answers.into_iter().find_map(|(_, answer)| serde_json::from_value(answer).ok())
            };
            let page: Vec<(u64, Figures)> = page.unwrap_or_default();
            let end = page.get(ANSWER_LEAVES - 1).map(|(id, _)| *id);
            all.extend(page);
            match end.filter(|end| (first..last).contains(end)) {
                Some(end) => first = end + 1,
                None => return all,
            }
        }
    }

    async fn own_page(&self, first: u64, last: u64) -> Option<Vec<(u64, Figures)>> {
        let count = |shard: &mut Shard, _| {
            let with_held = |one: LeafStats| (one.id.0, one.messages + shard.held_for(one.id));
            shard.leaves().into_iter().map(with_held).collect()
        };
        let backlogs: BTreeMap<u64, u64> = self.data_thread.with(count).await.ok()?;
        let all = self.leaves.all();
        let own =
            all.iter().filter(|(id, leaf)| (first..=last).contains(&id.0) && leaf.hub == self.node);
        let figures =
            |id: NodeId| (id.0, self.own_figures(id, backlogs.get(&id.0).copied().unwrap_or(0)));
        Some(own.take(ANSWER_LEAVES).map(|(id, _)| figures(*id)).collect())
    }

    fn own_figures(&self, leaf: NodeId, backlog: u64) -> Figures {
        let outside = self.leaves.outside(leaf);
        let Some(link) = self.leaves.link(leaf) else { return [0, 0, backlog, 0, 0, outside] };
        let bytes = |days_ago: u64| {
            let day = (clock::now().wall_ms / DAY_MS).saturating_sub(days_ago);
            let mut days = link.wire.days.iter();
            days.find(|one| one.start_wall_ms / DAY_MS == day)
                .map_or(0, |one| one.bytes_in + one.bytes_out)
        };
        [link.linked.into(), link.since_wall_ms, backlog, bytes(0), bytes(1), outside]
    }
}

impl Responder for Sites {
    fn respond(&self, _: NodeId, query: Value) -> BoxFuture<'_, Value> {
        Box::pin(async move {
            let Some((first, last)) = query[0].as_u64().zip(query[1].as_u64()) else {
                return Value::Null;
            };
            json!(self.own_page(first, last).await)
        })
    }
}
