//! Tests of saving, inspecting and restoring backups.

#![allow(clippy::unwrap_used)]

use std::fs;
use std::path::PathBuf;

use bytes::Bytes;
use quorate_coordinator::CreateDatabase;
use quorate_format::envelope;
use quorate_format::v1::snapshot_record::Record;
use quorate_format::v1::{BackupHeader, SnapshotRecord};
use quorate_machine::{Command, Machine, StateImage};
use quorate_store::{DiskOptions, DiskStore, SnapshotEncoder, SnapshotMeta, Store};
use quorate_types::{ClusterId, Index, MemberName, NodeId, Position, Term, format_error_chain};
use tempfile::TempDir;

use super::save::CHUNK_BYTES;
use super::*;
use crate::base::config::MemberConfig;
use crate::consensus::to_raft_meta;

fn at(index: u64) -> Position {
    Position {
        term: Term(3),
        leader: NodeId(5),
        index: Index(index),
    }
}

fn image(last: u64) -> StateImage {
    let mut machine = Machine::genesis();
    for index in 0..=last {
        machine.skip(Index(index)).unwrap();
    }
    machine.image()
}

fn meta_at(last: Option<Position>) -> SnapshotMeta {
    SnapshotMeta {
        last,
        ..SnapshotMeta::default()
    }
}

fn backup() -> Vec<u8> {
    let backup = Backup::new(ClusterId(7), "1.2.3", 0, meta_at(Some(at(9))), image(9));
    backup.flatten().collect()
}

fn file_of(meta: SnapshotMeta, records: impl IntoIterator<Item = Bytes>) -> Vec<u8> {
    let mut out = Vec::new();
    let mut encoder = SnapshotEncoder::new(meta, &mut out);
    for record in records {
        encoder.push(&record, &mut out).unwrap();
    }
    encoder.finish(None, &mut out);
    out
}

fn id_record(cluster_id: &[u8]) -> Bytes {
    let header = BackupHeader {
        cluster_id: Bytes::copy_from_slice(cluster_id),
        ..BackupHeader::default()
    };
    envelope::encode(&SnapshotRecord {
        record: Some(Record::Backup(header)),
    })
}

fn inspect_bytes(bytes: &[u8]) -> Result<BackupContents, String> {
    let dir = tempfile::tempdir().unwrap();
    let path = dir.path().join("file");
    fs::write(&path, bytes).unwrap();
    inspect(&path).map_err(|error| format_error_chain(&error))
}

fn listed(names: &[&str]) -> Vec<MemberConfig> {
    let config = |name: &&str| MemberConfig {
        name: MemberName::new(*name).unwrap(),
        peer_address: format!("{name}:1"),
        liveness_address: format!("{name}:2"),
        client_address: format!("{name}:3"),
    };
    names.iter().map(config).collect()
}

#[test]
fn inspect_reports_the_contents_of_a_backup() {
    let (bytes, image) = (backup(), image(9));
    let contents = inspect_bytes(&bytes).unwrap();
    assert_eq!(
        (contents.cluster, contents.release.as_str()),
        (ClusterId(7), "1.2.3")
    );
    assert_eq!((contents.last, contents.bytes), (at(9), bytes.len() as u64));
    assert_eq!(
        (contents.digest, contents.content_digest),
        (image.digest(), image.content_digest())
    );
    assert_eq!(
        (contents.counts, contents.revision),
        (image.counts(), image.revision())
    );
    let later = self::image(10);
    assert_ne!(later.digest(), image.digest());
    assert_eq!(
        later.content_digest(),
        image.content_digest(),
        "an empty entry keeps the content digest"
    );
}

#[test]
fn every_flipped_bit_and_truncation_is_detected() {
    let bytes = backup();
    for at in 0..bytes.len() {
        let mut flipped = bytes.clone();
        flipped[at] ^= 1 << (at % 8);
        assert!(inspect_bytes(&flipped).is_err(), "flipped bit in byte {at}");
        let line = inspect_bytes(&bytes[..at]).unwrap_err();
        assert!(!line.contains('\n') && line.len() < 400, "{at} bytes: {line}");
    }
    assert!(inspect_bytes(&[&bytes[..], b"x"].concat()).is_err());
}

#[test]
fn an_invalid_backup_gives_a_one_line_error() {
    let records = || image(9).snapshot_records();
    let good = || meta_at(Some(at(9)));
    let mut newer = backup();
    newer[8..10].copy_from_slice(&2_u16.to_be_bytes());
    let crc = crc32fast::hash(&newer[..16]).to_be_bytes();
    newer[16..20].copy_from_slice(&crc);
    let with_id = |id: &[u8]| std::iter::once(id_record(id)).chain(records());
    let mut garbage = good();
    garbage.membership = Bytes::from_static(b"nobody");
    let cases = [
        ("an empty file", Vec::new(), "it is empty"),
        (
            "a foreign file",
            vec![b'x'; 5_000],
            "it is not a Quorate snapshot",
        ),
        ("a truncated file", backup()[..200].to_vec(), "it ends too early"),
        (
            "a newer format",
            newer,
            "the snapshot has format 2, but this version reads up to 1",
        ),
        (
            "a replica's snapshot",
            file_of(good(), records()),
            "`quorate snapshot save`",
        ),
        (
            "no records",
            file_of(good(), []),
            "it does not start with a backup header",
        ),
        (
            "a first record that is not a header",
            file_of(good(), [Bytes::from_static(b"\x01junk")]),
            "it does not start with a backup header",
        ),
        (
            "a record of a later version",
            file_of(good(), [id_record(&[7; 16]), Bytes::from_static(b"\x02later")]),
            "format 2",
        ),
        (
            "nothing after the header",
            file_of(good(), [id_record(&[7; 16])]),
            "without a trailer",
        ),
        (
            "two headers",
            file_of(good(), [id_record(&[7; 16]), id_record(&[7; 16])]),
            "does not belong there",
        ),
        (
            "an invalid cluster id",
            file_of(good(), with_id(b"7")),
            "it has no cluster id",
        ),
        (
            "another log position",
            file_of(meta_at(Some(at(8))), with_id(&[7; 16])),
            "differs from the one in its header",
        ),
        (
            "no log position",
            file_of(meta_at(None), with_id(&[7; 16])),
            "does not record the log position",
        ),
        (
            "an implausible term",
            file_of(
                meta_at(Some(Position {
                    term: Term(u64::MAX),
                    ..at(9)
                })),
                with_id(&[7; 16]),
            ),
            "implausibly large",
        ),
        (
            "an undecodable member list",
            file_of(garbage, with_id(&[7; 16])),
            "its member list cannot be read",
        ),
    ];
    for (case, bytes, want) in cases {
        let line = inspect_bytes(&bytes).unwrap_err();
        assert!(line.contains(want) && !line.contains('\n'), "{case}: {line}");
    }
}

#[test]
fn a_large_state_comes_in_bounded_chunks() {
    let mut machine = Machine::genesis();
    machine.skip(Index(0)).unwrap();
    let properties = |number: u64| {
        let property = |key| (format!("p{key}"), number.to_string().repeat(4_000));
        (0..60).map(property).collect()
    };
    for number in 1..10 {
        let command = Command::from(CreateDatabase {
            name: format!("d{number}"),
            properties: properties(number),
        });
        let applied = machine
            .apply(Index(number), &command.encode(number, None))
            .unwrap();
        assert!(applied.outcome.is_ok());
    }
    let image = machine.image();
    assert!(image.counts().row_bytes > 2_000_000);
    let backup = Backup::new(ClusterId(7), "", 0, meta_at(Some(at(9))), image.clone());
    let chunks: Vec<Bytes> = backup.collect();
    let (last, full) = chunks.split_last().unwrap();
    assert!(full.len() > 8 && full.iter().all(|chunk| chunk.len() == CHUNK_BYTES));
    assert!(!last.is_empty() && last.len() <= CHUNK_BYTES);
    let contents = inspect_bytes(&chunks.concat()).unwrap();
    assert_eq!(
        (contents.digest, contents.counts),
        (image.digest(), image.counts())
    );
}

#[tokio::test]
async fn a_backup_for_etcd_clients_is_the_backup_followed_by_a_checksum() {
    let plain = backup();
    let new_backup = || Backup::new(ClusterId(7), "1.2.3", 0, meta_at(Some(at(9))), image(9));
    let mut partly_read = new_backup();
    partly_read.next().unwrap();
    for from in [new_backup(), partly_read] {
        let sealed = from.sealed().await;
        let bytes = sealed.bytes();
        let chunks: Vec<Bytes> = sealed.collect();
        let whole = chunks.concat();
        assert_eq!((whole.len() as u64, whole.len() % 512), (bytes, 32)); // Padding, then a SHA-256.
        assert_eq!(whole[..plain.len()], plain);
        assert_eq!(chunks.len(), 2, "the checksum is a separate chunk");
        assert_eq!(inspect_bytes(&whole).unwrap(), inspect_bytes(&plain).unwrap());
        let mut flipped = whole.clone();
        *flipped.last_mut().unwrap() ^= 1;
        assert!(inspect_bytes(&flipped).unwrap_err().contains("trailing bytes"));
    }
    let fixture = Fixture::new();
    let restored = fixture.restore("plain", "a", "").await.unwrap();
    let sealed: Vec<Bytes> = new_backup().sealed().await.collect();
    fs::write(&fixture.file, sealed.concat()).unwrap();
    let again = fixture.restore("sealed", "a", "").await.unwrap();
    assert_eq!(again, restored, "both files restore the same cluster");
}

struct Fixture {
    directory: TempDir,
    file: PathBuf,
}

impl Fixture {
    fn new() -> Self {
        let directory = tempfile::tempdir().unwrap();
        let file = directory.path().join("backup");
        fs::write(&file, backup()).unwrap();
        Self { directory, file }
    }

    async fn restore(&self, subdirectory: &str, name: &str, token: &str) -> Result<Restored, BackupError> {
        let (name, listed) = (MemberName::new(name).unwrap(), listed(&["c", "a", "b"]));
        restore(
            &self.file,
            &self.directory.path().join(subdirectory),
            &name,
            &listed,
            token,
        )
        .await
    }
}

#[tokio::test]
async fn all_replicas_of_a_list_are_restored_into_one_cluster() {
    let fixture = Fixture::new();
    let mut seen = Vec::new();
    for (name, node) in [("a", 1), ("b", 2), ("c", 3)] {
        let restored = fixture.restore(name, name, "").await.unwrap();
        assert_eq!(restored.node, NodeId(node));
        assert_ne!(restored.cluster, ClusterId(7), "the cluster id is new");
        let path = fixture.directory.path().join(name);
        let store = DiskStore::open(&path, DiskOptions::default()).await.unwrap();
        let identity = store.facts().identity.unwrap();
        assert_eq!(
            (identity.cluster, identity.node),
            (restored.cluster, restored.node)
        );
        let state = store.log_state();
        assert_eq!(
            (state.purged, state.committed.filter(|last| *last > at(9))),
            (Some(at(9)), None)
        );
        let entries = store.read(10, 12, 1 << 20).await.unwrap();
        let mark = Command::decode(&entries[0].payload).unwrap().0;
        let unix_ms = entries[0].position.leader.0;
        assert_eq!(
            mark,
            Command::MarkRestored {
                unix_ms,
                keep_history: false
            }
        );
        assert_eq!(state.last, Some(entries[1].position));
        assert!(state.is_new(), "the mark is no write of the new cluster");
        assert_eq!(
            entries[1].position.term,
            Term(4),
            "below that of any elected leader"
        );
        assert!(state.vote.is_some_and(|vote| vote.term > Term(1_000_000_000_000)));
        let mut reader = store.open_snapshot().await.unwrap().unwrap();
        let meta = to_raft_meta(&reader.snapshot().meta).unwrap();
        let members = meta.last_membership.membership().clone();
        assert_eq!(
            members.get_node(&restored.node).unwrap().incarnation,
            quorate_types::Incarnation::UNKNOWN
        );
        assert_ne!(identity.incarnation, quorate_types::Incarnation::UNKNOWN);
        let mut records = Vec::new();
        while let Some(more) = reader.next().await.unwrap() {
            records.extend(more.into_iter().map(Ok::<_, std::convert::Infallible>));
        }
        let machine = Machine::restore(records.into_iter()).unwrap();
        assert_eq!(machine.image().digest(), image(9).digest());
        seen.push((restored.cluster, members));
        store.close().await;
    }
    assert!(seen.iter().all(|replica| *replica == seen[0]), "{seen:?}");
    let other = fixture.restore("other", "a", "again").await.unwrap();
    assert_ne!(other.cluster, seen[0].0, "a token makes another cluster");
}

#[tokio::test]
async fn a_failed_restore_leaves_nothing_behind() {
    let fixture = Fixture::new();
    fixture.restore("taken", "a", "").await.unwrap();
    fs::write(fixture.directory.path().join("file"), b"mine").unwrap();
    let names = || {
        let entries = fs::read_dir(fixture.directory.path()).unwrap();
        let mut names: Vec<_> = entries.map(|entry| entry.unwrap().file_name()).collect();
        names.sort();
        names
    };
    let before = names();
    for (case, subdirectory, name, want) in [
        ("a directory with data", "taken", "a", "is not empty"),
        ("a file", "file", "a", "is not a directory"),
        ("a path below a file", "file/below", "a", "is not a directory"),
        ("an unlisted name", "new", "x", "is not in the list"),
    ] {
        let line = format_error_chain(&fixture.restore(subdirectory, name, "").await.unwrap_err());
        assert!(line.contains(want), "{case}: {line}");
        assert_eq!(names(), before, "{case}");
    }
    fs::write(&fixture.file, &backup()[..300]).unwrap();
    let line = format_error_chain(&fixture.restore("new", "a", "").await.unwrap_err());
    assert!(line.contains("ends too early"), "{line}");
    assert_eq!(names(), before);
}
