//! Time limits that follow the line. On a slow line a handshake takes many seconds, and a dial that gives up only adds to the queue.
//!
//! ```text
//!  the dial has got            it may take
//!  nothing                     its own time limit
//!  the answer to its probe     100 times as long as that answer, up to FIRST_FLIGHT_TIME_MAX
//!  a part of the handshake     8 times as long as that part, up to HANDSHAKE_TIME_MAX
//! ```
//! The addresses of a leaf share its line, so the leaf dials no other one while a slow dial goes on.

use std::net::SocketAddr;
use std::time::Duration;

use quinn::{Connection, ConnectionError};
use tokio::sync::MutexGuard;
use tokio::time::{Instant, sleep_until, timeout, timeout_at};

use super::Dialler;
use crate::cluster::{Context, HANDSHAKE_TIME_MAX};

/// The first packets of both ends, with their repeats, have about so many times the bytes of a probe and its answer.
const PROBES_IN_FIRST_FLIGHT: u32 = 100;

/// A path that passes probes and drops large packets can cost this time.
const FIRST_FLIGHT_TIME_MAX: Duration = Duration::from_secs(15);

const FIRST_FLIGHTS_IN_HANDSHAKE: u32 = 8;

/// The right of a slow dial to have the line for itself.
pub(super) type Line<'a> = Option<MutexGuard<'a, ()>>;

/// The limit for an exchange on this connection that takes at most `usual` on a fast line.
pub(crate) fn on_line_of(connection: &Connection, usual: Duration) -> Duration {
    usual + 4 * connection.rtt()
}

impl Dialler {
    /// `None` without an answer.
    pub(super) async fn handshake_over_udp<'a>(
        &'a self,
        addr: SocketAddr,
        time_limit: Duration,
        line: &mut Line<'a>,
    ) -> Option<Result<Connection, ConnectionError>> {
        let context = &*self.context;
        let began = Instant::now();
        // The probe goes first, so that it waits behind no packet of this dial.
        let probe = context.udp.probe(addr);
        let mut connecting = self.connect(&context.endpoint, addr)?;
        let give_up = async {
            timeout(time_limit, probe).await.ok()?;
            let patience = FIRST_FLIGHT_TIME_MAX.min(began.elapsed() * PROBES_IN_FIRST_FLIGHT);
            sleep_until(began + time_limit).await;
            // The tunnel need not wait.
            self.findings.send_modify(|findings| findings.is_udp_silent = true);
            *line = take_line(context)?;
            sleep_until(began + patience).await;
            Some(())
        };
        // After an error, the handshake ends with the same one. quinn panics if this wait is cancelled and begun again.
        tokio::select! {
            biased;
            _ = connecting.handshake_data() => {}
            _ = give_up => return None,
        }
        let patience = HANDSHAKE_TIME_MAX.min(began.elapsed() * FIRST_FLIGHTS_IN_HANDSHAKE);
        let mut answer = timeout_at(began + time_limit, &mut connecting).await;
        if answer.is_err() {
            *line = line.take().or_else(|| take_line(context)?);
            answer = timeout_at(began + patience, connecting).await;
        }
        Some(answer.ok()?.inspect_err(|error| context.note_failure(addr, error)))
    }
}

/// Ends when the connection has become the link of this leaf, or has ended.
pub(super) async fn keep_line(context: &Context, line: Line<'_>, connection: &Connection) {
    let mut links = context.links.changes();
    while line.is_some() && !context.has_uplink() {
        tokio::select! {
            _ = connection.closed() => return,
            _ = links.changed() => {}
        }
    }
}

/// `None`: another dial has the line.
fn take_line(context: &Context) -> Option<Line<'_>> {
    let line = context.config.hub.as_ref().map(|_| context.targets.line.try_lock());
    line.transpose().ok()
}
