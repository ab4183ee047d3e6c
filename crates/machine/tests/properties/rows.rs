//! Test helpers that read all rows of a keyspace from the snapshot of an `StateImage` (a read-only state view).

use std::collections::BTreeMap;

use bytes::Bytes;
use quorate_format::envelope;
use quorate_format::v1::SnapshotRecord;
use quorate_format::v1::snapshot_record::Record;
use quorate_machine::StateImage;
use quorate_state::Row;

const COORDINATOR_KEYSPACE: u32 = 1;
const KV_KEYSPACE: u32 = 2;

pub(crate) fn coordinator_rows(image: &StateImage) -> BTreeMap<Bytes, Row> {
    keyspace_rows(image, COORDINATOR_KEYSPACE)
}

pub(crate) fn kv_rows(image: &StateImage) -> BTreeMap<Bytes, Row> {
    keyspace_rows(image, KV_KEYSPACE)
}

fn keyspace_rows(image: &StateImage, keyspace: u32) -> BTreeMap<Bytes, Row> {
    let mut all = BTreeMap::new();
    for record in image.snapshot_records() {
        let record: SnapshotRecord = envelope::decode(&record).unwrap();
        let Some(Record::Rows(rows)) = record.record else {
            continue;
        };
        if rows.keyspace == keyspace {
            let rows = rows.rows.into_iter();
            all.extend(rows.map(|stored| (stored.key, stored.row.unwrap().into())));
        }
    }
    all
}
