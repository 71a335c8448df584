//! A leaf writes its report when the report changes. A hub removes the reports of leaves that are gone.

use std::sync::Arc;
use std::time::Duration;

use outpost_api::features::sites::SiteReport;
use outpost_membership::leaf::LEAF_PREFIX;
use outpost_sites::{REPORT_ROWS, report};
use tokio::time::sleep;

use super::Sites;
use crate::feature::Feature;

/// The wait for the first look after new orders of the hub. Each further wait is twice as long.
const FIRST_LOOK: Duration = Duration::from_millis(250);

/// The longest wait between two looks. An error whose text keeps changing costs one report in this time.
const LAST_LOOK: Duration = Duration::from_secs(30);

impl Sites {
    pub(super) async fn report(&self, features: &[Arc<dyn Feature>]) {
        let (key, mut wait) = (report::key(&self.node), FIRST_LOOK);
        let watch = |prefix| self.registry.watch(prefix);
        let (mut rules, mut releases) = (watch(outpost_sites::RULE_ROWS), watch("firmware/"));
        let mut settings = watch("config/");
        loop {
            sleep(FIRST_LOOK).await;
            let row = Some(report::encode(self.own_report(features).await).into());
            if self.registry.get(&key) != row {
                // The registry logs a failure, and the next look tries again.
                _ = self.registry.write(vec![(key.clone(), row)]).await;
            }
            wait = tokio::select! {
                () = sleep(wait) => LAST_LOOK.min(2 * wait),
                _ = rules.changed() => FIRST_LOOK,
                _ = releases.changed() => FIRST_LOOK,
                _ = settings.changed() => FIRST_LOOK,
            };
        }
    }

    /// A site that is added again under the same name must not show the report of the former one.
    pub(super) async fn remove_former_reports(&self) {
        let mut leaves = self.leaves.watch();
        loop {
            let keys: Vec<String> = self.registry.read(|table| {
                let is_removed = |name: &str| {
                    let leaf = table.row(&format!("{LEAF_PREFIX}{name}"));
                    leaf.is_some_and(|row| row.value().is_none())
                };
                let keys = table.scan(REPORT_ROWS, None).map(|(key, _)| key);
                keys.filter(|key| is_removed(&key[REPORT_ROWS.len()..]))
                    .map(str::to_owned)
                    .collect()
            });
            if !keys.is_empty() {
                _ = self.registry.write(keys.into_iter().map(|key| (key, None)).collect()).await;
            }
            if leaves.changed().await.is_err() {
                return std::future::pending().await;
            }
        }
    }

    async fn own_report(&self, features: &[Arc<dyn Feature>]) -> SiteReport {
        let (config_sha256, mut items) = crate::reload::site_report(&self.registry, &self.node);
        for feature in features {
            items.extend(feature.running().await);
            for (part, cause) in feature.failing().await {
                if !items.iter().any(|item| part == format!("{} {}", item.kind, item.name)) {
                    items.push(report::problem(&part, &cause));
                }
            }
        }
        let version = env!("CARGO_PKG_VERSION").to_owned();
        SiteReport { version, config_sha256, items, left_out: 0 }
    }
}
