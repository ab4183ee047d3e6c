//! The allocator of `quorate serve`, which [`use_allocator!`](crate::use_allocator) gives to other programs.

#![allow(
    unsafe_code,
    reason = "an allocator and mimalloc's options have no safe interface"
)]

use std::alloc::{GlobalAlloc, Layout};
use std::cell::Cell;
use std::ffi::c_long;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, Once};
use std::thread;
use std::time::Duration;

use libmimalloc_sys::{mi_collect, mi_option_arena_purge_min_size, mi_option_set};
use mimalloc::MiMalloc;
use quorate_host::{ResidentMemory, memory_limit_bytes};
use quorate_replica::ProcessMemory;

use crate::huge_pages::{self, HUGE_PAGE_BYTES};

const MAINTAIN_EVERY: Duration = Duration::from_secs(1);
/// The smallest range that mimalloc can return to the kernel.
const SLICE_BYTES: usize = 64 << 10;

static IS_IN_USE: AtomicBool = AtomicBool::new(false);
static RELEASES: AtomicU64 = AtomicU64::new(0);

/// Makes the allocator of `quorate serve` the program's global allocator: mimalloc, with huge pages.
///
/// The kernel frees a killed process's memory before it closes its sockets. Without huge pages, peers and
/// clients therefore notice the crash of a large process up to half a second later for each gigabyte.
///
/// ```
/// quorate::use_allocator!();
///
/// # fn main() {}
/// ```
#[macro_export]
macro_rules! use_allocator {
    () => {
        #[global_allocator]
        static QUORATE_ALLOCATOR: $crate::unstable::Allocator = $crate::unstable::Allocator;
    };
}

/// mimalloc, configured at the first allocation.
#[derive(Debug)]
pub struct Allocator;

// Safety: every call goes to mimalloc unchanged, and `configure` neither allocates nor unwinds.
unsafe impl GlobalAlloc for Allocator {
    #[inline]
    unsafe fn alloc(&self, layout: Layout) -> *mut u8 {
        // Safety: the caller's contract is mimalloc's.
        let allocated = unsafe { MiMalloc.alloc(layout) };
        if !IS_IN_USE.load(Ordering::Relaxed) {
            configure(allocated.addr());
        }
        allocated
    }

    #[inline]
    unsafe fn alloc_zeroed(&self, layout: Layout) -> *mut u8 {
        // Safety: as in `alloc`.
        unsafe { MiMalloc.alloc_zeroed(layout) }
    }

    #[inline]
    unsafe fn realloc(&self, old: *mut u8, layout: Layout, size: usize) -> *mut u8 {
        // Safety: as in `alloc`.
        unsafe { MiMalloc.realloc(old, layout, size) }
    }

    #[inline]
    unsafe fn dealloc(&self, old: *mut u8, layout: Layout) {
        // Safety: as in `alloc`.
        unsafe { MiMalloc.dealloc(old, layout) }
    }
}

#[cold]
fn configure(first_allocation: usize) {
    if !IS_IN_USE.swap(true, Ordering::Relaxed) {
        // Returning less than a huge page to the kernel would split that page.
        set_purge_size(HUGE_PAGE_BYTES);
        huge_pages::start_with_small_pages(first_allocation);
    }
}

fn set_purge_size(bytes: usize) {
    // Safety: this sets one integer in the allocator's option table; any thread may do so at any time.
    unsafe { mi_option_set(mi_option_arena_purge_min_size, (bytes / 1024) as c_long) };
}

/// Returns free memory to the kernel: all of it if `force`, and otherwise what has been free for a second.
fn collect(force: bool) {
    // mimalloc ignores the call on a thread that has never allocated.
    drop(std::hint::black_box(Box::new(0_u8)));
    // Safety: any thread may call this at any time.
    unsafe { mi_collect(force) };
}

/// Gives up this thread's empty pages once after each release, for the next one. No other thread can do that.
pub(crate) fn collect_after_release() {
    thread_local!(static SEEN: Cell<u64> = const { Cell::new(0) });
    let releases = RELEASES.load(Ordering::Relaxed);
    if SEEN.replace(releases) != releases {
        collect(false);
    }
}

/// The memory of this process. The first call starts the thread that maintains our allocator's heap.
pub(crate) fn process_memory() -> Arc<dyn ProcessMemory> {
    static STARTED: Once = Once::new();
    let maintain = || {
        huge_pages::track_heap_start();
        loop {
            thread::sleep(MAINTAIN_EVERY);
            // By itself, mimalloc returns memory only while the process is busy.
            collect(false);
            huge_pages::promote_dense_regions();
        }
    };
    if IS_IN_USE.load(Ordering::Relaxed) {
        STARTED.call_once(|| {
            huge_pages::refuse_other_sizes();
            if let Err(error) = thread::Builder::new()
                .name("huge-pages".to_owned())
                .spawn(maintain)
            {
                tracing::warn!(%error, "cannot enable huge pages; failover after a crash may be slower");
            }
        });
    }
    Arc::new(ThisProcess(ResidentMemory::open()))
}

struct ThisProcess(ResidentMemory);

impl ProcessMemory for ThisProcess {
    fn limit_bytes(&self) -> u64 {
        memory_limit_bytes()
    }

    fn resident_bytes(&self) -> u64 {
        self.0.bytes().unwrap_or(0)
    }

    fn release(&self) {
        if IS_IN_USE.load(Ordering::Relaxed) {
            set_purge_size(SLICE_BYTES);
            collect(true);
            set_purge_size(HUGE_PAGE_BYTES);
            RELEASES.fetch_add(1, Ordering::Relaxed);
            huge_pages::demote_sparse_regions();
        } else {
            #[cfg(all(target_os = "linux", target_env = "gnu"))]
            // Safety: any thread may call this at any time.
            unsafe {
                libc::malloc_trim(0);
            }
        }
    }
}
