//! A leaf writes its report when the report changes. A hub removes the reports of leaves that are gone.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use outpost_actors::shard::Shard;
use outpost_api::features::sites::{SiteBacklog, SiteItem, SiteReport};
use outpost_membership::leaf::LEAF_PREFIX;
use outpost_membership::leaf::placement::HUB_PREFIX;
use outpost_problems::ListedProblem;
use outpost_sites::{ALARM_ROWS, Drops, REPORT_ROWS, report};
use outpost_store::{Op, Space, Store as _};
use outpost_system::beat;
use tokio::time::sleep;

use super::Sites;
use crate::feature::Feature;
use crate::system::clock;

/// The wait for the first look after new orders of the hub. Each further wait is twice as long.
const FIRST_LOOK: Duration = Duration::from_millis(250);

/// The longest wait between two looks. An error whose text keeps changing costs one report in this time.
const LAST_LOOK: Duration = Duration::from_secs(14);

/// The wait between two looks at the outbox and the disk alone.
const BACKLOG_LOOK: Duration = Duration::from_secs(4);

/// An outbox is a backlog from so many messages on, if the oldest has waited for so many milliseconds.
const BACKLOG_FROM: (u64, u64) = (100, 3_000);

/// The key of a leaf's [`Drops`] in `Space::Meta`. Without this row, all drops of the store count as recent.
const DROPS_ROW: &str = "leaf-drops";

impl Sites {
    pub(super) async fn report(&self, features: &[Arc<dyn Feature>]) {
        let key = report::key(&self.node);
        let mut wait = FIRST_LOOK;
        let watch = |prefix| self.registry.watch(prefix);
        let mut rules = watch(outpost_sites::RULE_ROWS);
        let mut releases = watch("firmware/");
        let mut settings = watch("config/");
        let mut hubs = watch(HUB_PREFIX);
        let mut live = self.live.clone();
        let mut drops = Drops::new(self.stored(DROPS_ROW).as_deref(), clock::now().mono_ms);
        let mut month = self.stored_month();
        loop {
            // Changes come in bursts.
            if wait < beat::BEAT {
                sleep(FIRST_LOOK).await;
            }
            self.count_drops(&mut drops).await;
            self.count_bytes(&mut month);
            let is_stalled = self.is_stalled();
            let Some(problems) = self.leaves.own_problems().await else {
                wait = FIRST_LOOK;
                continue;
            };
            let mut own = self.own_report(features, &problems).await;
            let reported = self.registry.get(&key).and_then(|row| report::decode(&row).backlog);
            let backlog = self.next_backlog(reported).await;
            own.backlog.clone_from(&backlog);
            let row = Some(report::encode(own).into());
            if self.registry.get(&key) != row {
                // The registry logs a failure, and the next look tries again.
                _ = self.registry.write(vec![(key.clone(), row)]).await;
            }
            wait = tokio::select! {
                () = if wait < beat::BEAT { sleep(wait) } else { beat::sleep(wait) } => LAST_LOOK.min(2 * wait),
                () = self.backlog_or_disk_changed(backlog, is_stalled) => wait,
                _ = rules.changed() => FIRST_LOOK,
                _ = releases.changed() => FIRST_LOOK,
                _ = settings.changed() => FIRST_LOOK,
                _ = hubs.changed() => FIRST_LOOK,
                Ok(()) = live.changed() => FIRST_LOOK,
            };
        }
    }

    /// A site that is added again under the same name must not show the report or the alarm of the former one.
    pub(super) async fn remove_former_reports(&self) {
        let mut leaves = self.leaves.watch();
        loop {
            let keys: Vec<String> = self.registry.read(|table| {
                let is_removed = |name: &str| {
                    let leaf = table.row(&format!("{LEAF_PREFIX}{name}"));
                    leaf.is_some_and(|row| row.value().is_none())
                };
                let former = |prefix: &'static str| {
                    let keys = table.scan(prefix, None).map(|(key, _)| key);
                    keys.filter(|key| is_removed(&key[prefix.len()..])).map(str::to_owned).collect()
                };
                [REPORT_ROWS, ALARM_ROWS].map::<_, Vec<String>>(former).concat()
            });
            if !keys.is_empty() {
                _ = self.registry.write(keys.into_iter().map(|key| (key, None)).collect()).await;
            }
            if leaves.changed().await.is_err() {
                return std::future::pending().await;
            }
        }
    }

    async fn next_backlog(&self, reported: Option<SiteBacklog>) -> Option<SiteBacklog> {
        match self.data_thread.with(|shard, _| own_backlog(shard)).await {
            Ok(present) => report::next_backlog(reported, present),
            Err(_) => reported,
        }
    }

    async fn backlog_or_disk_changed(&self, reported: Option<SiteBacklog>, was_stalled: bool) {
        loop {
            beat::sleep(BACKLOG_LOOK).await;
            if self.is_stalled() != was_stalled
                || self.next_backlog(reported.clone()).await != reported
            {
                return;
            }
        }
    }

    fn is_stalled(&self) -> bool {
        self.store.upgrade().is_some_and(|store| store.stall_or_hang().is_some())
    }

    pub(super) fn stored(&self, key: &str) -> Option<Bytes> {
        self.store.upgrade()?.get(Space::Meta, key.as_bytes()).ok()?
    }

    async fn count_drops(&self, drops: &mut Drops) {
        let count = self.data_thread.with(|shard, _| shard.dropped_for_hub()).await;
        let now_ms = clock::now().mono_ms;
        if let Ok(count) = count {
            drops.count(count, now_ms);
        }
        let row = Bytes::from(drops.row(now_ms));
        if self.stored(DROPS_ROW).as_ref() != Some(&row)
            && let Some(store) = self.store.upgrade()
        {
            // A store that cannot write is a problem of its own, and the next look tries again.
            _ = store.submit(vec![Op::Put(Space::Meta, DROPS_ROW.into(), row)]);
        }
        *self.dropped.lock() = drops.recent(now_ms);
    }

    async fn own_report(
        &self,
        features: &[Arc<dyn Feature>],
        problems: &[ListedProblem],
    ) -> SiteReport {
        let (config_sha256, mut items) = crate::reload::site_report(&self.registry, &self.node);
        for feature in features {
            items.extend(feature.running().await);
        }
        for problem in problems.iter().filter_map(report::listed) {
            let is_it = |item: &SiteItem| {
                let is_named = problem.name == format!("{} {}", item.kind, item.name);
                is_named || (item.kind != report::PROBLEM && item.error == problem.error)
            };
            if !items.iter().any(is_it) {
                items.push(problem);
            }
        }
        let version = env!("CARGO_PKG_VERSION").to_owned();
        let hubs = self.registry.scan(HUB_PREFIX, None, usize::MAX).into_iter();
        let hubs = hubs.map(|(key, _)| key[HUB_PREFIX.len()..].to_owned()).collect();
        let config = self.live.borrow().clone();
        let access = Some(crate::reload::access_of(&config.security));
        let allow_push = config.cluster.as_ref().map_or_default(|it| it.allow_push.clone());
        let rest = SiteReport { reads_large_share: true, access, ..SiteReport::default() };
        SiteReport { version, config_sha256, items, hubs, allow_push, ..rest }
    }
}

fn own_backlog(shard: &Shard) -> Option<SiteBacklog> {
    let outbox = shard.backlogs().into_iter().max_by_key(|outbox| outbox.messages)?;
    let age_ms = outbox.oldest_wall_ms.map(|ms| clock::now().wall_ms.abs_diff(ms));
    let of_outbox = |parts: &[(&str, u64)]| {
        parts.iter().find(|(part, _)| *part == "outbox").map(|(_, seconds)| *seconds)
    };
    let is_backlog =
        outbox.messages >= BACKLOG_FROM.0 && age_ms.is_none_or(|ms| ms >= BACKLOG_FROM.1);
    is_backlog.then(|| SiteBacklog {
        messages: outbox.messages,
        full_in_s: of_outbox(&shard.outlook().full_in_s),
        drained_in_s: of_outbox(&shard.outlook().drained_in_s),
    })
}
