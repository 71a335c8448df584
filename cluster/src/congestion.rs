//! Congestion control of a link: CUBIC, which does not see the losses that [`LossClassifier`] takes for random.

use std::any::Any;
use std::sync::Arc;
use std::time::Instant;

use outpost_flow::{Loss, LossClassifier};
use quinn::Connection;
use quinn::congestion::{Bbr, BbrConfig, Controller, ControllerFactory, Cubic, CubicConfig};
use quinn_proto::RttEstimator;

/// The controller for links; BBR when they are configured as lossy.
pub(crate) fn factory(lossy: bool) -> Arc<dyn ControllerFactory + Send + Sync> {
    if lossy { Arc::new(BbrConfig::default()) } else { Arc::new(Factory) }
}

/// Whether a connection treats its path as lossy, by measurement or by configuration.
pub(crate) fn is_lossy(connection: &Connection) -> bool {
    match connection.congestion_state().into_any().downcast::<LossTolerant>() {
        Ok(controller) => controller.losses.is_lossy(),
        Err(other) => other.is::<Bbr>(),
    }
}

struct Factory;

impl ControllerFactory for Factory {
    fn build(self: Arc<Self>, now: Instant, mtu: u16) -> Box<dyn Controller> {
        let cubic = Cubic::new(Arc::default(), now, mtu);
        Box::new(LossTolerant { cubic, losses: LossClassifier::default(), start: now, mtu })
    }
}

#[derive(Clone)]
struct LossTolerant {
    cubic: Cubic,
    losses: LossClassifier,
    start: Instant,
    mtu: u16,
}

impl LossTolerant {
    fn micros(&self, time: Instant) -> u64 {
        time.saturating_duration_since(self.start).as_micros() as u64
    }
}

impl Controller for LossTolerant {
    fn on_ack(
        &mut self,
        now: Instant,
        sent: Instant,
        bytes: u64,
        app_limited: bool,
        rtt: &RttEstimator,
    ) {
        self.losses.handle_ack(self.micros(sent), bytes, self.micros(now));
        self.cubic.on_ack(now, sent, bytes, app_limited, rtt);
    }

    fn on_congestion_event(&mut self, now: Instant, sent: Instant, persistent: bool, bytes: u64) {
        let loss = Loss { sent_us: self.micros(sent), bytes, window_bytes: self.window() };
        let was_lossy = self.losses.is_lossy();
        // An event without lost bytes is a router's congestion mark (ECN).
        if persistent || bytes == 0 || self.losses.handle_loss(loss, self.micros(now)) {
            self.cubic.on_congestion_event(now, sent, persistent, bytes);
        } else if !was_lossy && self.losses.is_lossy() {
            // The back-offs so far were mistaken, so slow start resumes.
            let mut config = CubicConfig::default();
            config.initial_window(self.window());
            self.cubic = Cubic::new(Arc::new(config), now, self.mtu);
        }
    }

    fn on_mtu_update(&mut self, mtu: u16) {
        self.mtu = mtu;
        self.cubic.on_mtu_update(mtu);
    }

    fn window(&self) -> u64 {
        self.cubic.window()
    }

    fn clone_box(&self) -> Box<dyn Controller> {
        Box::new(self.clone())
    }

    fn initial_window(&self) -> u64 {
        self.cubic.initial_window()
    }

    fn into_any(self: Box<Self>) -> Box<dyn Any> {
        self
    }
}
