//! Chooses the path to the leader: direct, or a *detour* through another replica. See docs/internals/client-protocol.md.
//!
//! The path is in doubt while the leader has no connection, or after an overdue response. Another path takes
//! over only if a new connection works there, and after that neither the old connection nor a new one works on
//! the current path. So a busy or dead leader, a full link or an outage of all paths changes nothing. If only the
//! old connection stays silent, a new one replaces it.

use std::sync::Arc;
use std::time::Duration;

use futures_util::future::BoxFuture;
use quorate_api::v1;
use quorate_host::Network;
use tokio::time::{Instant, sleep, sleep_until, timeout};

use super::connection::RETIRED;
use super::path_search::{PathSearch, SearchHistory};
use super::path_trial::{Found, Path, PathTrials};
use super::state::{Link, Topology, TopologyView};
use crate::timers::{DRAIN, PROBE_AFTER, PROBE_PAUSE_MAX, RETURN_INTERVAL, SILENCE, TRIAL_PAUSE};

/// The connection through another replica that is in use, until this is dropped.
struct Detour<'a> {
    topology: &'a Topology,
    path: Path,
    link: Link,
    is_shared: bool,
    watching: BoxFuture<'a, String>,
}

impl Drop for Detour<'_> {
    fn drop(&mut self) {
        self.topology.on_detour_removed(&self.link);
    }
}

/// Chooses the path to each leader in turn. Never returns.
pub(super) async fn keep_path(topology: &Topology, network: &Arc<dyn Network>) {
    let (mut leaders, mut first_search_at) = (topology.latest_leader.subscribe(), None);
    loop {
        let leader = leaders.borrow_and_update().clone();
        let choosing = async {
            let Some((leader, address)) = leader else {
                return std::future::pending().await;
            };
            let chooser = PathChooser {
                topology,
                trials: PathTrials {
                    topology,
                    network,
                    leader,
                    address: address.into(),
                },
                first_search_at: *first_search_at.get_or_insert_with(|| Instant::now() + SILENCE),
            };
            Box::pin(chooser.run()).await;
        };
        tokio::select! {
            biased;
            _ = leaders.changed() => {}
            () = choosing => {}
        }
    }
}

struct PathChooser<'a> {
    topology: &'a Topology,
    trials: PathTrials<'a>,
    /// A client that has never had a direct path waits for one only until then.
    first_search_at: Instant,
}

impl<'a> PathChooser<'a> {
    async fn run(&self) {
        let (mut returns, mut history) = (0, SearchHistory::default());
        let mut detour: Option<Detour<'a>> = None;
        loop {
            let found = match &mut detour {
                None => Some(self.find_better_path(None, &mut history).await),
                Some(detour) => tokio::select! {
                    biased;
                    why = &mut detour.watching => {
                        tracing::debug!(why, "lost the connection to the leader through another replica");
                        if !detour.is_shared && why != RETIRED {
                            detour.link.breaker.break_after(Duration::ZERO);
                        }
                        None
                    }
                    found = self.find_better_path(Some(&detour.path), &mut history) => Some(found),
                    () = self.wait_for_direct_path(RETURN_INTERVAL * (1 << returns)) => {
                        tracing::info!(leader = %self.trials.address, "the direct path to the leader works again");
                        detour.link.breaker.break_after(DRAIN);
                        returns = (returns + 1).min(5);
                        None
                    }
                },
            };
            let stalled = self.link_in_use().filter(|_| found.is_some());
            detour = found.and_then(|found| self.use_detour(found));
            // Its calls and sessions resume on the new path.
            if let Some(stalled) = stalled {
                stalled.breaker.break_after(Duration::ZERO);
            }
        }
    }

    /// Returns `None` for a direct path, on which the client keeps a connection anyway.
    fn use_detour(&self, found: Found) -> Option<Detour<'a>> {
        let Path::Through(forwarder) = &found.path else {
            return None;
        };
        let (leader, mut connection) = (&self.trials.address, found.connection);
        if self.topology.had_direct_path() {
            tracing::warn!(%leader, %forwarder, "reaching the leader through another replica");
        }
        connection.link.address = format!("{leader} through {forwarder}").into();
        connection.link.is_detour = true;
        Some(Detour {
            topology: self.topology,
            path: found.path,
            link: connection.link.clone(),
            is_shared: found.is_shared,
            watching: connection.watch(self.topology),
        })
    }

    /// Waits until the current connection fails and another works. `detour` is the current path, unless it is direct.
    async fn find_better_path(&self, detour: Option<&Path>, history: &mut SearchHistory) -> Found {
        let mut pause = PROBE_AFTER;
        loop {
            self.wait_for_doubt(pause).await;
            let view = Arc::clone(&self.topology.views.borrow());
            let current = self.link_in_use().map(|link| {
                let direct = || Path::Direct(Arc::clone(&link.address));
                (detour.cloned().unwrap_or_else(direct), link)
            });
            let link = current.as_ref().map(|(_, link)| link);
            let is_urgent = link.is_none() && !self.topology.had_direct_path();
            let search = PathSearch {
                trials: &self.trials,
                current: current.as_ref(),
                began: Instant::now(),
            };
            let searching = async {
                if !is_urgent {
                    return search.run(history).await;
                }
                if self.first_search_at > search.began && !self.topology.stays_at_seeds() {
                    sleep_until(self.first_search_at).await;
                }
                search.run_without_direct_path().await
            };
            let has_changed = |now: &TopologyView| {
                self.leader_connection(now) != link.map(|link| link.id)
                    || (is_urgent && now.newest_connection() > view.newest_connection())
            };
            pause = tokio::select! {
                biased;
                () = self.wait_for_view(has_changed) => PROBE_AFTER,
                // The slower the leader, the fewer probes it gets.
                () = self.confirm(link) => (8 * search.began.elapsed()).clamp(PROBE_AFTER, PROBE_PAUSE_MAX),
                found = Box::pin(searching) => return found,
            };
            if self.topology.has_candidate() {
                pause = PROBE_AFTER;
                history.reset_backoff();
            }
        }
    }

    async fn wait_for_doubt(&self, pause: Duration) {
        let overdue = async {
            sleep(pause).await;
            self.topology.overdue_response.notified().await;
        };
        tokio::select! {
            biased;
            () = self.wait_for_view(|view| self.leader_connection(view).is_none()) => {}
            () = overdue => {}
        }
    }

    async fn wait_for_direct_path(&self, interval: Duration) {
        loop {
            sleep(interval).await;
            if let Some((direct @ Path::Direct(_), _)) = self.trials.paths().into_iter().next()
                && let Ok(Some(_)) = timeout(RETURN_INTERVAL, self.trials.try_path(direct, None, 0)).await
            {
                return;
            }
        }
    }

    /// Returns only if there is a connection, and the leader responds on it.
    async fn confirm(&self, link: Option<&Link>) {
        let Some(link) = link else {
            return std::future::pending().await;
        };
        // A proxy can fail one call and pass the next. The pauses grow, because a rejection looks like progress.
        let mut pause = TRIAL_PAUSE;
        while self
            .trials
            .probe(link, v1::ProbePathRequest::default())
            .await
            .is_err()
        {
            sleep(pause).await;
            pause = PROBE_PAUSE_MAX.min(2 * pause);
        }
    }

    fn link_in_use(&self) -> Option<Link> {
        self.topology.link_to(self.trials.leader)
    }

    fn leader_connection(&self, view: &TopologyView) -> Option<u64> {
        let route = view.routes.iter().find(|route| route.node == self.trials.leader);
        route.map(|route| route.connection_id)
    }

    async fn wait_for_view(&self, condition: impl Fn(&TopologyView) -> bool) {
        // This cannot fail, because the topology holds the sender.
        let _ = self.topology.watch_view().wait_for(|view| condition(view)).await;
    }
}
