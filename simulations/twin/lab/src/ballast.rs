//! A gateway that publishes on more topics than the state of a rule has keys by default.
//!
//! The rules of windows and holds read these topics too, and the payload causes no result. A burst is no fault, and so
//! excuses nothing.

use std::net::SocketAddr;

use outpost_twin_core::names;
use outpost_twin_core::time::{Ms, SECOND, Span};
use outpost_twin_core::world::{HOLD, PERIOD, Role, WINDOW, World};

use crate::lab::Played;
use crate::mqtt::{Client, Event};

/// Just above the default of `rules.state_keys_max`, so that keys leave memory.
const KEYS: i64 = 10_080;
/// A burst fits between two readings, so that the sensor's key becomes the least recently used one.
const BURST: Ms = PERIOD - SECOND;
const PAYLOAD: &str = r#"{"n":0,"v":3}"#;

#[derive(Debug)]
pub struct Ballast {
    client: Client,
    bursts: Vec<Span>,
    unacknowledged: usize,
}

impl Ballast {
    /// One burst is in the middle of the first hold time, and one between the last reading of a window and its end.
    pub fn connect(world: &World, to: SocketAddr, key: &str) -> Played<Self> {
        let sensor = world.with_role(Role::Pressure).next();
        let in_hold = sensor.map(|it| it.next_turn(it.episodes[0].from + HOLD / 2) + SECOND);
        let in_window = world.with_role(Role::Counter).next().map(|_| 3 * WINDOW - 2 * PERIOD);
        let starts = in_hold.into_iter().chain(in_window);
        Ok(Self {
            client: Client::connect(to, names::BALLAST, key, None)?,
            bursts: starts.map(|at| Span::lasting(at, BURST)).collect(),
            unacknowledged: 0,
        })
    }

    /// Call it once a second.
    pub fn act(&mut self, now: Ms) {
        for event in self.client.events() {
            self.unacknowledged -= usize::from(matches!(event, Event::Acknowledged(_)));
        }
        let Some(burst) = self.bursts.iter().find(|burst| burst.has(now)) else { return };
        let sent_by = |at: Ms| KEYS * (at - burst.from) / BURST;
        for key in sent_by(now)..sent_by(now + SECOND) {
            self.client.publish(&names::ballast_of(&key.to_string()), PAYLOAD, false);
            self.unacknowledged += 1;
        }
    }

    /// A run in which the node has not taken all the ballast is void.
    pub fn check_delivery(&self) -> Played {
        match self.unacknowledged {
            0 => Ok(()),
            count => Err(format!("{count} messages of the ballast are not acknowledged").into()),
        }
    }
}
