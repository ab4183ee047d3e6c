//! Generates the gRPC code, without protoc.

fn main() -> Result<(), Box<dyn std::error::Error>> {
    println!("cargo::rerun-if-changed=scheduler.proto");
    let descriptors = protox::compile(["scheduler.proto"], ["."])?;
    Ok(tonic_prost_build::configure()
        .build_transport(false)
        .compile_fds(descriptors)?)
}
