//! Describes changes of health for the log.

use std::collections::BTreeMap;

use quorate_state::{Change, FixedKey, Scope, TableTag};

use crate::pool::row;
use crate::state::CoordinatorState;
use crate::work::failure::Fault;
use crate::work::faults::{FAULTS, WorkerFaults};
use crate::work::item::WorkItemId;
use crate::work::row::WORK_ITEMS;
use crate::work::state::WorkState;
use crate::work::worker_health::WorkerHealth;

/// A worker's crash can change thousands of items alike.
const NAMED_MAX: usize = 8;

/// A state and its reason.
type Verdict = (&'static str, &'static str);

const CRASHES_LOGGED: u32 = 3;
const CRASHING: Verdict = ("crashing", "the workers that run or prepare it keep crashing");

/// Workers or items that have entered the same state for the same reason.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
#[allow(missing_docs)] // The names are self-explanatory.
#[non_exhaustive]
pub struct HealthTransition {
    pub pool: Option<String>,
    /// The first few of `count`.
    pub subjects: Vec<String>,
    pub count: usize,
    pub state: &'static str,
    pub reason: &'static str,
    pub last_error: String,
}

enum Subject {
    Worker(String),
    Item(WorkItemId),
}

impl CoordinatorState {
    /// The transitions among these changes, which this state must include.
    pub fn health_transitions(&self, changes: &[Change]) -> Vec<HealthTransition> {
        let mut groups = BTreeMap::<_, HealthTransition>::new();
        for change in changes {
            let (scope, key) = Scope::split(&change.key).unwrap_or((Scope::ROOT, &change.key));
            let Some((subject, verdict, error)) = transition(key, change) else {
                continue;
            };
            let group = groups.entry((scope, key[0], verdict)).or_default();
            group.count += 1;
            if group.count <= NAMED_MAX {
                let pool = row::all(&self.metadata.rows).find(|pool| pool.id == scope.0);
                group.pool = pool.map(|pool| pool.name);
                ((group.state, group.reason), group.last_error) = (verdict, error);
                let key_of = |work| self.pool(group.pool.as_ref()?)?.key_of(work);
                group.subjects.push(match subject {
                    Subject::Worker(name) => format!("worker {name}"),
                    Subject::Item(work) => key_of(work).map_or(work.to_string(), |key| format!("item {key}")),
                });
            }
        }
        groups.into_values().collect()
    }
}

fn transition(key: &[u8], change: &Change) -> Option<(Subject, Verdict, String)> {
    let rows = [&change.before, &change.after];
    match TableTag::of(key)? {
        TableTag::WorkerFaults => {
            let [old, new] = rows.map(|row| FAULTS.decode(key, &row.as_ref()?.value));
            let (from, to) = (of_worker(old.as_ref()), of_worker(new.as_ref()));
            let record = new.or(old).filter(|_| from != to)?;
            Some((Subject::Worker(record.name), to, record.why))
        }
        TableTag::Work => {
            let [old, new] = rows.map(|row| WORK_ITEMS.decode(key, &row.as_ref()?.value));
            let (old, new, work) = (old?, new?, WorkItemId::read(&key[1..])?.0);
            let to = of_item(&new);
            (!new.retired && of_item(&old) != to).then_some((Subject::Item(work), to, new.failure))
        }
        _ => None,
    }
}

fn of_worker(record: Option<&WorkerFaults>) -> Verdict {
    match record.map(|record| (record.health(), record.fault)) {
        None => ("healthy", "a run has lasted, or its failures have expired"),
        Some((WorkerHealth::Sick, _)) => ("sick", "it has again failed what another worker runs"),
        Some((WorkerHealth::Suspect, _)) => ("suspect", "another worker runs what it failed"),
        Some((_, fault)) => failing(fault),
    }
}

fn of_item(item: &WorkState) -> Verdict {
    match item.last_fault() {
        None if item.crash_count() >= CRASHES_LOGGED => CRASHING,
        None => ("good", "a run has lasted, or the item was changed or retried"),
        _ if item.is_set_aside() => ("set aside", "it keeps failing on workers that run other items"),
        _ if item.is_throttled() => ("suspect", "it keeps hanging or crashing, so it loads apart"),
        _ if item.crash_count() >= CRASHES_LOGGED => CRASHING,
        Some(fault) => failing(fault),
    }
}

fn failing(fault: Fault) -> Verdict {
    match fault {
        Fault::Failed => ("failing", "a run has returned an error"),
        Fault::Hung => ("failing", "a load has missed its deadline"),
        Fault::Crashed => ("failing", "the worker has lost its session"),
    }
}
