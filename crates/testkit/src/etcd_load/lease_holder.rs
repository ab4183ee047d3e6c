//! Checks that no lease expires early.
//!
//! A task grants a lease and attaches a key to it. The key must exist until the TTL has passed, counted from
//! just before the grant or the last keepalive was sent. A lease that ends earlier is reported.
//!
//! Eventual expiry is not checked, because each of the frequent leader changes restarts every lease's timer.

use std::time::Duration;

use futures_util::{StreamExt, stream};
use quorate_api::etcdserverpb::kv_client::KvClient;
use quorate_api::etcdserverpb::lease_client::LeaseClient;
use quorate_api::etcdserverpb::{LeaseGrantRequest, LeaseKeepAliveRequest, PutRequest, RangeRequest};
use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};
use tokio::time::{Instant, sleep, timeout};
use tokio_util::sync::CancellationToken;
use tonic::transport::Channel;
use tonic::{Code, Response, Status};

use super::connection::Connection;

const CALL_TIMEOUT: Duration = Duration::from_secs(4);
/// One in this many checks sends a keepalive instead of reading the key.
const RENEW_ONE_IN: u32 = 16;
/// After at most this many keepalives, the lease is left to expire.
const RENEWALS_MAX: u32 = 3;

/// The results of a workload's lease tasks.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Leases {
    /// The number of leases that had a key attached.
    pub held: u64,
    /// The number of responses that showed such a key or renewed its lease.
    pub seen: u64,
    /// A description of each lease that ended early.
    pub lost: Vec<String>,
}

impl Leases {
    pub(super) fn add(&mut self, other: Self) {
        self.held += other.held;
        self.seen += other.seen;
        self.lost.extend(other.lost);
    }
}

pub(super) struct LeaseHolder {
    connection: Connection,
    key_prefix: String,
    pause: Duration,
    rng: StdRng,
    leases: Leases,
}

/// What a response reveals about a lease.
enum LeaseState {
    /// The lease exists. After a keepalive, it lasts for this TTL from when the request was sent.
    Alive(Option<Duration>),
    Gone,
    /// The call failed, so it reveals nothing.
    Unknown,
}

impl LeaseHolder {
    pub(super) fn new(
        connection: Connection,
        prefix: &str,
        number: usize,
        seed: u64,
        pause: Duration,
    ) -> Self {
        Self {
            connection,
            // Outside the prefix whose history is checked.
            key_prefix: format!("leased/{prefix}/{number}"),
            pause,
            rng: StdRng::seed_from_u64(seed.wrapping_mul(1_000).wrapping_add(number as u64)),
            leases: Leases::default(),
        }
    }

    /// Holds one lease after another until `stop` is cancelled.
    pub(super) async fn run(mut self, stop: CancellationToken) -> Leases {
        while !stop.is_cancelled() {
            let ttl = self.rng.random_range(2..=8);
            let began = Instant::now();
            let request = LeaseGrantRequest { ttl, id: 0 };
            let granted = self
                .send(|channel| async move { LeaseClient::new(channel).lease_grant(request).await })
                .await;
            if let Some(Ok(lease)) = granted {
                let ttl = Duration::from_secs(lease.ttl.try_into().unwrap_or(0));
                self.hold(lease.id, began + ttl, &stop).await;
            }
            sleep(self.pause).await;
        }
        self.leases
    }

    /// Checks one lease until its TTL has passed, it is gone, or `stop` is cancelled.
    async fn hold(&mut self, lease: i64, mut expires_at: Instant, stop: &CancellationToken) {
        let key = format!("{}/{lease}", self.key_prefix);
        let mut has_key = false;
        let mut renewals = self.rng.random_range(0..=RENEWALS_MAX);
        while !stop.is_cancelled() && Instant::now() < expires_at {
            let sent_at = Instant::now();
            let (action, state) = if !has_key {
                ("attached to a key", self.attach(&key, lease).await)
            } else if renewals > 0 && self.rng.random_ratio(1, RENEW_ONE_IN) {
                renewals -= 1;
                ("kept alive", self.renew(lease).await)
            } else {
                ("read", self.read_key(&key).await)
            };
            let now = Instant::now();
            match state {
                LeaseState::Alive(ttl) => {
                    self.leases.held += u64::from(!has_key);
                    self.leases.seen += u64::from(has_key);
                    has_key = true;
                    expires_at = ttl.map_or(expires_at, |ttl| expires_at.max(sent_at + ttl));
                }
                LeaseState::Gone if now < expires_at => {
                    let left = expires_at - now;
                    let lost = format!(
                        "lease {lease} was gone when it was {action}, {left:?} before its TTL had passed"
                    );
                    self.leases.lost.push(lost);
                    return;
                }
                LeaseState::Gone => return,
                LeaseState::Unknown => {}
            }
            sleep(self.pause).await;
        }
    }

    async fn attach(&mut self, key: &str, lease: i64) -> LeaseState {
        let put = PutRequest {
            key: key.to_owned().into(),
            lease,
            ..Default::default()
        };
        let response = self.send(|channel| async move { KvClient::new(channel).put(put).await });
        match response.await {
            Some(Ok(_)) => LeaseState::Alive(None),
            Some(Err(status)) if status.code() == Code::NotFound => LeaseState::Gone,
            Some(Err(_)) | None => LeaseState::Unknown,
        }
    }

    async fn read_key(&mut self, key: &str) -> LeaseState {
        let range = RangeRequest {
            key: key.to_owned().into(),
            ..Default::default()
        };
        let response = self.send(|channel| async move { KvClient::new(channel).range(range).await });
        match response.await {
            Some(Ok(response)) if response.kvs.is_empty() => LeaseState::Gone,
            Some(Ok(_)) => LeaseState::Alive(None),
            Some(Err(_)) | None => LeaseState::Unknown,
        }
    }

    async fn renew(&mut self, id: i64) -> LeaseState {
        let response = self.send(|channel| async move {
            // Keep the request stream open until the response arrives.
            let requests = stream::iter([LeaseKeepAliveRequest { id }]).chain(stream::pending());
            let responses = LeaseClient::new(channel).lease_keep_alive(requests).await?;
            let response = responses.into_inner().message().await?;
            Ok(Response::new(
                response.ok_or_else(|| Status::unavailable("the stream ended"))?,
            ))
        });
        match response.await {
            Some(Ok(response)) => match u64::try_from(response.ttl) {
                Ok(ttl) if ttl > 0 => LeaseState::Alive(Some(Duration::from_secs(ttl))),
                Ok(_) | Err(_) => LeaseState::Gone,
            },
            Some(Err(_)) | None => LeaseState::Unknown,
        }
    }

    /// Makes one call to the current replica, and switches to the next replica if it fails.
    async fn send<T, F>(&mut self, call: impl FnOnce(Channel) -> F) -> Option<Result<T, Status>>
    where
        F: Future<Output = Result<Response<T>, Status>>,
    {
        let channel = self.connection.channel().await?;
        let response = timeout(CALL_TIMEOUT, call(channel)).await.ok();
        if !matches!(response, Some(Ok(_))) {
            self.connection.switch_replica();
        }
        response.map(|response| response.map(Response::into_inner))
    }
}
