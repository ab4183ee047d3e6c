//! Chooses the path to the leader: direct, or a *detour* through another replica. See docs/internals/client-protocol.md.
//!
//! A detour is an open connection to another replica, which forwards the calls. The path is in doubt while the leader
//! has no connection, or after an overdue response.

use std::sync::Arc;
use std::time::Duration;

use futures_util::FutureExt;
use futures_util::future::join;
use quorate_host::Network;
use quorate_types::NodeId;
use tokio::time::{Instant, sleep, timeout};

use super::connection::Successor;
use super::path_search::{Found, PathSearch};
use super::state::{Link, Topology, TopologyView};
use crate::timers::{PATIENCE, PATIENCE_MAX, PROBE_AFTER, REDIAL_MAX, TIMEOUT};

/// Chooses the path to each leader in turn. Never returns.
pub(super) async fn keep_path(topology: &Topology, network: &Arc<dyn Network>, successor: &Successor) {
    let (mut leaders, mut first_leader_at) = (topology.latest_leader.subscribe(), None);
    loop {
        let leader = *leaders.borrow_and_update();
        let choosing = async {
            let Some(leader) = leader else {
                return std::future::pending().await;
            };
            let chooser = PathChooser {
                topology,
                network,
                successor,
                leader,
                first_leader_at: *first_leader_at.get_or_insert_with(Instant::now),
            };
            // A late response of the former leader says nothing about this one.
            topology.overdue_response.notified().now_or_never();
            Box::pin(join(chooser.check_doubts(), chooser.return_from_detours())).await;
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
    network: &'a Arc<dyn Network>,
    successor: &'a Successor,
    leader: NodeId,
    first_leader_at: Instant,
}

impl PathChooser<'_> {
    async fn check_doubts(&self) {
        let (mut patience, mut checked_at) = (PATIENCE, Instant::now());
        loop {
            tokio::select! {
                biased;
                () = self.wait_for_view(|view| self.leader_connection(view).is_none()) => {}
                () = async {
                    sleep(PROBE_AFTER).await;
                    self.topology.overdue_response.notified().await;
                } => {}
            }
            if checked_at.elapsed() > TIMEOUT || self.topology.has_candidate() {
                patience = PATIENCE;
            }
            let (began, current) = (Instant::now(), self.topology.link_to(self.leader));
            self.check(current.as_ref(), patience).await;
            if current.is_some() {
                // A leader that was slow will be so again, and a large call needs time to pass a slow link.
                (patience, checked_at) = (
                    (2 * began.elapsed()).clamp(PATIENCE, PATIENCE_MAX),
                    Instant::now(),
                );
            }
        }
    }

    /// Returns when the leader responds on the current connection, or has another one.
    async fn check(&self, current: Option<&Link>, patience: Duration) {
        let newest = self.topology.views.borrow().newest_connection();
        let is_balanced = current.is_none() && !self.topology.had_direct_path();
        let has_changed = |now: &TopologyView| {
            self.leader_connection(now) != current.map(|link| link.id)
                || (is_balanced && now.newest_connection() > newest)
        };
        let search = self.search(current, patience);
        let searching = async {
            if is_balanced && !self.topology.stays_at_seeds() && self.first_leader_at.elapsed() < PATIENCE {
                // The members' own addresses get one chance.
                sleep(PATIENCE.saturating_sub(self.first_leader_at.elapsed())).await;
            }
            search.run(is_balanced).await
        };
        tokio::select! {
            biased;
            () = self.wait_for_view(has_changed) => {}
            () = search.confirm() => {}
            found = Box::pin(searching) => self.switch(current, found),
        }
    }

    /// Closing the current connection moves its calls and sessions.
    fn switch(&self, current: Option<&Link>, found: Found) {
        if !self.topology.links().iter().any(|link| link.id == found.link.id) {
            // That connection has ended meanwhile.
            return self.topology.report_overdue();
        }
        let address = &found.link.address;
        if found.dialled.is_none() && self.topology.had_direct_path() {
            tracing::warn!(leader = %self.leader, forwarder = %address, "reaching the leader through another replica");
        }
        self.topology.set_path(self.leader, Some(address));
        if let Some(connection) = found.dialled {
            self.successor.replace(&found.link, connection);
        }
        if let Some(current) = current {
            current.breaker.close();
        }
    }

    async fn return_from_detours(&self) {
        let is_detour = |view: &TopologyView| view.leader_route.as_ref().is_some_and(|route| route.is_detour);
        loop {
            self.wait_for_view(is_detour).await;
            sleep(REDIAL_MAX).await;
            let links = (
                self.topology.detour_to(self.leader),
                self.topology.direct_link_to(self.leader),
            );
            let (Some(detour), Some(direct)) = links else {
                continue;
            };
            if timeout(
                REDIAL_MAX,
                self.search(None, PATIENCE).carries_large_packets(&direct),
            )
            .await
                == Ok(true)
            {
                tracing::info!(leader = %direct.address, "the direct path to the leader works again");
                self.topology.set_path(self.leader, None);
                // Its calls get time to finish.
                sleep(TIMEOUT).await;
                if self
                    .topology
                    .link_to(self.leader)
                    .is_some_and(|link| link.id != detour.id)
                {
                    detour.breaker.close();
                }
            } else {
                // A lost packet stalls a connection for long after its path has healed.
                direct.breaker.close();
            }
        }
    }

    fn search<'a>(&'a self, current: Option<&'a Link>, patience: Duration) -> PathSearch<'a> {
        PathSearch {
            topology: self.topology,
            network: self.network,
            leader: self.leader,
            current,
            patience,
        }
    }

    fn leader_connection(&self, view: &TopologyView) -> Option<u64> {
        let route = view.routes.iter().find(|route| route.node == self.leader);
        route.map(|route| route.connection_id)
    }

    async fn wait_for_view(&self, condition: impl Fn(&TopologyView) -> bool) {
        // This cannot fail, because the topology holds the sender.
        let _ = self.topology.watch_view().wait_for(|view| condition(view)).await;
    }
}
