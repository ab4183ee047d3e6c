//! Checks that a state is consistent, by recomputing its counts and indexes from the rows.
//!
//! In a state that passes, every row decodes, the index rows match their objects, and all counts are correct.
//! Code that reads rows relies on this. The audit runs when a backup is restored, because the file may
//! contain anything, and in tests after every command. O(n log n).
//!
//! The history is not checked, because nothing relies on its rows: a change that cannot be decoded yields no
//! resource.

use crate::domain::data::DataAudit;
use crate::domain::index;
use crate::domain::query::QueryAudit;
use crate::domain::root::channel::ChannelUse;
use crate::domain::root::{Alias, Collection, alias, channel, collection, database, partition};
use crate::domain::{alarm, pending_member, role, session, timestamp};
use crate::keyspace::Keyspace;
use crate::lease;
use crate::object_id::{CollectionId, DatabaseId, LeaseId, WorkerId};
use crate::state::{Head, State, Tally};
use crate::table::TableTag;
use crate::work::WorkAudit;

/// An inconsistency that the audit found.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum Damage {
    /// A row belongs to no table, or does not decode.
    #[error("a row of {len} bytes under key {key:02x?} cannot be read")]
    Row {
        /// The key of the row.
        key: Vec<u8>,
        /// The length of its value.
        len: usize,
    },
    /// An index row points to the wrong object, or an object lacks its index row.
    #[error("the index row under key {key:02x?} does not match its object")]
    Index {
        /// The index row's key.
        key: Vec<u8>,
    },
    /// An object has a wrong count or list of its children, or its parent does not exist.
    #[error("{what} {id} is inconsistent with related rows")]
    Object {
        /// The kind of object.
        what: &'static str,
        /// The id of the object.
        id: u64,
    },
    /// A count or digest that is maintained incrementally differs from the recomputed value.
    #[error("the stored {what} differs from the recomputed value")]
    Sum {
        /// The name of the value.
        what: &'static str,
    },
    /// An id or an epoch is above the counter that allocates them.
    #[error("the id or epoch {number} was never allocated")]
    Counter {
        /// The id or epoch.
        number: u64,
    },
}

/// The data collected from the rows, for cross-checking. Rows are visited in key order, so the objects of
/// each table are sorted by id.
#[derive(Default)]
struct Audit {
    tally: Tally,
    /// The index rows that must exist, with the ids that they hold.
    expected: Vec<(Vec<u8>, u64)>,
    /// The index rows that exist.
    found: Vec<(Vec<u8>, u64)>,
    databases: Vec<DatabaseId>,
    collections: Vec<Collection>,
    partitions: Vec<CollectionId>,
    aliases: Vec<Alias>,
    sessions: Vec<LeaseId>,
    /// The workers that accept assignments, each with its session.
    workers: Vec<(WorkerId, LeaseId)>,
    leases: Vec<LeaseId>,
    works: WorkAudit,
    query: QueryAudit,
    segments: DataAudit,
    last_id: u64,
    last_epoch: u64,
}

/// Checks every incrementally maintained value against the rows that it is derived from.
pub(crate) fn state(state: &State) -> Result<(), Damage> {
    let tally = rows(&state.meta, &state.head)?;
    let (meta, clients) = (&state.meta, &state.clients);
    let sums = [
        ("counts", tally == state.head.tally),
        ("digest of the rows", meta.digest() == meta.recomputed_digest()),
        (
            "digest of etcd's rows",
            state.kv.rows().digest() == state.kv.rows().recomputed_digest(),
        ),
        ("leases of etcd's keys", state.kv.leases_are_consistent()),
        ("users of etcd's keys", state.kv.auth_is_consistent()),
        (
            "digest of the clients",
            clients.digest() == clients.recomputed_digest(),
        ),
    ];
    match sums.into_iter().find(|(_, is_correct)| !is_correct) {
        Some((what, _)) => Err(Damage::Sum { what }),
        None => Ok(()),
    }
}

/// Checks the rows of the meta keyspace, and counts them.
pub(crate) fn rows(meta: &Keyspace, head: &Head) -> Result<Tally, Damage> {
    let mut audit = Audit::default();
    for (key, value) in meta.scan(Vec::new(), None) {
        audit.visit_row(&key, value).ok_or_else(|| Damage::Row {
            key: key.to_vec(),
            len: value.len(),
        })?;
    }
    audit.check_collections()?;
    audit.check_indexes()?;
    audit.check_channels(meta)?;
    audit.works.check(&audit.workers)?;
    audit.query.check(meta, head)?;
    audit.segments.check()?;
    audit.last_id = audit.last_id.max(audit.segments.last_id);
    index::audit(meta, &audit.collections)?;
    // Both lists are in id order.
    if audit.sessions != audit.leases {
        let id = audit.leases.len() as u64;
        let what = "a session or lease among";
        return Err(Damage::Object { what, id });
    }
    for (number, last) in [(audit.last_id, head.last_id), (audit.last_epoch, head.last_epoch)] {
        if number > last {
            return Err(Damage::Counter { number });
        }
    }
    Ok(audit.tally)
}

/// Counts the objects of a state that is known to be consistent.
pub(crate) fn count(meta: &Keyspace) -> Tally {
    let rows = |tag: TableTag| meta.scan(vec![tag as u8], None);
    let count = |tag| rows(tag).count() as u64;
    let collections = rows(TableTag::Collection).filter_map(|(key, value)| collection::read(&key, value));
    let (collections, capacity) = collections.fold((0, 0), |(count, capacity), collection| {
        let own_capacity = collection.shards.len() as u64 * u64::from(collection.partitions);
        (count + 1, capacity + own_capacity)
    });
    Tally {
        databases: count(TableTag::Database),
        collections,
        partitions: count(TableTag::Partition),
        aliases: count(TableTag::Alias),
        sessions: count(TableTag::Session),
        capacity,
    }
}

impl Audit {
    /// Records a row. Returns `None` if it cannot be decoded.
    fn visit_row(&mut self, key: &[u8], value: &[u8]) -> Option<()> {
        match TableTag::of(key)? {
            TableTag::Database => {
                let database = database::read(key, value)?;
                self.tally.databases += 1;
                self.databases.push(database.id);
                self.expect_index_row(database::name_key(&database), database.id.0);
            }
            TableTag::Collection => {
                let collection = collection::read(key, value)?;
                self.tally.collections += 1;
                self.tally.capacity += collection.shards.len() as u64 * u64::from(collection.partitions);
                self.expect_index_row(collection::name_key(&collection), collection.id.0);
                self.collections.push(collection);
            }
            TableTag::Partition => {
                let partition = partition::read(key, value)?;
                self.tally.partitions += 1;
                self.partitions.push(partition.collection_id);
                self.expect_index_row(partition::name_key(&partition), partition.id.0);
            }
            TableTag::Alias => {
                self.tally.aliases += 1;
                self.aliases.push(alias::read(key, value)?);
            }
            TableTag::Session => {
                let session = session::read(key, value)?;
                self.tally.sessions += 1;
                self.sessions.push(session.id);
                self.workers
                    .extend(session.work_as.map(|worker| (worker, session.id)));
                self.last_epoch = self.last_epoch.max(session.epoch.0);
                self.expect_index_row(session::worker_key(&session), session.id.0);
            }
            TableTag::Lease => self.leases.push(lease::read(key, value)?.id),
            TableTag::Segment
            | TableTag::OpenSegment
            | TableTag::GrowingSegment
            | TableTag::PartitionSize
            | TableTag::Checkpoint
            | TableTag::DroppedSegment => self.segments.visit_row(key, value)?,
            TableTag::Index | TableTag::SegmentIndex => {
                self.last_id = self.last_id.max(index::visit_row(key, value)?);
            }
            TableTag::ChannelUse => channel::check(key, value).then_some(())?,
            TableTag::TimestampBound => timestamp::check(key, value).then_some(())?,
            TableTag::KvAlarms => alarm::check(key, value).then_some(())?,
            TableTag::Role | TableTag::RoleCounters => role::check(key, value).then_some(())?,
            TableTag::PendingMember => {
                self.last_id = self.last_id.max(pending_member::read(key, value)?.node.0);
            }
            TableTag::DatabaseName => self.record_index_row(key, database::read_name(key, value)?.0),
            TableTag::CollectionName => self.record_index_row(key, collection::read_name(key, value)?.0),
            TableTag::PartitionName => self.record_index_row(key, partition::read_name(key, value)?.0),
            TableTag::SessionWorker => self.record_index_row(key, session::read_worker(key, value)?.0),
            TableTag::Work
            | TableTag::Assignment
            | TableTag::FreeWork
            | TableTag::Worker
            | TableTag::Chore => self.works.visit_row(key, value)?,
            TableTag::Load
            | TableTag::Arrival
            | TableTag::ResourceGroup
            | TableTag::NodeGroup
            | TableTag::Balance => self.query.visit_row(key, value)?,
        }
        Some(())
    }

    fn expect_index_row(&mut self, key: Vec<u8>, id: u64) {
        self.last_id = self.last_id.max(id);
        self.expected.push((key, id));
    }

    fn record_index_row(&mut self, key: &[u8], id: u64) {
        self.found.push((key.to_vec(), id));
    }

    /// Checks that each collection has the partitions and aliases that it records, and that each partition
    /// and alias has a collection.
    fn check_collections(&mut self) -> Result<(), Damage> {
        let object = |what, id: CollectionId| Err(Damage::Object { what, id: id.0 });
        // Aliases are stored by database and name. Sort them by collection and name.
        self.aliases
            .sort_by(|a, b| (a.collection_id, &a.name).cmp(&(b.collection_id, &b.name)));
        let mut aliases = self.aliases.iter().peekable();
        let mut partitions = self.partitions.iter().peekable();
        for collection in &self.collections {
            let id = collection.id;
            for name in &collection.aliases {
                let alias = aliases.next_if(|alias| {
                    (alias.collection_id, &alias.name) == (id, name)
                        && (alias.database_id, &alias.collection_name)
                            == (collection.database_id, &collection.name)
                });
                if alias.is_none() {
                    return object("an alias of collection", id);
                }
            }
            let mut count = 0;
            while partitions.next_if(|parent| **parent == id).is_some() {
                count += 1;
            }
            if count != collection.partitions {
                return object("a partition of collection", id);
            }
            if self.databases.binary_search(&collection.database_id).is_err() {
                return object("the database of collection", id);
            }
        }
        if let Some(alias) = aliases.next() {
            return object("an alias of collection", alias.collection_id);
        }
        match partitions.next() {
            Some(parent) => object("a partition of collection", *parent),
            None => Ok(()),
        }
    }

    fn check_indexes(&mut self) -> Result<(), Damage> {
        self.expected.sort_unstable();
        let found = self.found.iter();
        let pairs = self.expected.iter().zip(found.clone());
        if let Some((expected, _)) = pairs.into_iter().find(|(expected, found)| expected != found) {
            let key = expected.0.clone();
            return Err(Damage::Index { key });
        }
        let longer = self
            .expected
            .iter()
            .skip(found.len())
            .chain(found.skip(self.expected.len()));
        match longer.into_iter().next() {
            Some((key, _)) => Err(Damage::Index { key: key.clone() }),
            None => Ok(()),
        }
    }

    fn check_channels(&self, meta: &Keyspace) -> Result<(), Damage> {
        let mut used = ChannelUse::default();
        for collection in &self.collections {
            used.add(&collection.shards);
        }
        if used != channel::in_use(meta) {
            let what = "channel use";
            return Err(Damage::Object { what, id: 0 });
        }
        Ok(())
    }
}
