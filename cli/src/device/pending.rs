//! Withdraws the commands that wait under the name of a removed device, so that the next device of that name gets none.

use outpost_api::Route as _;
use outpost_api::features::jobs::{CancelJobExecution, ForceJobQuery};
use outpost_api::features::rollouts::ListRollouts;
use outpost_api::shadows::{
    GetShadow, GetShadowQuery, ListNamedShadows, NamedShadowsQuery, ShadowQuery, UpdateShadow,
};

use super::target::{Target, warn};
use crate::failure::Failure;

impl Target {
    /// A failure is only a warning, because the removal holds already.
    pub(super) fn withdraw_commands(&self, device: &str) {
        if let Err(why) = self.clear_shadows(device) {
            warn(&format!(
                "any desired values stay for the next {device}; clear them with `outpost shadow set {device} desired=null`: {why}"
            ));
        }
        if let Err(why) = self.cancel_jobs(device) {
            warn(&format!(
                "any pending jobs stay for the next {device}; cancel them with `aws iot cancel-job-execution`: {why}"
            ));
        }
    }

    fn clear_shadows(&self, device: &str) -> Result<(), Failure> {
        let mut query = NamedShadowsQuery::default();
        loop {
            let reply = self.attempt(ListNamedShadows::call().at(device).query(&query))?;
            // No thing can have this name, or the node has no shadows.
            if matches!(reply.status, 400 | 404) {
                return Ok(());
            }
            let page = reply.accepted()?.read()?;
            for name in page.results {
                self.clear_desired(device, Some(name))?;
            }
            query.next_token = page.next_token;
            if query.next_token.is_none() {
                return self.clear_desired(device, None);
            }
        }
    }

    /// Values that the removed device has applied go too, because they become a delta with the first report of the next device.
    fn clear_desired(&self, device: &str, name: Option<String>) -> Result<(), Failure> {
        let query = GetShadowQuery { name: name.clone(), form: None };
        let reply = self.attempt(GetShadow::call().at(device).query(&query))?;
        if matches!(reply.status, 400 | 404) || reply.accepted()?.json["state"]["desired"].is_null()
        {
            return Ok(());
        }
        let shadow = name
            .as_ref()
            .map_or_else(|| device.to_owned(), |name| format!("{device} --name {name}"));
        let update = UpdateShadow::call().at(device).query(&ShadowQuery { name });
        self.fetch(update.bytes(r#"{"state":{"desired":null}}"#))?;
        warn(&format!(
            "the desired values are cleared; the reported values stay until `outpost shadow rm {shadow}`"
        ));
        Ok(())
    }

    /// Tries each open job, because a request for the pending jobs would register the device for rollouts.
    fn cancel_jobs(&self, device: &str) -> Result<(), Failure> {
        let reply = self.attempt(ListRollouts::call())?;
        if reply.status == 404 {
            return Ok(()); // a node without rollouts
        }
        for job in reply.accepted()?.read()?.rollouts {
            // A canceled job still has the executions that had started.
            if job.release.is_some() || job.counts.waiting + job.counts.active == 0 {
                continue;
            }
            let cancel = CancelJobExecution::call().at(device).at(&job.name);
            let reply = self.attempt(cancel.query(&ForceJobQuery { force: true }))?;
            // The device is no target, or has finished.
            if !matches!(reply.status, 404 | 409) {
                reply.accepted()?;
                warn(&format!("the job {} is canceled for {device}", job.name));
            }
        }
        Ok(())
    }
}
