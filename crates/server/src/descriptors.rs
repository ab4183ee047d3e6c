//! The descriptors of the public protos, from which the gateway and the call metrics are derived.

use std::sync::LazyLock;

use prost_reflect::{DescriptorPool, MethodDescriptor};
use quorate_api::DESCRIPTORS;

pub(crate) fn pool() -> &'static DescriptorPool {
    static POOL: LazyLock<DescriptorPool> =
        LazyLock::new(|| DescriptorPool::decode(DESCRIPTORS).expect("the compiled protos are valid"));
    &POOL
}

pub(crate) fn grpc_path(method: &MethodDescriptor) -> String {
    format!("/{}/{}", method.parent_service().full_name(), method.name())
}

/// Checks that `encoded` is a `FileDescriptorSet` with all its imports.
pub fn check_descriptors(encoded: &[u8]) -> Result<(), String> {
    DescriptorPool::decode(encoded)
        .map(drop)
        .map_err(|error| error.to_string())
}
