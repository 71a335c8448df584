//! The faults that end a node's process, and the start that follows them.

use std::io;
use std::os::unix::process::ExitStatusExt as _;
use std::time::Duration;

use outpost_chaos::scenario::{Fault, NodeIndex, Role, Step};
use outpost_chaos::timeline::Backup;
use rustix::process::Signal;
use tokio::time::sleep;

use super::faults::{Effect, Look, known};
use super::health::LINK_TIME_MAX;
use super::{Node, Rig};
use crate::site::how;

/// Time for a node to start or to stop, while no fault holds.
const PROCESS_TIME_MAX: Duration = Duration::from_mins(1);
/// The `--timeout` of a drain, in seconds.
const DRAIN_SECONDS: &str = "60";
/// Starts of a node that fail in a row before it stays down. Another program may hold its port for a moment.
const STARTS_MAX: usize = 3;
/// The backup for a restore, in the folder of its node, and the time for which the node works on after that backup.
const BACKUP_FILE: &str = "backup.tar.gz";
const BACKUP_AGE: Duration = Duration::from_secs(5);

/// Begins the log line of a member that starts from its copy.
const FETCHED: &str = "copy.fetched:";

impl Rig {
    pub(super) async fn back_up(&self, index: NodeIndex) -> Result<Backup, String> {
        let site = &self.nodes[index].site;
        let at = self.view.clock.now();
        // Only an earlier restore has left such a file.
        let _ = std::fs::remove_file(site.file(BACKUP_FILE));
        site.outpost(&["backup", BACKUP_FILE]).await?;
        sleep(BACKUP_AGE).await;
        Ok(Backup { at, of: index, is_silent: false })
    }

    pub(super) async fn take_down(&self, step: &Step, episode: usize) -> Result<Effect, String> {
        let index = step.fault.node();
        let node = &self.nodes[index];
        self.look_after(index);
        let mut effect = Effect::new(node.should_run.get(), String::new());
        let is_orderly = matches!(step.fault, Fault::Restart { .. } | Fault::Drain { .. });
        let mut done = Vec::new();
        let mut loses_disk = matches!(step.fault, Fault::LoseDisk { .. });
        effect.lost_data = loses_disk;
        if let (Fault::Drain { leave, .. }, true) = (step.fault, effect.is_seen) {
            effect.is_seen = self.drain(index, leave, episode).await;
            // The disk may be deleted only after a leave that has succeeded.
            loses_disk = leave && effect.is_seen;
            done.push(match (effect.is_seen, leave) {
                (true, true) => "left the cluster".to_owned(),
                (true, false) => "drained".to_owned(),
                (false, _) => "the drain failed".to_owned(),
            });
            if leave && !effect.is_seen {
                // A leave would go on after the restart.
                let _ = node.site.outpost(&["drain", "--stop"]).await;
            }
        }
        node.should_run.set(false);
        done.extend(self.end_process(index, is_orderly).await);
        if loses_disk {
            wipe(node)
                .map_err(|why| format!("cannot delete the data of {}: {why}", node.site.name))?;
            done.push("disk emptied".to_owned());
        }
        if matches!(step.fault, Fault::Restore { .. }) {
            node.site.outpost(&["restore", BACKUP_FILE]).await?;
            done.push("backup restored".to_owned());
        }
        let is_lost_member =
            effect.lost_data && self.view.scenario.nodes[index].role == Role::Member;
        if !is_lost_member {
            self.hold(step.lasts, &|| known(true)).await;
        } else if self.hold(step.lasts, &|| self.forget(index)).await {
            done.push("forgotten".to_owned());
        }
        let began = self.view.clock.now();
        let log_bytes = node.site.file("log").metadata().map_or(0, |log| log.len());
        if self.start_again(index).await {
            let seconds = (self.view.clock.now() - began) as f64 / 1e6;
            done.push(format!("served again after {seconds:.1} s"));
        }
        if String::from_utf8_lossy(&node.site.log_from(log_bytes)).contains(FETCHED) {
            done.push("started from its copy".to_owned());
            let mut timeline = self.view.timeline.lock();
            let at = timeline.copied_until(episode);
            timeline.episodes[episode].backup = Some(Backup { at, of: index, is_silent: false });
        }
        // The manual asks for this between the steps of a rolling restart. The end of the run shows if it never comes.
        if (is_orderly || loses_disk) && self.is_alone(episode) {
            let _ = self.until_healthy(LINK_TIME_MAX).await;
        }
        effect.text = done.join(", ");
        Ok(effect)
    }

    /// A drain that fails while nothing else is wrong is a violation.
    async fn drain(&self, index: NodeIndex, leave: bool, episode: usize) -> bool {
        let how = if leave { "--leave" } else { "--yes" };
        let words = ["drain", how, "--grace", "0", "--timeout", DRAIN_SECONDS];
        let site = &self.nodes[index].site;
        let Err(why) = site.outpost(&words).await else { return true };
        // A leave waits for a day in case that a lost disk returns. No disk returns here, so the manual says to force it.
        // Any other wait is still a failure.
        let is_for_lost_disk = |wait: &str| wait.contains("of the lost store of");
        if why
            .rsplit_once("and waits for ")
            .is_some_and(|it| it.1.split("; ").all(is_for_lost_disk))
            && site.outpost(&[&words[..], &["--force"]].concat()).await.is_ok()
        {
            self.view.timeline.lock().episodes[episode].lost_data = true;
            return true;
        }
        if self.is_alone(episode) {
            self.record_crash(index, format!("was not drained: {why}"));
        }
        false
    }

    /// Whether no other fault has overlapped this one so far.
    fn is_alone(&self, episode: usize) -> bool {
        let timeline = self.view.timeline.lock();
        let began = timeline.episodes[episode].began;
        timeline.episodes.iter().filter(|it| it.ended.is_none_or(|ended| ended > began)).count()
            == 1
    }

    /// Returns how the process has ended. `None` if there was no process.
    async fn end_process(&self, index: NodeIndex, is_orderly: bool) -> Option<String> {
        let node = &self.nodes[index];
        let pid = node.site.pid()?;
        let was_disk_full = node.is_disk_full.get();
        if is_orderly && node.site.signal(Signal::TERM) {
            self.patiently(PROCESS_TIME_MAX, &|| known(node.site.ended().is_some())).await;
        }
        let status = node.site.kill()?;
        let is_expected = if is_orderly {
            // A node reports with its exit code that its last data did not fit on the disk.
            status.success()
                || (status.code().is_some() && (was_disk_full || node.is_disk_full.get()))
        } else {
            status.signal() == Some(Signal::KILL.as_raw())
        };
        if !is_expected {
            let what = if is_orderly { "did not stop in order" } else { "ended by itself" };
            self.record_crash(index, format!("{what} ({})", how(status)));
        }
        Some(format!("process {pid} ended with {}", how(status)))
    }

    /// Like an operator, the lab forgets a member only after `outpost status` has shown that member. Otherwise the problem could begin
    /// and end between two looks. A node that is down only briefly is thus not forgotten, and neither is one whose copy has
    /// waiting messages.
    fn forget(&self, lost: NodeIndex) -> Look<'_> {
        let is_member = |it: &NodeIndex| self.view.scenario.nodes[*it].role == Role::Member;
        let other =
            (0..self.nodes.len()).filter(is_member).find(|it| self.nodes[*it].should_run.get());
        let Some(other) = other else { return known(false) };
        let name = &self.nodes[lost].site.name;
        // A node of an earlier release has no list of problems.
        if self.view.listed.lock().get(&other).is_some_and(|parts| !parts.contains(name)) {
            return known(false);
        }
        let path = format!("/api/v1/cluster/member?node={name}");
        Box::pin(async move {
            matches!(self.view.ask(other, "DELETE", &path, None).await, Ok((200, _)))
        })
    }

    /// Returns whether the node serves. A node that does not start is a violation.
    async fn start_again(&self, index: NodeIndex) -> bool {
        let node = &self.nodes[index];
        let mut failures = 0;
        loop {
            let was_disk_full = node.is_disk_full.get();
            let Err(why) = self.serve(node).await else { return true };
            // No node promises to start on a full disk.
            failures += usize::from(!was_disk_full && !node.is_disk_full.get());
            if failures == STARTS_MAX {
                self.record_crash(index, format!("did not start again: {why}"));
                node.site.kill();
                return false;
            }
            sleep(Duration::from_secs(1)).await;
        }
    }

    /// Starts the process, and waits until it answers.
    async fn serve(&self, node: &Node) -> Result<(), String> {
        node.site.start()?;
        self.until_serving(node).await
    }

    pub(super) async fn until_serving(&self, node: &Node) -> Result<(), String> {
        let is_over =
            || -> Look<'_> { Box::pin(async move { node.site.health().await != Ok(None) }) };
        if !self.patiently(PROCESS_TIME_MAX, &is_over).await {
            let name = &node.site.name;
            let seconds = PROCESS_TIME_MAX.as_secs();
            return Err(format!("{name} does not answer after {seconds} s"));
        }
        node.site.health().await?;
        node.should_run.set(true);
        Ok(())
    }
}

/// The folder itself stays, because it may be a link to a small disk.
fn wipe(node: &Node) -> io::Result<()> {
    for entry in std::fs::read_dir(node.site.file("data"))? {
        let entry = entry?;
        if entry.file_type()?.is_dir() {
            std::fs::remove_dir_all(entry.path())?;
        } else {
            std::fs::remove_file(entry.path())?;
        }
    }
    Ok(())
}
