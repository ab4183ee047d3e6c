//! The `quorate` binary. The commands are in the library of this crate.

use std::process::ExitCode;

#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

fn main() -> ExitCode {
    quorate_cli::huge_pages::start_with_small_pages();
    quorate_cli::main()
}
