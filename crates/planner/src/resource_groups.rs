//! Finds assignments on workers outside the resource group of their replica, after the worker or the replica
//! has changed groups.
//!
//! The scan cycles through the collections, a few at a time, so it needs no record of changes and survives a
//! leader change. It does not run while there is only one group. [`crate::misplaced`] then moves these
//! assignments.

use std::collections::BTreeMap;

use quorate_types::LogTime;

use crate::context::Context;
use crate::state::PlannerState;

const COLLECTIONS_PER_RUN: usize = 32;
const INTERVAL_MS: u64 = 100;

/// Checks the next few collections, if the scan is due.
pub(crate) fn scan(context: &mut Context<'_>, state: &mut PlannerState) {
    if !context.has_several_groups() {
        return;
    }
    if context.now < state.group_scan_at {
        context.run_again_at(state.group_scan_at);
        return;
    }
    let image = context.image;
    let mut loaded_collections = image.loads_after(state.group_scan_cursor);
    for loaded in loaded_collections.by_ref().take(COLLECTIONS_PER_RUN) {
        state.group_scan_cursor = loaded.collection;
        let replicas = loaded.replicas.iter();
        let groups: BTreeMap<_, _> = replicas
            .map(|replica| (replica.id, &replica.resource_group))
            .collect();
        for (worker, replica) in context.served_replicas(loaded.collection) {
            let (Some(slot), Some(group)) = (context.pool.index_of(worker), groups.get(&replica)) else {
                continue;
            };
            if !context.is_in_group(slot, group) {
                context.misplaced_workers.push((slot, loaded.collection));
            }
        }
    }
    if loaded_collections.next().is_none() {
        state.group_scan_cursor = 0.into();
    }
    state.group_scan_at = LogTime(context.now.0.saturating_add(INTERVAL_MS));
    context.run_again_at(state.group_scan_at);
}
