//! Keeps large zeroed allocations out of resident memory until they are written.
//!
//! sled allocates 27 MiB of zeroed tables and uses almost none of them. mimalloc writes those zeros, which
//! would make up two thirds of an empty replica's heap.

#![allow(unsafe_code, reason = "an allocator's interface is unsafe")]

use std::alloc::{GlobalAlloc, Layout};

use mimalloc::MiMalloc;

use super::huge_pages::uses_small_pages;

/// The size of sled's smallest table.
const LARGE_BYTES: usize = 512 << 10;

/// mimalloc, which returns the pages of a large zeroed allocation to the kernel.
pub struct Allocator;

// Safety: every method forwards to mimalloc. `alloc_zeroed` also discards pages that lie wholly inside the new
// block. The heap is private anonymous memory, so those pages read as zeros afterwards too.
unsafe impl GlobalAlloc for Allocator {
    #[inline]
    unsafe fn alloc(&self, layout: Layout) -> *mut u8 {
        unsafe { MiMalloc.alloc(layout) }
    }

    #[inline]
    unsafe fn dealloc(&self, block: *mut u8, layout: Layout) {
        unsafe { MiMalloc.dealloc(block, layout) }
    }

    #[inline]
    unsafe fn realloc(&self, block: *mut u8, layout: Layout, new_size: usize) -> *mut u8 {
        unsafe { MiMalloc.realloc(block, layout, new_size) }
    }

    unsafe fn alloc_zeroed(&self, layout: Layout) -> *mut u8 {
        let block = unsafe { MiMalloc.alloc_zeroed(layout) };
        // In a large heap, discarding pages would split huge ones.
        if layout.size() >= LARGE_BYTES && !block.is_null() && uses_small_pages() {
            let page_bytes = unsafe { libc::sysconf(libc::_SC_PAGESIZE) } as usize;
            let skipped = block.addr().next_multiple_of(page_bytes) - block.addr();
            let length = (layout.size() - skipped) / page_bytes * page_bytes;
            unsafe { libc::madvise(block.add(skipped).cast(), length, libc::MADV_DONTNEED) };
        }
        block
    }
}
