//! Audits the rows of loaded collections, and checks that they imply exactly the work items that exist.
//!
//! A `Load` records that a collection is loaded into query replicas. A work item is a shard or segment for a
//! query node to serve; a retired item is no longer wanted, and is waiting to be released.

use std::collections::{BTreeMap, BTreeSet};

use quorate_state::{Counters, FixedKey, Inconsistency, Rows, TableTag, feature};

use super::handoff::{self, Handoff, segment_item};
use super::load::{self, Load};
use super::partitions::LoadedPartitions;
use super::resource_group::{self, DEFAULT_RESOURCE_GROUP};
use crate::object_id::{CollectionId, QueryReplicaId, SegmentId};
use crate::segment_state::SegmentState;
use crate::vector::catalog::{collection, partition};
use crate::vector::data::segment::{self, Segment};
use crate::work;
use crate::work::item::{WorkItemId, WorkKind};
use crate::work::job::{self, JobKind};

type HandoffKey = (CollectionId, (QueryReplicaId, SegmentId));

#[derive(Default)]
pub(crate) struct QueryAudit {
    loads: BTreeMap<CollectionId, Load>,
    handoffs: Vec<(HandoffKey, Handoff)>,
    /// Each group with its stored replica count.
    groups: BTreeMap<String, u64>,
    /// The groups that nodes were transferred to.
    transfer_targets: BTreeSet<String>,
}

/// The error that `what`, identified by `id` (or by a count), contradicts the rest of the state.
fn inconsistent<T>(what: &'static str, id: u64) -> Result<T, Inconsistency> {
    Err(Inconsistency::Object { what, id })
}

impl QueryAudit {
    /// Records a row. Returns `None` if it cannot be decoded.
    pub(crate) fn visit_row(&mut self, key: &[u8], value: &[u8]) -> Option<()> {
        match TableTag::of(key)? {
            TableTag::Load => {
                let load = load::decode_row(key, value)?;
                self.loads.insert(load.collection, load);
            }
            TableTag::Handoff => {
                let (handoff_key, _) = HandoffKey::read(&key[1..])?;
                self.handoffs
                    .push((handoff_key, handoff::decode_row(key, value)?));
            }
            TableTag::ResourceGroup => {
                let group = resource_group::decode_row(key, value)?;
                self.groups.insert(group.name, group.replicas);
            }
            TableTag::NodeGroup => {
                self.transfer_targets
                    .insert(resource_group::decode_transfer_row(key, value)?);
            }
            TableTag::Balance => resource_group::is_valid_balance_row(key, value).then_some(())?,
            _ => return None,
        }
        Some(())
    }

    pub(crate) fn check(&self, rows: &impl Rows, counters: &Counters) -> Result<(), Inconsistency> {
        self.check_groups(counters)?;
        for load in self.loads.values() {
            check_load(rows, counters, load)?;
        }
        self.check_channels(rows)?;
        self.check_handoffs(rows)?;
        self.check_segments(rows)
    }

    fn check_groups(&self, counters: &Counters) -> Result<(), Inconsistency> {
        let mut counted: BTreeMap<&str, u64> = self.groups.keys().map(|name| (name.as_str(), 0)).collect();
        for load in self.loads.values() {
            for replica in &load.replicas {
                match counted.get_mut(replica.resource_group.as_str()) {
                    Some(replicas) => *replicas += 1,
                    None => return inconsistent("the resource group of replica", replica.id.0),
                }
            }
        }
        let stored = self
            .groups
            .iter()
            .map(|(name, replicas)| (name.as_str(), *replicas));
        let has_default = self.groups.contains_key(DEFAULT_RESOURCE_GROUP);
        if !counted.into_iter().eq(stored)
            || has_default != (counters.feature_level >= feature::WORK)
            || !self
                .transfer_targets
                .iter()
                .all(|name| self.groups.contains_key(name))
        {
            return inconsistent("the resource groups; group count", self.groups.len() as u64);
        }
        Ok(())
    }

    /// Checks that each shard of each replica has a work item, and that there are no others.
    fn check_channels(&self, rows: &impl Rows) -> Result<(), Inconsistency> {
        let mut expected = BTreeSet::new();
        for load in self.loads.values() {
            let shards = collection::by_id(rows, load.collection)
                .map_or(0, |collection_row| collection_row.shards.len() as u32);
            for replica in &load.replicas {
                expected.extend((0..shards).map(|shard| WorkItemId::QueryChannel {
                    collection: load.collection,
                    replica: replica.id,
                    shard,
                }));
            }
        }
        let actual =
            work::of_kind(rows, WorkKind::QueryChannel).filter(|(_, work_state)| !work_state.retired);
        if !actual.map(|(work, _)| work).eq(expected) {
            return inconsistent("the shard leader work items; load count", self.loads.len() as u64);
        }
        Ok(())
    }

    /// Checks the handoffs, which record where a new segment's data is served until a node has loaded it.
    fn check_handoffs(&self, rows: &impl Rows) -> Result<(), Inconsistency> {
        for ((collection, (replica, segment)), handoff) in &self.handoffs {
            let work_state = work::work_state(rows, segment_item(*collection, *replica, *segment));
            let has_live_item = work_state.is_some_and(|work_state| !work_state.retired);
            let is_sorted = handoff.outputs.is_sorted() && handoff.replaced.is_sorted();
            // All outputs of one compaction must store the same handoff. `awaits_swap` means that they have
            // yet to replace the compaction's inputs.
            let outputs_agree = handoff.outputs.iter().all(|id| {
                let handoff_key = (*collection, (*replica, *id));
                let at = self
                    .handoffs
                    .binary_search_by_key(&handoff_key, |(handoff_key, _)| *handoff_key);
                at.is_ok_and(|at| self.handoffs[at].1 == *handoff)
            });
            let is_well_formed = handoff.awaits_swap() == handoff.outputs.contains(segment)
                && handoff.awaits_swap() != handoff.outputs.is_empty();
            if !has_live_item || !is_sorted || !outputs_agree || !is_well_formed {
                return inconsistent("the handoff of segment", segment.0);
            }
        }
        Ok(())
    }

    /// Checks that a replica without a background job serves exactly the flushed segments of its loaded
    /// partitions, plus replaced segments that are still needed. Segments of a dropped partition may remain
    /// until they are dropped.
    fn check_segments(&self, rows: &impl Rows) -> Result<(), Inconsistency> {
        let jobs: BTreeSet<_> = job::all(rows)
            .filter(|job| matches!(job.kind, JobKind::LoadReplicas | JobKind::ReleaseReplicas))
            .map(|job| (job.collection, QueryReplicaId(job.part)))
            .collect();
        let partition_exists =
            |segment: &Segment| partition::get(rows, segment.collection, segment.partition).is_some();
        let replaced: BTreeSet<HandoffKey> = self
            .handoffs
            .iter()
            .flat_map(|((collection, (replica, _)), handoff)| {
                let handoff_key = |id: &SegmentId| (*collection, (*replica, *id));
                handoff.replaced.iter().map(handoff_key)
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
        for (work, work_state) in work::of_kind(rows, WorkKind::QuerySegment) {
            let (collection, replica, segment) = work.parts();
            let handoff_key = (collection, (QueryReplicaId(replica), SegmentId(segment)));
            if work_state.retired || expected.remove(&handoff_key) || replaced.contains(&handoff_key) {
                continue;
            }
            let is_orphan =
                segment::get(rows, collection, SegmentId(segment)).is_some_and(|s| !partition_exists(&s));
            if !is_orphan && !jobs.contains(&(collection, QueryReplicaId(replica))) {
                return inconsistent("the work item of segment", segment);
            }
        }
        match expected.first() {
            Some((_, (_, segment))) => inconsistent("the work item of segment", segment.0),
            None => Ok(()),
        }
    }
}

fn check_load(rows: &impl Rows, counters: &Counters, load: &Load) -> Result<(), Inconsistency> {
    use LoadedPartitions::{AllExcept, Only};
    let (AllExcept(ids) | Only(ids)) = &load.partitions;
    let replicas = load.replicas.iter().map(|replica| replica.id);
    let is_valid = collection::by_id(rows, load.collection)
        .is_some_and(|collection| !load.partitions.is_empty_in(collection.partitions))
        && ids.is_sorted_by(|a, b| a < b)
        && ids
            .iter()
            .all(|id| partition::get(rows, load.collection, *id).is_some())
        && !load.replicas.is_empty()
        && replicas.clone().is_sorted_by(|a, b| a < b)
        && replicas.max().is_none_or(|last| last.0 <= counters.last_id);
    if is_valid {
        Ok(())
    } else {
        inconsistent("the load of collection", load.collection.0)
    }
}
