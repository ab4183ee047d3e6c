//! Compiles the protobuf messages of the stored formats in pure Rust (protox), so that no protoc is needed.

use std::error::Error;
use std::path::PathBuf;

const FILES: &[&str] = &[
    "answer", "command", "data", "index", "pool", "query", "role", "row", "snapshot", "work",
];

fn main() -> Result<(), Box<dyn Error>> {
    // A symlink to the repository's `proto` directory. `cargo package` replaces it with the files.
    let protos = PathBuf::from("proto");
    println!(
        "cargo::rerun-if-changed={}",
        protos.join("quorate/format").display()
    );

    let files = FILES.iter().map(|name| format!("quorate/format/v1/{name}.proto"));
    let descriptors = protox::compile(files, [&protos])?;
    // Maps are ordered, because equal values must encode to equal bytes on every replica. `Bytes` lets rows
    // be shared instead of copied.
    prost_build::Config::new()
        .btree_map(["."])
        .bytes(["."])
        .compile_fds(descriptors)?;
    Ok(())
}
