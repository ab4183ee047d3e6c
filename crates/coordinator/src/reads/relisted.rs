//! Finds the items and workers of a pool whose entries in a listing a change may affect.

use std::collections::BTreeSet;

use quorate_state::{Change, FixedKey, Row, Scope, TableTag};
use quorate_types::Revision;

use super::pools::PoolView;
use crate::object_id::WorkerId;
use crate::session;
use crate::work::faults::FAULTS;
use crate::work::item::WorkItemId;
use crate::work::policy::POOL_KIND;
use crate::work::worker::{self, WorkerState};

/// What may have changed in a pool.
#[derive(Debug, Clone, Default)]
pub struct Relisted {
    /// The keys of items.
    pub keys: BTreeSet<String>,
    /// The names of workers.
    pub workers: BTreeSet<String>,
}

impl Relisted {
    /// Whether nothing has changed.
    pub fn is_empty(&self) -> bool {
        self.keys.is_empty() && self.workers.is_empty()
    }
}

impl PoolView {
    /// What may differ between the pool at `revision` and this view. `None` if that may be anything.
    pub fn relisted_since(&self, revision: Revision) -> Option<Relisted> {
        let (mut found, mut changed_targets) = (Relisted::default(), BTreeSet::new());
        for set in self.history(revision.next()).ok()? {
            found.keys.append(&mut self.rerouted_keys(&set));
            for change in &set.changes {
                let Some((_, key)) = Scope::split(&change.key).filter(|(scope, _)| scope.0 == self.id())
                else {
                    continue;
                };
                if TableTag::of(key) == Some(TableTag::Policy) {
                    return None;
                }
                self.add_relisted(key, change, &mut found, &mut changed_targets);
            }
        }
        // An item says whether it waits because its target is absent, draining or full.
        for name in &changed_targets {
            let waiting = self.work_off_target(name).map(|(_, work)| work);
            found.keys.extend(waiting.filter_map(|work| self.key_of(work)));
        }
        found.workers.append(&mut changed_targets);
        Some(found)
    }

    fn add_relisted(
        &self,
        key: &[u8],
        change: &Change,
        found: &mut Relisted,
        changed_targets: &mut BTreeSet<String>,
    ) -> Option<()> {
        let (before, after) = (change.before.as_deref(), change.after.as_deref());
        let value = &after.or(before)?.value;
        match TableTag::of(key)? {
            TableTag::NamedWork => found.keys.extend(String::from_utf8(key[1..].to_vec())),
            TableTag::PoolItemValue => found.keys.extend(self.key_of(WorkItemId::read(&key[1..])?.0)),
            TableTag::Session => _ = changed_targets.insert(session::decode_row(key, value)?.worker.name),
            TableTag::WorkerFaults => _ = found.workers.insert(FAULTS.decode(key, value)?.name),
            TableTag::Worker => {
                let id = WorkerId::read(&key[1..])?.0;
                let name = worker::session(&self.metadata.rows, id)?.worker.name;
                let [old, new] =
                    [before, after].map(|row: Option<&Row>| worker::decode_row(key, &row?.value));
                let items_max = self.policy(POOL_KIND).max_items_per_worker.unwrap_or(u64::MAX);
                let is_draining =
                    |worker: &Option<WorkerState>| worker.as_ref().is_some_and(|own| own.draining);
                let is_full = |worker: &Option<WorkerState>| {
                    worker
                        .as_ref()
                        .is_some_and(|own| own.load(POOL_KIND).count >= items_max)
                };
                if is_draining(&old) != is_draining(&new) {
                    found
                        .keys
                        .extend(self.assignments(id).filter_map(|run| self.key_of(run.work)));
                }
                if is_draining(&old) != is_draining(&new) || is_full(&old) != is_full(&new) {
                    changed_targets.insert(name.clone());
                }
                found.workers.insert(name);
            }
            _ => {}
        }
        Some(())
    }
}
