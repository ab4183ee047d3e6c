//! Tests of the reports that the leader receives when keepalive streams and their connections end.

use std::time::Duration;

use futures_util::{StreamExt, stream};
use quorate_api::etcdserverpb::LeaseKeepAliveRequest;
use quorate_host::{Ended, ServedConnection};
use quorate_replica::{KeeperNewsKind, Unavailable};
use quorate_types::Term;
use tokio::task::JoinHandle;
use tokio::time::{Instant, sleep};
use tokio_util::sync::CancellationToken;

use super::keep_alive::{self, Renewer};
use super::keepers::HolderTracker;
use super::policy::LeasePolicy;
use crate::auth::{Credentials, Guard};
use crate::node::Node;
use crate::testing::TestNode;

const GRACE: Duration = Duration::from_secs(1);

fn ms(ms: u64) -> Duration {
    Duration::from_millis(ms)
}

/// A node with a running holder tracker.
struct Fixture {
    node: TestNode,
    tracker: HolderTracker<TestNode>,
    shutdown: CancellationToken,
}

impl Fixture {
    async fn with_leases(leases: &[i64]) -> Self {
        let node = TestNode::new();
        for lease in leases {
            let lease = *lease;
            let command = quorate_replica::machine::Command::GrantKvLease { lease, ttl_s: 60 };
            let granted = node.propose(command, Instant::now()).await;
            granted.expect("the node is available").expect("granted");
        }
        let policy = LeasePolicy {
            orphan_grace: Some(GRACE),
            ..LeasePolicy::default()
        };
        let tracker = HolderTracker::new(node.clone(), &policy).expect("a policy");
        let shutdown = CancellationToken::new();
        tokio::spawn(tracker.clone().run(shutdown.clone()));
        Self {
            node,
            tracker,
            shutdown,
        }
    }

    /// Opens a stream that renews these leases and stays open, until the task is aborted.
    fn keep_alive_on(&self, on: &ServedConnection, leases: &[i64]) -> JoinHandle<()> {
        let requests: Vec<_> = leases
            .iter()
            .map(|id| Ok(LeaseKeepAliveRequest { id: *id }))
            .collect();
        let requests = stream::iter(requests).chain(stream::pending());
        self.stream(on, requests)
    }

    fn stream(
        &self,
        on: &ServedConnection,
        requests: impl stream::Stream<Item = Result<LeaseKeepAliveRequest, tonic::Status>> + Send + 'static,
    ) -> JoinHandle<()> {
        let tracked = Some(self.tracker.opened(on.connection()));
        let renewer = Renewer {
            node: self.node.clone(),
            guard: Guard::new(),
            credentials: Credentials::default(),
            requires_leader: true,
            gate: crate::gate::Gate::default(),
        };
        let mut responses = keep_alive::responses(renewer, requests, self.shutdown.clone(), tracked);
        tokio::spawn(async move { while responses.next().await.is_some() {} })
    }

    /// The kinds of the reports that the leader has received.
    fn reported(&self) -> Vec<KeeperNewsKind> {
        let (reports, _) = self.node.keeper_news();
        reports.into_iter().map(|report| report.what).collect()
    }
}

fn broke(leases: &[i64]) -> Vec<KeeperNewsKind> {
    leases.iter().map(|lease| KeeperNewsKind::Broke(*lease)).collect()
}

#[tokio::test(start_paused = true)]
async fn the_leases_of_a_broken_connection_are_reported() {
    // How the connection ends, how long the stream was open, and the delay until the report.
    let cases = [
        ("broken", Ended::Broken, 1_001, Some(ms(100))),
        ("too short a stream", Ended::Broken, 900, None),
        ("silent", Ended::Silent, 1_001, Some(ms(10_000))),
        ("closed by the server", Ended::Closed, 1_001, None),
    ];
    for (name, ended, open, want) in cases {
        let fixture = Fixture::with_leases(&[7, 8, 9]).await;
        let served = ServedConnection::new(None);
        let stream = fixture.keep_alive_on(&served, &[7, 8]);
        sleep(ms(open)).await;
        assert_eq!(fixture.reported(), [], "{name}");
        let at = Instant::now();
        let id = served.connection().id();
        served.ended(ended);
        stream.abort();
        let Some(want) = want else {
            sleep(ms(60_000)).await;
            assert_eq!(fixture.reported(), [], "{name}");
            continue;
        };
        sleep(want - ms(2)).await;
        assert_eq!(fixture.reported(), [], "{name}");
        sleep(ms(4)).await;
        assert_eq!(fixture.reported(), broke(&[7, 8]), "{name}");
        let (reports, _) = fixture.node.keeper_news();
        assert!(reports.iter().all(|report| report.connection == id), "{name}");
        assert!(
            reports.iter().all(|report| report.at == at),
            "{name}: {at:?} {reports:?}"
        );
    }
}

#[tokio::test(start_paused = true)]
async fn a_one_off_renewal_binds_nothing() {
    let fixture = Fixture::with_leases(&[7]).await;
    let served = ServedConnection::new(None);
    let once = stream::iter([Ok(LeaseKeepAliveRequest { id: 7 })]);
    fixture
        .stream(&served, once)
        .await
        .expect("the task does not panic");
    sleep(ms(1_500)).await;
    served.ended(Ended::Broken);
    sleep(ms(60_000)).await;
    assert_eq!(fixture.reported(), []);
}

#[tokio::test(start_paused = true)]
async fn a_closed_stream_stays_bound_only_if_its_connection_ends_soon_after() {
    for (pause, want) in [(500, broke(&[7])), (3_000, Vec::new())] {
        let fixture = Fixture::with_leases(&[7]).await;
        let served = ServedConnection::new(None);
        let stream = fixture.keep_alive_on(&served, &[7]);
        sleep(ms(2_000)).await;
        stream.abort();
        sleep(ms(pause)).await;
        served.ended(Ended::Broken);
        sleep(ms(500)).await;
        assert_eq!(fixture.reported(), want, "{pause}");
    }
}

#[tokio::test(start_paused = true)]
async fn a_stream_that_the_server_ends_unbinds_its_leases() {
    let fixture = Fixture::with_leases(&[7]).await;
    let served = ServedConnection::new(None);
    let (requests, receiver) = tokio::sync::mpsc::channel(1);
    let receiver = stream::unfold(receiver, |mut receiver| async move {
        let request = receiver.recv().await?;
        Some((Ok(request), receiver))
    });
    let stream = fixture.stream(&served, receiver);
    let send_request = || requests.send(LeaseKeepAliveRequest { id: 7 });
    send_request().await.expect("open");
    sleep(ms(2_000)).await;
    let (term, leader) = (Term(3), None);
    fixture.node.fail_with(Unavailable::NotLeader { term, leader });
    send_request().await.expect("open");
    stream.await.expect("it ends with an error");
    fixture.node.recover();
    served.ended(Ended::Broken);
    sleep(ms(500)).await;
    assert_eq!(fixture.reported(), []);
}

#[tokio::test(start_paused = true)]
async fn a_burst_of_broken_connections_is_not_reported() {
    let leases: Vec<i64> = (0..5).collect();
    for (broken_count, want) in [(3, 3), (4, 0)] {
        let fixture = Fixture::with_leases(&[]).await;
        for lease in &leases {
            let lease = lease + 1;
            let command = quorate_replica::machine::Command::GrantKvLease { lease, ttl_s: 60 };
            let granted = fixture.node.propose(command, Instant::now()).await;
            granted.expect("the node is available").expect("granted");
        }
        let served: Vec<_> = leases.iter().map(|_| ServedConnection::new(None)).collect();
        let streams: Vec<_> = served
            .iter()
            .zip(&leases)
            .map(|(served, lease)| fixture.keep_alive_on(served, &[lease + 1]))
            .collect();
        sleep(ms(2_000)).await;
        let mut left = Vec::new();
        for (number, served) in served.into_iter().enumerate() {
            match number < broken_count {
                true => served.ended(Ended::Broken),
                false => left.push(served),
            }
        }
        sleep(ms(500)).await;
        assert_eq!(fixture.reported().len(), want);
        assert_eq!(fixture.node.keeper_news().1, broken_count - want, "spared");
        drop((streams, left));
    }
}

#[tokio::test(start_paused = true)]
async fn a_new_stream_without_requests_is_reported_as_a_reconnect() {
    let fixture = Fixture::with_leases(&[7]).await;
    let address = "10.0.0.1:1".parse().expect("an address");
    let served = ServedConnection::new(Some(address));
    let opened = Instant::now();
    let (_quiet, _active) = (
        fixture.keep_alive_on(&served, &[]),
        fixture.keep_alive_on(&served, &[7]),
    );
    sleep(ms(45)).await;
    assert_eq!(fixture.reported(), []);
    sleep(ms(10)).await;
    let (reports, _) = fixture.node.keeper_news();
    assert_eq!(fixture.reported(), [KeeperNewsKind::Back]);
    assert_eq!(
        (reports[0].host, reports[0].at),
        (served.connection().host(), opened)
    );
}

#[tokio::test(start_paused = true)]
async fn a_new_leader_is_sent_the_bindings_and_recent_breaks() {
    let fixture = Fixture::with_leases(&[7, 8, 9]).await;
    let (first, second) = (ServedConnection::new(None), ServedConnection::new(None));
    let (stream, _kept) = (
        fixture.keep_alive_on(&first, &[7]),
        fixture.keep_alive_on(&second, &[8]),
    );
    sleep(ms(2_000)).await;
    first.ended(Ended::Broken);
    stream.abort();
    sleep(ms(500)).await;
    assert_eq!(fixture.reported(), broke(&[7]));
    fixture.node.set_has_leader(false);
    sleep(ms(10)).await;
    fixture.node.start_next_term();
    sleep(ms(10)).await;
    let mut kinds = fixture.reported();
    kinds.drain(..1);
    kinds.sort_by_key(|kind| format!("{kind:?}"));
    assert_eq!(kinds, [KeeperNewsKind::Broke(7), KeeperNewsKind::Kept(8)]);
    // After its grace period, a break is no longer resent.
    sleep(ms(3_000)).await;
    fixture.node.start_next_term();
    sleep(ms(10)).await;
    let kinds = fixture.reported();
    assert_eq!(kinds[3..], [KeeperNewsKind::Kept(8)]);
}

#[tokio::test(start_paused = true)]
async fn a_stream_that_ends_for_a_lost_leader_is_not_a_broken_connection() {
    let fixture = Fixture::with_leases(&[7]).await;
    let served = ServedConnection::new(None);
    let stream = fixture.keep_alive_on(&served, &[7]);
    sleep(ms(2_000)).await;
    fixture.node.lose_leader();
    stream.await.expect("the stream ends");
    // The client closes the connection as it moves to another replica.
    served.ended(Ended::Broken);
    sleep(ms(2_000)).await;
    assert_eq!(fixture.reported(), []);
}

#[tokio::test(start_paused = true)]
async fn breaks_that_a_replica_finds_after_a_freeze_are_not_reported() {
    let fixture = Fixture::with_leases(&[7, 8]).await;
    let (left, crashed) = (ServedConnection::new(None), ServedConnection::new(None));
    let _streams = (
        fixture.keep_alive_on(&left, &[7]),
        fixture.keep_alive_on(&crashed, &[8]),
    );
    sleep(ms(2_000)).await;
    tokio::time::advance(ms(15_000)).await;
    left.ended(Ended::Broken);
    sleep(ms(3_000)).await;
    crashed.ended(Ended::Broken);
    sleep(ms(500)).await;
    assert_eq!(fixture.reported(), broke(&[8]));
}

#[tokio::test(start_paused = true)]
async fn a_replica_that_has_lost_the_leader_does_not_blame_silent_clients() {
    let fixture = Fixture::with_leases(&[7]).await;
    let served = ServedConnection::new(None);
    let stream = fixture.keep_alive_on(&served, &[7]);
    sleep(ms(2_000)).await;
    // When its own network fails, a replica may miss a client's ping before it misses the leader.
    served.ended(Ended::Silent);
    stream.abort();
    sleep(ms(1_000)).await;
    fixture.node.lose_leader();
    sleep(ms(60_000)).await;
    assert_eq!(fixture.reported(), []);
}

#[tokio::test(start_paused = true)]
async fn the_default_policy_needs_no_tracker() {
    assert!(HolderTracker::new(TestNode::new(), &LeasePolicy::default()).is_none());
}
