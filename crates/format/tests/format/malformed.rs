//! Tests that decoding does not panic on random, truncated or bit-flipped bytes. It covers entries, results,
//! snapshot records, Raft's metadata, and the rows of the catalog and of sessions, but no other rows.

use std::collections::BTreeSet;

use proptest::prelude::*;
use quorate_format::envelope::{self, DecodeError};
use quorate_format::raft::{METADATA_BYTES_MAX, Membership, RaftMetadata, Vote};
use quorate_format::v1;
use quorate_types::{Member, NodeId, Position};

fn run_all_decoders(bytes: &[u8]) {
    let _ = envelope::decode::<v1::Entry>(bytes);
    let _ = envelope::decode::<v1::Answer>(bytes);
    let _ = envelope::decode::<v1::SnapshotRecord>(bytes);
    let _ = envelope::decode::<v1::IdRow>(bytes);
    let _ = envelope::decode::<v1::DatabaseRow>(bytes);
    let _ = envelope::decode::<v1::CollectionRow>(bytes);
    let _ = envelope::decode::<v1::PartitionRow>(bytes);
    let _ = envelope::decode::<v1::AliasRow>(bytes);
    let _ = envelope::decode::<v1::ChannelUseRow>(bytes);
    let _ = envelope::decode::<v1::LeaseRow>(bytes);
    let _ = envelope::decode::<v1::SessionRow>(bytes);
    let _ = Vote::decode(bytes);
    let _ = Position::decode(bytes);
    let _ = Membership::decode(bytes);
}

fn membership() -> Membership {
    let member = |node| Member {
        node: NodeId(node),
        peer_address: "host:2380".into(),
        ..Member::default()
    };
    Membership {
        configs: vec![(1..=3).map(NodeId).collect::<BTreeSet<_>>()],
        members: (1..=3).map(member).collect(),
    }
}

fn entry() -> v1::Entry {
    let field = v1::Field {
        name: "vector".into(),
        data_type: 101,
        ..v1::Field::default()
    };
    let create = v1::CreateCollection {
        name: "books".into(),
        schema: Some(v1::Schema {
            fields: vec![field; 3],
            dynamic_fields: true,
        }),
        properties: [("k".to_owned(), "v".to_owned())].into(),
        ..v1::CreateCollection::default()
    };
    v1::Entry {
        stamp_ms: 1,
        feature_level: 1,
        request: Some(v1::RequestId::default()),
        required_leases: Vec::new(),
        by: None,
        command: Some(v1::entry::Command::CreateCollection(create)),
    }
}

fn record() -> v1::SnapshotRecord {
    let row = v1::StoredRow {
        key: "key".into(),
        row: Some(v1::Row::default()),
    };
    let rows = v1::SnapshotRows {
        keyspace: 1,
        rows: vec![row; 3],
    };
    v1::SnapshotRecord {
        record: Some(v1::snapshot_record::Record::Rows(rows)),
    }
}

proptest! {
    #[test]
    fn random_bytes_never_panic(mut bytes in prop::collection::vec(any::<u8>(), 0..300), enveloped: bool) {
        if enveloped && !bytes.is_empty() {
            bytes[0] = envelope::VERSION;
        }
        run_all_decoders(&bytes);
    }

    #[test]
    fn flipped_and_truncated_bytes_never_panic(
        which: prop::sample::Index,
        at: prop::sample::Index,
        end: prop::sample::Index,
        bit in 0u8..8,
    ) {
        let samples = [membership().encode(), envelope::encode(&entry()), envelope::encode(&record())];
        let mut bytes = which.get(&samples).to_vec();
        let at = at.index(bytes.len());
        bytes[at] ^= 1 << bit;
        run_all_decoders(&bytes);
        bytes.truncate(end.index(bytes.len()));
        run_all_decoders(&bytes);
    }
}

#[test]
fn truncated_or_overlong_raft_metadata_is_rejected() {
    let valid = membership().encode();
    for end in 0..valid.len() {
        assert!(Membership::decode(&valid[..end]).is_err(), "cut at {end}");
    }
    let mut longer = valid.to_vec();
    longer.push(0);
    assert!(matches!(Membership::decode(&longer), Err(DecodeError::Value(_))));
    for vote in [&[][..], &[1], &[1; 17], &[1; 19], &[2; 18]] {
        assert!(Vote::decode(vote).is_err(), "{vote:?}");
    }
}

#[test]
fn an_oversized_length_prefix_is_rejected_without_allocating() {
    // A length prefix without data, for which a naive decoder would reserve exabytes.
    let mut bytes = vec![envelope::VERSION];
    bytes.extend_from_slice(&u64::MAX.to_le_bytes());
    assert!(matches!(Membership::decode(&bytes), Err(DecodeError::Value(_))));
    let mut bytes = vec![envelope::VERSION];
    bytes.extend_from_slice(&(METADATA_BYTES_MAX * 4).to_le_bytes());
    bytes.resize(4 * METADATA_BYTES_MAX as usize, 0);
    assert!(matches!(Membership::decode(&bytes), Err(DecodeError::Value(_))));
}

#[test]
fn a_member_with_an_invalid_name_is_rejected() {
    let valid = membership();
    let mut bytes = valid.encode().to_vec();
    // The first member's name is empty. Its length follows one set of three ids, the member count and the
    // node id.
    let length_at = 1 + 8 + (8 + 3 * 8) + 8 + 8;
    assert_eq!(bytes[length_at..length_at + 8], [0; 8]);
    bytes[length_at] = 1;
    bytes.insert(length_at + 8, b'-');
    let error = Membership::decode(&bytes).unwrap_err();
    assert_eq!(error.to_string(), "a stored value is not valid");
}
