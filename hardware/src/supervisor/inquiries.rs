//! The entry for single Modbus requests. They reach only the ports of configured devices.

use std::time::Duration;

use outpost_modbus::{Outcome, Request};
use tokio::sync::oneshot;

use super::Hardware;
use crate::modbus::{Inquiry, InquiryError};

impl Hardware {
    /// Queues a request on the port of a Modbus device, for that device's unit or for another one.
    ///
    /// The receiver fails when the port closes first. Dropping it withdraws a request that has not been sent.
    pub fn inquire(
        &self,
        name: &str,
        unit: Option<u8>,
        timeout: Option<Duration>,
        request: Request,
    ) -> Result<oneshot::Receiver<Outcome>, InquiryError> {
        let roster = self.roster.lock();
        let device = roster.get(name).ok_or_else(|| InquiryError::NoDevice(name.to_owned()))?;
        let (inquiry, answer) =
            Inquiry::new(&device.config, unit, timeout, request).map_err(InquiryError::Invalid)?;
        let owner = roster.owners().into_iter().find(|owner| owner.serves(device));
        let cause =
            || device.status().last_cause.unwrap_or_else(|| "it is being opened".to_owned());
        owner.ok_or_else(|| InquiryError::Closed(cause()))?.inquire(inquiry).map(|()| answer)
    }
}
