//! A state to records, lazily: the state is shared, writes go on meanwhile. What was written is let go, since a page that changes while
//! somebody holds it takes its memory twice.

use std::collections::VecDeque;
use std::iter::Peekable;
use std::ops::Bound;
use std::sync::Arc;

use bytes::Bytes;
use prost::Message;
use quorate_format::v1::snapshot_record::Record;
use quorate_format::{envelope, v1};
use quorate_types::{ClientId, Revision};

use super::record::{Sum, change_to_format};
use super::{RECORD_BYTES, parts};
use crate::clients::Clients;
use crate::digest;
use crate::feature;
use crate::keyspace::{ChangeSet, HistoryIter, Keyspace, KeyspaceTag, Row, Shelf};
use crate::state::State;
use crate::stored::Stored;

/// The records of a state.
pub(crate) fn write(state: &State) -> impl Iterator<Item = Bytes> + Send + use<> {
    let (mut rows, mut changes, mut keyspaces) = (VecDeque::new(), VecDeque::new(), Vec::new());
    for space in spaces(state) {
        rows.push_back((space.tag, space.rows.peekable()));
        let sets = Changes {
            sets: space.changes,
            told: (state.head.feature_level >= feature::ROWS_ONCE).then_some(space.floor),
            current: None,
        };
        changes.push_back((space.tag, sets.peekable()));
        keyspaces.push(v1::SnapshotKeyspace {
            keyspace: space.tag.number(),
            revision: space.revision.0,
            history_floor: space.floor.0,
        });
    }
    Writer {
        header: Some(header(state, keyspaces)),
        rows,
        changes,
        clients: state.clients.clone(),
        client: None,
        answer: None,
        retired: 0,
        stage: Stage::Header,
        sum: Sum::default(),
        digest: digest::state(state),
    }
    .flat_map(parts::split)
}

fn header(state: &State, keyspaces: Vec<v1::SnapshotKeyspace>) -> Record {
    Record::Header(v1::SnapshotHeader {
        applied_index: state.position.map(|index| index.0),
        log_time_ms: state.log_time.0,
        feature_level: state.head.feature_level,
        last_id: state.head.last_id,
        last_epoch: state.head.last_epoch,
        keyspaces,
    })
}

type StoredRows = Box<dyn Iterator<Item = (Bytes, Arc<Row>)> + Send>;

/// What is written of a keyspace.
struct Space {
    tag: KeyspaceTag,
    revision: Revision,
    floor: Revision,
    rows: StoredRows,
    changes: HistoryIter,
}

impl Space {
    fn of<S: Shelf + Send + 'static>(space: &Keyspace<S>) -> Self {
        Self {
            tag: space.tag(),
            revision: space.revision(),
            floor: space.history().floor(),
            rows: Box::new(space.drain()),
            changes: space.history().all(),
        }
    }
}

/// Those that there are at the state's feature level, ascending.
fn spaces(state: &State) -> impl Iterator<Item = Space> {
    let has = |level| state.head.feature_level >= level;
    let user = has(feature::KV).then(|| Space::of(state.user.rows()));
    let leases = has(feature::KV_LEASES).then(|| Space::of(state.user.leases()));
    let auth = has(feature::KV_AUTH).then(|| Space::of(state.user.auth_rows()));
    let meta = Space::of(&state.meta);
    std::iter::once(meta).chain(user).chain(leases).chain(auth)
}

/// What comes next.
#[derive(Clone, Copy)]
enum Stage {
    Header,
    Rows,
    Changes,
    Clients,
    Answers,
    Retired,
    Trailer,
    Done,
}

impl Stage {
    fn next(self) -> Self {
        match self {
            Self::Header => Self::Rows,
            Self::Rows => Self::Changes,
            Self::Changes => Self::Clients,
            Self::Clients => Self::Answers,
            Self::Answers => Self::Retired,
            Self::Retired => Self::Trailer,
            Self::Trailer | Self::Done => Self::Done,
        }
    }

    /// It has one record; the others have as many as they need, perhaps none.
    fn is_single(self) -> bool {
        matches!(self, Self::Header | Self::Trailer)
    }
}

struct Writer {
    stage: Stage,
    sum: Sum,
    /// Of the whole state.
    digest: u128,
    /// Until it is written.
    header: Option<Record>,
    /// Of the keyspaces that are not written yet.
    rows: VecDeque<(KeyspaceTag, Peekable<StoredRows>)>,
    /// Of the keyspaces that are not written yet.
    changes: VecDeque<(KeyspaceTag, Peekable<Changes>)>,
    clients: Clients,
    /// The last client that was written.
    client: Option<ClientId>,
    /// The last answer that was written.
    answer: Option<(ClientId, u64)>,
    /// Retired clients that were written.
    retired: usize,
}

impl Iterator for Writer {
    type Item = Bytes;

    fn next(&mut self) -> Option<Bytes> {
        loop {
            let record = match self.stage {
                Stage::Header => self.header.take(),
                Stage::Rows => self.some_rows(),
                Stage::Changes => self.some_changes(),
                Stage::Clients => self.some_clients(),
                Stage::Answers => self.some_answers(),
                Stage::Retired => self.some_retired(),
                Stage::Trailer => Some(self.trailer()),
                Stage::Done => return None,
            };
            if record.is_none() || self.stage.is_single() {
                self.stage = self.stage.next();
            }
            if let Some(record) = record {
                let record = envelope::seal(&v1::SnapshotRecord { record: Some(record) });
                self.sum.add(&record);
                return Some(record);
            }
        }
    }
}

impl Writer {
    fn some_rows(&mut self) -> Option<Record> {
        while let Some((tag, rows)) = self.rows.front_mut() {
            let mut batch = Batch::default();
            while let Some((key, row)) = rows.next_if(|(key, row)| batch.takes(key.len() + row.value.len())) {
                self.sum.rows += 1;
                let row = Some(v1::Row::from(&*row));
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

    fn some_changes(&mut self) -> Option<Record> {
        while let Some((tag, changes)) = self.changes.front_mut() {
            let mut batch = Batch::default();
            while let Some(change) = changes.next_if(|change| batch.takes(change.encoded_len())) {
                self.sum.changes += 1;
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

    fn some_clients(&mut self) -> Option<Record> {
        let mut batch = Batch::default();
        while let Some((id, client)) = self.clients.next_after(self.client) {
            if !batch.takes(32) {
                break;
            }
            batch.items.push(v1::StoredClient {
                client: id.to_stored(),
                floor: client.floor,
                last_used_ms: client.last_used.0,
            });
            self.client = Some(id);
            self.sum.clients += 1;
        }
        let clients = batch.finish()?;
        Some(Record::Clients(v1::SnapshotClients { clients }))
    }

    fn some_answers(&mut self) -> Option<Record> {
        let mut batch = Batch::default();
        while let Some((id, sequence, answer)) = self.next_answer() {
            if !batch.takes(32 + answer.len()) {
                break;
            }
            batch.items.push(v1::StoredAnswer {
                client: id.to_stored(),
                sequence,
                answer,
            });
            self.answer = Some((id, sequence));
            self.sum.answers += 1;
        }
        let answers = batch.finish()?;
        Some(Record::Answers(v1::SnapshotAnswers { answers }))
    }

    fn next_answer(&self) -> Option<(ClientId, u64, Bytes)> {
        let clients = &self.clients;
        if let Some((id, last)) = self.answer {
            let rest = (Bound::Excluded(last), Bound::Unbounded);
            let next = clients
                .get(id)
                .and_then(|client| client.answers.range(rest).next());
            if let Some((sequence, answer)) = next {
                return Some((id, *sequence, answer.clone()));
            }
        }
        let mut after = self.answer.map(|(id, _)| id);
        while let Some((id, client)) = clients.next_after(after) {
            if let Some((sequence, answer)) = client.answers.get_min() {
                return Some((id, *sequence, answer.clone()));
            }
            after = Some(id);
        }
        None
    }

    fn some_retired(&mut self) -> Option<Record> {
        let mut batch = Batch::default();
        for id in self.clients.retired().skip(self.retired) {
            if !batch.takes(32) {
                break;
            }
            batch.items.push(id.to_stored());
        }
        self.retired += batch.items.len();
        let clients = batch.finish()?;
        Some(Record::Retired(v1::SnapshotRetired { clients }))
    }

    fn trailer(&mut self) -> Record {
        Record::Trailer(self.sum.trailer(self.digest))
    }
}

/// The things of one record.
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
    /// Whether there is room for another; always when it is the first.
    fn takes(&mut self, bytes: usize) -> bool {
        let room = self.bytes == 0 || self.bytes + bytes <= RECORD_BYTES;
        if room {
            self.bytes += bytes.max(1);
        }
        room
    }

    fn finish(self) -> Option<Vec<T>> {
        (!self.items.is_empty()).then_some(self.items)
    }
}

/// The changes of a history, one by one.
struct Changes {
    sets: HistoryIter,
    /// The first one's revision, when later ones may refer to earlier ones.
    told: Option<Revision>,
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
                return Some(change_to_format(set.revision, change, self.told));
            }
            self.current = Some((self.sets.next()?, 0));
        }
    }
}
