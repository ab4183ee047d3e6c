//! The `quorate` binary. The commands are in the library of this crate.

mod allocator;

use std::process::ExitCode;

fn main() -> ExitCode {
    allocator::use_huge_pages();
    quorate_cli::main()
}
