//! Pins the exact stored bytes of the records of a snapshot.

use quorate_format::v1::snapshot_record::Record;
use quorate_format::v1::*;

use super::{client, pin};

#[test]
fn snapshot_records() {
    let pin = |record, want| pin(&SnapshotRecord { record: Some(record) }, want);
    let header = SnapshotHeader {
        applied_index: Some(0),
        log_time_ms: 1000,
        feature_level: 1,
        last_id: 448,
        last_epoch: 3,
        compacted_revision: None,
        keyspaces: vec![SnapshotKeyspace {
            keyspace: 1,
            revision: 12,
            history_floor: 2, // Where the retained history of changes begins.
        }],
    };
    pin(
        Record::Header(header),
        "010a14080010e807180120c003280332060801100c1802",
    );
    let row = Row {
        value: "v".into(),
        create_revision: 2,
        mod_revision: 3,
        version: 2,
        lease: 0,
    };
    let stored = StoredRow {
        key: "k".into(),
        row: Some(row.clone()),
    };
    pin(
        Record::Rows(SnapshotRows {
            keyspace: 1,
            rows: vec![stored],
        }),
        "0112120801120e0a016b12090a0176100218032002",
    );
    let change = StoredChange {
        revision: 3,
        key: "k".into(),
        before: None,
        after: Some(row),
        follows: false, // If true, `before` is omitted: it is the result of the key's previous change.
    };
    pin(
        Record::Changes(SnapshotChanges {
            keyspace: 1,
            changes: vec![change.clone()],
        }),
        "011a1408011210080312016b22090a0176100218032002",
    );
    let next_change = StoredChange {
        after: None,
        follows: true,
        ..change
    };
    pin(
        Record::Changes(SnapshotChanges {
            keyspace: 1,
            changes: vec![next_change],
        }),
        "011a0b08011207080312016b2801",
    );
    let stored_client = StoredClient {
        client: client(),
        floor: 4,
        last_used_ms: 7,
    };
    pin(
        Record::Clients(SnapshotClients {
            clients: vec![stored_client],
        }),
        "0122180a160a10c1c1c1c1c1c1c1c1c1c1c1c1c1c1c1c110041807",
    );
    let cached_result = StoredAnswer {
        client: client(),
        sequence: 5,
        answer: "a".into(),
    };
    pin(
        Record::Answers(SnapshotAnswers {
            answers: vec![cached_result],
        }),
        "012a190a170a10c1c1c1c1c1c1c1c1c1c1c1c1c1c1c1c110051a0161",
    );
    pin(
        Record::Retired(SnapshotRetired {
            clients: vec![client()], // Recently evicted clients, which may not register again.
        }),
        "0132120a10c1c1c1c1c1c1c1c1c1c1c1c1c1c1c1c1",
    );
    let trailer = SnapshotTrailer {
        records: 6,
        checksum: vec![0xcc; 16].into(),
        digest: vec![0xdd; 16].into(),
        rows: 1,
        changes: 1,
        clients: 1,
        answers: 1,
    };
    pin(
        Record::Trailer(trailer),
        "013a2e08061210cccccccccccccccccccccccccccccccc1a10dddddddddddddddddddddddddddddddd2001280130013801",
    );
    let backup = BackupHeader {
        cluster_id: vec![0xbb; 16].into(),
        release: "0.1".into(),
        taken_unix_ms: 0,
    };
    pin(
        Record::Backup(backup),
        "0142170a10bbbbbbbbbbbbbbbbbbbbbbbbbbbbbbbb1203302e31",
    );
    let dated = BackupHeader {
        taken_unix_ms: 5,
        ..BackupHeader::default()
    };
    pin(Record::Backup(dated), "0142021805");
    let record_fragment = SnapshotPart {
        data: vec![0xee].into(),
        is_last: true,
    };
    pin(Record::Part(record_fragment), "014a050a01ee1001");
}
