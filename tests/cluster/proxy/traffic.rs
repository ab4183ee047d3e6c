//! A workload through `quorate proxy`, in which no call may fail. `tests/faults` uses it too.

use std::time::{Duration, Instant};

use quorate_api::etcdserverpb::kv_client::KvClient;
use quorate_api::etcdserverpb::{PutRequest, RangeRequest};
use quorate_testkit::checker::linearizability::Verdict;
use quorate_testkit::etcd_load::{EtcdLoad, EtcdLoadOptions};
use quorate_testkit::record::keys::CallOutcome;
use tokio::sync::watch;
use tokio::task::JoinSet;
use tonic::transport::Channel;

use super::process::Proxy;

const LONG_TIMEOUT: Duration = Duration::from_secs(90);
const WATCHERS: usize = 4;
/// Enough counter tasks that a fault nearly always hits writes that are applied and not yet acknowledged.
const COUNTERS: usize = 8;

pub(crate) struct Traffic {
    load: EtcdLoad,
    counters: JoinSet<(i64, Duration)>,
    stop: watch::Sender<bool>,
}

/// Writes one key repeatedly, so that its version reveals a lost or duplicated write. Returns the number of
/// writes and the longest latency.
async fn write_counter(channel: Channel, key: String, stop: watch::Receiver<bool>) -> (i64, Duration) {
    let (mut kv, mut writes, mut longest) = (KvClient::new(channel), 0, Duration::ZERO);
    while !*stop.borrow() {
        let began = Instant::now();
        let put = PutRequest {
            key: key.clone().into(),
            prev_kv: true,
            ..PutRequest::default()
        };
        let previous = kv.put(put).await.unwrap().into_inner().prev_kv;
        assert_eq!(previous.map_or(0, |kv| kv.version), writes, "{key}");
        writes += 1;
        longest = longest.max(began.elapsed());
        if writes % 4 == 0 {
            let range = RangeRequest {
                key: key.clone().into(),
                ..RangeRequest::default()
            };
            assert_eq!(
                kv.range(range).await.unwrap().into_inner().kvs[0].version,
                writes,
                "{key}"
            );
        }
    }
    (writes, longest)
}

impl Traffic {
    pub(crate) async fn start(proxy: &Proxy) -> Self {
        let options = EtcdLoadOptions {
            prefix: "proxied".to_owned(),
            clients: 4,
            watchers: WATCHERS,
            leases: 2,
            pause: Duration::from_millis(5),
            seed: 1,
        };
        let load = EtcdLoad::start(std::slice::from_ref(&proxy.address), options, LONG_TIMEOUT)
            .await
            .unwrap();
        let stop = watch::Sender::new(false);
        let counter = |number| write_counter(proxy.channel(), format!("counter/{number}"), stop.subscribe());
        let counters = (0..COUNTERS).map(counter).collect();
        let traffic = Self { load, counters, stop };
        traffic.progress().await;
        traffic
    }

    pub(crate) async fn progress(&self) {
        self.load.progress(60, LONG_TIMEOUT).await.unwrap();
    }

    pub(crate) async fn check(self, proxy: &Proxy) {
        self.stop.send_replace(true);
        let counted = self.counters.join_all().await;
        let recorded = self.load.finish(LONG_TIMEOUT).await.unwrap();
        let violations = recorded.violations();
        assert!(
            violations.is_empty(),
            "{:#?}",
            &violations[..violations.len().min(5)]
        );
        for (key, verdict) in recorded.verdicts(1_000_000) {
            assert_eq!(verdict, Verdict::Linearizable, "{key}");
        }
        // `told` is the outcome that the client saw.
        let failed = recorded
            .record
            .calls
            .iter()
            .filter(|call| matches!(call.told, CallOutcome::Unknown(_) | CallOutcome::NotExecuted(_)));
        assert_eq!(
            Vec::from_iter(failed.map(|call| format!("{:?}", call.told))),
            [""; 0]
        );
        assert_eq!(recorded.leases.lost, [""; 0]);
        assert_eq!(
            recorded.record.watches.len(),
            WATCHERS,
            "a watcher had to open another stream"
        );
        let (retries, resumed) = (
            proxy.metric("retries_total").await,
            proxy.metric("resumed_streams_total").await,
        );
        assert!(retries > 0 && resumed > 0, "no fault affected a call");
        println!(
            "{} recorded calls, {} events, {} counted puts, {retries} retries, {resumed} resumed streams, longest put {:?}",
            recorded.record.calls.len(),
            recorded.record.history.len(),
            counted.iter().map(|(writes, _)| writes).sum::<i64>(),
            counted.iter().map(|(_, longest)| longest).max().unwrap(),
        );
    }
}
