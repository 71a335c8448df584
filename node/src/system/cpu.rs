//! The CPU time of threads and of the process, and the cores that the process may use.

use std::fs;
use std::path::Path;

use super::groups;

/// The CPU time of the calling thread, microseconds.
pub fn thread_us() -> u64 {
    microseconds(libc::CLOCK_THREAD_CPUTIME_ID)
}

/// The CPU time of all threads, microseconds.
pub fn process_us() -> u64 {
    microseconds(libc::CLOCK_PROCESS_CPUTIME_ID)
}

/// The time in which the calling thread was ready and had no core, microseconds. 0 where the kernel does not count it.
pub fn thread_waited_us() -> u64 {
    let text = fs::read_to_string("/proc/thread-self/schedstat").unwrap_or_default();
    text.split(' ').nth(1).and_then(|ns| ns.parse::<u64>().ok()).unwrap_or(0) / 1_000
}

/// The cores of the process, or the smallest quota of its control groups if that is less. Both can change at any time.
pub fn capacity() -> f64 {
    let cores = affinity().max(1) as f64;
    let quotas = groups::folders(&groups::own(), "cpu").into_iter();
    quotas.filter_map(|(folder, _)| quota(Path::new(&folder))).fold(cores, f64::min)
}

/// Counters of the cores that the calling thread may use.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct CoreTicks {
    all: u64,
    idle: u64,
}

impl CoreTicks {
    /// Zeros where the system has no `/proc/stat`.
    pub fn now() -> Self {
        Self::parse(&fs::read_to_string("/proc/stat").unwrap_or_default(), own_cores())
    }

    /// The share of the time since `before` in which the cores were busy. 0 when the counters have not moved on.
    pub fn busy_since(self, before: Self) -> f64 {
        let all = self.all.saturating_sub(before.all);
        all.saturating_sub(self.idle.saturating_sub(before.idle)) as f64 / all.max(1) as f64
    }

    /// A line such as `cpu3` has the ticks of user, nice, system, idle, iowait, irq, softirq and steal (`proc_stat(5)`).
    fn parse(stat: &str, is_own: impl Fn(usize) -> bool) -> Self {
        let mut sum = Self::default();
        for (core, ticks) in stat.lines().filter_map(|it| it.strip_prefix("cpu")?.split_once(' ')) {
            if core.parse().is_ok_and(&is_own) {
                let ticks = ticks.split(' ').take(8).map(|it| it.parse().unwrap_or(0_u64));
                sum.all += ticks.clone().sum::<u64>();
                sum.idle += ticks.skip(3).take(2).sum::<u64>();
            }
        }
        sum
    }
}

#[cfg(target_os = "linux")]
fn own_cores() -> impl Fn(usize) -> bool {
    use rustix::thread::{CpuSet, sched_getaffinity};
    let cores = sched_getaffinity(None).ok();
    move |core| core < CpuSet::MAX_CPU && cores.is_some_and(|cores| cores.is_set(core))
}

#[cfg(not(target_os = "linux"))]
fn own_cores() -> impl Fn(usize) -> bool {
    |_| true
}

/// `available_parallelism` would round a quota of 1.5 cores down.
#[cfg(target_os = "linux")]
fn affinity() -> usize {
    rustix::thread::sched_getaffinity(None).map_or(1, |cores| cores.count() as usize)
}

#[cfg(not(target_os = "linux"))]
fn affinity() -> usize {
    std::thread::available_parallelism().map_or(1, usize::from)
}

/// Without a quota, version 2 has `max` and version 1 has `-1`.
fn quota(group: &Path) -> Option<f64> {
    let read = |name| fs::read_to_string(group.join(name)).ok();
    let text = read("cpu.max")
        .or_else(|| Some(read("cpu.cfs_quota_us")? + " " + &read("cpu.cfs_period_us")?))?;
    let mut numbers =
        text.split_whitespace().map(|word| word.parse().ok().filter(|us: &u64| *us > 0));
    Some(numbers.next()?? as f64 / numbers.next()?? as f64)
}

/// rustix would look for the kernel's vDSO, which valgrind has unmapped, and the node would crash there.
#[allow(unsafe_code, reason = "the C library has no safe form")]
fn microseconds(clock: libc::clockid_t) -> u64 {
    // SAFETY: a timespec is integers, for which zeros are valid, and the call writes only to that timespec.
    let time = unsafe {
        let mut time: libc::timespec = std::mem::zeroed();
        libc::clock_gettime(clock, &raw mut time);
        time
    };
    time.tv_sec as u64 * 1_000_000 + time.tv_nsec as u64 / 1_000
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_own_cores_count_as_busy() {
        let ticks = |stat| CoreTicks::parse(stat, |core| core == 1);
        let before =
            ticks("cpu  9 0 0 9 0 0 0 0\ncpu0 0 0 0 0 0 0 0 0\ncpu1 10 0 0 10 0 0 0 0 0 0");
        let after = ticks("cpu0 0 0 0 100 0 0 0 0\ncpu1 60 5 15 30 5 0 5 0 40 0\nintr 1 2 3");
        assert!((after.busy_since(before) - 0.75).abs() < 1e-9, "{after:?}");
        assert!(ticks("").busy_since(before).abs() < 1e-9);
    }

    #[test]
    fn quotas_of_both_versions_are_read() {
        let group = tempfile::tempdir().expect("a folder");
        let with = |name: &str, text: &str| {
            fs::write(group.path().join(name), text).expect("written");
            quota(group.path())
        };
        assert_eq!(with("cpu.cfs_period_us", "100000\n"), None);
        assert_eq!(with("cpu.cfs_quota_us", "-1\n"), None);
        assert_eq!(with("cpu.cfs_quota_us", "50000\n"), Some(0.5));
        assert_eq!(with("cpu.max", "max 100000\n"), None);
        assert_eq!(with("cpu.max", "150000 100000\n"), Some(1.5));
    }
}
