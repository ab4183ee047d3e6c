//! Observers for the hostile tests: a well-behaved client, and the replica's memory use.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, Instant};

use futures_util::stream;
use quorate_api::etcdserverpb::kv_client::KvClient;
use quorate_api::etcdserverpb::lease_client::LeaseClient;
use quorate_api::etcdserverpb::{
    LeaseGrantRequest, LeaseKeepAliveRequest, LeaseTimeToLiveRequest, PutRequest, RangeRequest,
};
use quorate_local::Process;
use tokio::sync::Notify;
use tokio::task::JoinHandle;
use tokio::time::timeout;
use tonic::Status;
use tonic::transport::Channel;

use crate::support::{LONG_TIMEOUT, channel};

pub(super) const ROUNDS_PER_CHECK: u64 = 20;
/// The client renews its 10 s lease every ten rounds, or after this long if the machine is slow.
const RENEW_AFTER: Duration = Duration::from_secs(3);

pub(super) fn channel_to(process: &Process) -> Channel {
    channel(&process.client_address())
}

pub(super) fn memory_mib(process: &Process, field: &str) -> u64 {
    let path = format!("/proc/{}/status", process.pid().unwrap());
    let status = std::fs::read_to_string(path).unwrap();
    let line = status.lines().find(|line| line.starts_with(field)).unwrap();
    let kib: u64 = line.split_whitespace().nth(1).unwrap().parse().unwrap();
    kib / 1_024
}

pub(super) struct MemoryMonitor<'a> {
    process: &'a Process,
    baseline: u64,
}

impl<'a> MemoryMonitor<'a> {
    pub(super) fn new(process: &'a Process) -> Self {
        let baseline = memory_mib(process, "VmRSS:");
        Self { process, baseline }
    }

    pub(super) fn assert_peak_growth_below(&self, bound_mib: u64) {
        let grown = memory_mib(self.process, "VmHWM:").saturating_sub(self.baseline);
        println!("memory grew from {} MiB by {grown} MiB at most", self.baseline);
        assert!(grown < bound_mib, "{grown} MiB, and the bound is {bound_mib}");
    }
}

/// A well-behaved client that writes a key, reads it back, and keeps a lease alive.
pub(super) struct GoodClient {
    served: Arc<AtomicU64>,
    stop: Arc<Notify>,
    task: JoinHandle<Result<(), Status>>,
    lease: i64,
    channel: Channel,
}

impl GoodClient {
    pub(super) async fn start(process: &Process) -> Self {
        let channel = channel_to(process);
        let grant = LeaseGrantRequest { ttl: 10, id: 0 };
        let granted = LeaseClient::new(channel.clone()).lease_grant(grant).await;
        let lease = granted.unwrap().into_inner().id;
        let (served, stop) = (Arc::<AtomicU64>::default(), Arc::<Notify>::default());
        let task = tokio::spawn({
            let (channel, served, stop) = (channel.clone(), Arc::clone(&served), Arc::clone(&stop));
            async move {
                tokio::select! {
                    served = run_rounds(channel, lease, &served) => {
                        served.inspect_err(|status| eprintln!("the well-behaved client: {status}"))
                    }
                    () = stop.notified() => Ok(()),
                }
            }
        });
        Self {
            served,
            stop,
            task,
            lease,
            channel,
        }
    }

    pub(super) async fn assert_served(&self) {
        let baseline = self.served.load(Ordering::Relaxed);
        let served = async {
            while self.served.load(Ordering::Relaxed) < baseline + ROUNDS_PER_CHECK {
                assert!(
                    !self.task.is_finished(),
                    "a call of the well-behaved client failed"
                );
                tokio::task::yield_now().await;
                tokio::time::sleep(Duration::from_millis(1)).await;
            }
        };
        timeout(LONG_TIMEOUT, served)
            .await
            .expect("the client makes progress");
    }

    pub(super) async fn stop_and_check(self) {
        self.assert_served().await;
        self.stop.notify_one();
        self.task.await.unwrap().unwrap();
        let request = LeaseTimeToLiveRequest {
            id: self.lease,
            keys: false,
        };
        let time = LeaseClient::new(self.channel).lease_time_to_live(request).await;
        assert!(time.unwrap().into_inner().ttl > 0, "the lease still exists");
    }
}

pub(super) async fn run_rounds(channel: Channel, lease: i64, served: &AtomicU64) -> Result<(), Status> {
    let (mut keys, mut leases) = (KvClient::new(channel.clone()), LeaseClient::new(channel));
    let mut renewed_at = Instant::now();
    for number in 0_u64.. {
        let value = number.to_string();
        let put = PutRequest {
            key: "good-client".into(),
            value: value.clone().into(),
            lease,
            ..PutRequest::default()
        };
        with_timeout(keys.put(put)).await?;
        let read = with_timeout(keys.range(range_request("good-client"))).await?;
        if read.into_inner().kvs[0].value != value {
            return Err(Status::data_loss("a read did not return the last write"));
        }
        if number % 10 == 0 || renewed_at.elapsed() > RENEW_AFTER {
            renewed_at = Instant::now();
            let requests = stream::iter([LeaseKeepAliveRequest { id: lease }]);
            let responses = with_timeout(leases.lease_keep_alive(requests)).await?;
            let response = with_timeout(responses.into_inner().message()).await?;
            if response.is_none_or(|response| response.ttl <= 0) {
                return Err(Status::data_loss("the lease is gone"));
            }
        }
        served.fetch_add(1, Ordering::Relaxed);
    }
    Ok(())
}

pub(super) async fn with_timeout<T>(call: impl Future<Output = Result<T, Status>>) -> Result<T, Status> {
    let response = timeout(LONG_TIMEOUT, call).await;
    response.unwrap_or_else(|_| Err(Status::deadline_exceeded("no response")))
}

pub(super) fn range_request(key: &str) -> RangeRequest {
    RangeRequest {
        key: key.to_owned().into(),
        ..RangeRequest::default()
    }
}
