//! The `Cluster` service: topology, status and leadership transfer.
//!
//! The topology stream sends a membership change as soon as this replica learns of it. It sends a new leader
//! at once if there are few listeners; with many, the updates are delayed and staggered. The absence of a
//! leader is reported only if it lasts. A slow reader skips to the newest state, so nothing queues up. The
//! stream ends when the replica is about to stop, which tells clients to move to another one. Behind a load balancer
//! that costs each client a new connection, so those streams end one after another.

use std::future::pending;
use std::sync::Arc;
use std::time::Duration;

use futures_util::stream;
use quorate_api::v1;
use quorate_host::{Connection, entropy};
use quorate_replica::{Leadership, Unavailable};
use quorate_server::status_message::{self, ClusterMembers};
use quorate_server::{LEAVE_WINDOW_MAX, Lifecycle};
use quorate_types::{Member, NodeId};
use tokio::sync::watch;
use tokio::time::{Instant, sleep, sleep_until, timeout};
use tokio_util::task::task_tracker::TaskTrackerToken;
use tonic::{Request, Response, Status};

use super::handler::{ResponseStream, RpcResult};
use crate::context::ServiceContext;
use crate::convert::labels;
use crate::session::crashes::{CrashDetector, ProcessStream};
use crate::{deadline, status};

/// An unchanged topology is resent this often: within the 5 s that `cluster.proto` promises, despite transit.
const REPEAT_INTERVAL: Duration = Duration::from_secs(4);
/// The same for a follower whose client has set `allows_rest`.
const RESTING_INTERVAL: Duration = Duration::from_secs(20);
/// Repeats are due at multiples of this, because waking a thread costs more than sending one.
const REPEAT_STEP: Duration = Duration::from_millis(100);
/// How long to wait for an election to finish before notifying listeners. An election usually takes
/// milliseconds. Telling thousands of clients first that there is no leader would delay the election, and
/// they have already seen their connection to the leader break.
const ELECTION_WAIT: Duration = Duration::from_millis(100);
/// With more streams than this, leader updates are delayed and staggered, because sending them all at once
/// would take CPU from the election and the first commit. Requests do not wait for the update: a client
/// retries at another replica, which queues or redirects the request. A client can also opt out of staggering
/// by setting `hurried`. With fewer streams, updates are immediate, which spares clients those retries.
const STAGGER_ABOVE_LISTENERS: usize = 16;
/// Staggered updates start this long after the election for each listener, and at most [`ELECTION_WAIT`] after its
/// start. A few workers cannot delay the first commit much, so they wait less.
const HEAD_START_PER_LISTENER: Duration = Duration::from_micros(200);
/// The average interval between staggered updates. Up to 4,000 clients are then notified before they have been
/// without a leader for the 500 ms after which they start to probe the replicas.
const STAGGER_INTERVAL: Duration = Duration::from_micros(100);
const STAGGER_WINDOW_MAX: Duration = Duration::from_secs(1);
/// The average interval between two clients that a stopping replica sends back to their load balancer. A TLS handshake
/// with P-384 can cost HAProxy half of this. While handshakes stall a balancer, its other clients dial too.
const LEAVE_INTERVAL: Duration = Duration::from_millis(15);

pub(super) struct Cluster {
    lifecycle: Lifecycle,
    context: ServiceContext,
    crashes: Arc<CrashDetector>,
    /// Each open topology stream that is not hurried holds a clone, so the reference count counts the listeners.
    listeners: Arc<()>,
    /// Leadership changes, delayed by up to [`ELECTION_WAIT`], for staggered streams. Otherwise each step of
    /// an election would wake thousands of streams while the election and the first requests need CPU.
    debounced: watch::Receiver<Leadership>,
    started: Instant,
}

impl Cluster {
    pub(super) fn start(context: ServiceContext, crashes: Arc<CrashDetector>, lifecycle: &Lifecycle) -> Self {
        let (publish, debounced) = watch::channel(Leadership::default());
        let mut leadership = context.replica().leadership();
        let listeners = Arc::<()>::default();
        let counted = Arc::downgrade(&listeners);
        let debouncing = async move {
            while leadership.changed().await.is_ok() {
                wait_for_head_start(&mut leadership, counted.strong_count()).await;
                publish.send_replace(leadership.borrow_and_update().clone());
            }
        };
        lifecycle
            .tasks
            .spawn(lifecycle.abort.clone().run_until_cancelled_owned(debouncing));
        Self {
            lifecycle: lifecycle.clone(),
            context,
            crashes,
            listeners,
            debounced,
            started: Instant::now(),
        }
    }
}

#[tonic::async_trait]
impl v1::cluster_server::Cluster for Cluster {
    type WatchTopologyStream = ResponseStream<v1::Topology>;

    async fn watch_topology(
        &self,
        request: Request<v1::WatchTopologyRequest>,
    ) -> RpcResult<Self::WatchTopologyStream> {
        if self.context.shutdown_token().is_cancelled() {
            return Err(status::unavailable(Unavailable::Stopped));
        }
        let mut debounced = self.debounced.clone();
        // The first message covers everything published so far.
        debounced.mark_unchanged();
        let connection = request.extensions().get::<Connection>();
        let process = labels::process(request.metadata()).zip(connection.cloned());
        let watch = TopologyWatch {
            _process: process.map(|(id, connection)| self.crashes.on_topology_stream(id, connection)),
            dialled: labels::dialled(request.metadata()),
            allows_rest: request.get_ref().allows_rest,
            departure: Departure {
                lifecycle: self.lifecycle.clone(),
                token: None,
                due: None,
            },
            context: self.context.clone(),
            listeners: (!request.get_ref().hurried).then(|| Arc::clone(&self.listeners)),
            leadership: self.context.replica().leadership(),
            debounced,
            members: self.context.replica().members(),
            membership: ClusterMembers::default(),
            last_sent: Leadership::default(),
            started: self.started,
            next_send_at: None,
        };
        let messages = stream::unfold(watch, |mut watch| async move {
            let topology = watch.next().await?;
            Some((Ok::<_, Status>(topology), watch))
        });
        let mut response = Response::<Self::WatchTopologyStream>::new(Box::pin(messages));
        // Send the members' IP addresses, for clients whose DNS still returns an old address.
        for (address, ip) in self.context.replica().client_ips() {
            if let Ok(value) = format!("{address}={ip}").parse() {
                response.metadata_mut().append("quorate-member-ip", value);
            }
        }
        if let Some(connection) = connection {
            let id = connection.id().into();
            response.metadata_mut().insert("quorate-connection-id", id);
        }
        Ok(response)
    }

    async fn status(&self, _: Request<v1::StatusRequest>) -> RpcResult<v1::StatusResponse> {
        Ok(Response::new(status_message::status(
            &self.context.replica().status(),
        )))
    }

    async fn transfer_leadership(
        &self,
        request: Request<v1::TransferLeadershipRequest>,
    ) -> RpcResult<v1::TransferLeadershipResponse> {
        let deadline = deadline::for_call(request.metadata());
        self.context.require_root(request.metadata(), deadline).await?;
        // A `to` of 0 lets the leader choose its successor.
        let to = Some(NodeId(request.get_ref().to)).filter(|node| node.0 != 0);
        self.context.check_leader()?;
        let transferred = self.context.replica().transfer_leadership(to, deadline).await;
        let leadership =
            transferred.map_err(|error| status::transfer_error(error, &self.context.leadership()))?;
        let leader = status::leader_hint(&leadership);
        Ok(Response::new(v1::TransferLeadershipResponse { leader }))
    }
}

/// A client's turn to leave a replica that stops.
struct Departure {
    lifecycle: Lifecycle,
    /// `None` unless the client has dialled another address than this replica's own.
    token: Option<TaskTrackerToken>,
    due: Option<Instant>,
}

impl Departure {
    async fn wait(&mut self) {
        if self.token.is_none() {
            return pending().await;
        }
        self.lifecycle.leaving.cancelled().await;
        let others = u32::try_from(self.lifecycle.leavers.len() - 1).unwrap_or(u32::MAX);
        let window = LEAVE_WINDOW_MAX.min(LEAVE_INTERVAL * others);
        let turn = || Instant::now() + window.mul_f64(entropy::random_fraction());
        sleep_until(*self.due.get_or_insert_with(turn)).await;
    }
}

struct TopologyWatch {
    departure: Departure,
    /// Counts this stream as a sign of life of the client's process.
    _process: Option<ProcessStream>,
    dialled: Option<String>,
    allows_rest: bool,
    context: ServiceContext,
    /// `None` if the stream is hurried.
    listeners: Option<Arc<()>>,
    leadership: watch::Receiver<Leadership>,
    debounced: watch::Receiver<Leadership>,
    started: Instant,
    members: watch::Receiver<Vec<Member>>,
    membership: ClusterMembers,
    last_sent: Leadership,
    /// `None` means immediately.
    next_send_at: Option<Instant>,
}

impl TopologyWatch {
    async fn next(&mut self) -> Option<v1::Topology> {
        let reload_members = loop {
            let Some(due) = self.next_send_at else { break true };
            let listeners = self.listeners.as_ref().map(Arc::strong_count);
            let staggered = listeners.filter(|&listeners| listeners > STAGGER_ABOVE_LISTENERS);
            let leadership = match staggered {
                Some(_) => &mut self.debounced,
                None => &mut self.leadership,
            };
            tokio::select! {
                biased;
                () = self.context.shutdown_token().cancelled() => return None,
                () = self.departure.wait() => return None,
                changed = leadership.changed() => {
                    changed.ok()?;
                    self.wait_to_send(staggered, due).await?;
                    if self.has_changed() {
                        break false;
                    }
                }
                changed = self.members.changed() => { changed.ok()?; break true }
                () = sleep_until(due) => break false,
            }
        };
        // Reload only when necessary: building a status is the most expensive step here, and thousands of
        // streams run it. Keep reloading until the replica has joined, though. Its members can be published
        // just before its cluster id, and clients ignore a topology without one.
        if reload_members || !self.membership.is_known() {
            self.members.mark_unchanged();
            self.membership = ClusterMembers::from_status(&self.context.replica().status());
            let is_balanced = self.dialled.is_some() && !self.has_dialled_own_address();
            self.departure.token = is_balanced.then(|| self.departure.lifecycle.leavers.token());
        }
        let steps = self.started.elapsed().div_duration_f64(REPEAT_STEP).floor();
        self.last_sent = self.leadership.borrow_and_update().clone();
        let topology = self.membership.topology(&self.last_sent);
        let follows = topology
            .leader
            .as_ref()
            .is_some_and(|leader| leader.node_id != topology.node_id);
        let interval = match self.allows_rest && follows && self.has_dialled_own_address() {
            true => RESTING_INTERVAL,
            false => REPEAT_INTERVAL,
        };
        self.next_send_at = Some(self.started + REPEAT_STEP.mul_f64(steps) + interval);
        Some(topology)
    }

    /// Members that share an address advertise that of a load balancer.
    fn has_dialled_own_address(&self) -> bool {
        let (Some(dialled), Some((_, own))) = (&self.dialled, self.context.replica().identity()) else {
            return false;
        };
        let members = self.members.borrow();
        let owners = members.iter().filter(|member| member.client_address == *dialled);
        owners.map(|member| member.node).eq([own])
    }

    /// Waits until a leadership change should be sent, or the periodic message is due. Returns `None` if the
    /// replica is about to stop.
    async fn wait_to_send(&mut self, staggered: Option<usize>, due: Instant) -> Option<()> {
        let waiting = async {
            match staggered {
                Some(listeners) => sleep(stagger_window(listeners).mul_f64(entropy::random_fraction())).await,
                None => {
                    let has_leader = |now: &Leadership| now.leader.is_some();
                    // Ignore the result: if the election takes longer or the replica is gone, the main loop
                    // sees that as the next change.
                    drop(timeout(ELECTION_WAIT, self.leadership.wait_for(has_leader)).await);
                }
            }
        };
        tokio::select! {
            biased;
            () = self.context.shutdown_token().cancelled() => None,
            () = waiting => Some(()),
            () = sleep_until(due) => Some(()),
        }
    }

    /// Whether the term or the leader differs from the last message. Ignores the `serving` flag.
    fn has_changed(&self) -> bool {
        let now = self.leadership.borrow();
        (now.term, &now.leader) != (self.last_sent.term, &self.last_sent.leader)
    }
}

async fn wait_for_head_start(leadership: &mut watch::Receiver<Leadership>, listeners: usize) {
    let head_start = async {
        // An error means that the replica is gone, which the caller sees next.
        drop(leadership.wait_for(|now| now.leader.is_some()).await);
        sleep(HEAD_START_PER_LISTENER * u32::try_from(listeners).unwrap_or(u32::MAX)).await;
    };
    drop(timeout(ELECTION_WAIT, head_start).await);
}

fn stagger_window(listeners: usize) -> Duration {
    let listeners = u32::try_from(listeners).unwrap_or(u32::MAX);
    STAGGER_WINDOW_MAX.min(STAGGER_INTERVAL * listeners)
}

#[cfg(test)]
mod tests {
    use quorate_replica::Leader;

    use super::*;

    #[tokio::test(start_paused = true)]
    async fn the_head_start_grows_with_listeners_and_never_outlasts_the_election_wait() {
        for (has_leader, listeners, want_ms) in [(true, 30, 6), (true, 10_000, 100), (false, 30, 100)] {
            let leader = has_leader.then(|| Leader {
                node: NodeId(1),
                client_address: String::new(),
            });
            let (_replica, mut leadership) = watch::channel(Leadership {
                leader,
                ..Leadership::default()
            });
            let began = Instant::now();
            wait_for_head_start(&mut leadership, listeners).await;
            assert_eq!(began.elapsed().as_millis(), want_ms, "{listeners} listeners");
        }
    }

    #[test]
    fn stagger_window_grows_with_listeners_up_to_a_second() {
        let cases = [
            (30, 3),
            (1_000, 100),
            (10_000, 1_000),
            (100_000, 1_000),
            (usize::MAX, 1_000),
        ];
        for (listeners, want_ms) in cases {
            assert_eq!(
                stagger_window(listeners).as_millis(),
                want_ms,
                "{listeners} listeners"
            );
        }
    }
}
