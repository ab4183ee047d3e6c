//! Uses Linux's transparent huge pages (2 MiB) for the parts of the heap that are in dense use.
//!
//! Huge pages speed up failover. The kernel frees a killed process's memory before it closes its sockets, so
//! peers notice the crash of a leader with 1 GB in 4 KiB pages up to half a second late
//! (docs/internals/failover.md). But the start of the heap is sparse, and huge pages would triple its memory.
//!
//! mimalloc asks for huge pages for its whole heap. So this module excludes the heap's start, and each region of
//! which a part was returned to the kernel. It includes a region again once that has filled up.

#![allow(unsafe_code, reason = "`madvise` and `mincore` have only C interfaces")]

use std::collections::BTreeMap;
use std::ffi::c_int;
use std::ops::Range;
use std::sync::OnceLock;
use std::{fs, io, ptr};

use parking_lot::{Mutex, MutexGuard};

pub(crate) const HUGE_PAGE_BYTES: usize = 2 << 20;
/// The length of the heap's start, within mimalloc's first arena of 1 GiB. Each thread reserves 4 MiB for each size of
/// large block, so the few temporary buffers of a busy replica are spread over hundreds of MiB.
const HEAP_START_BYTES: usize = 960 << 20;
/// The same before Linux 6.1, which takes minutes to convert so much. An empty replica is spread over about 200 MiB.
const SHORT_HEAP_START_BYTES: usize = 256 << 20;
/// A region gets a huge page once this much of it is resident.
const DENSE_PERCENT: usize = 85;
/// Each excluded region can add two mappings, of which Linux allows 65,530 by default.
const EXCLUDED_MAX: usize = 8_192;

/// Linux's `madvise` values. The libc crate lacks some of them on other targets.
const MADV_HUGEPAGE: c_int = 14;
const MADV_NOHUGEPAGE: c_int = 15;
const MADV_COLLAPSE: c_int = 25;

/// The address of the heap's start. It is set only on Linux.
static HEAP_START: OnceLock<usize> = OnceLock::new();

/// The excluded regions by address, each with the resident percentage at which it is included.
fn excluded() -> MutexGuard<'static, BTreeMap<usize, usize>> {
    static EXCLUDED: Mutex<BTreeMap<usize, usize>> = Mutex::new(BTreeMap::new());
    EXCLUDED.lock()
}

/// Excludes the heap's start, where the process's first allocation is. Does not allocate.
pub(crate) fn start_with_small_pages(first_allocation: usize) {
    if cfg!(target_os = "linux") {
        let start = *HEAP_START.get_or_init(|| first_allocation / HUGE_PAGE_BYTES * HUGE_PAGE_BYTES);
        advise(start, heap_start_bytes(), MADV_NOHUGEPAGE);
    }
}

fn heap_start_bytes() -> usize {
    // Safety: the range is empty, so the call only shows whether the kernel knows this advice.
    let can_collapse = unsafe { libc::madvise(ptr::null_mut(), 0, MADV_COLLAPSE) } == 0;
    if can_collapse {
        HEAP_START_BYTES
    } else {
        SHORT_HEAP_START_BYTES
    }
}

/// `MADV_COLLAPSE` would override an administrator who has turned huge pages off.
fn are_enabled() -> bool {
    let setting = fs::read_to_string("/sys/kernel/mm/transparent_hugepage/enabled");
    setting.is_ok_and(|setting| !setting.contains("[never]")) && other_size().is_none()
}

/// The size of this kernel's huge pages, unless it is 2 MiB. On Arm with 64 KiB pages, it is 512 MiB.
fn other_size() -> Option<usize> {
    let size = fs::read_to_string("/sys/kernel/mm/transparent_hugepage/hpage_pmd_size").ok()?;
    size.trim().parse().ok().filter(|bytes| *bytes != HUGE_PAGE_BYTES)
}

/// Turns huge pages of any other size off, because one small allocation could then raise the memory alarm.
///
/// `madvise` would not cover the memory that mimalloc maps later. Child processes inherit the setting.
pub(crate) fn refuse_other_sizes() {
    let Some(bytes) = other_size() else { return };
    match disable_for_process() {
        Ok(()) => tracing::info!(
            bytes,
            "not using this kernel's huge pages, because they do not have 2 MiB"
        ),
        Err(error) => tracing::warn!(
            bytes,
            %error,
            "cannot turn huge pages off; memory may grow in steps of their size"
        ),
    }
}

fn disable_for_process() -> io::Result<()> {
    #[cfg(target_os = "linux")]
    {
        let (on, unused): (libc::c_ulong, libc::c_ulong) = (1, 0);
        // Safety: this sets a flag of the process, and takes no pointer.
        if unsafe { libc::prctl(libc::PR_SET_THP_DISABLE, on, unused, unused, unused) } != 0 {
            return Err(io::Error::last_os_error());
        }
    }
    Ok(())
}

/// Lets each region of the heap's start get a huge page once half of it is in use.
pub(crate) fn track_heap_start() {
    if let Some(&start) = HEAP_START.get().filter(|_| are_enabled()) {
        excluded().extend(regions(start..start + heap_start_bytes()).map(|region| (region, 50)));
    }
}

/// Moves each excluded region that has filled up into a huge page.
pub(crate) fn promote_dense_regions() {
    // Converting is slow, so it must not hold the lock that the memory monitor needs.
    let candidates = excluded().clone();
    for (region, percent) in candidates {
        if resident_percent(region) >= percent {
            excluded().remove(&region);
            advise(region, HUGE_PAGE_BYTES, MADV_HUGEPAGE);
            // Before Linux 6.1 this fails, and the kernel converts the region in the background instead.
            advise(region, HUGE_PAGE_BYTES, MADV_COLLAPSE);
        }
    }
}

/// Excludes the regions that are partly returned to the kernel, which would otherwise fill them again.
pub(crate) fn demote_sparse_regions() {
    if !are_enabled() {
        return;
    }
    let smaps = fs::read_to_string("/proc/self/smaps").unwrap_or_default();
    let mut excluded = excluded();
    for region in mappings_with_huge_pages(&smaps).flat_map(regions) {
        if excluded.len() < EXCLUDED_MAX && (1..DENSE_PERCENT).contains(&resident_percent(region)) {
            advise(region, HUGE_PAGE_BYTES, MADV_NOHUGEPAGE);
            excluded.insert(region, DENSE_PERCENT);
        }
    }
}

/// The mappings that have asked for huge pages.
fn mappings_with_huge_pages(smaps: &str) -> impl Iterator<Item = Range<usize>> {
    let mappings = smaps.lines().filter_map(|line| {
        let (start, end) = line.split_once(' ')?.0.split_once('-')?;
        Some(usize::from_str_radix(start, 16).ok()?..usize::from_str_radix(end, 16).ok()?)
    });
    let flags = smaps.lines().filter(|line| line.starts_with("VmFlags:"));
    mappings
        .zip(flags)
        .filter_map(|(mapping, flags)| flags.contains(" hg").then_some(mapping))
}

/// The addresses of the whole, aligned regions in a range.
fn regions(range: Range<usize>) -> impl Iterator<Item = usize> {
    (range.start.div_ceil(HUGE_PAGE_BYTES)..range.end / HUGE_PAGE_BYTES)
        .map(|number| number * HUGE_PAGE_BYTES)
}

/// Rounds up. After an error, the remaining pages count as not resident.
fn resident_percent(region: usize) -> usize {
    // Safety: `mincore` writes one byte for each page of the range, and `pages` has that many.
    let pages = unsafe {
        let mut pages = vec![0_u8; HUGE_PAGE_BYTES / libc::sysconf(libc::_SC_PAGESIZE) as usize];
        libc::mincore(
            ptr::without_provenance_mut(region),
            HUGE_PAGE_BYTES,
            pages.as_mut_ptr().cast(),
        );
        pages
    };
    (100 * pages.iter().filter(|page| *page & 1 == 1).count()).div_ceil(pages.len())
}

/// Errors are ignored: the memory works with either page size.
fn advise(start: usize, bytes: usize, advice: c_int) {
    // Safety: these kinds of advice change only the size of the pages, not their contents or validity.
    unsafe { libc::madvise(ptr::without_provenance_mut(start), bytes, advice) };
}
