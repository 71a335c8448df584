//! Rules for sites. A member derives the rows for the sites from the stored rules, and a leaf runs those rows.

use std::collections::BTreeSet;
use std::hash::{BuildHasher as _, BuildHasherDefault, DefaultHasher};
use std::time::Duration;

use bytes::Bytes;
use outpost_api::features::rules::RuleStatus;
use outpost_api::features::sites::SiteItem;
use outpost_rule_engine::{History, revision, site_rows};
use outpost_sites::{Kind, RULE_ROWS};
use outpost_store::disk::SPACE_POLL;

use super::{ROWS, RuleFeature, Shared};
use crate::registry::Change;
use crate::sites;

const WRITE_AGAIN_AFTER: Duration = Duration::from_secs(2);

impl RuleFeature {
    /// Also follows the changes of other members, because two of them may have changed a rule during a cut.
    pub(super) async fn address_rules(&self) {
        if self.0.leaves.is_leaf() {
            return;
        }
        let mut rows = self.0.registry.watch(ROWS);
        loop {
            if self.write_site_rows().await {
                _ = rows.changed().await;
            } else {
                tokio::time::sleep(WRITE_AGAIN_AFTER).await;
            }
        }
    }

    /// `false`: the registry has refused the rows, and has logged that.
    pub(super) async fn write_site_rows(&self) -> bool {
        let mut addressing = self.0.addressing.lock().await;
        let known = std::mem::take(&mut *addressing);
        let changes;
        (changes, *addressing) =
            self.blocking(move |shared| shared.outdated_site_rows(&known)).await;
        changes.is_empty() || self.0.registry.write(changes).await.is_ok()
    }

    pub(super) async fn site_items(&self) -> Vec<SiteItem> {
        // The engine must have the stored rules. Without an engine, they are reported as missing.
        // Rules wait for a stalled store, but the report of that stall must not.
        let stalled = async {
            while self.0.store.stall_or_hang().is_none() {
                tokio::time::sleep(SPACE_POLL).await;
            }
        };
        tokio::select! {
            _ = self.settle(|_| ()) => {}
            () = stalled => {}
        }
        let item = |rule: RuleStatus| SiteItem {
            kind: Kind::Rule.word().to_owned(),
            revision: revision(rule.version, rule.enabled),
            name: rule.name,
            state: rule.state,
            error: rule.cause.or(rule.last_error),
            ..SiteItem::default()
        };
        let rules = self.briefly(|running| running.engine.status(None, &[])).await;
        rules.into_iter().map(item).collect()
    }
}

impl Shared {
    /// At a leaf: the rule of this name that the hub has sent.
    pub(super) fn rule_of_hub(&self, name: &str) -> Option<History> {
        let row = self.registry.get(&format!("{RULE_ROWS}{name}"));
        let row = row.filter(|_| self.leaves.is_leaf())?;
        Some(History::decode(&row).at_site(&self.live.borrow().node.name))
    }

    pub(super) fn rules_of_hub(&self) -> impl Iterator<Item = (String, Bytes)> {
        self.names(RULE_ROWS)
            .into_iter()
            .filter_map(|name| Some((name.clone(), self.rule_of_hub(&name)?.encode().into())))
    }

    /// `known` has the digests of rules that need no rows for sites, so that they are not decoded again. Returns those of now too.
    fn outdated_site_rows(&self, known: &BTreeSet<u64>) -> (Vec<Change>, BTreeSet<u64>) {
        let hasher = BuildHasherDefault::<DefaultHasher>::default();
        let digest = |name: &str, row: &[u8]| hasher.hash_one((name, row));
        let mut names = self.names(RULE_ROWS);
        let mut plain = BTreeSet::new();
        self.registry.read(|table| {
            for (key, row) in table.scan(ROWS, None) {
                let name = &key[ROWS.len()..];
                match known.get(&digest(name, row)) {
                    Some(digest) => plain.insert(*digest),
                    None => names.insert(name.to_owned()),
                };
            }
        });
        let mut changes = Vec::new();
        for name in &names {
            let stored = self.registry.get(&format!("{ROWS}{name}"));
            let history = stored.as_ref().map(|row| History::decode(row));
            let Some(rows) = site_rows(name, history.as_ref()) else { continue };
            let rows = rows.map(sites::change);
            let is_absent =
                |(key, value): &Change| value.is_none() && self.registry.get(key).is_none();
            plain.extend(
                stored.filter(|_| rows.iter().all(is_absent)).map(|row| digest(name, &row)),
            );
            changes
                .extend(rows.into_iter().filter(|(key, value)| self.registry.get(key) != *value));
        }
        (changes, plain)
    }

    fn names(&self, prefix: &str) -> BTreeSet<String> {
        self.registry.read(|table| {
            table.scan(prefix, None).map(|(key, _)| key[prefix.len()..].to_owned()).collect()
        })
    }
}
