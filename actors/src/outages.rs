//! Outages: parts of a node that have ended by themselves, with cause and count.
//!
//! Supervisors write them. `/healthz` and the metrics read them without waiting for an actor.

use std::collections::BTreeMap;
use std::sync::Arc;

use parking_lot::Mutex;

#[derive(Debug, Clone, Default)]
pub struct Outages(Arc<Mutex<BTreeMap<Part, Outage>>>);

/// Role and name.
type Part = (&'static str, String);

#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Outage {
    pub is_down: bool,
    /// Times that the part has ended, or could not be started, since the node started.
    pub count: u64,
    /// Cause of the last outage.
    pub cause: String,
}

impl Outages {
    /// A part has ended, or could not be started.
    pub fn begin(&self, role: &'static str, name: &str, cause: &str) {
        let mut all = self.0.lock();
        let outage = all.entry((role, name.to_owned())).or_default();
        outage.is_down = true;
        outage.count += 1;
        cause.clone_into(&mut outage.cause);
    }

    /// A part runs, again or for the first time.
    pub fn end(&self, role: &'static str, name: &str) {
        if let Some(outage) = self.0.lock().get_mut(&(role, name.to_owned())) {
            outage.is_down = false;
        }
    }

    /// Outages of a part. `None`: there were none.
    pub fn of(&self, role: &'static str, name: &str) -> Option<Outage> {
        self.0.lock().get(&(role, name.to_owned())).cloned()
    }

    /// Names of the parts that are down, each with the cause.
    pub fn down(&self) -> Vec<(String, String)> {
        let all = self.0.lock();
        let down = all.iter().filter(|(_, outage)| outage.is_down);
        down.map(|((role, name), outage)| (format!("{role} {name}"), outage.cause.clone()))
            .collect()
    }

    pub fn is_down(&self, role: &str) -> bool {
        self.0.lock().iter().any(|((its_role, _), outage)| *its_role == role && outage.is_down)
    }

    /// How often parts ended since the node started, by role.
    pub fn counts(&self) -> BTreeMap<&'static str, u64> {
        let mut counts = BTreeMap::new();
        for ((role, _), outage) in self.0.lock().iter() {
            *counts.entry(*role).or_default() += outage.count;
        }
        counts
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_outage_is_shown_until_its_end_and_counted_for_ever() {
        let outages = Outages::default();
        outages.begin("bridge", "cloud", "it panicked");
        outages.begin("hardware", "hardware", "no board");
        let pair = |part: &str, cause: &str| (part.to_owned(), cause.to_owned());
        let hardware = pair("hardware hardware", "no board");
        assert_eq!(outages.down(), [pair("bridge cloud", "it panicked"), hardware.clone()]);
        outages.end("bridge", "cloud");
        outages.end("bridge", "other");
        assert_eq!(outages.down(), [hardware]);
        assert!(outages.is_down("hardware") && !outages.is_down("bridge"));
        assert_eq!(outages.of("bridge", "other"), None);
        outages.begin("bridge", "other", "it panicked");
        assert_eq!(outages.counts(), BTreeMap::from([("bridge", 2), ("hardware", 1)]));
    }
}
