//! Audits the rows of loaded collections, and checks that they imply exactly the work items that exist.

use std::collections::{BTreeMap, BTreeSet};

use super::arrival::{self, work_of};
use super::{Arrival, DEFAULT_RESOURCE_GROUP, Load, group, load};
use crate::audit::Damage;
use crate::domain::data::{Segment, SegmentState, segment};
use crate::domain::root::{collection, partition};
use crate::feature;
use crate::object_id::{CollectionId, QueryReplicaId, SegmentId};
use crate::state::Head;
use crate::table::{FixedKey, Rows, TableTag};
use crate::work::{self, ChoreKind, Work, WorkKind, chore};

type ArrivalKey = (CollectionId, (QueryReplicaId, SegmentId));

/// The rows collected for the query audit.
#[derive(Default)]
pub(crate) struct QueryAudit {
    loads: BTreeMap<CollectionId, Load>,
    arrivals: Vec<(ArrivalKey, Arrival)>,
    /// Each group with its stored replica count.
    groups: BTreeMap<String, u64>,
    /// The groups that nodes were transferred to.
    named: BTreeSet<String>,
}

fn object<T>(what: &'static str, id: u64) -> Result<T, Damage> {
    Err(Damage::Object { what, id })
}

impl QueryAudit {
    /// Records a row. Returns `None` if it cannot be decoded.
    pub(crate) fn visit_row(&mut self, key: &[u8], value: &[u8]) -> Option<()> {
        match TableTag::of(key)? {
            TableTag::Load => {
                let load = load::read(key, value)?;
                self.loads.insert(load.collection, load);
            }
            TableTag::Arrival => {
                let (arrival_key, _) = ArrivalKey::read(&key[1..])?;
                self.arrivals.push((arrival_key, arrival::read(key, value)?));
            }
            TableTag::ResourceGroup => {
                let group = group::read(key, value)?;
                self.groups.insert(group.name, group.replicas);
            }
            TableTag::NodeGroup => {
                self.named.insert(group::read_node(key, value)?);
            }
            TableTag::Balance => group::check_balance(key, value).then_some(())?,
            _ => return None,
        }
        Some(())
    }

    /// Checks the recorded rows against the rest of the state.
    pub(crate) fn check(&self, rows: &impl Rows, head: &Head) -> Result<(), Damage> {
        self.check_groups(head)?;
        for load in self.loads.values() {
            check_load(rows, head, load)?;
        }
        self.check_channels(rows)?;
        self.check_arrivals(rows)?;
        self.check_segments(rows)
    }

    fn check_groups(&self, head: &Head) -> Result<(), Damage> {
        let mut counted: BTreeMap<&str, u64> = self.groups.keys().map(|name| (name.as_str(), 0)).collect();
        for load in self.loads.values() {
            for replica in &load.replicas {
                match counted.get_mut(replica.resource_group.as_str()) {
                    Some(replicas) => *replicas += 1,
                    None => return object("the resource group of replica", replica.id.0),
                }
            }
        }
        let stored = self
            .groups
            .iter()
            .map(|(name, replicas)| (name.as_str(), *replicas));
        let has_default = self.groups.contains_key(DEFAULT_RESOURCE_GROUP);
        if !counted.into_iter().eq(stored)
            || has_default != (head.feature_level >= feature::WORK)
            || !self.named.iter().all(|name| self.groups.contains_key(name))
        {
            return object("a resource group among", self.groups.len() as u64);
        }
        Ok(())
    }

    /// Checks that each shard of each replica has a work item, and that there are no others.
    fn check_channels(&self, rows: &impl Rows) -> Result<(), Damage> {
        let mut expected = BTreeSet::new();
        for load in self.loads.values() {
            let shards = collection::by_id(rows, load.collection)
                .map_or(0, |collection_row| collection_row.shards.len() as u32);
            for replica in &load.replicas {
                expected.extend((0..shards).map(|shard| Work::QueryChannel {
                    collection: load.collection,
                    replica: replica.id,
                    shard,
                }));
            }
        }
        let actual = work::of_kind(rows, WorkKind::QueryChannel).filter(|(_, holding)| !holding.retired);
        if !actual.map(|(work, _)| work).eq(expected) {
            return object("a shard to be led among", self.loads.len() as u64);
        }
        Ok(())
    }

    fn check_arrivals(&self, rows: &impl Rows) -> Result<(), Damage> {
        for ((collection, (replica, segment)), arrival) in &self.arrivals {
            let holding = work::holding(rows, work_of(*collection, *replica, *segment));
            let is_wanted = holding.is_some_and(|holding| !holding.retired);
            let is_sorted = arrival.together.is_sorted() && arrival.replaced.is_sorted();
            let is_shared = arrival.together.iter().all(|id| {
                let arrival_key = (*collection, (*replica, *id));
                let at = self
                    .arrivals
                    .binary_search_by_key(&arrival_key, |(arrival_key, _)| *arrival_key);
                at.is_ok_and(|at| self.arrivals[at].1 == *arrival)
            });
            let is_well_formed = arrival.waits() == arrival.together.contains(segment)
                && arrival.waits() != arrival.together.is_empty();
            if !is_wanted || !is_sorted || !is_shared || !is_well_formed {
                return object("the arrival of segment", segment.0);
            }
        }
        Ok(())
    }

    /// Checks that a replica without a background job serves exactly the flushed segments of its loaded
    /// partitions, plus replaced segments that are still needed. Segments of a dropped partition may remain
    /// until they are dropped.
    fn check_segments(&self, rows: &impl Rows) -> Result<(), Damage> {
        let jobs: BTreeSet<_> = chore::all(rows)
            .filter(|chore| matches!(chore.kind, ChoreKind::LoadReplicas | ChoreKind::ReleaseReplicas))
            .map(|chore| (chore.collection, QueryReplicaId(chore.part)))
            .collect();
        let partition_exists =
            |segment: &Segment| partition::get(rows, segment.collection, segment.partition).is_some();
        let replaced: BTreeSet<ArrivalKey> = self
            .arrivals
            .iter()
            .flat_map(|((collection, (replica, _)), arrival)| {
                let arrival_key = |id: &SegmentId| (*collection, (*replica, *id));
                arrival.replaced.iter().map(arrival_key)
            })
            .collect();
        let mut expected = BTreeSet::new();
        for load in self.loads.values() {
            for segment in segment::of_collection(rows, load.collection, SegmentId(0)) {
                let is_loaded =
                    segment.state == SegmentState::Flushed && load.partitions.has(segment.partition);
                if is_loaded && partition_exists(&segment) {
                    let replica_ids = load.replicas.iter().map(|replica| replica.id);
                    expected.extend(replica_ids.map(|replica| (load.collection, (replica, segment.id))));
                }
            }
        }
        expected.retain(|(collection, (replica, _))| !jobs.contains(&(*collection, *replica)));
        for (work, holding) in work::of_kind(rows, WorkKind::QuerySegment) {
            let (collection, replica, segment) = work.parts();
            let arrival_key = (collection, (QueryReplicaId(replica), SegmentId(segment)));
            if holding.retired || expected.remove(&arrival_key) || replaced.contains(&arrival_key) {
                continue;
            }
            let is_orphan =
                segment::get(rows, collection, SegmentId(segment)).is_some_and(|s| !partition_exists(&s));
            if !is_orphan && !jobs.contains(&(collection, QueryReplicaId(replica))) {
                return object("the work of serving segment", segment);
            }
        }
        match expected.first() {
            Some((_, (_, segment))) => object("the work of serving segment", segment.0),
            None => Ok(()),
        }
    }
}

fn check_load(rows: &impl Rows, head: &Head, load: &Load) -> Result<(), Damage> {
    use super::LoadedPartitions::{AllBut, Only};
    let (AllBut(ids) | Only(ids)) = &load.partitions;
    let replicas = load.replicas.iter().map(|replica| replica.id);
    let is_valid = collection::by_id(rows, load.collection)
        .is_some_and(|collection| !load.partitions.is_none(collection.partitions))
        && ids.is_sorted_by(|a, b| a < b)
        && ids
            .iter()
            .all(|id| partition::get(rows, load.collection, *id).is_some())
        && !load.replicas.is_empty()
        && replicas.clone().is_sorted_by(|a, b| a < b)
        && replicas.max().is_none_or(|last| last.0 <= head.last_id);
    if is_valid {
        Ok(())
    } else {
        object("what is loaded of collection", load.collection.0)
    }
}
