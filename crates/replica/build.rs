//! Compiles the peer protocol in pure Rust (protox). It is kept apart from `quorate-api`, so that no
//! message of the public API can be stored in the Raft log by accident.

use std::error::Error;
use std::path::PathBuf;

fn main() -> Result<(), Box<dyn Error>> {
    // `proto` is a symlink into the repository's root. `cargo package` replaces it with the files.
    let protos = PathBuf::from("proto");
    println!(
        "cargo::rerun-if-changed={}",
        protos.join("quorate/peer").display()
    );
    let descriptors = protox::compile(["quorate/peer/v1/peer.proto"], [&protos])?;
    tonic_prost_build::configure()
        .bytes(".")
        .compile_fds(descriptors)?;
    Ok(())
}
