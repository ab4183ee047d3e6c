//! The `quorate` binary. The commands are in the library of this crate.

use std::process::ExitCode;

use quorate_cli::allocator::{self, Allocator};

#[global_allocator]
static ALLOCATOR: Allocator = Allocator;

fn main() -> ExitCode {
    allocator::start_with_small_pages();
    quorate_cli::main()
}
