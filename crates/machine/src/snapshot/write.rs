//! Writes a state as snapshot records, lazily and from a clone, so that commands can still be applied. The
//! clone drops each row once it is written, because a row that a command changes stays in memory twice for as
//! long as the clone holds the old version.

use std::collections::VecDeque;
use std::iter::Peekable;
use std::ops::Bound;
use std::sync::Arc;

use bytes::Bytes;
use prost::Message;
use quorate_format::v1::snapshot_record::Record;
use quorate_format::{envelope, v1};
use quorate_state::stored::Stored;
use quorate_state::{ChangeSet, HistoryIter, Keyspace, KeyspaceTag, Row, RowStorage, feature};
use quorate_types::{ClientId, Revision};

use super::parts;
use super::record::{StreamChecksum, change_to_stored, row_to_stored};
use crate::clients::Clients;
use crate::digest;
use crate::state::State;

/// The header carries the changes made at the compact revision, unless they exceed this size. This keeps the
/// header within one record.
pub(super) const COMPACTED_REVISION_BYTES_MAX: usize = 4 << 20;

pub(crate) fn write(state: &State) -> impl Iterator<Item = Bytes> + Send + use<> {
    let (mut rows, mut changes, mut keyspaces) = (VecDeque::new(), VecDeque::new(), Vec::new());
    for space in keyspace_contents(state) {
        rows.push_back((space.tag, space.rows.peekable()));
        let sets = Changes {
            sets: space.changes,
            history_start: (state.metadata().counters.feature_level >= feature::DEDUPLICATED_SNAPSHOT_ROWS)
                .then_some(space.history_floor),
            current: None,
        };
        changes.push_back((space.tag, sets.peekable()));
        keyspaces.push(v1::SnapshotKeyspace {
            keyspace: space.tag.number(),
            revision: space.revision.0,
            history_floor: space.history_floor.0,
        });
    }
    Writer {
        header: Some(header(state, keyspaces)),
        rows,
        changes,
        clients: state.clients.clone(),
        last_client: None,
        last_result: None,
        evicted: 0,
        stage: Stage::Header,
        checksum: StreamChecksum::default(),
        digest: digest::state(state),
    }
    .flat_map(parts::split) // Splits each oversized record into several.
}

fn header(state: &State, keyspaces: Vec<v1::SnapshotKeyspace>) -> Record {
    Record::Header(v1::SnapshotHeader {
        applied_index: state.applied_index.map(|index| index.0),
        log_time_ms: state.metadata().log_time.0,
        feature_level: state.metadata().counters.feature_level,
        last_id: state.metadata().counters.last_id,
        last_epoch: state.metadata().counters.last_epoch,
        keyspaces,
        compacted_revision: compacted_revision(state),
    })
}

fn compacted_revision(state: &State) -> Option<v1::CompactedRevision> {
    let set = state.kv.compacted_set()?;
    let (mut changes, mut bytes) = (Vec::new(), 0);
    for change in &set.changes {
        let change = change_to_stored(set.revision, change, None);
        bytes += change.encoded_len();
        if bytes > COMPACTED_REVISION_BYTES_MAX {
            return None;
        }
        changes.push(change);
    }
    Some(v1::CompactedRevision { changes })
}

type StoredRows = Box<dyn Iterator<Item = (Bytes, Arc<Row>)> + Send>;

struct KeyspaceContents {
    tag: KeyspaceTag,
    revision: Revision,
    history_floor: Revision,
    rows: StoredRows,
    changes: HistoryIter,
}

impl KeyspaceContents {
    fn new<S: RowStorage + Send + 'static>(space: &Keyspace<S>) -> Self {
        Self {
            tag: space.tag(),
            revision: space.revision(),
            history_floor: space.history().floor(),
            rows: Box::new(space.drain()),
            changes: space.history().all(),
        }
    }
}

/// The keyspaces that exist at the state's feature level, in tag order.
fn keyspace_contents(state: &State) -> impl Iterator<Item = KeyspaceContents> {
    let has = |level| state.metadata().counters.feature_level >= level;
    let keys = has(feature::KV).then(|| KeyspaceContents::new(state.kv.rows()));
    let leases = has(feature::KV_LEASES).then(|| KeyspaceContents::new(state.kv.leases()));
    let auth = has(feature::KV_AUTH).then(|| KeyspaceContents::new(state.kv.auth_rows()));
    let meta = KeyspaceContents::new(&state.metadata().rows);
    std::iter::once(meta).chain(keys).chain(leases).chain(auth)
}

#[derive(Clone, Copy)]
enum Stage {
    Header,
    Rows,
    Changes,
    Clients,
    Results,
    Evicted,
    Trailer,
    Done,
}

impl Stage {
    fn next(self) -> Self {
        match self {
            Self::Header => Self::Rows,
            Self::Rows => Self::Changes,
            Self::Changes => Self::Clients,
            Self::Clients => Self::Results,
            Self::Results => Self::Evicted,
            Self::Evicted => Self::Trailer,
            Self::Trailer | Self::Done => Self::Done,
        }
    }

    /// Whether the stage has exactly one record. The others have zero or more.
    fn is_single(self) -> bool {
        matches!(self, Self::Header | Self::Trailer)
    }
}

struct Writer {
    stage: Stage,
    checksum: StreamChecksum,
    digest: u128,
    header: Option<Record>,
    /// The rows that remain to be written, by keyspace.
    rows: VecDeque<(KeyspaceTag, Peekable<StoredRows>)>,
    /// The changes that remain to be written, by keyspace.
    changes: VecDeque<(KeyspaceTag, Peekable<Changes>)>,
    /// The client sessions, whose cached results (`Answers` in the format) deduplicate retried requests.
    clients: Clients,
    last_client: Option<ClientId>,
    last_result: Option<(ClientId, u64)>,
    /// The number of evicted clients that were written.
    evicted: usize,
}

impl Iterator for Writer {
    type Item = Bytes;

    fn next(&mut self) -> Option<Bytes> {
        loop {
            let record = match self.stage {
                Stage::Header => self.header.take(),
                Stage::Rows => self.next_rows_record(),
                Stage::Changes => self.next_changes_record(),
                Stage::Clients => self.next_clients_record(),
                Stage::Results => self.next_results_record(),
                Stage::Evicted => self.next_evicted_record(),
                Stage::Trailer => Some(self.trailer()),
                Stage::Done => return None,
            };
            if record.is_none() || self.stage.is_single() {
                self.stage = self.stage.next();
            }
            if let Some(record) = record {
                let record = envelope::encode(&v1::SnapshotRecord { record: Some(record) });
                self.checksum.add(&record);
                return Some(record);
            }
        }
    }
}

impl Writer {
    fn next_rows_record(&mut self) -> Option<Record> {
        while let Some((tag, rows)) = self.rows.front_mut() {
            let mut batch = Batch::default();
            while let Some((key, row)) =
                rows.next_if(|(key, row)| batch.try_reserve(key.len() + row.value.len()))
            {
                self.checksum.rows += 1;
                let row = Some(row_to_stored(&row));
                batch.items.push(v1::StoredRow { key, row });
            }
            if let Some(rows) = batch.finish() {
                let keyspace = tag.number();
                return Some(Record::Rows(v1::SnapshotRows { keyspace, rows }));
            }
            self.rows.pop_front();
        }
        None
    }

    fn next_changes_record(&mut self) -> Option<Record> {
        while let Some((tag, changes)) = self.changes.front_mut() {
            let mut batch = Batch::default();
            while let Some(change) = changes.next_if(|change| batch.try_reserve(change.encoded_len())) {
                self.checksum.changes += 1;
                batch.items.push(change);
            }
            if let Some(changes) = batch.finish() {
                let keyspace = tag.number();
                return Some(Record::Changes(v1::SnapshotChanges { keyspace, changes }));
            }
            self.changes.pop_front();
        }
        None
    }

    fn next_clients_record(&mut self) -> Option<Record> {
        let mut batch = Batch::default();
        while let Some((id, client)) = self.clients.next_after(self.last_client) {
            if !batch.try_reserve(32) {
                break;
            }
            batch.items.push(v1::StoredClient {
                client: id.to_stored(),
                floor: client.floor,
                last_used_ms: client.last_used.0,
            });
            self.last_client = Some(id);
            self.checksum.clients += 1;
        }
        let clients = batch.finish()?;
        Some(Record::Clients(v1::SnapshotClients { clients }))
    }

    fn next_results_record(&mut self) -> Option<Record> {
        let mut batch = Batch::default();
        while let Some((id, sequence, result)) = self.next_result() {
            if !batch.try_reserve(32 + result.len()) {
                break;
            }
            batch.items.push(v1::StoredAnswer {
                client: id.to_stored(),
                sequence,
                answer: result,
            });
            self.last_result = Some((id, sequence));
            self.checksum.results += 1;
        }
        let results = batch.finish()?;
        Some(Record::Answers(v1::SnapshotAnswers { answers: results }))
    }

    fn next_result(&self) -> Option<(ClientId, u64, Bytes)> {
        let clients = &self.clients;
        if let Some((id, last)) = self.last_result {
            let rest = (Bound::Excluded(last), Bound::Unbounded);
            let next = clients
                .get(id)
                .and_then(|client| client.results.range(rest).next());
            if let Some((sequence, result)) = next {
                return Some((id, *sequence, result.clone()));
            }
        }
        let mut after = self.last_result.map(|(id, _)| id);
        while let Some((id, client)) = clients.next_after(after) {
            if let Some((sequence, result)) = client.results.get_min() {
                return Some((id, *sequence, result.clone()));
            }
            after = Some(id);
        }
        None
    }

    fn next_evicted_record(&mut self) -> Option<Record> {
        let mut batch = Batch::default();
        for id in self.clients.evicted().skip(self.evicted) {
            if !batch.try_reserve(32) {
                break;
            }
            batch.items.push(id.to_stored());
        }
        self.evicted += batch.items.len();
        let clients = batch.finish()?;
        Some(Record::Retired(v1::SnapshotRetired { clients }))
    }

    fn trailer(&mut self) -> Record {
        Record::Trailer(self.checksum.trailer(self.digest))
    }
}

struct Batch<T> {
    items: Vec<T>,
    bytes: usize,
}

impl<T> Default for Batch<T> {
    fn default() -> Self {
        Self {
            items: Vec::new(),
            bytes: 0,
        }
    }
}

impl<T> Batch<T> {
    /// Reserves space for an item, and returns whether it fits. The first item always fits.
    fn try_reserve(&mut self, bytes: usize) -> bool {
        let fits = self.bytes == 0 || self.bytes + bytes <= RECORD_BYTES;
        if fits {
            self.bytes += bytes.max(1);
        }
        fits
    }

    fn finish(self) -> Option<Vec<T>> {
        (!self.items.is_empty()).then_some(self.items)
    }
}

/// The changes of a history, one by one.
struct Changes {
    sets: HistoryIter,
    /// The oldest revision of the history, if the feature level lets changes refer to earlier ones.
    history_start: Option<Revision>,
    /// The set that is being written, and the index of its next change.
    current: Option<(Arc<ChangeSet>, usize)>,
}

impl Iterator for Changes {
    type Item = v1::StoredChange;

    fn next(&mut self) -> Option<Self::Item> {
        loop {
            if let Some((set, next)) = &mut self.current
                && let Some(change) = set.changes.get(*next)
            {
                *next += 1;
                return Some(change_to_stored(set.revision, change, self.history_start));
            }
            self.current = Some((self.sets.next()?, 0));
        }
    }
}

/// Bytes of keys and values after which a record is full.
const RECORD_BYTES: usize = 64 * 1024;
