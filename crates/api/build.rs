//! Compiles the public protos in pure Rust (protox), so that no protoc is needed.

use std::error::Error;
use std::path::PathBuf;

use prost::Message;

#[path = "build/method_lists.rs"]
mod method_lists;
#[path = "build/request_shapes.rs"]
mod request_shapes;

const SERVICES: &[&str] = &[
    "activity",
    "client",
    "cluster",
    "data",
    "fenced_program",
    "fencing",
    "garbage",
    "id",
    "index",
    "leader_priority",
    "member",
    "path",
    "pool",
    "pool_health",
    "pool_policy",
    "query",
    "pool_routes",
    "role",
    "root",
    "session",
    "snapshot",
    "table",
    "timestamp",
    "watch",
    "work",
    "worker_health",
    "write",
];

fn main() -> Result<(), Box<dyn Error>> {
    // A symlink to the repository's `proto` directory. `cargo package` replaces it with the files.
    let protos = PathBuf::from("proto");
    println!("cargo::rerun-if-changed={}", protos.join("quorate/v1").display());
    println!("cargo::rerun-if-changed={}", protos.join("etcd").display());
    println!("cargo::rerun-if-changed={}", protos.join("google").display());

    let mut files: Vec<String> = SERVICES
        .iter()
        .map(|name| format!("quorate/v1/{name}.proto"))
        .collect();
    for name in ["rpc", "v3lock", "v3election"] {
        files.push(format!("etcd/{name}.proto"));
    }
    files.push("google/rpc/status.proto".to_owned());
    let descriptors = protox::compile(&files, [&protos])?;

    let out = PathBuf::from(std::env::var("OUT_DIR")?);
    std::fs::write(out.join("descriptors.bin"), descriptors.encode_to_vec())?;
    std::fs::write(
        out.join("method_lists.rs"),
        method_lists::generate(&descriptors.file)?,
    )?;
    std::fs::write(
        out.join("request_shapes.rs"),
        request_shapes::generate(&descriptors.file)?,
    )?;
    tonic_prost_build::configure()
        .btree_map(".")
        .codec_path("crate::SmallBufferCodec")
        // Keys and values pass from requests to the state, and from there to responses, without being copied.
        .bytes(".etcdserverpb")
        .bytes(".mvccpb")
        .bytes(".authpb")
        .bytes(".v3lockpb")
        .bytes(".v3electionpb")
        .compile_fds(descriptors)?;
    Ok(())
}
