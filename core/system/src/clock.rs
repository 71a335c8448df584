//! The only access to the clocks of the machine. `clippy.toml` forbids any other.
//!
//! | to | read |
//! |---|---|
//! | date a reading, or measure a wait that outlasts a restart | [`Clock::time`] |
//! | drive the shard and the other cores, or time a request | [`now`] |
//! | check a certificate | [`CertificateClock`] |

use std::cell::Cell;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, OnceLock};
use std::time::{Duration, Instant, SystemTime, UNIX_EPOCH};

use outpost_model::node_time::Basis;
pub use outpost_model::utc;
use outpost_model::{Date, Now, Time};
use parking_lot::Mutex;
use rustls::pki_types::UnixTime;
use rustls::time_provider::TimeProvider;

static START: OnceLock<Instant> = OnceLock::new();

/// Time for which a thread computes the wall clock from its last reading. Shorter: more readings on a quiet node;
/// longer: a changed clock is noticed later.
const WALL_LOOK_EVERY_MS: u64 = 20;

/// At a leaf without a time source: the hub's clock minus the monotonic clock, or 0. It belongs to the process, like the clock.
static HUB_LESS_MONO_MS: AtomicU64 = AtomicU64::new(0);

/// A machine's clock that is this close to the hub's stays in use.
const HUB_TOLERANCE_MS: u64 = 10_000;

thread_local! {
    /// The monotonic millisecond of this thread's last reading of the wall clock, and its result.
    static WALL: Cell<(u64, u64)> = const { Cell::new((u64::MAX, 0)) };
}

/// The time of one node. Its shard decides that time and publishes it here, and the other threads read it. Clones share it.
#[derive(Debug, Clone, Default)]
pub struct Clock(Arc<Mutex<Published>>);

#[derive(Debug, Default)]
struct Published {
    latest: Option<(Time, Basis)>,
    /// The last time that a hub or a time service has confirmed.
    confirmed: Option<Time>,
}

impl Clock {
    /// The shard publishes at least at every [beat](crate::beat::BEAT). Without news, readers take the node for frozen.
    pub fn publish(&self, time: Time, basis: Basis) {
        let mut published = self.0.lock();
        published.latest = Some((time, basis));
        if basis >= Basis::Hub {
            published.confirmed = Some(time);
        }
    }

    pub fn time(&self) -> Time {
        let published = self.0.lock().latest;
        let Now { mono_ms, wall_ms } = now();
        let before_start = || Time { mono_ms, date: Date::new(wall_ms, true), ..Time::default() };
        published.map_or_else(before_start, |(time, _)| time.at(mono_ms))
    }

    /// The present date in milliseconds since 1970.
    pub fn date_ms(&self) -> u64 {
        self.time().date.unix_ms()
    }

    /// The reason to believe the date.
    pub fn basis(&self) -> Basis {
        self.0.lock().latest.map_or(Basis::None, |(_, basis)| basis)
    }

    /// The present date by the last confirmation in this process, whatever has happened to the wall clock since.
    pub fn confirmed_ms(&self) -> Option<u64> {
        let confirmed = self.0.lock().confirmed?;
        Some(confirmed.at(now().mono_ms).date.unix_ms())
    }

    /// The wall clock, unless it contradicts the last confirmation.
    pub fn undoubted_wall_ms(&self) -> Option<u64> {
        let wall_ms = now().wall_ms;
        let agrees = |confirmed_ms: u64| confirmed_ms.abs_diff(wall_ms) <= HUB_TOLERANCE_MS;
        self.confirmed_ms().is_none_or(agrees).then_some(wall_ms)
    }
}

/// The monotonic clock and the wall clock. The wall clock has no correction, except that a leaf may follow its hub.
pub fn now() -> Now {
    now_and_us().0
}

/// The time of both clocks, and the monotonic clock in microseconds, from one reading.
pub fn now_and_us() -> (Now, u64) {
    let mono_us = now_us();
    let mono_ms = mono_us / 1_000;
    (Now { mono_ms, wall_ms: wall_ms(mono_ms) }, mono_us)
}

/// The wall clock, read at intervals. A reading for every message would cost the data thread too much.
fn wall_ms(mono_ms: u64) -> u64 {
    let (looked_ms, wall_ms) = WALL.get();
    let since_ms = mono_ms.checked_sub(looked_ms);
    if let Some(since_ms) = since_ms.filter(|since_ms| *since_ms < WALL_LOOK_EVERY_MS) {
        return wall_ms + since_ms;
    }
    let wall_ms = wall_us() / 1_000;
    WALL.set((mono_ms, wall_ms));
    wall_ms
}

/// Microseconds since 1970.
pub fn wall_us() -> u64 {
    let own_us = machine_us();
    let hub_ms = HUB_LESS_MONO_MS.load(Ordering::Relaxed);
    if hub_ms == 0 {
        return own_us;
    }
    let hub_us = hub_ms * 1_000 + now_us();
    // The machine's clock may have been set since.
    if own_us.abs_diff(hub_us) <= HUB_TOLERANCE_MS * 500 { own_us } else { hub_us }
}

/// At a leaf: takes the time from the hub, if this machine's clock differs and nothing keeps it right. The machine's clock is not
/// set. 0 comes from a hub that doubts its own clock.
pub fn follow_hub(hub_ms: u64) {
    let off_ms = (machine_us() / 1_000).abs_diff(hub_ms);
    // A later time is that of no hub, and would overflow as microseconds.
    if !(1..1 << 48).contains(&hub_ms) {
        return;
    }
    let follows = off_ms > HUB_TOLERANCE_MS && !is_synchronized();
    let less_mono_ms = if follows { hub_ms.saturating_sub(now_us() / 1_000) } else { 0 };
    if HUB_LESS_MONO_MS.swap(less_mono_ms, Ordering::Relaxed) == 0 && follows {
        let off_s = off_ms / 1_000;
        tracing::warn!(
            "this machine's clock is {off_s} s off and not synchronized; the node uses the time of its hub"
        );
    }
}

/// Whether systemd-timesyncd has set the clock. The kernel knows of every such service, but the filter of the systemd unit ends a
/// process that calls `adjtimex`.
pub fn is_synchronized() -> bool {
    synchronized_at().is_some()
}

/// systemd-timesyncd touches this file each time that it reaches its server.
pub fn synchronized_at() -> Option<SystemTime> {
    std::fs::metadata("/run/systemd/timesync/synchronized").ok()?.modified().ok()
}

/// A number that differs for each boot, and the time since the boot minus the monotonic clock. The number is 0 without Linux's
/// `/proc`, and each start then counts as a boot.
pub fn boot() -> (u64, i64) {
    let read = |path| std::fs::read_to_string(path).unwrap_or_default();
    let boot = parse_boot(&read("/proc/sys/kernel/random/boot_id"), &read("/proc/uptime"));
    let (boot, uptime_ms) = boot.unwrap_or_default();
    (boot, uptime_ms.saturating_sub_unsigned(now().mono_ms))
}

/// The low half of the boot's UUID, and the milliseconds since the boot.
fn parse_boot(id: &str, uptime: &str) -> Option<(u64, i64)> {
    let id = u128::from_str_radix(&id.trim().replace('-', ""), 16).ok()?;
    let uptime_s: f64 = uptime.split(' ').next()?.parse().ok()?;
    Some((id as u64, (uptime_s * 1_000.0) as i64))
}

/// The machine's own clock, for comparisons with the times of its files.
#[expect(clippy::disallowed_methods, reason = "this is the one reading")]
pub fn machine_time() -> SystemTime {
    SystemTime::now()
}

fn machine_us() -> u64 {
    machine_time().duration_since(UNIX_EPOCH).unwrap_or_default().as_micros() as u64
}

/// The monotonic clock in microseconds.
pub fn now_us() -> u64 {
    START.get_or_init(Instant::now).elapsed().as_micros() as u64
}

/// The time for checking certificates: the later of the system's clock and the newest time that the node knows. A machine
/// without a clock chip starts in 1970, when no certificate is valid yet. Clones share the time.
#[derive(Debug, Clone, Default)]
pub struct CertificateClock {
    /// The newest known time minus the monotonic clock at that moment.
    known_less_mono_ms: Arc<AtomicU64>,
}

impl CertificateClock {
    /// Sets the newest known time.
    pub fn set_floor(&self, known_ms: u64) {
        let less_mono_ms = known_ms.saturating_sub(now().mono_ms);
        self.known_less_mono_ms.store(less_mono_ms, Ordering::Relaxed);
    }

    /// Milliseconds since 1970.
    pub fn now_ms(&self) -> u64 {
        let now = now();
        now.wall_ms.max(self.known_less_mono_ms.load(Ordering::Relaxed) + now.mono_ms)
    }
}

impl TimeProvider for CertificateClock {
    fn current_time(&self) -> Option<UnixTime> {
        Some(UnixTime::since_unix_epoch(Duration::from_millis(self.now_ms())))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_boot_needs_its_id_and_its_uptime() {
        let id = "6f1c2a4e-93b1-4d0a-8000-00000000002a\n";
        assert_eq!(parse_boot(id, "24456.50 5283.31\n"), Some(((1 << 63) + 42, 24_456_500)));
        assert_eq!((parse_boot(id, ""), parse_boot("", "1.00 1.00")), (None, None));
    }

    #[test]
    fn a_confirmed_date_outlasts_a_step_of_the_wall_clock() {
        let clock = Clock::default();
        let mono_ms = now().mono_ms;
        let at = |date_ms| Time { mono_ms, date: Date::new(date_ms, false), ..Time::default() };
        clock.publish(at(9_000_000), Basis::Own);
        assert_eq!(clock.confirmed_ms(), None);
        assert!(clock.undoubted_wall_ms().is_some());
        clock.publish(at(5_000_000), Basis::Hub);
        clock.publish(at(1_000), Basis::None);
        assert!((5_000_000..5_060_000).contains(&clock.confirmed_ms().unwrap()));
        assert_eq!(clock.undoubted_wall_ms(), None);
    }

    #[test]
    fn certificates_are_judged_by_the_later_of_clock_and_store() {
        let clock = CertificateClock::default();
        let wall_ms = now().wall_ms;
        assert!(clock.now_ms() >= wall_ms);
        clock.set_floor(1_000);
        assert!((wall_ms..wall_ms + 60_000).contains(&clock.now_ms()), "the store is behind");
        clock.set_floor(wall_ms + 3_600_000);
        assert!(clock.now_ms() >= wall_ms + 3_600_000, "the system's clock is behind");
    }
}
