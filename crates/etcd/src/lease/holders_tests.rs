//! Tests of the reports that the leader receives when keepalive streams and their connections end. A lease is
//! *bound* to a connection once its stream has been open for a second. If that connection breaks, the lease
//! is reported, so that the leader can revoke it before its TTL.

use std::time::Duration;

use futures_util::{StreamExt, stream};
use quorate_api::etcdserverpb::LeaseKeepAliveRequest;
use quorate_host::{EndReason, ServedConnection};
use quorate_kv::KvCommand;
use quorate_replica::HolderEventKind;
use tokio::task::JoinHandle;
use tokio::time::{Instant, sleep};
use tokio_util::sync::CancellationToken;

use super::holders::HolderTracker;
use super::keep_alive::{self, Renewer};
use super::policy::LeasePolicy;
use crate::auth::{AuthGuard, Credentials};
use crate::replica_api::ReplicaApi;
use crate::testing::TestReplica;

const GRACE: Duration = Duration::from_secs(1);

fn ms(ms: u64) -> Duration {
    Duration::from_millis(ms)
}

/// A replica with a running holder tracker.
struct Fixture {
    replica: TestReplica,
    tracker: HolderTracker<TestReplica>,
    shutdown: CancellationToken,
}

impl Fixture {
    fn with_leases(leases: &[i64]) -> Self {
        let replica = TestReplica::new();
        replica.grant_leases(leases);
        let policy = LeasePolicy {
            orphan_grace: Some(GRACE),
            ..LeasePolicy::default()
        };
        let tracker = HolderTracker::new(replica.clone(), &policy).unwrap();
        let shutdown = CancellationToken::new();
        tokio::spawn(tracker.clone().run(shutdown.clone()));
        Self {
            replica,
            tracker,
            shutdown,
        }
    }

    /// Opens a stream that renews these leases, and stays open until the task is aborted.
    fn keep_alive_on(&self, served: &ServedConnection, leases: &[i64]) -> JoinHandle<()> {
        let requests: Vec<_> = leases
            .iter()
            .map(|id| Ok(LeaseKeepAliveRequest { id: *id }))
            .collect();
        let requests = stream::iter(requests).chain(stream::pending());
        self.stream(served, requests)
    }

    fn stream(
        &self,
        served: &ServedConnection,
        requests: impl stream::Stream<Item = Result<LeaseKeepAliveRequest, tonic::Status>> + Send + 'static,
    ) -> JoinHandle<()> {
        let tracked = Some(self.tracker.track_stream(served.connection()));
        let renewer = Renewer {
            replica: self.replica.clone(),
            guard: AuthGuard::new(),
            credentials: Credentials::default(),
            requires_leader: true,
            gate: crate::gate::CutOffGate::default(),
        };
        let mut responses = keep_alive::responses(renewer, requests, self.shutdown.clone(), tracked);
        tokio::spawn(async move { while responses.next().await.is_some() {} })
    }

    /// The kinds of the reports that the leader has received.
    fn reported(&self) -> Vec<HolderEventKind> {
        let (reports, _) = self.replica.holder_events();
        reports.into_iter().map(|report| report.what).collect()
    }
}

fn disconnect_reports(leases: &[i64]) -> Vec<HolderEventKind> {
    leases
        .iter()
        .map(|lease| HolderEventKind::Disconnected(*lease))
        .collect()
}

#[tokio::test(start_paused = true)]
async fn the_leases_of_a_broken_connection_are_reported() {
    use EndReason::{ClosedByClient, ClosedByServer, TimedOut};
    // How the connection ends, how long the stream was open, and the delay until the report.
    let cases = [
        ("closed by the client", ClosedByClient, 1_001, Some(ms(100))),
        ("stream open for under a second", ClosedByClient, 900, None),
        ("pings are unanswered", TimedOut, 1_001, Some(ms(10_000))),
        ("closed by the server", ClosedByServer, 1_001, None),
    ];
    for (name, ended, open_ms, want) in cases {
        let fixture = Fixture::with_leases(&[7, 8, 9]);
        let served = ServedConnection::new(None);
        let stream = fixture.keep_alive_on(&served, &[7, 8]);
        sleep(ms(open_ms)).await;
        assert_eq!(fixture.reported(), [], "{name}");
        let at = Instant::now();
        let id = served.connection().id();
        served.report_end(ended);
        stream.abort();
        let Some(want) = want else {
            sleep(ms(60_000)).await;
            assert_eq!(fixture.reported(), [], "{name}");
            continue;
        };
        sleep(want - ms(2)).await;
        assert_eq!(fixture.reported(), [], "{name}");
        sleep(ms(4)).await;
        assert_eq!(fixture.reported(), disconnect_reports(&[7, 8]), "{name}");
        let (reports, _) = fixture.replica.holder_events();
        assert!(reports.iter().all(|report| report.connection == id), "{name}");
        assert!(
            reports.iter().all(|report| report.at == at),
            "{name}: {at:?} {reports:?}"
        );
    }
}

#[tokio::test(start_paused = true)]
async fn a_one_off_renewal_binds_nothing() {
    let fixture = Fixture::with_leases(&[7]);
    let served = ServedConnection::new(None);
    let once = stream::iter([Ok(LeaseKeepAliveRequest { id: 7 })]);
    fixture.stream(&served, once).await.unwrap();
    sleep(ms(1_500)).await;
    served.report_end(EndReason::ClosedByClient);
    sleep(ms(60_000)).await;
    assert_eq!(fixture.reported(), []);
}

#[tokio::test(start_paused = true)]
async fn a_closed_stream_stays_bound_only_if_its_connection_ends_soon_after() {
    for (pause, want) in [(500, disconnect_reports(&[7])), (3_000, Vec::new())] {
        let fixture = Fixture::with_leases(&[7]);
        let served = ServedConnection::new(None);
        let stream = fixture.keep_alive_on(&served, &[7]);
        sleep(ms(2_000)).await;
        stream.abort();
        sleep(ms(pause)).await;
        served.report_end(EndReason::ClosedByClient);
        sleep(ms(500)).await;
        assert_eq!(fixture.reported(), want, "{pause}");
    }
}

#[tokio::test(start_paused = true)]
async fn a_stream_that_the_server_ends_unbinds_its_leases() {
    let fixture = Fixture::with_leases(&[7]);
    let served = ServedConnection::new(None);
    let (requests, receiver) = tokio::sync::mpsc::channel(1);
    let receiver = stream::unfold(receiver, |mut receiver| async move {
        let request = receiver.recv().await?;
        Some((Ok(request), receiver))
    });
    let stream = fixture.stream(&served, receiver);
    let send_request = || requests.send(LeaseKeepAliveRequest { id: 7 });
    send_request().await.unwrap();
    sleep(ms(2_000)).await;
    fixture.replica.fail_without_leader();
    send_request().await.unwrap();
    stream.await.expect("the stream ends with an error");
    fixture.replica.stop_failing();
    served.report_end(EndReason::ClosedByClient);
    sleep(ms(500)).await;
    assert_eq!(fixture.reported(), []);
}

#[tokio::test(start_paused = true)]
async fn a_burst_of_broken_connections_is_not_reported() {
    let leases: Vec<i64> = (1..=5).collect();
    // Many simultaneous disconnects suggest a network fault rather than client crashes.
    for (broken_count, want) in [(3, 3), (4, 0)] {
        let fixture = Fixture::with_leases(&leases);
        let served: Vec<_> = leases.iter().map(|_| ServedConnection::new(None)).collect();
        let streams: Vec<_> = served
            .iter()
            .zip(&leases)
            .map(|(served, lease)| fixture.keep_alive_on(served, &[*lease]))
            .collect();
        sleep(ms(2_000)).await;
        let mut still_open = Vec::new();
        for (number, served) in served.into_iter().enumerate() {
            if number < broken_count {
                served.report_end(EndReason::ClosedByClient)
            } else {
                still_open.push(served)
            }
        }
        sleep(ms(500)).await;
        assert_eq!(fixture.reported().len(), want);
        assert_eq!(
            fixture.replica.holder_events().1,
            broken_count - want,
            "the number of unreported leases, which expire by TTL"
        );
        drop((streams, still_open));
    }
}

#[tokio::test(start_paused = true)]
async fn a_new_stream_without_requests_is_reported_as_a_reconnect() {
    let fixture = Fixture::with_leases(&[7]);
    let address = "10.0.0.1:1".parse().unwrap();
    let served = ServedConnection::new(Some(address));
    let opened = Instant::now();
    let (_quiet, _active) = (
        fixture.keep_alive_on(&served, &[]),
        fixture.keep_alive_on(&served, &[7]),
    );
    sleep(ms(45)).await;
    assert_eq!(fixture.reported(), []);
    sleep(ms(10)).await;
    let (reports, _) = fixture.replica.holder_events();
    assert_eq!(fixture.reported(), [HolderEventKind::Reconnected]);
    assert_eq!(
        (reports[0].host, reports[0].at),
        (served.connection().host_id(), opened)
    );
}

#[tokio::test(start_paused = true)]
async fn a_new_leader_is_sent_the_bindings_and_recent_breaks() {
    let fixture = Fixture::with_leases(&[7, 8, 9]);
    let (first, second) = (ServedConnection::new(None), ServedConnection::new(None));
    let (stream, _kept) = (
        fixture.keep_alive_on(&first, &[7]),
        fixture.keep_alive_on(&second, &[8]),
    );
    sleep(ms(2_000)).await;
    first.report_end(EndReason::ClosedByClient);
    stream.abort();
    sleep(ms(500)).await;
    assert_eq!(fixture.reported(), disconnect_reports(&[7]));
    fixture.replica.set_has_leader(false);
    sleep(ms(10)).await;
    fixture.replica.start_next_term();
    sleep(ms(10)).await;
    let mut kinds = fixture.reported();
    kinds.drain(..1);
    kinds.sort_by_key(|kind| format!("{kind:?}"));
    assert_eq!(
        kinds,
        [HolderEventKind::Disconnected(7), HolderEventKind::Renewed(8)]
    );
    // After its grace period, a break is no longer resent.
    sleep(ms(3_000)).await;
    fixture.replica.start_next_term();
    sleep(ms(10)).await;
    let kinds = fixture.reported();
    assert_eq!(kinds[3..], [HolderEventKind::Renewed(8)]);
}

#[tokio::test(start_paused = true)]
async fn a_disconnect_after_the_replica_lost_the_leader_is_not_reported() {
    let fixture = Fixture::with_leases(&[7]);
    let served = ServedConnection::new(None);
    let stream = fixture.keep_alive_on(&served, &[7]);
    sleep(ms(2_000)).await;
    fixture.replica.lose_leader();
    stream.await.expect("the stream ends");
    // The client closes the connection as it moves to another replica.
    served.report_end(EndReason::ClosedByClient);
    sleep(ms(2_000)).await;
    assert_eq!(fixture.reported(), []);
}

#[tokio::test(start_paused = true)]
async fn breaks_that_a_replica_finds_after_a_freeze_are_not_reported() {
    let fixture = Fixture::with_leases(&[7, 8]);
    let (ended_in_freeze, crashed) = (ServedConnection::new(None), ServedConnection::new(None));
    let _streams = (
        fixture.keep_alive_on(&ended_in_freeze, &[7]),
        fixture.keep_alive_on(&crashed, &[8]),
    );
    sleep(ms(2_000)).await;
    tokio::time::advance(ms(15_000)).await; // The replica is frozen for this long.
    ended_in_freeze.report_end(EndReason::ClosedByClient);
    sleep(ms(3_000)).await;
    crashed.report_end(EndReason::ClosedByClient);
    sleep(ms(500)).await;
    assert_eq!(fixture.reported(), disconnect_reports(&[8]));
}

#[tokio::test(start_paused = true)]
async fn a_replica_that_has_lost_the_leader_does_not_report_unresponsive_clients() {
    let fixture = Fixture::with_leases(&[7]);
    let served = ServedConnection::new(None);
    let stream = fixture.keep_alive_on(&served, &[7]);
    sleep(ms(2_000)).await;
    // When its own network fails, a replica may notice unanswered pings before the loss of the leader.
    served.report_end(EndReason::TimedOut);
    stream.abort();
    sleep(ms(1_000)).await;
    fixture.replica.lose_leader();
    sleep(ms(60_000)).await;
    assert_eq!(fixture.reported(), []);
}

#[tokio::test(start_paused = true)]
async fn the_default_policy_needs_no_tracker() {
    assert!(HolderTracker::new(TestReplica::new(), &LeasePolicy::default()).is_none());
}

#[tokio::test(start_paused = true)]
async fn a_stream_that_stays_open_drops_its_ended_leases() {
    let fixture = Fixture::with_leases(&[7, 8]);
    let served = ServedConnection::new(None);
    let _stream = fixture.keep_alive_on(&served, &[7, 8]);
    sleep(ms(25_000)).await;
    let revoke = KvCommand::RevokeLease { lease: 7 }.into();
    let revoked = fixture.replica.propose(revoke, Instant::now() + GRACE).await;
    revoked.unwrap().unwrap();
    sleep(ms(10_000)).await;
    served.report_end(EndReason::ClosedByClient);
    sleep(GRACE).await;
    assert_eq!(fixture.reported(), disconnect_reports(&[8]));
}
