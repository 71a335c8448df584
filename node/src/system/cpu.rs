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
