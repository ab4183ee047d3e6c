//! The process's allocator: mimalloc, with ordinary pages for a small heap and huge pages for a large one.

mod huge_pages;
mod sparse_zeroing;

pub use huge_pages::start_with_small_pages;
pub(crate) use huge_pages::switch_to_huge_pages_when_large;
pub use sparse_zeroing::Allocator;
