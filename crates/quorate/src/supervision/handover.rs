//! Transfers leadership away from a replica on which the program cannot work. A failure that every replica shares
//! finds no successor, so it causes hardly any further elections.

use std::cmp::Reverse;
use std::time::Duration;

use quorate_replica::Fitness;
use quorate_types::{Member, NodeId, Term};
use tokio::time::{Instant, sleep};

use crate::health::problem::{Kind, Problem};
use crate::health::report::Report;
use crate::health::state::FAILURE_LOG_INTERVAL;
use crate::store::error::StoreError;
use crate::store::handle::KeyStore;
use crate::store::peers::PeerState;

const CHECK_INTERVAL: Duration = Duration::from_millis(500);
const SEARCH_INTERVAL: Duration = Duration::from_millis(25);
/// Calls are held for this long, because a successor may only need to catch up. Afterwards they fail at once.
const SEARCH_TIME: Duration = Duration::from_secs(2);
const TRANSFER_TIMEOUT: Duration = Duration::from_secs(5);
/// A task that has failed on every replica moves on after this long, because its cause may be gone elsewhere.
pub(super) const TASK_RETRY_AFTER: Duration = Duration::from_secs(300);

#[derive(Clone, Copy)]
struct Search {
    term: Term,
    kind: Kind,
    started: Instant,
    /// A successor has reached this revision, so it has met the row that fails here.
    revision: u64,
}

#[derive(Default)]
struct Supervisor {
    search: Option<Search>,
    logged: Vec<(Problem, Instant)>,
}

pub(crate) async fn supervise(store: KeyStore) {
    let (mut states, mut leadership) = (store.health.state.subscribe(), store.replica.leadership());
    let _ = states.wait_for(|state| state.has_program).await;
    let mut supervisor = Supervisor::default();
    loop {
        let stuck = supervisor.check(&store).await.unwrap_or_default();
        let is_searching = supervisor
            .search
            .is_some_and(|search| search.started.elapsed() < SEARCH_TIME);
        store
            .health
            .state
            .send_if_modified(|state| std::mem::replace(&mut state.stuck, stuck) != state.stuck);
        sleep(SEARCH_INTERVAL).await;
        if !is_searching {
            tokio::select! {
                biased;
                Ok(()) = states.changed() => {}
                Ok(()) = leadership.changed() => {}
                () = sleep(CHECK_INTERVAL) => {}
            }
        }
    }
}

impl Supervisor {
    /// Logs each condition once, but few of one kind and source: every write of a newer build can be a new one.
    fn log_new(&mut self, conditions: Vec<Problem>) {
        self.logged
            .retain(|(problem, at)| conditions.contains(problem) || at.elapsed() < FAILURE_LOG_INTERVAL);
        for problem in conditions {
            let is_alike = |(other, _): &(Problem, Instant)| {
                other.kind == problem.kind && other.source == problem.source
            };
            if !self.logged.iter().any(is_alike) {
                tracing::warn!("{problem}");
                self.logged.push((problem, Instant::now()));
            }
        }
    }

    /// Returns the term if this replica leads, must run no leader code, and has no successor.
    async fn check(&mut self, store: &KeyStore) -> Result<Option<Term>, StoreError> {
        let image = store.read_local()?.0;
        let (obstacle, impairment, conditions) = {
            let state = store.health.state.borrow();
            (
                state.obstacle(&image),
                state.impairments().next(),
                state.conditions(&image),
            )
        };
        self.log_new(conditions);

        let leadership = store.replica.leadership().borrow().clone();
        let (term, must_stop, earlier) = (leadership.term, obstacle.is_some(), self.search.take());
        let Some(problem) = obstacle.or(impairment).filter(|_| leadership.serving) else {
            return Ok(None);
        };
        let kind = problem.kind;
        let search = earlier
            .filter(|search| (search.term, search.kind) == (term, kind))
            .unwrap_or(Search {
                term,
                kind,
                started: Instant::now(),
                revision: store.read_local()?.revision(),
            });
        self.search = Some(search);
        let peers = store.ask_peers(|_, is_voter| is_voter).await?;
        let fitness = |node| store.replica.successor_fitness(node);
        if let Some(member) = successor(search, &store.own_report()?, &peers, fitness) {
            // The cause may have been repaired meanwhile.
            if must_stop && store.own_report()?.can_lead {
                return Ok(None);
            }
            let transfer = store
                .replica
                .transfer_leadership(Some(member.node), Instant::now() + TRANSFER_TIMEOUT);
            if Box::pin(transfer).await.is_ok() {
                tracing::warn!(why = %problem, "transferred leadership to another replica");
                return Ok(None);
            }
        }
        Ok((must_stop && search.started.elapsed() >= SEARCH_TIME).then_some(term))
    }
}

fn successor<'a>(
    search: Search,
    own: &Report,
    peers: &'a [(Member, PeerState)],
    fitness: impl Fn(NodeId) -> Fitness,
) -> Option<&'a Member> {
    let reports = peers.iter().filter_map(|(_, state)| state.report());
    let worked_term = reports
        .map(|report| report.worked_term)
        .fold(own.worked_term, u64::max);
    let can_do_better = |state: &PeerState| match state {
        PeerState::Reported(report) => {
            // A replica gets another try when the tasks have worked somewhere, or after a long time.
            let has_failed_too = search.kind == Kind::TaskFailure
                && report.failed_term >= worked_term.max(1)
                && search.started.elapsed() < TASK_RETRY_AFTER;
            report.can_lead && report.revision >= search.revision && !has_failed_too
        }
        PeerState::Absent => false,
    };
    peers
        .iter()
        .filter(|(_, state)| can_do_better(state))
        .min_by_key(|(member, state)| {
            let failed_term = state.report().map_or(0, |report| report.failed_term);
            (Reverse(fitness(member.node)), failed_term)
        })
        .map(|(member, _)| member)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn a_task_that_has_failed_everywhere_returns_much_later_to_where_it_failed_first() {
        let peers = [(1, 5), (2, 4)].map(|(node, failed_term)| {
            let mut report = Report::default();
            (report.can_lead, report.failed_term) = (true, failed_term);
            (
                Member {
                    node: NodeId(node),
                    ..Member::default()
                },
                PeerState::Reported(report),
            )
        });
        let search = Search {
            term: Term(6),
            kind: Kind::TaskFailure,
            started: Instant::now(),
            revision: 0,
        };
        let next = || {
            successor(search, &Report::default(), &peers, |_| Fitness::default()).map(|member| member.node)
        };
        assert_eq!(next(), None);
        sleep(TASK_RETRY_AFTER).await;
        assert_eq!(next(), Some(NodeId(2)));
    }
}
