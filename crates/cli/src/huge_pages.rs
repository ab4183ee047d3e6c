//! Uses Linux's transparent huge pages (2 MiB) for the parts of the heap that are in dense use.
//!
//! Huge pages speed up failover. The kernel frees a killed process's memory before it closes its sockets, so
//! peers notice the crash of a leader with 1 GB in 4 KiB pages up to half a second late
//! (docs/internals/failover.md). But the start of the heap is sparse, and huge pages would triple its memory.
//!
//! mimalloc asks for huge pages for its whole heap. So this module excludes only the heap's start, and later
//! includes each region of it that has filled up.

#![allow(
    unsafe_code,
    reason = "mimalloc's options, `madvise` and `mincore` have only C interfaces"
)]

use std::ffi::{c_int, c_long};
use std::sync::OnceLock;
use std::time::Duration;
use std::{fs, ptr, thread};

const HUGE_PAGE_BYTES: usize = 2 << 20;
/// The length of the heap's start. An empty replica's allocations are spread over about 200 MiB.
const HEAP_START_BYTES: usize = 256 << 20;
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
    // Returning less than a huge page to the kernel would split that page for good.
    // Safety: this sets one integer in the allocator's option table; any thread may do so at any time.
    unsafe { libmimalloc_sys::mi_option_set(MINIMAL_PURGE_SIZE, (HUGE_PAGE_BYTES / 1024) as c_long) };
    if cfg!(target_os = "linux") {
        // The process's first allocations are at the heap's start.
        let first_allocation = std::hint::black_box(Box::new(0_u8));
        let start = ptr::from_ref(&*first_allocation).addr() / HUGE_PAGE_BYTES * HUGE_PAGE_BYTES;
        advise(
            *HEAP_START.get_or_init(|| start),
            HEAP_START_BYTES,
            MADV_NOHUGEPAGE,
        );
    }
}

/// Starts a thread that moves each region of the heap's start into a huge page once half of it is in use.
pub(crate) fn promote_dense_regions() {
    // `MADV_COLLAPSE` would override an administrator who has turned huge pages off.
    let setting = fs::read_to_string("/sys/kernel/mm/transparent_hugepage/enabled");
    let is_enabled = setting.is_ok_and(|setting| !setting.contains("[never]"));
    let Some(&start) = HEAP_START.get().filter(|_| is_enabled) else {
        return;
    };
    let promote = move || {
        let mut sparse: Vec<usize> = (start..start + HEAP_START_BYTES)
            .step_by(HUGE_PAGE_BYTES)
            .collect();
        while !sparse.is_empty() {
            thread::sleep(CHECK_INTERVAL);
            let resident = resident_pages(start);
            let pages_per_region = resident.len() / (HEAP_START_BYTES / HUGE_PAGE_BYTES);
            let is_dense = |region: &mut usize| {
                let first = (*region - start) / HUGE_PAGE_BYTES * pages_per_region;
                let pages = &resident[first..first + pages_per_region];
                2 * pages.iter().filter(|page| *page & 1 == 1).count() >= pages_per_region
            };
            for region in sparse.extract_if(.., is_dense) {
                advise(region, HUGE_PAGE_BYTES, MADV_HUGEPAGE);
                // Before Linux 6.1 this fails, and the kernel converts the region in the background instead.
                advise(region, HUGE_PAGE_BYTES, MADV_COLLAPSE);
            }
        }
    };
    let thread = thread::Builder::new().name("huge-pages".to_owned());
    if let Err(error) = thread.spawn(promote) {
        tracing::warn!(%error, "cannot enable huge pages; failover after a crash may be slower");
    }
}

/// One byte for each page of the heap's start, whose lowest bit is set if the page is resident. After an error,
/// the remaining pages count as not resident.
fn resident_pages(start: usize) -> Vec<u8> {
    // Safety: `mincore` writes one byte for each page of the range, and `pages` has that many.
    unsafe {
        let mut pages = vec![0_u8; HEAP_START_BYTES / libc::sysconf(libc::_SC_PAGESIZE) as usize];
        let address = ptr::without_provenance_mut(start);
        libc::mincore(address, HEAP_START_BYTES, pages.as_mut_ptr().cast());
        pages
    }
}

/// Errors are ignored: the memory works with either page size.
fn advise(start: usize, bytes: usize, advice: c_int) {
    // Safety: these kinds of advice change only the size of the pages, not their contents or validity.
    unsafe { libc::madvise(ptr::without_provenance_mut(start), bytes, advice) };
}
