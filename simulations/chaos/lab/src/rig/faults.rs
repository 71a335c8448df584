//! Injects one fault, observes that it works, and heals it.

use std::cell::Cell;
use std::pin::Pin;
use std::time::{Duration, SystemTime};

use outpost_chaos::scenario::{Fault, NodeIndex, Path, Step};
use outpost_chaos::script::describe;
use outpost_chaos::timeline::{Backup, Episode};
use rustix::process::Signal;
use tokio::time::{Instant, sleep, timeout};

use super::{Node, Rig};
use crate::cable::Harm;
use crate::inject::{self, BusyCore};

/// The locks of a node: for its process, the space and the speed of its disk, its clock and its core.
pub const TURNS: usize = 5;
/// Interval at which a fault is renewed or observed.
const BEAT: Duration = Duration::from_millis(250);
/// Time for a fault to show, on a node that does nothing else.
const SHOW_TIME_MAX: Duration = Duration::from_secs(10);

/// A look at the nodes. One type for all of them keeps the program small.
pub type Look<'a> = Pin<Box<dyn Future<Output = bool> + 'a>>;

/// What the lab has observed of a fault.
pub struct Effect {
    pub text: String,
    pub is_seen: bool,
    pub lost_data: bool,
}

impl Effect {
    pub fn new(is_seen: bool, text: String) -> Self {
        Self { text, is_seen, lost_data: false }
    }
}

impl Rig {
    pub(super) async fn inject(&self, step: &Step) -> Result<(), String> {
        let fault = step.fault;
        let lasts = step.lasts;
        let index = step.fault.node();
        let node = &self.nodes[index];
        let _turn = match turn(fault) {
            Some(turn) => Some(node.turns[turn].lock().await),
            None => None,
        };
        let backup = if matches!(fault, Fault::Restore { .. }) {
            Some(self.back_up(index).await?)
        } else {
            None
        };
        let episode = self.begin(step, backup);
        let millis = |count: u32| Duration::from_millis(count.into());
        let effect = match fault {
            Fault::Partition { path } => self.harm(path, Harm::CUT, lasts).await,
            Fault::Loss { path, percent } => self.harm(path, Harm::Loss(percent), lasts).await,
            Fault::Delay { path, millis: it } => {
                self.harm(path, Harm::Delay(millis(it)), lasts).await
            }
            Fault::Readdress { .. } => self.readdress(index, lasts).await?,
            Fault::Pause { .. } => self.pause(node, lasts).await,
            Fault::FullDisk { .. } => self.fill_disk(node, lasts).await?,
            Fault::SlowDisk { millis: it, .. } => self.slow_disk(node, millis(it), lasts).await,
            Fault::Clock { seconds, .. } => self.set_clock(node, seconds, lasts).await?,
            Fault::Cpu { .. } => self.use_core(node, lasts).await?,
            Fault::Kill { .. }
            | Fault::Restart { .. }
            | Fault::Drain { .. }
            | Fault::Restore { .. }
            | Fault::LoseDisk { .. } => self.take_down(step, episode).await?,
        };
        let mut timeline = self.view.timeline.lock();
        let episode = &mut timeline.episodes[episode];
        episode.ended = Some(self.view.clock.now());
        episode.effect = effect.text;
        episode.took_effect = effect.is_seen;
        episode.lost_data |= effect.lost_data;
        Ok(())
    }

    fn begin(&self, step: &Step, backup: Option<Backup>) -> usize {
        let mut timeline = self.view.timeline.lock();
        timeline.episodes.push(Episode {
            fault: step.fault,
            text: describe(&self.view.scenario, step),
            began: self.view.clock.now(),
            ended: None,
            effect: String::new(),
            took_effect: false,
            lost_data: matches!(step.fault, Fault::LoseDisk { .. } | Fault::Restore { .. }),
            backup,
        });
        timeline.episodes.len() - 1
    }

    /// Lets a fault hold, and repeats `look` until that returns true. Returns whether it did.
    pub(super) async fn hold<'a>(&self, lasts: Duration, look: &dyn Fn() -> Look<'a>) -> bool {
        let end = Instant::now() + lasts;
        self.holding.set(self.holding.get() + 1);
        let is_seen = within(lasts, look).await;
        tokio::time::sleep_until(end).await;
        self.holding.set(self.holding.get() - 1);
        is_seen
    }

    async fn harm(&self, path: Path, harm: Harm, lasts: Duration) -> Effect {
        let id = self.cable.lock().damage(path, harm);
        self.hold(lasts, &|| known(true)).await;
        let (hit, seen) = self.cable.lock().repair(id).map_or((0, 0), |it| (it.hit, it.seen));
        let verb = if matches!(harm, Harm::Delay(_)) { "delayed" } else { "dropped" };
        Effect::new(hit > 0, format!("{hit} of {seen} packets {verb}"))
    }

    async fn readdress(&self, node: NodeIndex, lasts: Duration) -> Result<Effect, String> {
        let old = self.cable.door(node);
        let new = self.cable.readdress(node)?;
        let is_used = || known(self.cable.lock().has_used_door(node));
        let is_used = self.hold(lasts, &is_used).await || within(SHOW_TIME_MAX, &is_used).await;
        let what = if is_used { "packets come" } else { "no packet has come yet" };
        Ok(Effect::new(is_used, format!("{what} from {new} instead of {old}")))
    }

    async fn pause(&self, node: &Node, lasts: Duration) -> Effect {
        let pid = node.site.pid().filter(|_| node.site.signal(Signal::STOP));
        let is_stopped = || pid.is_some_and(inject::is_stopped);
        let is_seen = self.hold(lasts, &|| known(is_stopped())).await || is_stopped();
        node.site.signal(Signal::CONT);
        let what = if is_seen { "stood still" } else { "was not seen to stop" };
        Effect::new(is_seen, format!("the process {what}"))
    }

    async fn fill_disk(&self, node: &Node, lasts: Duration) -> Result<Effect, String> {
        let disk = node.disk.as_ref().expect("the node of this step has a small disk");
        node.is_disk_full.set(true);
        let free = &Cell::new(disk.fill()?);
        let has_stalled = &Cell::new(false);
        // The node frees space when it deletes files.
        let renew = || -> Look<'_> {
            Box::pin(async move {
                free.set(disk.fill().map_or(free.get(), |now| now.min(free.get())));
                if !has_stalled.get() {
                    let stats = node.site.address.get("/api/v1/stats").await.unwrap_or_default();
                    has_stalled.set(stats["store"]["stalled"] == 1);
                }
                false
            })
        };
        self.hold(lasts, &renew).await;
        disk.free()?;
        node.is_disk_full.set(false);
        let store = if has_stalled.get() { "stalled" } else { "was not seen to stall" };
        Ok(Effect::new(
            free.get() == 0,
            format!("{} bytes were free, and the store {store}", free.get()),
        ))
    }

    async fn slow_disk(&self, node: &Node, delay: Duration, lasts: Duration) -> Effect {
        let disk = node.site.slow_disk.as_ref().expect("the node of this step has the filter");
        disk.set(delay);
        self.hold(lasts, &|| known(true)).await;
        let delayed = disk.set(Duration::ZERO);
        Effect::new(delayed > 0, format!("{delayed} syncs delayed"))
    }

    async fn set_clock(
        &self,
        node: &Node,
        seconds: i64,
        lasts: Duration,
    ) -> Result<Effect, String> {
        let clock = node.site.clock.as_ref().expect("the node of this step has the library");
        // The header has whole seconds, and the node renews it twice a second.
        let shows = |wanted: i64| -> Look<'_> {
            Box::pin(async move {
                let answer = node.site.address.ask("GET", "/healthz", None).await;
                let date = answer.ok().and_then(|answer| answer.date);
                let error = date.map(|date| {
                    unix_seconds(date) - unix_seconds(outpost_system::clock::machine_time())
                });
                error.is_some_and(|error| (wanted - 2..=wanted).contains(&error))
            })
        };
        clock.set(seconds)?;
        let is_wrong = || shows(seconds);
        let is_seen = self.hold(lasts, &is_wrong).await || within(SHOW_TIME_MAX, &is_wrong).await;
        clock.set(0)?;
        within(SHOW_TIME_MAX, &|| shows(0)).await;
        let what = if is_seen { "was" } else { "was not seen to be" };
        Ok(Effect::new(
            is_seen,
            format!("the time in the node's answers {what} off by {seconds:+} s"),
        ))
    }

    async fn use_core(&self, node: &Node, lasts: Duration) -> Result<Effect, String> {
        let core = BusyCore::new()?;
        let is_confined = Cell::new(false);
        let pid = || node.site.pid().filter(|_| node.site.ended().is_none());
        // The node may be restarted meanwhile.
        let renew = || {
            is_confined.set(is_confined.get() | pid().is_some_and(|pid| core.confine(pid)));
            known(false)
        };
        self.hold(lasts, &renew).await;
        let busy = core.release(pid());
        Ok(Effect::new(
            is_confined.get() && busy >= 90,
            format!("the node's only core was {busy} % busy"),
        ))
    }
}

fn turn(fault: Fault) -> Option<usize> {
    match fault {
        Fault::FullDisk { .. } => Some(1),
        Fault::SlowDisk { .. } => Some(2),
        Fault::Clock { .. } => Some(3),
        Fault::Cpu { .. } => Some(4),
        _ => (fault.ends_process() || matches!(fault, Fault::Pause { .. })).then_some(0),
    }
}

pub fn known(is_so: bool) -> Look<'static> {
    Box::pin(std::future::ready(is_so))
}

/// Repeats `look` until that returns true. Returns false when the time is over.
async fn within<'a>(time: Duration, look: &dyn Fn() -> Look<'a>) -> bool {
    let looking = async {
        while !look().await {
            sleep(BEAT).await;
        }
    };
    timeout(time, looking).await.is_ok()
}

fn unix_seconds(time: SystemTime) -> i64 {
    time.duration_since(SystemTime::UNIX_EPOCH).map_or(0, |since| since.as_secs() as i64)
}
