//! Adds, changes and removes leaves.
//!
//! A member that becomes a leaf, and a leaf whose new hub is no standby, keep their links until the new line is
//! pasted. Until then the new row waits below [`NEXT_LEAF_PREFIX`].

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use outpost_api::leaves::{LeafChange, LeafChanged, LeafInfo, LeafRemoved};
use outpost_membership::leaf::placement::{InStep, Knocks, PLACEMENT_PREFIX};
use outpost_membership::leaf::{
    LEAF_PREFIX, Metering, NEXT_LEAF_PREFIX, SITE_CA_PREFIX, check_name, widens_default_share,
};
use outpost_model::share::ShareError;
use outpost_model::{NodeId, Share};

use super::follow::Follower;
use super::hubs::placement;
use super::line::validity_s;
use super::members::{Question, SUBJECT, Survey};
use crate::cluster::peers::Peers;
use crate::config::LiveConfig;
use crate::leaves::{Leaf, Leaves};
use crate::mqtt::data_thread::DataThreadHandle;
use crate::registry::{Change, Registry};
use crate::system::clock;

pub(crate) struct LeafAdmin {
    pub(super) leaves: Leaves,
    pub(super) follower: Arc<Follower>,
    pub(super) registry: Registry,
    pub(super) peers: Peers,
    pub(super) data_thread: DataThreadHandle,
    pub(super) config: LiveConfig,
    /// Held from a decision until its rows are in force, so that two requests cannot give out one share.
    pub(super) deciding: tokio::sync::Mutex<()>,
    /// Gateways join one after the other, so that their questions to an issuer stay within `PEER_QUERIES_MAX`.
    pub(super) joining: tokio::sync::Mutex<()>,
    pub(super) knocks: parking_lot::Mutex<BTreeMap<NodeId, Knocks>>,
    pub(super) in_step: parking_lot::Mutex<InStep>,
    /// The leaves that had a link when a drain gave them away, until they have a link to their new hub.
    pub(super) given_away: parking_lot::Mutex<BTreeSet<NodeId>>,
}

/// A request that has changed nothing.
#[derive(Debug, thiserror::Error)]
pub(crate) enum Refusal {
    #[error("{0}")]
    Invalid(String),
    #[error("there is no leaf {0:.80?}; `outpost leaf ls` lists the leaves")]
    Unknown(String),
    #[error("{0}")]
    Conflict(String),
    #[error("{0}")]
    Unavailable(String),
}

impl LeafAdmin {
    pub fn new(
        leaves: &Leaves,
        follower: &Arc<Follower>,
        registry: &Registry,
        peers: &Peers,
        data_thread: &DataThreadHandle,
        config: &LiveConfig,
    ) -> Arc<Self> {
        let admin = Arc::new(Self {
            leaves: leaves.clone(),
            follower: Arc::clone(follower),
            registry: registry.clone(),
            peers: peers.clone(),
            data_thread: data_thread.clone(),
            config: config.clone(),
            deciding: tokio::sync::Mutex::default(),
            joining: tokio::sync::Mutex::default(),
            knocks: parking_lot::Mutex::default(),
            in_step: parking_lot::Mutex::default(),
            given_away: parking_lot::Mutex::default(),
        });
        peers.serve(SUBJECT, Arc::<Self>::downgrade(&admin));
        admin
    }

    pub fn follower(&self) -> &Arc<Follower> {
        &self.follower
    }

    pub fn leaves_max(&self) -> usize {
        self.config.borrow().cluster.as_ref().map_or(0, |cluster| cluster.leaves_max)
    }

    /// At a leaf: the hub's clock at the beginning of a link.
    pub fn take_time(&self, hub_ms: u64) {
        if self.config.borrow().cluster.as_ref().is_some_and(|cluster| cluster.hub_time) {
            clock::follow_hub(hub_ms);
        }
    }

    /// A leaf shows only itself.
    pub fn show(&self, name: &str) -> Result<LeafInfo, Refusal> {
        self.info(name, |share| (share.things(), 0))
    }

    /// Like [`Self::show`], with only the first things of a large share.
    pub fn show_briefly(&self, name: &str) -> Result<LeafInfo, Refusal> {
        self.info(name, Share::first_things)
    }

    fn info(
        &self,
        name: &str,
        listed: fn(&Share) -> (&[String], usize),
    ) -> Result<LeafInfo, Refusal> {
        let own = self.leaves.own().filter(|own| own.name == name);
        let present = own.or_else(|| self.leaves.get(name));
        let next = self.next(name);
        let leaf = present.as_deref().or(next.as_ref());
        let leaf = leaf.ok_or_else(|| Refusal::Unknown(name.to_owned()))?;
        let is_own = self.leaves.is_hub_of(name);
        let (things, things_left_out) = listed(&leaf.share);
        Ok(LeafInfo {
            name: leaf.name.clone(),
            hub: leaf.hub.clone(),
            up: leaf.share.up().to_vec(),
            down: leaf.share.down().to_vec(),
            things: things.to_vec(),
            things_left_out,
            labels: leaf.labels.clone(),
            added_wall_ms: leaf.added_wall_ms,
            alike: leaf.alike,
            gather_s: leaf.metering.gather_s,
            urgent: leaf.metering.urgent.clone(),
            budget_bytes: leaf.metering.budget_bytes,
            is_member: present.is_none(),
            next_hub: next.as_ref().map(|next| next.hub.clone()),
            linked: is_own.then(|| self.leaves.link(leaf.id()).is_some_and(|link| link.linked)),
            outside_share: is_own.then(|| self.leaves.outside(leaf.id())),
        })
    }

    pub async fn add(&self, name: &str, change: &LeafChange) -> Result<LeafChanged, Refusal> {
        self.check_node()?;
        check_name(name).map_err(invalid)?;
        let _deciding = self.deciding.lock().await;
        if self.leaves.get(name).is_some() {
            return Err(Refusal::Conflict(format!(
                "{name} is a leaf already; `outpost leaf set {name}` changes it, and `outpost leaf line {name}` prints a new join command"
            )));
        }
        let leaf = self.new_leaf(name, change)?;
        let survey = self.survey().await;
        self.check_hub(&survey, &leaf)?;
        let waits = survey.has(name) && !change.force;
        if survey.has(name) {
            self.check_member(&survey, name)?;
        }
        if waits {
            self.check_outboxes(&survey, name, None, true).await?;
        }
        let valid_s = validity_s(change.valid_h, change.valid_s)?;
        let mut changed = self.make_line(&survey, &leaf, change.at.as_deref(), valid_s).await?;
        self.write(name, (!waits).then_some(&leaf), waits.then_some(&leaf)).await?;
        changed.warnings.extend(self.hub_warnings(&survey, &leaf));
        self.complete(changed, &leaf)
    }

    pub async fn set(&self, name: &str, change: &LeafChange) -> Result<LeafChanged, Refusal> {
        self.check_node()?;
        if change.alike {
            let text =
                "`alike` applies only to a new leaf, because its join command sets up the gateway";
            return Err(Refusal::Invalid(text.to_owned()));
        }
        let _deciding = self.deciding.lock().await;
        let present = self.leaves.get(name);
        let next = self.next(name);
        let latest = next.as_ref().or(present.as_deref());
        let leaf =
            self.changed(latest.ok_or_else(|| Refusal::Unknown(name.to_owned()))?, change)?;
        let present_hub = present.as_ref().map(|present| present.hub.as_str());
        let mut changed = LeafChanged::default();
        let mut waits = present_hub != Some(leaf.hub.as_str());
        let valid_s = validity_s(change.valid_h, change.valid_s)?;
        let wants_line = change.at.is_some() || valid_s.is_some();
        let can_move = present.as_deref().is_some_and(|it| self.can_move(it)) && !wants_line;
        if waits && change.hub.is_some() && can_move && self.is_standby(&leaf.hub) {
            let survey = self.survey().await;
            self.check_hub(&survey, &leaf)?;
            if !change.force {
                self.check_copies(name, present_hub.unwrap_or_default(), &leaf.hub).await?;
            }
            waits = false;
        } else if waits && change.hub.is_some() {
            let survey = self.survey().await;
            self.check_hub(&survey, &leaf)?;
            if !change.force {
                self.check_outboxes(&survey, name, present_hub, true).await?;
            }
            changed = self.make_line(&survey, &leaf, change.at.as_deref(), valid_s).await?;
            changed.warnings.extend(self.hub_warnings(&survey, &leaf));
            waits = !change.force;
        } else if change.force || wants_line {
            let text =
                "`force`, `at`, `valid_h` and `valid_s` apply only together with another `hub`";
            return Err(Refusal::Invalid(text.to_owned()));
        }
        let staying = present_hub.map(|hub| Leaf { hub: hub.to_owned(), ..leaf.clone() });
        let in_force = if waits { staying.as_ref() } else { Some(&leaf) };
        self.write(name, in_force, waits.then_some(&leaf)).await?;
        self.complete(changed, &leaf)
    }

    /// Removes the row, and revokes the certificates of the leaf.
    pub async fn remove(&self, name: &str, force: bool) -> Result<LeafRemoved, Refusal> {
        self.check_node()?;
        let _deciding = self.deciding.lock().await;
        let mut removed = LeafRemoved { removed: name.to_owned(), warnings: Vec::new() };
        let Some(leaf) = self.leaves.get(name) else {
            // A member that has not pasted its line stays a member.
            self.next(name).ok_or_else(|| Refusal::Unknown(name.to_owned()))?;
            return self.write(name, None, None).await.map(|()| removed);
        };
        let survey = self.survey().await;
        if !force {
            if self.linked_at([leaf.hub.as_str()].into()).await.contains(name) {
                return Err(Refusal::Conflict(format!(
                    "a gateway runs as {name}, and is linked to {}; the removal would cut it off for good, and drop its waiting messages. Stop that gateway first, or confirm the removal with --force",
                    leaf.hub
                )));
            }
            self.check_outboxes(&survey, name, Some(&leaf.hub), false).await?;
        }
        self.write(name, None, None).await?;
        // Only the issuer that has signed the certificate has a record of it.
        let question = Question::Revoke(name.to_owned());
        let mut revoked = self.ask_issuers(&survey, &question).await.map(drop);
        for issuer in survey.issuers().into_iter().skip(1) {
            revoked = self.ask_issuer(issuer, &question).await.and(revoked);
        }
        if let Err(why) = revoked {
            removed.warnings.push(format!(
                "the certificate of {name} is not revoked: {why}. No hub accepts it, unless a leaf of this name is added \
                 again. To revoke it: outpost cluster evict {name} --force"
            ));
        }
        Ok(removed)
    }

    /// The row that takes effect when its line is pasted.
    pub(super) fn next(&self, name: &str) -> Option<Leaf> {
        Leaf::decode(&self.registry.get(&format!("{NEXT_LEAF_PREFIX}{name}"))?).ok()
    }

    /// Stores both rows of a leaf, and puts the change in force at this node.
    pub(super) async fn write(
        &self,
        name: &str,
        present: Option<&Leaf>,
        next: Option<&Leaf>,
    ) -> Result<(), Refusal> {
        self.put_in_force(self.changes_of(name, present, next)).await
    }

    pub(super) fn changes_of(
        &self,
        name: &str,
        present: Option<&Leaf>,
        next: Option<&Leaf>,
    ) -> Vec<Change> {
        let row = |(prefix, leaf): (&str, Option<&Leaf>)| -> Change {
            (format!("{prefix}{name}"), leaf.map(|leaf| leaf.encode().into()))
        };
        let rows = [(LEAF_PREFIX, present), (NEXT_LEAF_PREFIX, next)].into_iter().map(row);
        let placed = present.filter(|leaf| self.can_move(leaf)).map(|it| placement(&it.hub, it));
        let rows = rows.chain([placed.unwrap_or((format!("{PLACEMENT_PREFIX}{name}"), None))]);
        let is_gone = present.or(next).is_none();
        let rows = rows.chain(is_gone.then(|| (format!("{SITE_CA_PREFIX}{name}"), None)));
        rows.filter(|(key, value)| self.registry.get(key) != *value).collect()
    }

    pub(super) async fn put_in_force(&self, rows: Vec<Change>) -> Result<(), Refusal> {
        self.registry.write(rows).await.map_err(|why| Refusal::Unavailable(why.to_string()))?;
        // The task repeats what cannot be done now.
        self.follower.apply().await;
        Ok(())
    }

    pub(super) fn check_node(&self) -> Result<(), Refusal> {
        if let Some(own) = self.leaves.own() {
            let text = format!("this node is a leaf; ask its hub {} or another member", own.hub);
            return Err(Refusal::Invalid(text));
        }
        if self.config.borrow().cluster.is_none() {
            let text = "this node is not part of a cluster; `outpost leaf init` makes it a hub";
            return Err(Refusal::Invalid(text.to_owned()));
        }
        let down = "this node is not part of its cluster now; see `outpost status`";
        self.leaves.cluster().map(drop).ok_or_else(|| Refusal::Unavailable(down.to_owned()))
    }

    /// A leaf of this node with the default share, and with the changes of a request.
    pub(super) fn new_leaf(&self, name: &str, change: &LeafChange) -> Result<Leaf, Refusal> {
        if change.up.is_none() && widens_default_share(name) {
            return Err(Refusal::Invalid(format!(
                "all leaves read {name}/#, so it cannot be the default `up` of one leaf; choose another name, or pass --up"
            )));
        }
        let usual = Leaf {
            name: name.to_owned(),
            hub: self.leaves.node_name().to_owned(),
            share: default_share(name, change.alike).map_err(invalid)?,
            labels: BTreeMap::new(),
            added_wall_ms: clock::now().wall_ms,
            alike: change.alike,
            metering: Metering::default(),
        };
        self.changed(&usual, change)
    }

    /// A leaf with the changes of a request, checked against all other leaves.
    fn changed(&self, leaf: &Leaf, change: &LeafChange) -> Result<Leaf, Refusal> {
        let list =
            |new: &Option<Vec<String>>, old: &[String]| new.as_deref().unwrap_or(old).to_vec();
        let share = Share::new(
            list(&change.up, leaf.share.up()),
            list(&change.down, leaf.share.down()),
            list(&change.things, leaf.share.things()),
        );
        let hub = change.hub.as_ref().unwrap_or(&leaf.hub).clone();
        let metering = Metering {
            gather_s: change.gather_s.unwrap_or(leaf.metering.gather_s),
            urgent: list(&change.urgent, &leaf.metering.urgent),
            budget_bytes: change.budget_bytes.unwrap_or(leaf.metering.budget_bytes),
        };
        let mut leaf = Leaf { hub, share: share.map_err(invalid)?, metering, ..leaf.clone() };
        for (key, value) in &change.labels {
            if let Some(value) = value {
                leaf.labels.insert(key.clone(), value.clone());
            } else if leaf.labels.remove(key).is_none() {
                return Err(Refusal::Invalid(format!("{} has no label {key:.80?}", leaf.name)));
            }
        }
        leaf.check().map_err(invalid)?;
        let conflict = self.with_next_rows().iter().find_map(|other| leaf.conflict(other));
        conflict.map_or(Ok(leaf), |why| Err(Refusal::Conflict(why)))
    }

    pub(super) fn with_next_rows(&self) -> Vec<Arc<Leaf>> {
        let next = self.registry.scan(NEXT_LEAF_PREFIX, None, usize::MAX);
        let next = next.iter().filter_map(|(_, row)| Leaf::decode(row).ok().map(Arc::new));
        self.leaves.all().values().cloned().chain(next).collect()
    }

    pub(super) fn check_hub(&self, survey: &Survey, leaf: &Leaf) -> Result<(), Refusal> {
        let hub = &leaf.hub;
        let Some(about) = survey.get(hub) else {
            let names: Vec<_> = survey.answers.iter().map(|about| about.name.as_str()).collect();
            let what = if self.leaves.get(hub).is_some() {
                "is a leaf"
            } else if survey.has(hub) {
                "does not answer"
            } else {
                "is no member of this cluster"
            };
            let text = format!("{hub} {what}; these members can be a hub: {}", names.join(", "));
            return Err(Refusal::Invalid(text));
        };
        if self.next(hub).is_some() {
            return Err(Refusal::Invalid(format!("{hub} is about to become a leaf")));
        }
        let all = self.with_next_rows();
        let others = all.iter().filter(|other| other.hub == *hub && other.name != leaf.name);
        if others.count() >= about.places {
            return Err(Refusal::Conflict(format!(
                "hub {hub} is full with {} leaves; raise cluster.leaves_max there, or choose another --hub",
                about.places
            )));
        }
        Ok(())
    }

    fn check_member(&self, survey: &Survey, name: &str) -> Result<(), Refusal> {
        let why = if name == self.leaves.node_name() {
            "it is the node that was asked; ask its hub"
        } else if survey.get(name).is_some_and(|about| about.has_ca_key) {
            "it has the CA's key; remove cluster.ca_key and the key's file there"
        } else if self.with_next_rows().iter().any(|leaf| leaf.hub_id() == NodeId::from_name(name))
        {
            "it is the hub of other leaves; move them with `outpost leaf set --hub`"
        } else {
            return Ok(());
        };
        Err(Refusal::Conflict(format!("member {name} cannot become a leaf: {why}")))
    }

    fn hub_warnings(&self, survey: &Survey, leaf: &Leaf) -> Vec<String> {
        let mut warnings = Vec::new();
        let hub = &leaf.hub;
        let Some(about) = survey.get(hub) else { return warnings };
        let refusing = about.refusing.iter().map(String::as_str);
        let refusing: Vec<_> = refusing.filter(|one| leaf.share.filter_meets_down(one)).collect();
        if !refusing.is_empty() {
            warnings.push(format!(
                "limits.queue_full of {hub} refuses publishers of {}: one absent leaf with a full queue then stops these messages for all receivers",
                refusing.join(", ")
            ));
        }
        let is_first =
            !self.leaves.all().values().any(|other| other.hub == *hub && other.name != leaf.name);
        let has_standby =
            survey.answers.iter().any(|it| it.name != *hub && it.places > 0 && !it.is_guessed);
        if is_first && !about.has_replicated_disk && !has_standby {
            warnings.push(format!(
                "messages that wait for a leaf are stored only at {hub}; add a second member, or put its data on a replicated volume (cluster.replicated_disk)"
            ));
        }
        warnings
    }

    pub(super) fn complete(
        &self,
        mut changed: LeafChanged,
        leaf: &Leaf,
    ) -> Result<LeafChanged, Refusal> {
        let warn = |entry| format!("{entry} covers all sites, and so would a stolen {}", leaf.name);
        changed.warnings.extend(leaf.wide_entries().into_iter().map(warn));
        Ok(LeafChanged { leaf: self.show(&leaf.name)?, ..changed })
    }
}

/// The devices of alike sites read and write below the same prefix.
fn default_share(name: &str, alike: bool) -> Result<Share, ShareError> {
    let usual = Share::of_site(name)?;
    let down = [usual.down(), if alike { usual.up() } else { &[] }].concat();
    Share::new(usual.up().to_vec(), down, usual.things().to_vec())
}

pub(super) fn invalid(why: impl std::fmt::Display) -> Refusal {
    Refusal::Invalid(why.to_string())
}
