//! Uses Linux's transparent huge pages (2 MiB) for a large heap, and ordinary pages for a small one.
//!
//! Huge pages speed up failover. The kernel frees a killed process's memory before it closes its sockets, so
//! peers notice the crash of a leader with 1 GB in 4 KiB pages up to half a second late
//! (docs/internals/failover.md). A small heap is used sparsely, and huge pages would multiply its size.
//!
//! mimalloc asks for huge pages for its whole heap, and fills the heap from its start. So only that start is
//! excluded, and a heap that grows quickly gets huge pages even before the switch.

#![allow(
    unsafe_code,
    reason = "mimalloc's options and `madvise` have only C interfaces"
)]

use std::ffi::{c_int, c_long};
use std::sync::OnceLock;
use std::time::Duration;
use std::{fs, ptr, thread};

const HUGE_PAGE_BYTES: usize = 2 << 20;
/// The length of the heap's start. An empty replica's allocations are spread over about 200 MiB.
const HEAP_START_BYTES: usize = 256 << 20;
/// A heap with more resident memory than this is large.
const SMALL_HEAP_KIB_MAX: u64 = 80 << 10;
const CHECK_INTERVAL: Duration = Duration::from_secs(1);

/// Linux's `madvise` values. The libc crate lacks some of them on other targets.
const MADV_HUGEPAGE: c_int = 14;
const MADV_NOHUGEPAGE: c_int = 15;
const MADV_COLLAPSE: c_int = 25;

/// The value of `mi_option_minimal_purge_size` in mimalloc 3.3. The bindings have no constant for it.
const MINIMAL_PURGE_SIZE: libmimalloc_sys::mi_option_t = 44;
const _: () = assert!(
    libmimalloc_sys::_mi_option_last == 47,
    "mimalloc has changed: look up the number of mi_option_minimal_purge_size in its mimalloc.h"
);

/// The address of the heap's start. It is set only on Linux.
static HEAP_START: OnceLock<usize> = OnceLock::new();

/// Excludes the heap's start from huge pages. Call this first.
pub fn start_with_small_pages() {
    if cfg!(target_os = "linux") {
        // The process's first allocations are at the heap's start.
        let first_allocation = std::hint::black_box(Box::new(0_u8));
        let start = ptr::from_ref(&*first_allocation).addr() / HUGE_PAGE_BYTES * HUGE_PAGE_BYTES;
        advise(*HEAP_START.get_or_init(|| start), MADV_NOHUGEPAGE);
    }
}

/// Starts a thread that waits until the heap is large, and then moves the heap's start into huge pages.
pub(crate) fn switch_when_heap_is_large() {
    let Some(&start) = HEAP_START.get() else {
        return;
    };
    let wait_and_switch = move || {
        while resident_heap_kib().is_some_and(|kib| kib <= SMALL_HEAP_KIB_MAX) {
            thread::sleep(CHECK_INTERVAL);
        }
        switch(start);
    };
    let thread = thread::Builder::new().name("huge-pages".to_owned());
    if let Err(error) = thread.spawn(wait_and_switch) {
        tracing::warn!(%error, "cannot enable huge pages; failover after a crash may be slower");
    }
}

fn switch(start: usize) {
    // Returning less than a huge page to the kernel would split that page for good.
    // Safety: this sets one integer in the allocator's option table; any thread may do so at any time.
    unsafe { libmimalloc_sys::mi_option_set(MINIMAL_PURGE_SIZE, (HUGE_PAGE_BYTES / 1024) as c_long) };
    advise(start, MADV_HUGEPAGE);
    // `MADV_COLLAPSE` would override the administrator's setting. Before Linux 6.1 it fails, and the kernel
    // converts the existing pages in the background instead.
    let setting = fs::read_to_string("/sys/kernel/mm/transparent_hugepage/enabled");
    if setting.is_ok_and(|setting| !setting.contains("[never]")) {
        advise(start, MADV_COLLAPSE);
    }
}

fn resident_heap_kib() -> Option<u64> {
    let status = fs::read_to_string("/proc/self/status").ok()?;
    let line = status.lines().find_map(|line| line.strip_prefix("RssAnon:"))?;
    line.split_whitespace().next()?.parse().ok()
}

/// Errors are ignored: the memory works with either page size.
fn advise(start: usize, advice: c_int) {
    // Safety: these kinds of advice change only the size of the pages, not their contents or validity.
    unsafe { libc::madvise(ptr::without_provenance_mut(start), HEAP_START_BYTES, advice) };
}
