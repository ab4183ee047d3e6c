//! Tests of elections on an in-memory replica.

use futures_util::{FutureExt, StreamExt};
use quorate_api::v3electionpb::election_server::Election as _;
use quorate_kv::KvCommand;
use quorate_machine::Command;
use tokio::task::{JoinHandle, yield_now};
use tonic::Code;

use super::*;
use crate::testing::{LockFixture, bytes, delete_command, error_of};

type Observed = Pin<Box<dyn Stream<Item = Result<LeaderResponse, Status>> + Send>>;

fn election(fixture: &LockFixture) -> Election<crate::testing::TestReplica> {
    Election(Arc::clone(&fixture.queues))
}

fn spawn_campaign(
    fixture: &LockFixture,
    lease: i64,
    value: &str,
) -> JoinHandle<Result<CampaignResponse, Status>> {
    let (election, value) = (election(fixture), bytes(value));
    let request = CampaignRequest {
        name: bytes("e"),
        lease,
        value,
    };
    tokio::spawn(async move {
        election
            .campaign(Request::new(request))
            .await
            .map(Response::into_inner)
    })
}

/// Waits for a campaign to succeed. Returns the header revision and the leader key.
async fn elected(campaign: JoinHandle<Result<CampaignResponse, Status>>) -> (i64, LeaderKey) {
    let response = campaign.await.unwrap().unwrap();
    let header = response.header.unwrap();
    (header.revision, response.leader.unwrap())
}

/// The leader key of the candidate with this lease, created at revision `rev`.
fn key(lease: i64, rev: i64) -> LeaderKey {
    LeaderKey {
        name: bytes("e"),
        key: bytes(&format!("e/{lease:x}")),
        rev,
        lease,
    }
}

async fn proclaim(fixture: &LockFixture, leader: &LeaderKey, value: &str) -> Result<i64, Status> {
    let request = ProclaimRequest {
        leader: Some(leader.clone()),
        value: bytes(value),
    };
    let response = election(fixture).proclaim(Request::new(request)).await?;
    Ok(response.into_inner().header.unwrap().revision)
}

async fn resign(fixture: &LockFixture, leader: &LeaderKey) -> i64 {
    let leader = Some(leader.clone());
    let response = election(fixture)
        .resign(Request::new(ResignRequest { leader }))
        .await;
    response.unwrap().into_inner().header.unwrap().revision
}

async fn leader(fixture: &LockFixture) -> Result<(i64, String), Status> {
    let request = LeaderRequest { name: bytes("e") };
    let response = election(fixture).leader(Request::new(request)).await?;
    Ok(summarize(response.into_inner()))
}

async fn observe(fixture: &LockFixture) -> Observed {
    let request = LeaderRequest { name: bytes("e") };
    let response = election(fixture).observe(Request::new(request)).await;
    response.unwrap().into_inner()
}

async fn next(observed: &mut Observed) -> (i64, String) {
    summarize(observed.next().await.expect("the stream is open").unwrap())
}

/// The header revision, and the leader as `key=value@mod_revision`.
fn summarize(response: LeaderResponse) -> (i64, String) {
    let kv = response.kv.unwrap();
    let text = |bytes: &[u8]| String::from_utf8_lossy(bytes).into_owned();
    let revision = response.header.unwrap().revision;
    (
        revision,
        format!("{}={}@{}", text(&kv.key), text(&kv.value), kv.mod_revision),
    )
}

/// An expected value of [`summarize`].
fn expected(revision: i64, what: &str) -> (i64, String) {
    (revision, what.to_owned())
}

fn unknown_code_error(text: &str) -> (Code, String) {
    (Code::Unknown, text.to_owned())
}

#[tokio::test]
async fn candidates_lead_one_after_the_other() {
    let fixture = LockFixture::with_leases(&[1, 2]);
    assert_eq!(
        error_of(leader(&fixture).await),
        unknown_code_error("election: no leader")
    );
    let (revision, first) = elected(spawn_campaign(&fixture, 1, "a")).await;
    assert_eq!((revision, &first), (2, &key(1, 2)));
    let second = spawn_campaign(&fixture, 2, "b");
    fixture.wait_for_key("e/2", true).await;
    assert_eq!(leader(&fixture).await.unwrap(), expected(3, "e/1=a@2"));
    assert_eq!(proclaim(&fixture, &first, "c").await.unwrap(), 4);
    yield_now().await;
    assert!(
        !second.is_finished(),
        "a proclamation does not elect the second candidate"
    );
    // Campaigning again with another value proclaims that value.
    assert_eq!(elected(spawn_campaign(&fixture, 1, "d")).await, (4, key(1, 2)));
    assert_eq!(leader(&fixture).await.unwrap(), expected(5, "e/1=d@5"));

    assert_eq!(resign(&fixture, &first).await, 6);
    let (revision, second) = elected(second).await;
    assert_eq!(
        (revision, &second),
        (3, &key(2, 3)),
        "the header is from when the candidate joined the queue"
    );
    assert_eq!(
        error_of(proclaim(&fixture, &first, "x").await),
        unknown_code_error("election: not leader")
    );
    assert_eq!(
        resign(&fixture, &first).await,
        6,
        "resigning again changes nothing"
    );
    assert_eq!(leader(&fixture).await.unwrap(), expected(6, "e/2=b@3"));
}

#[tokio::test]
async fn a_campaign_fails_when_the_candidates_lease_is_revoked() {
    let fixture = LockFixture::with_leases(&[1, 2]);
    elected(spawn_campaign(&fixture, 1, "a")).await;
    let second = spawn_campaign(&fixture, 2, "b");
    fixture.wait_for_key("e/2", true).await;
    fixture
        .replica
        .apply_all([Command::Kv(KvCommand::RevokeLease { lease: 2 })]);
    let result = second.await.unwrap().map(drop);
    assert_eq!(error_of(result), unknown_code_error("mutex: session is expired"));
}

#[tokio::test]
async fn requests_without_a_leader_key_are_rejected() {
    let fixture = LockFixture::with_leases(&[1]);
    let missing = unknown_code_error("\"leader\" field must be provided");
    let proclaimed = election(&fixture)
        .proclaim(Request::new(ProclaimRequest::default()))
        .await;
    assert_eq!(error_of(proclaimed), missing);
    let resigned = election(&fixture)
        .resign(Request::new(ResignRequest::default()))
        .await;
    assert_eq!(error_of(resigned), missing);
    let no_key = LeaderKey::default();
    let empty = unknown_code_error("etcdserver: key is not provided");
    assert_eq!(error_of(proclaim(&fixture, &no_key, "x").await), empty);
}

#[tokio::test]
async fn observers_receive_each_leaders_values() {
    let fixture = LockFixture::with_leases(&[1, 2]);
    let mut early = observe(&fixture).await;
    assert!(early.next().now_or_never().is_none(), "there is no leader yet");
    fixture.replica.put(&[("e", "none"), ("e0", "none")]);
    let (_, first) = elected(spawn_campaign(&fixture, 1, "a")).await;
    assert_eq!(next(&mut early).await, expected(4, "e/1=a@4"));
    let mut late = observe(&fixture).await;
    assert_eq!(next(&mut late).await, expected(4, "e/1=a@4"));

    let second = spawn_campaign(&fixture, 2, "b");
    fixture.wait_for_key("e/2", true).await;
    proclaim(&fixture, &first, "c").await.unwrap();
    proclaim(&fixture, &first, "d").await.unwrap();
    for observed in [&mut early, &mut late] {
        // Both events may arrive in one watch response, so the first one's header revision is not checked.
        assert_eq!(next(observed).await.1, "e/1=c@6");
        assert_eq!(next(observed).await, expected(7, "e/1=d@7"));
        assert!(observed.next().now_or_never().is_none());
    }
    resign(&fixture, &first).await;
    elected(second).await;
    for observed in [&mut early, &mut late] {
        assert_eq!(next(observed).await, expected(8, "e/2=b@5"));
    }
    // The election has no leader for a while. An observer that does not read misses a short-lived leader.
    fixture.replica.apply_all([delete_command("e/2", "")]);
    assert!(early.next().now_or_never().is_none());
    let (_, first) = elected(spawn_campaign(&fixture, 1, "f")).await;
    assert_eq!(next(&mut early).await, expected(10, "e/1=f@10"));
    resign(&fixture, &first).await;
    elected(spawn_campaign(&fixture, 2, "g")).await;
    assert_eq!(next(&mut early).await, expected(12, "e/2=g@12"));
    assert_eq!(
        next(&mut late).await,
        expected(12, "e/2=g@12"),
        "the late observer skips the previous leader"
    );
}

#[tokio::test]
async fn observe_streams_end_when_the_server_stops() {
    let fixture = LockFixture::with_leases(&[1]);
    elected(spawn_campaign(&fixture, 1, "a")).await;
    let mut observed = observe(&fixture).await;
    next(&mut observed).await;
    fixture.shutdown.cancel();
    let last = observed.next().await.expect("the stream has a final item");
    assert_eq!(
        error_of(last),
        (Code::Unavailable, "etcdserver: server stopped".to_owned())
    );
    assert!(observed.next().await.is_none());
}
