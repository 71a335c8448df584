//! Checks at intervals: certificates, bridges, devices, seeds and password files. They update the list of [`Problems`].

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use serde_json::{Map, Value};
use tracing::warn;

use crate::cluster::ClusterPart;
use crate::feature::Features;
use crate::health::problems::Problems;
use crate::mqtt::data_thread::DataThreadHandle;
use crate::mqtt::listen::listeners::Listeners;
use crate::reload::LiveConfig;
use crate::shadow::{ShadowCommand, ShadowHandle};
use crate::system::clock::CertificateClock;
use crate::system::clock::utc;

/// Interval of the checks. Shorter: needless work; longer: problems are noticed later.
pub const CHECK_EVERY: Duration = Duration::from_secs(10);

/// The log warns when a certificate ends within this time. Shorter: less time to renew it.
const ENDS_SOON_S: i64 = 30 * 24 * 3_600;
/// Interval of that warning.
const WARN_EVERY_S: i64 = 24 * 3_600;

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Validity {
    /// The part that uses the certificate: `listener tls`, `cluster`, `bridge cloud`.
    pub part: String,
    /// First second, since 1970.
    pub from_s: i64,
    /// Last second, since 1970.
    pub until_s: i64,
}

impl Validity {
    /// Why the certificate is not valid at this second since 1970.
    pub fn wrong_at(&self, now_s: i64) -> Option<String> {
        if now_s > self.until_s {
            Some(format!("ended at {}", date(self.until_s)))
        } else if now_s < self.from_s {
            Some(format!("begins at {}, and the time here is {}", date(self.from_s), date(now_s)))
        } else {
            None
        }
    }
}

/// The certificates of a node at the last check. Clones share them.
#[derive(Debug, Clone, Default)]
pub struct Certificates(Arc<Mutex<Vec<Validity>>>);

impl Certificates {
    /// Seconds until each certificate ends, by part. Negative after the end.
    pub fn seconds_left(&self, clock: &CertificateClock) -> Map<String, Value> {
        let now_s = now_s(clock);
        let all = self.0.lock();
        all.iter().map(|one| (one.part.clone(), (one.until_s - now_s).into())).collect()
    }
}

#[derive(Clone)]
pub struct Checks {
    pub(crate) listeners: Listeners,
    pub(crate) cluster: ClusterPart,
    pub(crate) features: Features,
    pub(crate) config: LiveConfig,
    pub(crate) shadows: ShadowHandle,
    pub(crate) data_thread: DataThreadHandle,
    pub(crate) clock: CertificateClock,
    pub(crate) certificates: Certificates,
    pub(crate) problems: Problems,
    /// Time of the last warning about a certificate, by part.
    pub(crate) warned_s: BTreeMap<String, i64>,
}

/// The newest time in the store, or 0 when the wall clock may be right. A start with a fast clock must not invalidate
/// all certificates.
pub(crate) async fn known_ms(data_thread: &DataThreadHandle, shadows: &ShadowHandle) -> u64 {
    if data_thread.with(|shard, _| shard.is_wall_clock_right()).await.unwrap_or(false) {
        return 0;
    }
    shadows.ask(ShadowCommand::Time).await.unwrap_or(0)
}

impl Checks {
    pub async fn run(mut self) {
        loop {
            tokio::time::sleep(CHECK_EVERY).await;
            self.run_once().await;
        }
    }

    pub async fn run_once(&mut self) {
        self.clock.set_floor(known_ms(&self.data_thread, &self.shadows).await);
        for feature in &*self.features {
            self.problems.replace(&format!("{} ", feature.name()), feature.failing().await);
        }
        self.problems.replace("seed ", self.cluster.failing_seeds());
        self.problems.replace("name ", self.cluster.duplicates());
        let (listeners, cluster) = (self.listeners.clone(), self.cluster.clone());
        let (features, config) = (Arc::clone(&self.features), Arc::clone(&self.config.borrow()));
        // Files may be on a slow disk. A panic ends this check only.
        let files = tokio::task::spawn_blocking(move || {
            let all = listeners.validities().into_iter().chain(cluster.validity());
            let unreadable = config.security.user.iter().filter_map(|user| {
                let why = user.password_hash().err()?;
                Some((format!("user {}", user.name), format!("the password cannot be read: {why}")))
            });
            let all = all.chain(features.iter().flat_map(|feature| feature.validities()));
            (all.collect::<Vec<_>>(), unreadable.collect::<Vec<_>>())
        });
        if let Ok((validities, unreadable)) = files.await {
            self.problems.replace("user ", unreadable);
            self.judge(&validities);
            *self.certificates.0.lock() = validities;
        }
    }

    /// Lists invalid certificates among the problems, and warns of certificates that end soon.
    fn judge(&mut self, all: &[Validity]) {
        let now_s = now_s(&self.clock);
        let invalid = all
            .iter()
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
                let (part, days) = (&one.part, left_s / (24 * 3_600));
                let until = date(one.until_s);
                warn!("the certificate of {part} ends in {days} days, at {until}: renew its files");
                self.warned_s.insert(part.clone(), now_s);
            }
        }
    }
}

fn now_s(clock: &CertificateClock) -> i64 {
    (clock.now_ms() / 1_000) as i64
}

fn date(s: i64) -> String {
    utc(s.max(0) as u64 * 1_000)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_certificate_is_named_before_and_after_its_time() {
        let day_s = 24 * 3_600;
        let one = Validity { part: "cluster".into(), from_s: day_s, until_s: 2 * day_s };
        let wrong = |at_s| one.wrong_at(at_s).unwrap_or_default();
        assert!(wrong(20).starts_with("begins at 1970-01-02 00:00:00"), "{}", wrong(20));
        assert_eq!((wrong(day_s), wrong(2 * day_s)), (String::new(), String::new()));
        assert!(wrong(2 * day_s + 1).starts_with("ended at 1970-01-03"), "{}", wrong(3 * day_s));
    }
}
