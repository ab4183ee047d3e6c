//! Describes changes of health for the log.

use quorate_state::{Change, FixedKey, Scope, TableTag};

use crate::pool::row;
use crate::state::CoordinatorState;
use crate::work::faults::{FAULTS, WorkerFaults};
use crate::work::item::WorkItemId;
use crate::work::worker_health::WorkerHealth;

/// A worker or an item has entered another state.
#[derive(Debug, Clone, PartialEq, Eq)]
#[allow(missing_docs)] // The names are self-explanatory.
#[non_exhaustive]
pub struct HealthTransition {
    pub pool: Option<String>,
    pub subject: String,
    pub state: &'static str,
    pub reason: &'static str,
    pub last_error: String,
}

impl CoordinatorState {
    /// The transition that a change stands for. This state must include the change.
    pub fn health_transition(&self, change: &Change) -> Option<HealthTransition> {
        let (scope, key) = Scope::split(&change.key).unwrap_or((Scope::ROOT, &change.key));
        let pool = || {
            self.pool(
                &row::all(&self.metadata.rows)
                    .find(|pool| pool.id == scope.0)?
                    .name,
            )
        };
        let (subject, (state, reason), last_error) = match TableTag::of(key)? {
            TableTag::WorkerFaults => {
                let [old, new] =
                    [&change.before, &change.after].map(|row| FAULTS.decode(key, &row.as_ref()?.value));
                let [from, to] = [&old, &new].map(|record| {
                    record
                        .as_ref()
                        .map_or(WorkerHealth::Healthy, WorkerFaults::health)
                });
                let record = new.or(old).filter(|_| from != to)?;
                let text = match to {
                    WorkerHealth::Healthy => ("healthy", "a run has lasted, or its failures have expired"),
                    WorkerHealth::Failing => ("failing", "a run has failed"),
                    WorkerHealth::Suspect => ("suspect", "another worker runs what it failed"),
                    WorkerHealth::Sick => ("sick", "it has again failed what another worker runs"),
                };
                (format!("worker {}", record.name), text, record.why)
            }
            TableTag::SetAsideWork => {
                let (work, pool) = (WorkItemId::read(&key[1..])?.0, pool());
                let item = pool.as_deref().unwrap_or(self).work_state(work)?;
                let text = match change.after {
                    Some(_) => ("set aside", "it keeps failing on workers that run other items"),
                    None if item.retired => return None,
                    None if item.failures > 0 => ("failing", "no other item runs either"),
                    None => ("good", "a run has lasted, or the item was changed or retried"),
                };
                let key = pool.and_then(|pool| pool.key_of(work));
                (
                    key.map_or_else(|| work.to_string(), |key| format!("item {key}")),
                    text,
                    item.failure,
                )
            }
            _ => return None,
        };
        Some(HealthTransition {
            pool: pool().map(|pool| pool.name().to_owned()),
            subject,
            state,
            reason,
            last_error,
        })
    }
}
