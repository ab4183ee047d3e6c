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
use quorate_host::entropy;
use tokio::time::{Instant, sleep, sleep_until, timeout};

use super::connection::RETIRED;
use super::overdue::OVERDUE_AFTER;
use super::path_trial::{Found, Networks, Path, PathTrials, STAGGER};
use super::state::{Link, Topology, TopologyView};

/// How long a probe or a redial may take before new connections are tried. Most failovers are over by then.
const DOUBT_TIMEOUT: Duration = Duration::from_millis(500);
/// These double with each search that finds no path, up to three times.
const SEARCH_TIMEOUT: Duration = Duration::from_secs(5);
const SEARCH_PAUSE: Duration = Duration::from_millis(250);
/// The pause after a check that opened connections. More checks would add to the load of a busy leader or link.
const BUSY_PAUSE: Duration = Duration::from_secs(5);
/// How long a connection may stay stalled after a new one has worked on its path.
const STALL_TIMEOUT: Duration = Duration::from_millis(500);
/// A proxy can hide that a connection is only full. So a second stall within this time may last as long.
const REPLACEMENT_INTERVAL_MIN: Duration = Duration::from_secs(10);
/// The interval between the checks of the direct path. It doubles with each return, up to five times.
const RETURN_INTERVAL: Duration = Duration::from_secs(5);
/// After a return to the direct path, the calls on the detour have this long to finish.
const DRAIN_TIMEOUT: Duration = Duration::from_secs(10);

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
pub(super) async fn keep_path(topology: &Topology, networks: &Networks) {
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
                    networks,
                    leader,
                    address: address.into(),
                },
                first_search_at: *first_search_at.get_or_insert_with(|| Instant::now() + DOUBT_TIMEOUT),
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
        let (mut returns, mut replaced_at) = (0, None);
        let mut detour: Option<Detour<'a>> = None;
        loop {
            let found = match &mut detour {
                None => Some(self.find_better_path(None, &mut replaced_at).await),
                Some(detour) => tokio::select! {
                    biased;
                    why = &mut detour.watching => {
                        tracing::debug!(why, "lost the connection to the leader through another replica");
                        if !detour.is_shared && why != RETIRED {
                            detour.link.breaker.break_after(Duration::ZERO);
                        }
                        None
                    }
                    found = self.find_better_path(Some(&detour.path), &mut replaced_at) => Some(found),
                    () = self.wait_for_direct_path(RETURN_INTERVAL * (1 << returns)) => {
                        tracing::info!(leader = %self.trials.address, "the direct path to the leader works again");
                        detour.link.breaker.break_after(DRAIN_TIMEOUT);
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
        let Path::Through(relay) = &found.path else {
            return None;
        };
        let (leader, mut connection) = (&self.trials.address, found.connection);
        if self.topology.had_direct_path() {
            tracing::warn!(%leader, %relay, "reaching the leader through another replica");
        }
        connection.link.address = format!("{leader} through {relay}").into();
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
    async fn find_better_path(&self, detour: Option<&Path>, replaced_at: &mut Option<Instant>) -> Found {
        let (mut failures, mut pause) = (0, OVERDUE_AFTER);
        loop {
            if failures == 0 {
                self.wait_for_doubt(pause).await;
            }
            let view = Arc::clone(&self.topology.views.borrow());
            let current = self.link_in_use().map(|link| {
                let direct = || Path::Direct(Arc::clone(&link.address));
                (detour.cloned().unwrap_or_else(direct), link)
            });
            let link = current.as_ref().map(|(_, link)| link);
            if link.is_some_and(|link| link.id_at_replica.is_none()) {
                failures = 0;
                continue;
            }
            let is_urgent = link.is_none() && !self.topology.had_direct_path();
            let (scale, began) = (1 << failures.min(3), Instant::now());
            let search = async {
                let start = if is_urgent {
                    self.first_search_at
                } else {
                    began + DOUBT_TIMEOUT
                };
                if start > began {
                    sleep_until(start).await;
                }
                let found = timeout(SEARCH_TIMEOUT * scale, self.trials.search(current.as_ref())).await;
                let Ok(Some(found)) = found else {
                    sleep((SEARCH_PAUSE * scale).mul_f64(1.0 + entropy::random_fraction())).await;
                    return None;
                };
                Some(match &current {
                    Some(current) => self.give_last_chance(current, found, replaced_at).await,
                    None => found,
                })
            };
            let has_changed = |now: &TopologyView| {
                self.leader_connection(now) != link.map(|link| link.id)
                    || (is_urgent && now.newest_connection() > view.newest_connection())
            };
            (failures, pause) = tokio::select! {
                biased;
                () = self.wait_for_view(has_changed) => (0, OVERDUE_AFTER),
                () = self.confirm(link) => {
                    (0, if began.elapsed() < DOUBT_TIMEOUT { OVERDUE_AFTER } else { BUSY_PAUSE })
                }
                found = Box::pin(search) => match found {
                    Some(found) => return found,
                    None => (failures + 1, BUSY_PAUSE),
                },
            };
        }
    }

    /// This comes last, so that the current path does not lose to one that was tried after an outage.
    async fn give_last_chance(
        &self,
        (path, link): &(Path, Link),
        mut found: Found,
        replaced_at: &mut Option<Instant>,
    ) -> Found {
        if found.path != *path {
            let again = timeout(
                STAGGER + 2 * found.took,
                self.trials
                    .try_path(path.clone(), None, link.id_at_replica.unwrap_or(0)),
            );
            let Ok(Some(again)) = again.await else {
                return found;
            };
            found = again;
        }
        let is_repeated = replaced_at.is_some_and(|at| at.elapsed() < REPLACEMENT_INTERVAL_MIN);
        let limit = if is_repeated {
            REPLACEMENT_INTERVAL_MIN
        } else {
            STALL_TIMEOUT
        };
        link.breaker.wait_for_stall(limit + 2 * found.took).await;
        *replaced_at = Some(Instant::now());
        found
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
                && let Ok(Some(_)) = timeout(SEARCH_TIMEOUT, self.trials.try_path(direct, None, 0)).await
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
        let mut pause = STAGGER;
        while self
            .trials
            .probe(link, v1::ProbePathRequest::default())
            .await
            .is_err()
        {
            sleep(pause).await;
            pause = BUSY_PAUSE.min(2 * pause);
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
