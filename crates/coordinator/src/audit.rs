//! Checks that the coordinator's rows are consistent, by recomputing their counts and indexes. O(n log n).
//!
//! In a state that passes, every row decodes, the secondary index rows match their objects, and all counts
//! are correct. Code that reads rows relies on this. The watch history is not checked, because watchers skip
//! a change that cannot be decoded.

use quorate_state::{Inconsistency, Keyspace, Metadata, Scope, TableTag, feature};

use crate::object_id::{CollectionId, DatabaseId, LeaseId, WorkerId};
use crate::txn::ObjectCounts;
use crate::vector::catalog::alias::{self, Alias};
use crate::vector::catalog::channel::{self, ChannelUsage};
use crate::vector::catalog::collection::{self, Collection};
use crate::vector::catalog::{database, partition};
use crate::vector::data::audit::DataAudit;
use crate::vector::data::purge_wait::PURGE_WAIT;
use crate::vector::index;
use crate::vector::query::audit::QueryAudit;
use crate::work::audit::WorkAudit;
use crate::{elected_role, lease, pool, session, timestamp};

/// The data collected from the rows, for cross-checking. Rows are visited in key order, so the objects of
/// each table are sorted by id.
#[derive(Default)]
struct Audit {
    counts: ObjectCounts,
    /// The index rows that must exist, with the ids that they hold.
    expected_index_rows: Vec<(Vec<u8>, u64)>,
    found_index_rows: Vec<(Vec<u8>, u64)>,
    databases: Vec<DatabaseId>,
    collections: Vec<Collection>,
    /// The collection of each partition.
    partitions: Vec<CollectionId>,
    aliases: Vec<Alias>,
    sessions: Vec<LeaseId>,
    /// The worker id of each session that accepts assignments, with the session's id.
    workers: Vec<(WorkerId, LeaseId)>,
    leases: Vec<LeaseId>,
    work_items: WorkAudit,
    query: QueryAudit,
    segments: DataAudit,
    rows: usize,
    scoped_rows: usize,
    last_id: u64,
    last_epoch: u64,
}

/// Checks the coordinator's rows, and counts their objects. Returns the first inconsistency.
pub fn audit_rows(metadata: &Metadata) -> Result<ObjectCounts, Inconsistency> {
    let (meta, counters) = (&metadata.rows, &metadata.counters);
    let mut audit = Audit::visit(meta)?;
    audit.check_collections()?;
    audit.check_indexes()?;
    audit.check_channels(meta)?;
    audit.work_items.check(&audit.workers)?;
    audit.query.check(meta, counters)?;
    audit.segments.check()?;
    audit.last_id = audit.last_id.max(audit.segments.last_id);
    index::audit::check(meta, &audit.collections)?;
    audit.check_pools(meta)?;
    // Each session has a lease with the same id. Only the lease of a fenced session can outlast it.
    if audit
        .sessions
        .iter()
        .any(|id| audit.leases.binary_search(id).is_err())
        || (counters.feature_level < feature::POOLS && audit.sessions != audit.leases)
    {
        let id = audit.leases.len() as u64;
        let what = "the pairing of sessions and leases; lease count"; // The message continues with `id`.
        return Err(Inconsistency::Object { what, id });
    }
    for (number, last) in [
        (audit.last_id, counters.last_id),
        (audit.last_epoch, counters.last_epoch),
    ] {
        if number > last {
            return Err(Inconsistency::Counter { number });
        }
    }
    Ok(audit.counts)
}

/// Counts the objects of a consistent state. `capacity` is the sum of shards times partitions.
pub fn count_objects(meta: &Keyspace) -> ObjectCounts {
    let rows = |tag: TableTag| meta.scan(vec![tag as u8], None);
    let count = |tag| rows(tag).count() as u64;
    let collections =
        rows(TableTag::Collection).filter_map(|(key, value)| collection::decode_row(&key, value));
    let (collections, capacity) = collections.fold((0, 0), |(count, capacity), collection| {
        let own_capacity = collection.shards.len() as u64 * u64::from(collection.partitions);
        (count + 1, capacity + own_capacity)
    });
    ObjectCounts {
        databases: count(TableTag::Database),
        collections,
        partitions: count(TableTag::Partition),
        aliases: count(TableTag::Alias),
        sessions: count(TableTag::Session) + count(TableTag::PoolSession),
        capacity,
    }
}

impl Audit {
    fn visit(meta: &Keyspace) -> Result<Self, Inconsistency> {
        let mut audit = Self::default();
        for (key, value) in meta.scan(Vec::new(), None) {
            audit.visit_row(&key, value).ok_or_else(|| Inconsistency::Row {
                key: key.to_vec(),
                len: value.len(),
            })?;
            audit.rows += 1;
        }
        Ok(audit)
    }

    /// Audits the tables of each pool, and adds its sessions to this audit.
    fn check_pools(&mut self, meta: &Keyspace) -> Result<(), Inconsistency> {
        let (mut rows, mut sessions) = (0, 0);
        for pool in pool::row::all(meta) {
            let mut scoped = meta.clone();
            scoped.read_in(Scope(pool.id));
            let mut own = Self::visit(&scoped)?;
            own.check_indexes()?;
            own.work_items.check(&own.workers)?;
            if !pool::audit::is_consistent(&scoped, &pool, &own.sessions) {
                return Err(Inconsistency::Object {
                    what: "pool",
                    id: pool.id,
                });
            }
            (rows, sessions) = (rows + own.rows, sessions + own.sessions.len());
            self.sessions.extend(own.sessions);
            self.last_id = self.last_id.max(own.last_id).max(pool.id);
            self.last_epoch = self.last_epoch.max(own.last_epoch);
        }
        self.counts.sessions += sessions as u64;
        if rows != self.scoped_rows || sessions != meta.scan(vec![TableTag::PoolSession as u8], None).count()
        {
            return Err(Inconsistency::Recomputed {
                what: "number of rows in pools",
            });
        }
        Ok(())
    }

    /// Records a row. Returns `None` if it cannot be decoded.
    fn visit_row(&mut self, key: &[u8], value: &[u8]) -> Option<()> {
        match TableTag::of(key)? {
            TableTag::Database => {
                let database = database::decode_row(key, value)?;
                self.counts.databases += 1;
                self.databases.push(database.id);
                self.expect_index_row(database::name_key(&database), database.id.0);
            }
            TableTag::Collection => {
                let collection = collection::decode_row(key, value)?;
                self.counts.collections += 1;
                self.counts.capacity += collection.shards.len() as u64 * u64::from(collection.partitions);
                self.expect_index_row(collection::name_key(&collection), collection.id.0);
                self.collections.push(collection);
            }
            TableTag::Partition => {
                let partition = partition::decode_row(key, value)?;
                self.counts.partitions += 1;
                self.partitions.push(partition.collection_id);
                self.expect_index_row(partition::name_key(&partition), partition.id.0);
            }
            TableTag::Alias => {
                self.counts.aliases += 1;
                self.aliases.push(alias::decode_row(key, value)?);
            }
            TableTag::Session => {
                let session = session::decode_row(key, value)?;
                self.counts.sessions += 1;
                self.sessions.push(session.id);
                self.workers
                    .extend(session.work_as.map(|worker| (worker, session.id)));
                self.last_epoch = self.last_epoch.max(session.epoch.0);
                self.expect_index_row(session::worker_key(&session), session.id.0);
            }
            TableTag::Lease => self.leases.push(lease::decode_row(key, value)?.id),
            TableTag::Segment
            | TableTag::OpenSegment
            | TableTag::GrowingSegment
            | TableTag::PartitionSize
            | TableTag::Checkpoint
            | TableTag::DroppedSegment => self.segments.visit_row(key, value)?,
            TableTag::PurgeWait => PURGE_WAIT.decode(key, value).map(drop)?,
            TableTag::Index | TableTag::SegmentIndex | TableTag::DroppedIndex => {
                self.last_id = self.last_id.max(index::audit::decode_row_id(key, value)?);
            }
            TableTag::Scoped => self.scoped_rows += 1,
            TableTag::Pool
            | TableTag::PoolItem
            | TableTag::PoolItemValue
            | TableTag::PoolSession
            | TableTag::WorkName
            | TableTag::NamedWork => pool::audit::is_valid_row(key, value).then_some(())?,
            TableTag::ChannelUse => channel::is_valid_row(key, value).then_some(())?,
            TableTag::TimestampBound => timestamp::is_valid_row(key, value).then_some(())?,
            // The etcd store audits these tables.
            TableTag::KvAlarms | TableTag::PendingMember => {}
            TableTag::Role | TableTag::RoleCounters => {
                elected_role::row::is_valid_row(key, value).then_some(())?
            }

            TableTag::DatabaseName => self.record_index_row(key, database::decode_name_row(key, value)?.0),
            TableTag::CollectionName => {
                self.record_index_row(key, collection::decode_name_row(key, value)?.0)
            }
            TableTag::PartitionName => self.record_index_row(key, partition::decode_name_row(key, value)?.0),
            TableTag::SessionWorker => self.record_index_row(key, session::decode_index_row(key, value)?.0),
            TableTag::Work
            | TableTag::Assignment
            | TableTag::UnassignedWork
            | TableTag::Worker
            | TableTag::WorkerFaults
            | TableTag::SetAsideWork
            | TableTag::WorkInTransit
            | TableTag::WorkReview
            | TableTag::WorkCopy
            | TableTag::CrashedWork
            | TableTag::OutdatedWork
            | TableTag::OffTargetWork
            | TableTag::Policy
            | TableTag::DrainedProcess
            | TableTag::Job => self.work_items.visit_row(key, value)?,
            TableTag::Load
            | TableTag::Handoff
            | TableTag::ResourceGroup
            | TableTag::NodeGroup
            | TableTag::Balance => self.query.visit_row(key, value)?,
        }
        Some(())
    }

    fn expect_index_row(&mut self, key: Vec<u8>, id: u64) {
        self.last_id = self.last_id.max(id);
        self.expected_index_rows.push((key, id));
    }

    fn record_index_row(&mut self, key: &[u8], id: u64) {
        self.found_index_rows.push((key.to_vec(), id));
    }

    /// Checks that each collection has the partitions and aliases that it records, and that each partition
    /// and alias has a collection.
    fn check_collections(&mut self) -> Result<(), Inconsistency> {
        let inconsistent = |what, id: CollectionId| Err(Inconsistency::Object { what, id: id.0 });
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
                    return inconsistent("an alias of collection", id);
                }
            }
            let mut count = 0;
            while partitions.next_if(|parent| **parent == id).is_some() {
                count += 1;
            }
            if count != collection.partitions {
                return inconsistent("a partition of collection", id);
            }
            if self.databases.binary_search(&collection.database_id).is_err() {
                return inconsistent("the database of collection", id);
            }
        }
        if let Some(alias) = aliases.next() {
            return inconsistent("an alias of collection", alias.collection_id);
        }
        match partitions.next() {
            Some(parent) => inconsistent("a partition of collection", *parent),
            None => Ok(()),
        }
    }

    fn check_indexes(&mut self) -> Result<(), Inconsistency> {
        self.expected_index_rows.sort_unstable();
        let found = self.found_index_rows.iter();
        let pairs = self.expected_index_rows.iter().zip(found.clone());
        if let Some((expected, _)) = pairs.into_iter().find(|(expected, found)| expected != found) {
            let key = expected.0.clone();
            return Err(Inconsistency::Index { key });
        }
        let unmatched = self
            .expected_index_rows
            .iter()
            .skip(found.len())
            .chain(found.skip(self.expected_index_rows.len()));
        match unmatched.into_iter().next() {
            Some((key, _)) => Err(Inconsistency::Index { key: key.clone() }),
            None => Ok(()),
        }
    }

    fn check_channels(&self, meta: &Keyspace) -> Result<(), Inconsistency> {
        let mut used = ChannelUsage::default();
        for collection in &self.collections {
            used.add(&collection.shards);
        }
        if used != channel::usage(meta) {
            let what = "channel use";
            return Err(Inconsistency::Object { what, id: 0 });
        }
        Ok(())
    }
}
