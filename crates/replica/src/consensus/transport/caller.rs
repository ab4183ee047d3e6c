//! The metadata of every peer call: who calls whom, and what the caller knows of the receiver.

use std::str::FromStr;

use prost::Message;
use quorate_types::{BootId, ClusterId, Incarnation, Index, NodeId};
use tonic::metadata::{MetadataMap, MetadataValue};
use tonic::{Request, Status};

use super::wire;

const CLUSTER: &str = "quorate-cluster";
const FROM: &str = "quorate-from";
const TO: &str = "quorate-to";
const BOOT: &str = "quorate-boot";
const INCARNATION: &str = "quorate-incarnation";
const STORED: &str = "quorate-stored";
const START_MARK: &str = "quorate-start-mark-bin";

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Caller {
    pub(crate) cluster: ClusterId,
    pub(crate) from: NodeId,
    pub(crate) to: NodeId,
    /// Identifies the sender's process.
    pub(crate) boot: BootId,
    /// Identifies the sender's data directory.
    pub(crate) incarnation: Incarnation,
}

impl Caller {
    pub(crate) fn write(&self, metadata: &mut MetadataMap) {
        let mut put = |name: &'static str, value: String| {
            // The conversion cannot fail, because the values contain only digits.
            if let Ok(value) = MetadataValue::try_from(value) {
                metadata.insert(name, value);
            }
        };
        put(CLUSTER, self.cluster.to_string());
        put(FROM, self.from.to_string());
        put(TO, self.to.to_string());
        put(BOOT, self.boot.to_string());
        put(INCARNATION, self.incarnation.to_string());
    }

    /// A request from this caller to the node `to`.
    pub(crate) fn request<T>(self, to: NodeId, message: T) -> Request<T> {
        let mut request = Request::new(message);
        Self { to, ..self }.write(request.metadata_mut());
        request
    }

    pub(crate) fn read(metadata: &MetadataMap) -> Result<Self, Status> {
        Ok(Self {
            cluster: field(metadata, CLUSTER)?,
            from: NodeId(field(metadata, FROM)?),
            to: NodeId(field(metadata, TO)?),
            boot: field(metadata, BOOT)?,
            incarnation: field(metadata, INCARNATION)?,
        })
    }
}

/// Adds the receiver's stored index: the last committed entry that, to the caller's knowledge, the receiver
/// has synced to disk.
pub(crate) fn write_stored_index(index: Index, metadata: &mut MetadataMap) {
    metadata.insert(STORED, index.0.into());
}

/// Reads the receiver's stored index. A call without one counts as 0.
pub(crate) fn read_stored_index(metadata: &MetadataMap) -> Index {
    Index(optional_field(metadata, STORED).unwrap_or(0))
}

/// Adds the last committed entry that the caller had when it started.
pub(crate) fn write_start_mark(mark: wire::LogMark, metadata: &mut MetadataMap) {
    metadata.insert_bin(START_MARK, MetadataValue::from_bytes(&mark.encode_to_vec()));
}

pub(crate) fn read_start_mark(metadata: &MetadataMap) -> Option<wire::LogMark> {
    wire::LogMark::decode(metadata.get_bin(START_MARK)?.to_bytes().ok()?).ok()
}

fn optional_field<T: FromStr>(metadata: &MetadataMap, name: &'static str) -> Option<T> {
    metadata.get(name)?.to_str().ok()?.parse().ok()
}

fn field<T: FromStr>(metadata: &MetadataMap, name: &'static str) -> Result<T, Status> {
    optional_field(metadata, name)
        .ok_or_else(|| Status::invalid_argument(format!("the metadata {name} is missing or malformed")))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn caller() -> Caller {
        Caller {
            cluster: ClusterId(1),
            from: NodeId(2),
            to: NodeId(3),
            boot: BootId(4),
            incarnation: Incarnation(u128::MAX),
        }
    }

    #[test]
    fn metadata_round_trips() {
        let mut metadata = MetadataMap::new();
        caller().write(&mut metadata);
        assert_eq!(Caller::read(&metadata).expect("complete"), caller());
    }

    #[test]
    fn a_missing_or_malformed_field_is_named() {
        for name in [CLUSTER, FROM, TO, BOOT, INCARNATION] {
            let mut metadata = MetadataMap::new();
            caller().write(&mut metadata);
            metadata.insert(name, MetadataValue::from_static("-1"));
            let error = Caller::read(&metadata).expect_err("malformed");
            assert!(error.message().contains(name), "{error}");
            metadata.remove(name);
            assert!(Caller::read(&metadata).is_err(), "{name} is missing");
        }
    }
}
