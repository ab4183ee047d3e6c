//! The `quorate` binary. The commands are in the library of this crate.

use std::process::ExitCode;

quorate::use_allocator!();

fn main() -> ExitCode {
    quorate_cli::main()
}
