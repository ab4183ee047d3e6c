//! Mutual exclusion of locks and elections whose calls time out, and are repeated at any replica or proxy.

use std::cell::Cell;
use std::convert::Infallible;
use std::time::Duration;

use futures_util::future::join_all;
use quorate_api::etcdserverpb::lease_client::LeaseClient;
use quorate_api::etcdserverpb::{LeaseGrantRequest, LeaseRevokeRequest};
use quorate_api::v3electionpb::CampaignRequest;
use quorate_api::v3electionpb::election_client::ElectionClient;
use quorate_api::v3lockpb::lock_client::LockClient;
use quorate_api::v3lockpb::{LockRequest, UnlockRequest};
use tokio::time::{sleep, timeout};
use tonic::transport::Channel;
use tonic::{Code, Request, Status};

use super::get;
use super::process::Proxy;
use crate::support::{TestCluster, channel};

const CLIENTS: i64 = 4;
const ROUNDS: usize = 20;
const TIMEOUT_MAX: Duration = Duration::from_secs(30);

/// SplitMix64.
struct Random(u64);

impl Random {
    fn below(&mut self, bound: u64) -> u64 {
        self.0 = self.0.wrapping_add(0x9e37_79b9_7f4a_7c15);
        let bits = (self.0 ^ (self.0 >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
        let bits = (bits ^ (bits >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
        (bits ^ (bits >> 31)) % bound
    }

    fn millis_below(&mut self, bound: u64) -> Duration {
        Duration::from_millis(self.below(bound))
    }
}

struct Contest {
    /// One for each replica and each proxy.
    endpoints: Vec<Channel>,
    /// A proxy, for the calls that must not fail.
    reliable: Channel,
    failed_calls: Cell<usize>,
}

impl Contest {
    /// One call, which ends after `limit`: by a reset of its stream, and in some cases also by its deadline.
    async fn try_acquire(&self, lease: i64, limit: Duration, random: &mut Random) -> Result<(), Status> {
        fn request<T>(message: T, deadline: Option<Duration>) -> Request<T> {
            let mut request = Request::new(message);
            if let Some(deadline) = deadline {
                request.set_timeout(deadline);
            }
            request
        }
        let endpoint = self.endpoints[random.below(self.endpoints.len() as u64) as usize].clone();
        let deadline = (random.below(2) == 0).then_some(limit);
        let call = async {
            if lease % 2 == 0 {
                let name = "l".into();
                let lock = request(LockRequest { name, lease }, deadline);
                LockClient::new(endpoint).lock(lock).await.map(drop)
            } else {
                let (name, value) = ("l".into(), "value".into());
                let campaign = request(CampaignRequest { name, lease, value }, deadline);
                ElectionClient::new(endpoint).campaign(campaign).await.map(drop)
            }
        };
        let ended = timeout(limit, call).await;
        ended.unwrap_or_else(|_| Err(Status::cancelled("the client gave up")))
    }

    async fn acquire(&self, lease: i64, random: &mut Random) {
        // The timeout grows, so that a slow machine makes progress too.
        let mut limit = Duration::from_millis(1) + random.millis_below(4);
        while let Err(status) = self.try_acquire(lease, limit, random).await {
            let is_expected = [Code::Cancelled, Code::DeadlineExceeded, Code::Unavailable]
                .contains(&status.code())
                || status.message() == "mutex: session is expired";
            assert!(is_expected && limit < TIMEOUT_MAX, "lease {lease}: {status:?}");
            self.failed_calls.set(self.failed_calls.get() + 1);
            limit *= 2;
        }
    }

    /// `holder` is the lease of the client that is between its successful call and its unlock.
    async fn run_client(&self, lease: i64, holder: &Cell<Option<i64>>) {
        let (key, mut random) = (format!("l/{lease}"), Random(lease.cast_unsigned()));
        for round in 0..ROUNDS {
            self.acquire(lease, &mut random).await;
            assert_eq!(
                holder.replace(Some(lease)),
                None,
                "lease {lease} is a second holder"
            );
            sleep(random.millis_below(20)).await;
            let is_held = get(&self.reliable, &key).await.is_some();
            assert!(is_held, "lease {lease} has lost its key in round {round}");
            holder.set(None);
            let unlock = UnlockRequest {
                key: key.clone().into(),
            };
            LockClient::new(self.reliable.clone())
                .unlock(unlock)
                .await
                .unwrap();
        }
        // A call that has timed out may still win.
        let revoke = LeaseRevokeRequest { id: lease };
        LeaseClient::new(self.reliable.clone())
            .lease_revoke(revoke)
            .await
            .unwrap();
    }
}

/// Pauses one or two replicas at a time, so that abandoned calls run late.
async fn stall_replicas(cluster: &TestCluster) -> Infallible {
    let (mut random, mut replicas) = (Random(0), cluster.followers().await);
    replicas.push(cluster.leader().await);
    loop {
        let stalled = [random.below(3), random.below(3)].map(|index| replicas[index as usize]);
        stalled.iter().for_each(|replica| replica.pause().unwrap());
        sleep(random.millis_below(40)).await;
        stalled.iter().for_each(|replica| replica.resume().unwrap());
        sleep(random.millis_below(100)).await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn calls_that_time_out_and_are_repeated_never_give_a_lock_two_holders() {
    let cluster = TestCluster::start(3).await;
    let seeds = cluster.seeds();
    let proxies = [Proxy::start(&seeds).await, Proxy::start(&seeds).await];
    let mut leases = LeaseClient::new(proxies[0].channel());
    for id in 1..=CLIENTS {
        leases
            .lease_grant(LeaseGrantRequest { id, ttl: 600 })
            .await
            .unwrap();
    }
    let direct = seeds.iter().map(|seed| channel(seed));
    let contest = Contest {
        endpoints: direct.chain(proxies.iter().map(Proxy::channel)).collect(),
        reliable: proxies[0].channel(),
        failed_calls: Cell::new(0),
    };
    let holder = Cell::new(None);
    tokio::select! {
        _ = join_all((1..=CLIENTS).map(|lease| contest.run_client(lease, &holder))) => {}
        never = stall_replicas(&cluster) => match never {},
    }
    assert!(contest.failed_calls.get() > 0, "no call was repeated");
}
