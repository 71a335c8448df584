//! Checks of the clock and of the disk with the data directory.

use std::io::ErrorKind;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;

use outpost_node::system::clock::{now, utc};
use outpost_store::disk::{RESERVE_SHARE_MAX, held_bytes};

use super::Installation;
use crate::card;
use crate::finding::{Finding, duration, size};

/// The store writes this file at each start, and holds a lock on it.
pub const LOCK: &str = "LOCK";
/// Peers refuse stamps that are further ahead of their clock.
const CLOCK_TOLERANCE: Duration = Duration::from_mins(1);
/// tmpfs and ramfs in statfs(2).
const MEMORY_FILE_SYSTEMS: [u32; 2] = [0x0102_1994, 0x8584_58f6];

pub fn clock(installation: &Installation) -> Vec<Finding> {
    let time = utc(now().wall_ms);
    let remedy = "synchronise the clock: sudo timedatectl set-ntp true";
    let files =
        [installation.config.node.data_dir.join(LOCK)].into_iter().chain(std::env::current_exe());
    for file in files {
        if let Some(ahead) = written_ahead(&file).filter(|ahead| *ahead > CLOCK_TOLERANCE) {
            let message = format!(
                "{time} is {} before {} was written",
                duration(ahead.as_secs()),
                file.display()
            );
            return vec![Finding::warning("clock", message, remedy)];
        }
    }
    let ntp =
        Command::new("timedatectl").args(["show", "--value", "-p", "NTPSynchronized"]).output();
    vec![match ntp.as_ref().map(|ntp| ntp.stdout.trim_ascii()) {
        Ok(b"yes") => Finding::ok("clock", format!("{time}, synchronised")),
        Ok(b"no") => Finding::warning("clock", format!("{time}, not synchronised"), remedy),
        _ => {
            Finding::ok("clock", format!("{time}; synchronisation is unknown without timedatectl"))
        }
    }]
}

fn written_ahead(file: &Path) -> Option<Duration> {
    file.metadata()
        .ok()?
        .modified()
        .ok()?
        .duration_since(outpost_system::clock::machine_time())
        .ok()
}

pub fn disk(installation: &Installation) -> Vec<Finding> {
    let config = &installation.config;
    let elsewhere = "set node.data_dir to a folder on a disk";
    let folder = nearest_existing(&config.node.data_dir);
    let shown = config.node.data_dir.display();
    let Some(space) = rustix::fs::statvfs(&folder).ok().filter(|_| folder.is_dir()) else {
        return vec![Finding::error(
            "disk",
            format!("{} is not a usable folder", folder.display()),
            elsewhere,
        )];
    };
    let [free, total] = [space.f_bavail, space.f_blocks].map(|n| n.saturating_mul(space.f_frsize));
    let reserve = config.limits.disk_reserve_bytes.min(total / RESERVE_SHARE_MAX);
    let free = free.saturating_add(held_bytes(&config.node.data_dir));
    let state = format!("{shown}: {} of {} free", size(free), size(total));
    let mut findings = vec![if space.f_files > 0 && space.f_favail == 0 {
        Finding::error("disk", format!("{state}, but no inode"), "delete files on this disk")
    } else if free <= reserve {
        Finding::error(
            "disk",
            format!("{state}, below limits.disk_reserve_bytes"),
            "free disk space",
        )
    } else if free <= 2 * reserve {
        Finding::warning(
            "disk",
            format!("{state}, near limits.disk_reserve_bytes"),
            "free disk space",
        )
    } else {
        Finding::ok("disk", state)
    }];
    let kind = rustix::fs::statfs(&folder).map(|system| i128::from(system.f_type) as u32);
    if kind.is_ok_and(|kind| MEMORY_FILE_SYSTEMS.contains(&kind)) {
        let message = format!("{shown} is in memory: a reboot loses acknowledged messages");
        findings.push(Finding::warning("disk", message, elsewhere));
    }
    findings.extend(card::wear(config).map(|it| Finding::warning("disk", it, card::REMEDY)));
    findings
}

/// The path itself, or the folder in which the node will create it.
pub fn nearest_existing(path: &Path) -> PathBuf {
    path.ancestors().find(|path| path.exists()).unwrap_or(Path::new(".")).to_owned()
}

/// Whether the process named in the lock file has that file open. Trying the lock could fail a starting node.
/// `None` without the right to look.
pub fn is_locked(data_dir: &Path) -> Option<bool> {
    let look = || -> std::io::Result<bool> {
        let file = data_dir.join(LOCK);
        let pid: u32 =
            std::fs::read_to_string(&file)?.trim().parse().map_err(std::io::Error::other)?;
        let lock = file.metadata()?;
        let open = std::fs::read_dir(format!("/proc/{pid}/fd"))?;
        let mut open = open.filter_map(|entry| entry.ok()?.path().metadata().ok());
        Ok(open.any(|file| (file.dev(), file.ino()) == (lock.dev(), lock.ino())))
    };
    look().map_or_else(|why| (why.kind() == ErrorKind::NotFound).then_some(false), Some)
}
