//! Single Modbus requests on their way from the HTTP API to the thread of a port.

use std::sync::Arc;

use parking_lot::Mutex;

use super::Owner;
use crate::device::Device;
use crate::driver::Protocol;
use crate::modbus::{Inquiry, InquiryError};

/// Requests of `outpost modbus` that wait for one port; a further one gets 429. Lower: two people cannot work on one
/// line; higher: requests wait until their callers have given up.
pub const INQUIRIES_MAX: usize = 8;

#[derive(Default)]
pub(super) struct Mailbox {
    waiting: Mutex<Vec<Inquiry>>,
    /// Each unanswered inquiry holds a clone.
    tickets: Arc<()>,
}

impl Owner {
    /// Whether the device has a seat on a port that is open.
    pub fn serves(&self, device: &Arc<Device>) -> bool {
        !self.is_closing()
            && self.is_open()
            && self.devices().iter().any(|own| Arc::ptr_eq(own, device))
    }

    pub fn inquire(&self, mut inquiry: Inquiry) -> Result<(), InquiryError> {
        let mut waiting = self.inquiries.waiting.lock();
        if Arc::strong_count(&self.inquiries.tickets) > INQUIRIES_MAX {
            return Err(InquiryError::Crowded);
        }
        inquiry.ticket = Arc::clone(&self.inquiries.tickets);
        waiting.push(inquiry);
        self.waker.wake();
        Ok(())
    }

    pub(super) fn pass_inquiries(&self, protocol: &mut dyn Protocol) {
        self.inquiries.waiting.lock().drain(..).for_each(|inquiry| protocol.inquire(inquiry));
    }
}
