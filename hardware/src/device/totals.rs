//! Totals, such as the count of a water meter, which outlive restarts and edits of their device.

use tracing::warn;

use super::{Device, Inner};
use crate::Value;

/// A total that the dead-band keeps from being published is stored after this time. A power cut loses as much of it.
const STORE_WAIT_MS: u64 = 10_000;

impl Device {
    /// The totals for a new driver. After an error the driver must not start, because it would count from zero.
    pub fn totals(&self) -> Result<Vec<(String, Value)>, String> {
        let resources = self.inner.lock().topics.total_names();
        let mut totals = Vec::new();
        for resource in resources {
            let name = self.total_name(&resource);
            let newest = self.context.totals.lock().get(&name).copied();
            let total = if newest.is_some() { newest } else { self.context.bus.total(&name)? };
            totals.extend(total.map(|total| (resource, Value::from(total))));
        }
        Ok(totals)
    }

    /// Notes a reading of a total. A total is stored before it is published, so that no restart takes a published one back.
    pub(super) fn handle_total(
        &self,
        inner: &mut Inner,
        resource: &str,
        total: i64,
        is_news: bool,
    ) {
        if self.context.totals.lock().insert(self.total_name(resource), total) != Some(total) {
            inner.unstored_since_ms.get_or_insert(self.context.now_ms());
        }
        self.store_totals(inner, is_news);
    }

    pub(super) fn store_totals(&self, inner: &mut Inner, at_once: bool) {
        let now_ms = self.context.now_ms();
        if !inner
            .unstored_since_ms
            .is_some_and(|since_ms| at_once || now_ms >= since_ms + STORE_WAIT_MS)
        {
            return;
        }
        let is_stored = inner.topics.total_names().iter().all(|resource| {
            let name = self.total_name(resource);
            let total = self.context.totals.lock().get(&name).copied();
            total.is_none_or(|total| self.context.bus.store_total(&name, total).is_ok())
        });
        if is_stored {
            inner.unstored_since_ms = None;
        } else if inner.notices.admit("totals", now_ms) {
            warn!(
                device = self.config.name,
                "the store takes no total now; a restart would set it back"
            );
        }
    }

    fn total_name(&self, resource: &str) -> String {
        format!("{}/{resource}", self.config.name)
    }
}
