//! Opens links and reopens them for ever: one task per member and per address of a seed, with one [`Redial`] for each transport.

mod attempt;
mod failure;
mod patience;
mod seed;
mod seed_table;
mod target;

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::{Duration, Instant};

use outpost_flow::backoff::exponential_ms;
use outpost_flow::liveness::KEEP_ALIVE_MS;
use outpost_flow::redial::{DIAL_PAUSE_MS_MAX, Demand, Pauses, Redial, Step};
use outpost_model::NodeId;
use outpost_system::beat;
use quinn::{ConnectionError, TransportErrorCode};
use rustls::AlertDescription;
use tokio::sync::watch;
use tokio::time::{Sleep, sleep};

pub use failure::{DialCause, DialFailure};
pub(crate) use patience::on_line_of;
pub(crate) use seed::{look_up, seed};
pub(crate) use seed_table::SEED_ADDRESSES_MAX;
use seed_table::{Reach, Report};
pub(crate) use target::Targets;
use target::{Findings, Target};

use crate::cluster::Context;
use crate::link::Ended;
use crate::paths;
use crate::usage::Transport;

/// The node with the higher id waits this long for the other to dial, so that both rarely do.
const YIELD_MS: u64 = 250;
/// The addresses of a seed's second IP version wait this long, because they often belong to the same nodes.
const SECOND_VERSION_MS: u64 = 250;
/// Pause after the end of a link, in which its replacement can take its place.
const SETTLE: Duration = Duration::from_millis(50);
/// Pause after an address of a seed turned out to be this node; the address may pass to another node later.
const SELF_PAUSE: Duration = Duration::from_mins(10);
/// First and longest pause of an evicted member between dials. A new certificate takes effect after the pause.
const EVICTED_PAUSES_MS: (u64, u64) = (1_000, 60_000);
/// Interval at which a task checks the address of its member.
const LOOK_AGAIN: Duration = beat::BEAT;
/// Attempts through a proxy are this many times rarer, because each is a login and a line in the log of that proxy.
const PROXY_PAUSE_FACTOR: u64 = 5;
/// Longest pause of a leaf between dials of a member that refuses it. Shorter: more bytes on a metered line.
const LEAF_REFUSED_PAUSE_MS: u64 = 15 * 60_000;
/// Longest wait for the answer to a probe.
const PROBE_TIME_MAX: Duration = Duration::from_secs(3);

/// Keeps a link to a member, at its advertised address.
pub(crate) async fn member(context: Arc<Context>, id: NodeId) {
    let dialler = Dialler::new(context, Target::Member(id));
    tokio::join!(dialler.keep_link(Transport::Udp), dialler.keep_link(Transport::Tls));
}

/// Whether an error means that one side does not trust the other's certificate.
pub(crate) fn is_refusal(error: &ConnectionError) -> bool {
    let crypto = |code: u64| (0x100..0x200).contains(&code);
    match error {
        ConnectionError::TransportError(error) => crypto(u64::from(error.code)),
        ConnectionError::ConnectionClosed(close) => crypto(u64::from(close.error_code)),
        _ => false,
    }
}

/// Whether either side has ended a handshake with this TLS alert.
pub(crate) fn is_alert(error: &ConnectionError, alert: AlertDescription) -> bool {
    let code = TransportErrorCode::crypto(alert.into());
    match error {
        ConnectionError::TransportError(error) => error.code == code,
        ConnectionError::ConnectionClosed(close) => close.error_code == code,
        _ => false,
    }
}

struct Dialler {
    context: Arc<Context>,
    target: Target,
    findings: watch::Sender<Findings>,
}

impl Dialler {
    fn new(context: Arc<Context>, target: Target) -> Self {
        Self { context, target, findings: watch::Sender::default() }
    }

    async fn keep_link(&self, transport: Transport) {
        while self.is_known() {
            let changed = self.next_change(beat::sleep(LOOK_AGAIN));
            if self.needs(transport) {
                self.redial(transport).await;
            } else {
                changed.await;
                if !self.needs(transport) {
                    continue;
                }
            }
            sleep(SETTLE).await;
        }
    }

    /// Dials and probes until a link has come and gone, no link is needed, or a member has moved.
    async fn redial(&self, transport: Transport) {
        let context = &self.context;
        let began = Instant::now();
        let now_ms = || began.elapsed().as_millis() as u64;
        let is_seed = self.target.seed().is_some();
        let addr = self.target.addr(context);
        let mut schedule = Redial::new(self.pauses(transport), self.yield_ms());
        let mut absence = None;
        while self.needs(transport) && self.target.addr(context) == addr {
            let polled_ms = now_ms();
            match schedule.poll(self.demand(transport), polled_ms) {
                Step::Wait(ms) => {
                    self.next_change(sleep(Duration::from_millis(ms).min(LOOK_AGAIN))).await
                }
                Step::Probe => {
                    let probe_timeout = (began.elapsed() / 8)
                        .min(PROBE_TIME_MAX)
                        .max(context.config.limits.redial_max);
                    schedule.handle_probe(self.probe(transport, probe_timeout).await, polled_ms);
                }
                Step::Dial => {
                    if !self.prepare(transport).await {
                        return;
                    }
                    match self.dial(transport, schedule.failures(), || drop(absence.take())).await {
                        Ended::WasUp => return,
                        Ended::Myself if is_seed => return self.pause_at_own_address().await,
                        Ended::Myself | Ended::Refused => {}
                    }
                    let is_counted = !is_seed && transport == Transport::Udp;
                    absence = is_counted.then(|| context.targets.begin_absence());
                    schedule.handle_failure(
                        self.demand(transport),
                        now_ms(),
                        crate::random_u64() as u32,
                    );
                }
            }
        }
    }

    async fn pause_at_own_address(&self) {
        self.findings.send_modify(|findings| findings.is_own = true);
        sleep(SELF_PAUSE).await;
        self.findings.send_modify(|findings| findings.is_own = false);
    }

    /// Waits for all that a dial depends on. `false` when a link has come up meanwhile.
    async fn prepare(&self, transport: Transport) -> bool {
        let doublings = self.findings.borrow().evicted_closes.checked_sub(1);
        if let Some(doublings) =
            doublings.filter(|_| self.context.is_evicted.load(Ordering::Relaxed))
        {
            let (first_ms, of_member_ms) = EVICTED_PAUSES_MS;
            // A leaf gets a new certificate only with a new line, which restarts the node.
            let longest_ms =
                self.context.config.hub.as_ref().map_or(of_member_ms, |_| LEAF_REFUSED_PAUSE_MS);
            sleep(Duration::from_millis(exponential_ms(first_ms, longest_ms, doublings))).await;
        }
        self.context.duplicates.until_may_link().await;
        if transport == Transport::Udp {
            drop(self.context.targets.line.lock().await);
        }
        self.needs(transport)
    }

    fn is_known(&self) -> bool {
        !matches!(self.target, Target::Member(id) if self.context.members.get(id).is_none())
    }

    fn needs(&self, transport: Transport) -> bool {
        let ordinary = || self.target.needs(transport, &self.findings.borrow(), &self.context);
        self.is_detour(transport).unwrap_or_else(ordinary)
    }

    /// While a path to the target's node is failing: whether the link moves to this transport and address.
    fn is_detour(&self, transport: Transport) -> Option<bool> {
        let context = &self.context;
        if !context.paths.has_failing() {
            return None;
        }
        let answered = self.findings.borrow().node.filter(|_| self.target.seed().is_some());
        let peer = answered.or_else(|| self.target.member(context))?;
        context.paths.needs(context, peer, paths::path(transport, self.addr(transport)?))
    }

    fn demand(&self, transport: Transport) -> Demand {
        let is_urgent = self.context.is_searching();
        let is_silent = transport == Transport::Udp && self.findings.borrow().is_udp_silent;
        let prefers_probes = is_silent && self.context.config.hub.is_some();
        Demand { is_urgent, prefers_probes, sharers: self.target.sharers(&self.context) }
    }

    fn pauses(&self, transport: Transport) -> Pauses {
        let config = &self.context.config;
        let ms = |time: Duration| time.as_millis() as u64;
        let keep_alive_ms = config.keep_alive.map_or(0, ms).max(KEEP_ALIVE_MS);
        let factor = self.target.proxied(&self.context).map_or(1, |_| PROXY_PAUSE_FACTOR);
        Pauses {
            first_ms: ms(config.limits.redial_min),
            urgent_ms: ms(config.limits.redial_max) * factor,
            probe_ms: match transport {
                Transport::Udp => keep_alive_ms * 3 / 2,
                // The tunnel may be the only way of a leaf.
                Transport::Tls if config.hub.is_some() && factor == 1 => keep_alive_ms * 5 / 2,
                Transport::Tls => keep_alive_ms * 6,
            },
            refused_ms: if config.hub.is_some() {
                LEAF_REFUSED_PAUSE_MS
            } else {
                DIAL_PAUSE_MS_MAX
            },
        }
    }

    fn yield_ms(&self) -> u64 {
        let context = &self.context;
        let is_higher = self.target.member(context).is_some_and(|id| context.id > id);
        let yields = is_higher && !context.advertised.ip().is_unspecified();
        let is_second = self.target.is_of_second_version(context);
        u64::from(yields) * YIELD_MS + u64::from(is_second) * SECOND_VERSION_MS
    }

    /// Ends when links or findings have changed since this call, or with `limit`.
    fn next_change(&self, limit: Sleep) -> impl Future<Output = ()> {
        let mut links = self.context.links.changes();
        let mut findings = self.findings.subscribe();
        async move {
            tokio::select! {
                _ = links.changed() => {}
                _ = findings.changed() => {}
                () = limit => {}
            }
        }
    }

    /// Keeps the state of a seed's address in the table of seeds, and logs new failures.
    async fn keep_reporting(&self) {
        let Target::Seed { name, addr } = &self.target else { return };
        let mut logged = 0;
        loop {
            let changed = self.next_change(beat::sleep(LOOK_AGAIN));
            let (report, failures) = self.report();
            if let Some(failure) = &report.failure
                && report.reach == Reach::Unlinked
                && failures > logged
            {
                logged = failures;
                tracing::warn!(seed = %name, "no link yet: {}", failure.text);
            }
            self.context.targets.seeds.report(name, *addr, report);
            changed.await;
        }
    }

    /// The state of the target, and the number of transports that have failed.
    fn report(&self) -> (Report, usize) {
        let context = &self.context;
        let findings = self.findings.borrow();
        let member = self.target.member(context);
        let nodes = findings.node.into_iter().chain(member);
        let links: Vec<_> = nodes.filter_map(|id| context.links.get(id)).collect();
        // By the IP address alone, because a tunnel has another port.
        let ip = self.target.addr(context).map(|addr| addr.ip().to_canonical());
        let is_in_use = links.iter().any(|link| Some(link.peer().addr.ip().to_canonical()) == ip);
        let reach = if !links.is_empty() {
            Reach::Linked
        } else if findings.is_own {
            Reach::Own
        } else if self.target.is_spare(context) || context.has_uplink() {
            Reach::Spare
        } else {
            Reach::Unlinked
        };
        let failure = DialFailure::of_all(findings.failures.values());
        let node = findings.node.filter(|_| self.target.proxied(context).is_none());
        let report = Report { reach, is_in_use, is_member: member.is_some(), node, failure };
        (report, findings.failures.len())
    }
}
