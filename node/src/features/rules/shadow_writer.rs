//! Passes the shadow updates of rules from their feed to the shadow service, and counts the rejected ones for their rules.

use outpost_rule_engine::SHADOW_FEED;

use super::RuleFeature;
use crate::http::BoxFuture;
use crate::shadow::QueuedUpdates;
use crate::system::clock;

impl RuleFeature {
    pub(super) async fn write_shadows(&self) {
        let rejected = |rule: String, cause: String| -> BoxFuture<'_, ()> {
            Box::pin(self.briefly(move |running| {
                running.engine.handle_refusal(&rule, &cause, clock::now().mono_ms)
            }))
        };
        let (data_thread, shadows) = (&self.0.data_thread, &self.0.shadows);
        QueuedUpdates { feed: SHADOW_FEED, data_thread, shadows, rejected: &rejected }
            .write_always()
            .await;
    }
}
