//! Makes the allocator use transparent huge pages (2 MiB) where the kernel offers them.
//!
//! This speeds up failover. The kernel frees a killed process's memory before it closes its sockets, so peers
//! notice the crash of a leader with 1 GB in 4 KiB pages up to half a second late
//! (docs/internals/failover.md). Most kernels grant transparent huge pages on `madvise`; reserved ones
//! (hugetlbfs) would need an administrator.

#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

/// Free memory is returned to the kernel in units of this many KiB. A smaller unit would split a huge page,
/// and later allocations there would use 4 KiB pages.
const HUGE_PAGE_KIB: std::ffi::c_long = 2_048;
/// The value of `mi_option_minimal_purge_size` in mimalloc 3.3. The bindings have no constant for it.
const MINIMAL_PURGE_SIZE: libmimalloc_sys::mi_option_t = 44;
const _: () = assert!(
    libmimalloc_sys::_mi_option_last == 47,
    "mimalloc has changed: look up the number of mi_option_minimal_purge_size in its mimalloc.h"
);

/// Enables huge pages for all memory that is reserved from now on. Call this first.
#[allow(
    unsafe_code,
    reason = "the allocator's options can be set through its C interface only"
)]
pub(crate) fn use_huge_pages() {
    // Safety: each call sets one integer in the allocator's option table; any thread may do so at any time.
    unsafe {
        libmimalloc_sys::mi_option_set_enabled(libmimalloc_sys::mi_option_large_os_pages, true);
        libmimalloc_sys::mi_option_set(MINIMAL_PURGE_SIZE, HUGE_PAGE_KIB);
    }
}
