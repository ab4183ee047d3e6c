//! Restores a state from snapshot records, or reports which record is invalid.

use bytes::Bytes;
use quorate_coordinator::{CoordinatorState, ObjectCounts};
use quorate_format::envelope::{self, DecodeError};
use quorate_format::v1;
use quorate_format::v1::snapshot_record::Record;
use quorate_kv::KvStore;
use quorate_state::feature::{self, FEATURE_LEVEL_FIRST, FEATURE_LEVEL_MAX};
use quorate_state::{Counters, Inconsistency, Keyspace, KeyspaceTag, Metadata, PackedRows, SharedRows};
use quorate_types::{ClientId, Index, LogTime, Revision};

use super::keyspace::PartialKeyspace;
use super::parts::PartJoiner;
use super::record::{StreamChecksum, change_from_stored};
use crate::audit;
use crate::clients::Clients;
use crate::digest;
use crate::outcome::decode_outcome;
use crate::state::State;

/// Why a snapshot cannot be restored.
#[derive(Debug, thiserror::Error)]
pub enum RestoreError<E> {
    /// The source of the records failed.
    #[error("the snapshot cannot be read")]
    Source(#[source] E),
    /// A record cannot be decoded.
    #[error("record {record} of the snapshot cannot be read")]
    Unreadable {
        /// The index of the record, from 0.
        record: u64,
        /// The decoding error.
        #[source]
        source: DecodeError,
    },
    /// A record has content that is invalid or unknown to this build.
    #[error("record {record} of the snapshot has {what}")]
    Malformed {
        /// The index of the record, from 0.
        record: u64,
        /// A description of that content.
        what: &'static str,
    },
    /// The stream ended before its trailer.
    #[error("the snapshot is truncated: it ends after {records} records without a trailer")]
    Truncated {
        /// The number of records that were read.
        records: u64,
    },
    /// The records do not match the trailer's counts or checksum.
    #[error("the snapshot's records do not match its trailer: some are missing, reordered or damaged")]
    Checksum,
    /// The records are intact, but the restored state differs from the written one.
    #[error(
        "the restored state has digest {restored:032x}, but the snapshot was written with digest \
         {written:032x}"
    )]
    Digest {
        /// The digest in the trailer.
        written: u128,
        /// The digest of the restored state.
        restored: u128,
    },
    /// The cluster's feature level is above what this build knows.
    #[error(
        "the snapshot needs feature level {needs}, but this build supports up to {FEATURE_LEVEL_MAX}; \
         install the release that the other replicas run"
    )]
    FeatureLevel {
        /// The snapshot's level.
        needs: u32,
    },
    /// The rows are inconsistent.
    #[error("the rows of the snapshot are inconsistent")]
    Inconsistent(#[source] Inconsistency),
}

const UNKNOWN_KEYSPACE: &str = "a keyspace that this build does not know";

/// Whether a matching digest is enough, or the rows must also be audited.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Trust {
    Untrusted,
    Trusted,
}

pub(crate) fn read<E>(
    records: impl Iterator<Item = Result<Bytes, E>>,
    trust: Trust,
) -> Result<State, RestoreError<E>> {
    let mut decoder = RecordDecoder::default();
    for record in records {
        decoder.push::<E>(record.map_err(RestoreError::Source)?)?;
    }
    decoder.finish(trust)
}

/// Consumes the records of a snapshot one at a time, and joins split records.
#[derive(Default)]
pub(crate) struct RecordDecoder {
    reader: Reader,
    parts: PartJoiner,
}

impl RecordDecoder {
    pub(crate) fn push<E>(&mut self, mut bytes: Bytes) -> Result<(), RestoreError<E>> {
        let Self { reader, parts } = self;
        let index = reader.checksum.records;
        let malformed = |what| RestoreError::Malformed { record: index, what };
        if reader.trailer.is_some() {
            return Err(malformed("data after the trailer"));
        }
        let decode = |bytes: &Bytes| {
            let unreadable = |source| RestoreError::Unreadable {
                record: index,
                source,
            };
            let decoded: v1::SnapshotRecord = envelope::decode(bytes).map_err(unreadable)?;
            decoded
                .record
                .ok_or(malformed("a kind that this build does not know"))
        };
        let mut record = decode(&bytes)?;
        if let Record::Part(part) = &record {
            let Some(whole) = parts.add(part) else {
                return Ok(());
            };
            bytes = whole;
            record = decode(&bytes)?;
        } else if parts.is_incomplete() {
            return Err(malformed("a split record that lacks its last part"));
        }
        let is_trailer = matches!(record, Record::Trailer(_));
        reader.add(record).map_err(malformed)?;
        if !is_trailer {
            reader.checksum.add(&bytes);
        }
        Ok(())
    }

    pub(crate) fn feature_level(&self) -> Option<u32> {
        Some(self.reader.header.as_ref()?.feature_level)
    }

    pub(crate) fn finish<E>(self, trust: Trust) -> Result<State, RestoreError<E>> {
        self.reader.finish(trust)
    }
}

/// The state that has been read so far.
#[derive(Default)]
struct Reader {
    checksum: StreamChecksum,
    header: Option<v1::SnapshotHeader>,
    /// The position of the last record's kind in the required order (see `add`), which must not decrease.
    kind: u8,
    meta: PartialKeyspace<PackedRows>,
    kv: PartialKeyspace<SharedRows>,
    leases: PartialKeyspace<SharedRows>,
    auth: PartialKeyspace<SharedRows>,
    /// The keyspace of the last rows or changes, which must not decrease within one kind of record.
    keyspace: u32,
    clients: Clients,
    last_client: Option<ClientId>,
    last_result: Option<(ClientId, u64)>,
    trailer: Option<v1::SnapshotTrailer>,
}

impl Reader {
    fn add(&mut self, record: Record) -> Result<(), &'static str> {
        let kind = match &record {
            Record::Header(_) => 1,
            Record::Rows(_) => 2,
            Record::Changes(_) => 3,
            Record::Clients(_) => 4,
            Record::Answers(_) => 5, // Cached results.
            Record::Retired(_) => 6, // Evicted clients.
            Record::Trailer(_) => 7,
            // The callers remove a backup's header and join parts.
            Record::Backup(_) | Record::Part(_) => 0,
        };
        if kind < self.kind || (kind == 1) != self.header.is_none() {
            return Err("a kind that does not belong there");
        }
        if kind > self.kind {
            self.keyspace = 0;
        }
        self.kind = kind;
        match record {
            Record::Header(header) => self.add_header(header),
            Record::Rows(rows) => self.add_rows(rows),
            Record::Changes(changes) => self.add_changes(changes),
            Record::Clients(clients) => clients
                .clients
                .into_iter()
                .try_for_each(|client| self.add_client(&client)),
            Record::Answers(results) => results
                .answers
                .into_iter()
                .try_for_each(|result| self.add_result(result)),
            Record::Retired(evicted) => {
                for id in evicted.clients {
                    self.clients.record_eviction(client_id(&id)?);
                }
                Ok(())
            }
            Record::Trailer(trailer) => {
                self.trailer = Some(trailer);
                Ok(())
            }
            Record::Backup(_) | Record::Part(_) => Err("a kind that does not belong there"),
        }
    }

    fn add_header(&mut self, header: v1::SnapshotHeader) -> Result<(), &'static str> {
        let expected = [
            (FEATURE_LEVEL_FIRST, KeyspaceTag::Meta),
            (feature::KV, KeyspaceTag::Kv),
            (feature::KV_LEASES, KeyspaceTag::Leases),
            (feature::KV_AUTH, KeyspaceTag::Auth),
        ];
        let expected = expected
            .iter()
            .filter(|(level, _)| header.feature_level >= *level);
        let expected = expected.map(|(_, tag)| tag.number());
        // `finish` reports an unsupported feature level, with its number.
        let is_newer = header.feature_level > FEATURE_LEVEL_MAX;
        if !is_newer && !expected.eq(header.keyspaces.iter().map(|space| space.keyspace)) {
            return Err(UNKNOWN_KEYSPACE);
        }
        self.header = Some(header);
        Ok(())
    }

    /// Checks that rows or changes of this keyspace may come next.
    fn enter_keyspace(&mut self, number: u32) -> Result<(), &'static str> {
        let is_declared = self
            .header
            .iter()
            .any(|header| header.keyspaces.iter().any(|space| space.keyspace == number));
        if !is_declared || number < self.keyspace {
            return Err(UNKNOWN_KEYSPACE);
        }
        self.keyspace = number;
        Ok(())
    }

    fn add_rows(&mut self, rows: v1::SnapshotRows) -> Result<(), &'static str> {
        self.enter_keyspace(rows.keyspace)?;
        self.checksum.rows += rows.rows.len() as u64;
        match rows.keyspace {
            1 => self.meta.add_rows(rows.rows),
            2 => self.kv.add_rows(rows.rows),
            3 => self.leases.add_rows(rows.rows),
            4 => self.auth.add_rows(rows.rows),
            _ => Err(UNKNOWN_KEYSPACE),
        }
    }

    fn add_changes(&mut self, changes: v1::SnapshotChanges) -> Result<(), &'static str> {
        self.enter_keyspace(changes.keyspace)?;
        self.checksum.changes += changes.changes.len() as u64;
        match changes.keyspace {
            1 => self.meta.add_changes(changes.changes),
            2 => self.kv.add_changes(changes.changes),
            3 => self.leases.add_changes(changes.changes),
            4 => self.auth.add_changes(changes.changes),
            _ => Err(UNKNOWN_KEYSPACE),
        }
    }

    fn add_client(&mut self, stored: &v1::StoredClient) -> Result<(), &'static str> {
        let id = client_id(&stored.client)?;
        if self.last_client.is_some_and(|last| last >= id) {
            return Err("a client that is out of order");
        }
        self.last_client = Some(id);
        self.clients
            .insert(id, stored.floor, LogTime(stored.last_used_ms));
        self.checksum.clients += 1;
        Ok(())
    }

    fn add_result(&mut self, stored: v1::StoredAnswer) -> Result<(), &'static str> {
        let key = (client_id(&stored.client)?, stored.sequence);
        if self.last_result.is_some_and(|last| last >= key) {
            return Err("a cached result that is out of order");
        }
        self.last_result = Some(key);
        if decode_outcome(&stored.answer).is_none() {
            return Err("a cached result that this build does not know");
        }
        if !self.clients.insert_result(key.0, key.1, stored.answer) {
            return Err("a cached result for an unknown client");
        }
        self.checksum.results += 1;
        Ok(())
    }

    fn finish<E>(self, trust: Trust) -> Result<State, RestoreError<E>> {
        let records = self.checksum.records;
        let (Some(header), Some(trailer)) = (self.header, self.trailer) else {
            return Err(RestoreError::Truncated { records });
        };
        let malformed = |what| RestoreError::Malformed {
            record: records,
            what,
        };
        let digest = <[u8; 16]>::try_from(&trailer.digest[..]).map_err(|_| malformed("no digest"))?;
        let written = u128::from_be_bytes(digest);
        if self.checksum.trailer(written) != trailer {
            return Err(RestoreError::Checksum);
        }
        if header.feature_level > FEATURE_LEVEL_MAX {
            let needs = header.feature_level;
            return Err(RestoreError::FeatureLevel { needs });
        }
        let (meta, kv) = match header.keyspaces.as_slice() {
            [meta] => (meta, Some(KvStore::default())),
            [meta, kv, others @ ..] => {
                let (rows, history) = self.kv.finish(Revision(kv.history_floor));
                let load = |header_space: Option<&v1::SnapshotKeyspace>,
                            empty: &Keyspace<SharedRows>,
                            rows| match header_space {
                    None => (empty.revision(), SharedRows::new()),
                    Some(space) => (Revision(space.revision), rows),
                };
                let empty = KvStore::default();
                let leases = load(others.first(), empty.leases(), self.leases.rows);
                let auth = load(others.get(1), empty.auth_rows(), self.auth.rows);
                let kv = KvStore::from_parts(Revision(kv.revision), rows, history, leases, auth);
                (meta, kv)
            }
            [] => return Err(malformed("no keyspace")),
        };
        let Some(mut kv) = kv else {
            return Err(RestoreError::Inconsistent(Inconsistency::Recomputed {
                what: "users of etcd's keys",
            }));
        };
        if !kv.leases_are_consistent() {
            return Err(RestoreError::Inconsistent(Inconsistency::Recomputed {
                what: "leases of etcd's keys",
            }));
        }
        if let Some(compacted) = header.compacted_revision {
            kv.restore_compacted_set(compacted.changes.into_iter().map(change_from_stored).collect());
        }
        let (rows, history) = self.meta.finish(Revision(meta.history_floor));
        let metadata = Metadata {
            rows: Keyspace::from_parts(KeyspaceTag::Meta, Revision(meta.revision), rows, history),
            counters: Counters {
                last_id: header.last_id,
                last_epoch: header.last_epoch,
                feature_level: header.feature_level,
            },
            log_time: LogTime(header.log_time_ms),
            id_floor: 0,
        };
        let object_counts = match trust {
            Trust::Untrusted => audit::rows(&metadata).map_err(RestoreError::Inconsistent)?,
            // Counted below, once the digest has shown that the rows decode.
            Trust::Trusted => ObjectCounts::default(),
        };
        let mut state = State {
            coordinator: CoordinatorState {
                metadata,
                object_counts,
            },
            kv,
            clients: self.clients,
            applied_index: header.applied_index.map(Index),
        };
        let restored = digest::state(&state);
        if restored != written {
            return Err(RestoreError::Digest { written, restored });
        }
        if trust == Trust::Trusted {
            state.coordinator.object_counts = quorate_coordinator::count_objects(&state.metadata().rows);
        }
        Ok(state)
    }
}

fn client_id(bytes: &[u8]) -> Result<ClientId, &'static str> {
    ClientId::from_bytes(bytes).ok_or("an invalid client id")
}
