//! Chooses the replica for the next attempt of a call.
//!
//! A new leader is tried at once. A leader that just failed is retried after a pause; in between, the request
//! goes to another replica, which redirects it, or delays it until an election ends. If no replica is
//! reachable, the router waits. The caller enforces the deadline.

use std::sync::Arc;
use std::time::Duration;

use quorate_host::entropy;
use quorate_types::NodeId;
use tokio::sync::{Notify, watch};
use tokio::task::yield_now;
use tokio::time::{sleep, timeout};

use crate::topology::{Demand, Leader, Route, Topology, TopologyView};

/// How long a call for the leader waits to learn of a new leader before it tries another replica. Replicas
/// notify their clients one by one, so the notification may be late. Each further pause is longer.
const LEADER_PAUSE_FIRST: Duration = Duration::from_millis(5);
/// The initial retry pause for other targets, and after [`Router::with_longer_pause`].
const PAUSE_FIRST: Duration = Duration::from_millis(50);
const PAUSE_MAX: Duration = Duration::from_secs(1);
/// How long an attempt that must not be repeated may still get its response after a leader change or a lost
/// connection has superseded it. A graceful leadership transfer finishes its requests within this time. Other
/// attempts are resent at once instead, because even the shortest timer would add 2 ms to a failover.
const SUPERSEDED_GRACE: Duration = Duration::from_millis(25);

/// Which replicas may serve a call.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Target {
    /// The leader; other replicas redirect.
    Leader,
    Any,
    Node(NodeId),
}

#[derive(Debug)]
pub(crate) struct Router {
    /// The client's view of the cluster: the cached leader, and a route (connection) to each replica.
    views: watch::Receiver<Arc<TopologyView>>,
    demand: Demand,
    hurry_wanted: Arc<Notify>,
    overdue_response: Arc<Notify>,
    is_urgent: bool,
    target: Target,
    /// The leader version and the connection id of the last attempt at the leader that failed. A new path is
    /// tried at once, because the other replica that would be asked instead may be the forwarder that has failed.
    failed_leader: Option<(u64, u64)>,
    /// The replica of the last attempt that was not addressed to the cached leader.
    last_tried: Option<NodeId>,
    /// Attempts in a row that failed, for [`Target::Any`].
    failures: usize,
    pause_count: u32,
    first_pause: Duration,
    /// If set, a superseded attempt is abandoned at once.
    is_safe_to_resend: bool,
}

#[derive(Debug)]
pub(crate) enum AttemptResult<T> {
    Completed(T),
    /// The attempt was abandoned, because the leader changed or its connection is gone.
    Superseded,
    Closed, // The client was closed.
}

impl Router {
    pub(crate) fn new(topology: &Topology, target: Target) -> Self {
        let mut views = topology.watch_view();
        // A route may be older than this router, so changes since then must not be missed.
        views.mark_changed();
        Self {
            views,
            demand: topology.demand.clone(),
            hurry_wanted: Arc::clone(&topology.hurry_wanted),
            overdue_response: Arc::clone(&topology.overdue_response),
            is_urgent: false,
            target,
            failed_leader: None,
            last_tried: None,
            failures: 0,
            pause_count: 0,
            first_pause: match target {
                Target::Leader => LEADER_PAUSE_FIRST,
                Target::Any | Target::Node(_) => PAUSE_FIRST,
            },
            is_safe_to_resend: false,
        }
    }

    pub(crate) fn safe_to_resend(mut self) -> Self {
        self.is_safe_to_resend = true;
        self
    }

    /// An urgent router hurries the client while that has no route to the leader.
    pub(crate) fn urgent(mut self, is_urgent: bool) -> Self {
        self.is_urgent = is_urgent;
        self
    }

    /// Waits longer for a new leader before trying another replica, for streams that all reconnect at once.
    pub(crate) fn with_longer_pause(mut self) -> Self {
        self.first_pause = PAUSE_FIRST;
        self
    }

    /// Waits for the replica to try next. Returns `None` if the client was closed.
    pub(crate) async fn next_route(&mut self) -> Option<Route> {
        let route = match self.target {
            Target::Leader => self.next_leader().await,
            Target::Any => self.next_of_any().await,
            Target::Node(node) => self.next_of_node(node).await,
        };
        if route.is_none() {
            // A loop that retries the failed call would otherwise block its thread, and could not be aborted.
            yield_now().await;
        }
        route
    }

    /// Records a failed attempt, so that the next one does not go to `route` at once.
    pub(crate) fn on_failure(&mut self, route: &Route) {
        self.failures += 1;
        if route.is_detour {
            // A replica that cannot forward fails calls at once, so none becomes overdue.
            self.overdue_response.notify_one();
        }
        if route.is_leader {
            self.failed_leader = Some((route.leader_version, route.connection_id));
        }
    }

    /// Records a redirect to `hint`. The cached leader is then tried at once, unless it is the replica that
    /// sent the redirect.
    pub(crate) fn on_redirect(&mut self, route: &Route, hint: Option<Leader>, topology: &Topology) {
        self.on_failure(route);
        if let Some(hint) = hint {
            topology.on_leader_hint(hint);
        }
    }

    /// Waits after the replica at `route` reported overload: for `retry_after` plus jitter, or until the
    /// route is superseded.
    pub(crate) async fn back_off(&mut self, route: &Route, retry_after: Duration) {
        let backoff = sleep(retry_after.mul_f64(1.0 + entropy::random_fraction()));
        tokio::pin!(backoff);
        loop {
            tokio::select! {
                biased;
                changed = self.views.changed() => {
                    let view = Arc::clone(&self.views.borrow_and_update());
                    if changed.is_err() || view.closed || self.is_superseded(route, &view) {
                        break;
                    }
                }
                () = &mut backoff => break,
            }
        }
        self.reset_backoff();
    }

    /// Clears the recorded failures, so that the leader may be tried at once.
    pub(crate) fn reset_backoff(&mut self) {
        self.failed_leader = None;
        self.failures = 0;
        self.pause_count = 0;
    }

    /// Waits for `attempt` at `route`, unless the route is superseded or the client is closed.
    pub(crate) async fn run_attempt<T>(
        &mut self,
        route: &Route,
        attempt: impl Future<Output = T>,
    ) -> AttemptResult<T> {
        tokio::pin!(attempt);
        loop {
            tokio::select! {
                biased;
                result = &mut attempt => return AttemptResult::Completed(result),
                changed = self.views.changed() => {
                    let view = Arc::clone(&self.views.borrow_and_update());
                    if changed.is_err() || view.closed {
                        return AttemptResult::Closed;
                    }
                    if self.is_superseded(route, &view) {
                        break;
                    }
                }
            }
        }
        if self.is_safe_to_resend {
            return AttemptResult::Superseded;
        }
        tokio::select! {
            biased;
            result = attempt => AttemptResult::Completed(result),
            () = sleep(SUPERSEDED_GRACE) => AttemptResult::Superseded,
        }
    }

    /// Waits for `delay` before an attempt at `route`. Any change of the cached leader, even a re-election of
    /// the same replica, supersedes the attempt, because the delay was chosen for the previous leader.
    pub(crate) async fn delay_attempt(&mut self, route: &Route, delay: Duration) -> AttemptResult<()> {
        let newer = async {
            loop {
                {
                    let view = self.views.borrow_and_update();
                    if view.closed {
                        return AttemptResult::Closed;
                    }
                    if view
                        .leader_route
                        .as_ref()
                        .is_some_and(|leader| leader.leader_version > route.leader_version)
                    {
                        return AttemptResult::Superseded;
                    }
                }
                if self.views.changed().await.is_err() {
                    return AttemptResult::Closed;
                }
            }
        };
        timeout(delay, newer)
            .await
            .unwrap_or(AttemptResult::Completed(()))
    }

    fn is_superseded(&self, route: &Route, view: &TopologyView) -> bool {
        match (self.target, &view.leader_route) {
            (Target::Leader, Some(leader)) => {
                leader.leader_version > route.leader_version && leader.node != route.node
            }
            (Target::Leader, None) => false,
            (Target::Any | Target::Node(_), _) => {
                view.routes.iter().all(|r| r.connection_id != route.connection_id)
            }
        }
    }

    /// Returns `None` if the client was closed.
    fn view(&mut self) -> Option<Arc<TopologyView>> {
        let view = Arc::clone(&self.views.borrow_and_update());
        (!view.closed).then_some(view)
    }

    async fn next_leader(&mut self) -> Option<Route> {
        let pause = sleep(self.pause());
        tokio::pin!(pause);
        let mut pause_over = false;
        loop {
            let view = self.view()?;
            if let Some(leader) = view
                .leader_route
                .as_ref()
                .filter(|leader| self.failed_leader != Some((leader.leader_version, leader.connection_id)))
            {
                return Some(leader.clone());
            }
            if let Some(other) = self.next_non_leader(&view).filter(|_| pause_over) {
                self.last_tried = Some(other.node);
                self.failed_leader = None;
                if self.is_urgent {
                    self.hurry_wanted.notify_one();
                }
                return Some(other);
            }
            tokio::select! {
                biased;
                changed = self.views.changed() => changed.ok()?,
                () = &mut pause, if !pause_over => {
                    pause_over = true;
                    self.pause_count = self.pause_count.saturating_add(1);
                }
            }
        }
    }

    /// The next replica after the one that was last tried. It avoids the leader, which was already tried.
    fn next_non_leader(&self, view: &TopologyView) -> Option<Route> {
        let others = || view.routes.iter().filter(|route| !route.is_leader);
        let after = |route: &&Route| Some(route.node) > self.last_tried;
        others()
            .find(after)
            .or_else(|| others().next())
            .or_else(|| view.routes.first())
            .cloned()
    }

    async fn next_of_any(&mut self) -> Option<Route> {
        loop {
            let view = self.view()?;
            let replicas = view.routes.len();
            if replicas == 0 {
                self.views.changed().await.ok()?;
                continue;
            }
            // Try each replica once, then pause.
            if self.failures >= replicas {
                self.failures = 0;
                self.pause_count = self.pause_count.saturating_add(1);
                sleep(self.pause()).await;
                continue;
            }
            let next = match self.last_tried {
                Some(last_tried) => view
                    .routes
                    .iter()
                    .find(|r| r.node > last_tried)
                    .or(view.routes.first()),
                None => view.routes.get(entropy::random_index(replicas)),
            };
            let next = next.cloned();
            self.last_tried = next.as_ref().map(|route| route.node);
            return next;
        }
    }

    async fn next_of_node(&mut self, node: NodeId) -> Option<Route> {
        if self.failures > 0 {
            self.pause_count = self.pause_count.saturating_add(1);
            sleep(self.pause()).await;
        }
        loop {
            let view = self.view()?;
            if let Some(route) = view.routes.iter().find(|route| route.node == node) {
                return Some(route.clone());
            }
            if let Some(route) = &view.forwarding_route {
                return Some(Route {
                    node,
                    is_leader: false,
                    transport: route.transport.to_node(node),
                    ..route.clone()
                });
            }
            let _waiting = self.demand.add_call();
            self.views.changed().await.ok()?;
        }
    }

    fn pause(&self) -> Duration {
        pause(self.first_pause, self.pause_count, entropy::random_fraction())
    }
}

fn pause(first: Duration, pause_count: u32, fraction: f64) -> Duration {
    let grown = first.mul_f64(1.5_f64.powi(pause_count.min(20).cast_signed()));
    grown.min(PAUSE_MAX).mul_f64(0.75 + fraction / 2.0)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn pauses_grow_up_to_a_second() {
        let millis = |pause_count, fraction| pause(PAUSE_FIRST, pause_count, fraction).as_millis();
        assert_eq!([millis(0, 0.5), millis(1, 0.5), millis(2, 0.5)], [50, 75, 112]);
        assert_eq!([millis(0, 0.0), millis(0, 1.0)], [37, 62]);
        assert_eq!([millis(20, 0.5), millis(u32::MAX, 0.5)], [1000, 1000]);
    }
}
