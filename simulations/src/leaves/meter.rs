//! The memory and the CPU time of the present thread, which runs a whole world.
#![allow(unsafe_code, reason = "only an allocator sees all allocations")]

use std::alloc::{GlobalAlloc, Layout};
use std::cell::Cell;

use mimalloc::MiMalloc;
use rustix::time::{ClockId, clock_gettime};

struct Metered;

#[global_allocator]
static ALLOCATOR: Metered = Metered;

thread_local! {
    static LIVE: Cell<isize> = const { Cell::new(0) };
}

/// The bytes that `work` frees, beyond those that it allocates.
pub fn freed_by(work: impl FnOnce()) -> u64 {
    let before = LIVE.get();
    work();
    (before - LIVE.get()).max(0) as u64
}

pub fn cpu_ns() -> u64 {
    let time = clock_gettime(ClockId::ThreadCPUTime);
    time.tv_sec as u64 * 1_000_000_000 + time.tv_nsec as u64
}

// SAFETY: every call is passed on to mimalloc unchanged; the meter only counts.
unsafe impl GlobalAlloc for Metered {
    unsafe fn alloc(&self, layout: Layout) -> *mut u8 {
        LIVE.set(LIVE.get() + layout.size() as isize);
        // SAFETY: see above.
        unsafe { MiMalloc.alloc(layout) }
    }

    unsafe fn dealloc(&self, ptr: *mut u8, layout: Layout) {
        LIVE.set(LIVE.get() - layout.size() as isize);
        // SAFETY: see above.
        unsafe { MiMalloc.dealloc(ptr, layout) }
    }
}
