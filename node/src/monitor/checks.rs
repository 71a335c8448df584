//! Checks at intervals: certificates, bridges, devices, seeds and password files, which update the list of [`Problems`],
//! and the room for backlogs.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use outpost_actors::shard::Shard;
use outpost_system::beat;
use tracing::warn;

use super::disk_room;
use super::listener_renewal::ListenerRenewal;
use crate::cluster::ClusterPart;
use crate::feature::Features;
use crate::health::certificates::{Certificates, Validity, date, now_s};
use crate::health::problems::{FailedPart, Problems};
use crate::mqtt::data_thread::DataThreadHandle;
use crate::mqtt::listen::listeners::Listeners;
use crate::registry::Registry;
use crate::reload::LiveConfig;
use crate::shadow::{ShadowCommand, ShadowHandle};
use crate::system::blocking::spawn_blocking;
use crate::system::clock::{self, CertificateClock};

/// Interval of the checks. Shorter: needless work; longer: problems are noticed later.
pub const CHECK_EVERY: Duration = Duration::from_secs(10);

/// The room on the disk is measured at every so many checks, which reads the size of each file. Fewer: more work on a node with a
/// long backlog; more: limits follow the disk later.
const DISK_EVERY_CHECKS: u64 = 3;

/// The log warns when a certificate ends within this time. Shorter: less time to renew it.
const ENDS_SOON_S: i64 = 30 * 24 * 3_600;
/// Interval of that warning.
const WARN_EVERY_S: i64 = 24 * 3_600;

#[derive(Clone)]
pub struct Checks {
    pub(crate) listeners: Listeners,
    pub(crate) cluster: ClusterPart,
    pub(crate) registry: Registry,
    pub(crate) features: Features,
    pub(crate) config: LiveConfig,
    pub(crate) shadows: ShadowHandle,
    pub(crate) data_thread: DataThreadHandle,
    pub(crate) clock: CertificateClock,
    pub(crate) certificates: Certificates,
    pub(crate) problems: Problems,
    pub(crate) renewal: ListenerRenewal,
    /// Time of the last warning about a certificate, by part.
    pub(crate) warned_s: BTreeMap<String, i64>,
    pub(crate) reports_of_older_peers: BTreeMap<String, Option<u64>>,
}

/// The confirmed date. Without one it is the newest time in the store, or 0 when the wall clock may be right. A start with a fast
/// clock must not invalidate all certificates.
pub(crate) async fn known_ms(data_thread: &DataThreadHandle, shadows: &ShadowHandle) -> u64 {
    if let Some(confirmed_ms) = data_thread.clock().confirmed_ms() {
        return confirmed_ms;
    }
    if data_thread.with(|shard, _| shard.is_wall_clock_right()).await.unwrap_or(false) {
        return 0;
    }
    shadows.ask(ShadowCommand::Time).await.unwrap_or(0)
}

impl Checks {
    pub async fn run(mut self) {
        let mut reported = None;
        for round in 1_u64.. {
            beat::sleep(CHECK_EVERY).await;
            let synchronized = clock::synchronized_at();
            if synchronized.is_some() && synchronized != reported {
                let report = self.data_thread.with(Shard::handle_clock_synchronized).await;
                reported = report.ok().and(synchronized);
            }
            self.run_once().await;
            self.watch_backlogs(round.is_multiple_of(DISK_EVERY_CHECKS)).await;
        }
    }

    /// Samples the backlogs, lets their default limits follow the disk, and frees idle channels. A shard that restarts misses a round.
    async fn watch_backlogs(&self, looks_at_disk: bool) {
        let config = Arc::clone(&self.config.borrow());
        let room = spawn_blocking(move || looks_at_disk.then(|| disk_room::room_bytes(&config)));
        let room_bytes = room.await.ok().flatten().flatten();
        let watch = self.data_thread.with(move |shard, now| {
            if looks_at_disk {
                shard.retire_unused_channels(now);
            }
            match room_bytes {
                Some(room_bytes) => shard.set_disk_room(room_bytes, now),
                None => shard.measure_backlogs(now),
            }
            shard.sample_backlogs(now);
        });
        _ = watch.await;
    }

    pub async fn run_once(&mut self) {
        self.clock.set_floor(known_ms(&self.data_thread, &self.shadows).await);
        for feature in &*self.features {
            let failing = feature.failing().await.into_iter().map(|(part, cause)| {
                let kind = feature.cause_kind(&part);
                FailedPart { part, cause, kind }
            });
            self.problems.replace(&format!("{} ", feature.name()), failing);
        }
        self.problems.replace("seed ", self.cluster.failing_seeds());
        self.problems.replace("name ", self.cluster.duplicates());
        let older = self.cluster.older_peers(&self.registry, &mut self.reports_of_older_peers);
        self.problems.replace("upgrade ", older);
        let listeners = self.listeners.clone();
        let cluster = self.cluster.clone();
        let features = Arc::clone(&self.features);
        let config = Arc::clone(&self.config.borrow());
        let renewal = self.renewal.clone();
        let now_s = now_s(&self.clock);
        // Files may be on a slow disk. A panic ends this check only.
        let files = spawn_blocking(move || {
            let renewal = renewal.look(&config, &listeners, now_s);
            let all = listeners
                .validities()
                .into_iter()
                .chain(renewal.ca.clone())
                .chain(cluster.validity())
                .chain(cluster.ca_validity());
            let unreadable = config.security.user.iter().filter_map(|user| {
                let why = user.password_hash().err()?;
                Some((format!("user {}", user.name), format!("the password cannot be read: {why}")))
            });
            let all = all.chain(features.iter().flat_map(|feature| feature.validities()));
            (all.collect::<Vec<_>>(), unreadable.collect::<Vec<_>>(), renewal)
        });
        if let Ok((validities, unreadable, renewal)) = files.await {
            match &renewal.failure {
                Some(why) => self.problems.set("listener certificate", why),
                None => self.problems.clear("listener certificate"),
            }
            self.renewal = renewal;
            self.problems.replace("user ", unreadable);
            self.judge(&validities);
            self.certificates.replace(validities);
        }
    }

    /// Lists invalid certificates among the problems, and warns of certificates that end soon.
    fn judge(&mut self, all: &[Validity]) {
        let now_s = now_s(&self.clock);
        let all = all.iter().filter(|one| outpost_problems::parts::end_matters(&one.part));
        let invalid = all
            .clone()
            .filter_map(|one| Some((format!("certificate of {}", one.part), one.wrong_at(now_s)?)));
        let invalid: Vec<_> = invalid.collect();
        for (part, why) in &invalid {
            self.problems.set(part, why);
        }
        self.problems.replace("certificate of ", invalid);
        for one in all {
            let left_s = one.until_s - now_s;
            let is_due =
                self.warned_s.get(&one.part).is_none_or(|at_s| now_s >= at_s + WARN_EVERY_S);
            if (0..ENDS_SOON_S).contains(&left_s) && is_due {
                let part = &one.part;
                let days = left_s / (24 * 3_600);
                let until = date(one.until_s);
                warn!("the certificate of {part} ends in {days} days, at {until}: renew its files");
                self.warned_s.insert(part.clone(), now_s);
            }
        }
    }
}
