//! The clocks of one machine: a page of memory that the lab shares with `c/clock.c` in the machine's process.

use std::fs::File;
use std::io;
use std::os::fd::AsRawFd as _;
use std::path::Path;
use std::ptr::{self, NonNull};
use std::sync::atomic::{AtomicI64, Ordering::SeqCst};

use outpost_twin_core::time::Ms;

/// Threads of one process that can wait for a time. `c/clock.c` has the same number, and aborts beyond it.
const WAITS_MAX: usize = 128;
const NS_IN_MS: i64 = 1_000_000;

/// The library that gives a process these clocks.
pub const LIBRARY: &str = concat!(env!("OUT_DIR"), "/clock.so");

#[derive(Debug)]
pub struct Clock(NonNull<Page>);

#[repr(C)]
struct Page {
    uptime_ns: AtomicI64,
    date_of_boot_ns: AtomicI64,
    waits: [Wait; WAITS_MAX],
}

#[repr(C)]
struct Wait {
    thread: AtomicI64,
    /// 0 in a free entry.
    deadline_ns: AtomicI64,
}

impl Clock {
    #[expect(unsafe_code, reason = "std cannot map a file")]
    pub fn create(path: &Path) -> io::Result<Self> {
        let file = File::options().read(true).write(true).create_new(true).open(path)?;
        file.set_len(size_of::<Page>() as u64)?;
        let access = libc::PROT_READ | libc::PROT_WRITE;
        let size = size_of::<Page>();
        // SAFETY: the system chooses a free address, and the file has this size.
        let page = unsafe {
            libc::mmap(ptr::null_mut(), size, access, libc::MAP_SHARED, file.as_raw_fd(), 0)
        };
        let page = NonNull::new(page.cast()).filter(|_| page != libc::MAP_FAILED);
        page.map(Self).ok_or_else(io::Error::last_os_error)
    }

    /// Call it while no process runs.
    pub fn boot(&self, uptime: Ms) {
        self.page().uptime_ns.store(uptime * NS_IN_MS, SeqCst);
    }

    /// Frees the entries of a process that has ended.
    pub fn forget_waits(&self) {
        for wait in &self.page().waits {
            wait.deadline_ns.store(0, SeqCst);
            wait.thread.store(0, SeqCst);
        }
    }

    /// The process moves the clock a little with each reading, so the clock may be ahead already.
    pub fn advance_to(&self, uptime: Ms) {
        self.page().uptime_ns.fetch_max(uptime * NS_IN_MS, SeqCst);
    }

    pub fn set_date_of_boot(&self, date: i64) {
        self.page().date_of_boot_ns.store(date * NS_IN_MS, SeqCst);
    }

    /// The threads that still wait for a time that has come.
    pub fn due_threads(&self) -> impl Iterator<Item = i64> {
        let past = 1..=self.page().uptime_ns.load(SeqCst);
        let is_due = move |wait: &&Wait| past.contains(&wait.deadline_ns.load(SeqCst));
        self.page().waits.iter().filter(is_due).map(|wait| wait.thread.load(SeqCst))
    }

    #[expect(unsafe_code, reason = "the page is mapped")]
    fn page(&self) -> &Page {
        // SAFETY: the page stays mapped until the drop, and holds only atomic integers.
        unsafe { self.0.as_ref() }
    }
}

impl Drop for Clock {
    #[expect(unsafe_code, reason = "std cannot map a file")]
    fn drop(&mut self) {
        // SAFETY: `create` has mapped this range, and no reference into it is left.
        unsafe { libc::munmap(self.0.as_ptr().cast(), size_of::<Page>()) };
    }
}
