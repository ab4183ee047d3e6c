//! Checked traffic on both APIs and a pool, for clusters whose replicas run different binaries.

use std::time::Duration;

use quorate_client::Client;
use quorate_local::Process;
use quorate_testkit::etcd_load::{EtcdLoad, EtcdLoadOptions};
use quorate_testkit::load::Load;
use quorate_testkit::record::keys::CallOutcome;
use tokio::process::Command;
use tokio::sync::watch;
use tokio::task::JoinHandle;

use crate::pool_traffic::PoolTraffic;
use crate::support::{LONG_TIMEOUT, TestCluster, path_from_env};

pub(crate) struct Traffic {
    coordinator: Load,
    pool: PoolTraffic,
    /// This workload checks consistency. Each of its clients has one plain gRPC connection without retries,
    /// so a restart fails the call that finds the connection closed.
    etcd: EtcdLoad,
    /// etcd's own client, which knows every endpoint, must see no failure unless a replica is killed.
    etcdctl: JoinHandle<Vec<String>>,
    stop: watch::Sender<bool>,
}

impl Traffic {
    pub(crate) async fn start(cluster: &TestCluster) -> Self {
        let options = EtcdLoadOptions {
            prefix: "upgrade".to_owned(),
            clients: 3,
            watchers: 3,
            leases: 3,
            pause: Duration::from_millis(10),
            seed: 1,
        };
        let (stop, stopped) = watch::channel(false);
        Self {
            coordinator: cluster.start_workload("upgrade").await,
            pool: PoolTraffic::start(cluster).await,
            etcd: EtcdLoad::start(&cluster.seeds(), options, LONG_TIMEOUT)
                .await
                .unwrap(),
            etcdctl: tokio::spawn(put_with_etcdctl(cluster.seeds().join(","), stopped)),
            stop,
        }
    }

    pub(crate) async fn progress(&self) {
        self.coordinator.progress(100, LONG_TIMEOUT).await.unwrap();
        self.etcd.progress(50, LONG_TIMEOUT).await.unwrap();
        self.pool.progress().await;
    }

    /// A kill may fail the etcd calls in flight, which have no request ids. All other checks still apply.
    pub(crate) async fn check(self, cluster: &TestCluster, had_kills: bool) {
        self.pool.check().await;
        self.stop.send_replace(true);
        let outputs = self.etcdctl.await.unwrap();
        let etcd = self.etcd.finish(LONG_TIMEOUT).await.unwrap();
        cluster.check_workload_without_failures(self.coordinator).await;

        println!(
            "{} puts by etcdctl, {} other etcd calls",
            outputs.len(),
            etcd.record.calls.len()
        );
        // `told` is the outcome that the client saw.
        for call in &etcd.record.calls {
            if let CallOutcome::NotExecuted(error) | CallOutcome::Unknown(error) = &call.told {
                println!("on a connection without retries: {error}");
                assert!(
                    had_kills || !error.contains("etcdserver:"),
                    "a replica failed a call"
                );
            }
        }
        let failed: Vec<_> = outputs.iter().filter(|output| *output != "OK\n").collect();
        assert!(had_kills || failed.is_empty(), "{failed:#?}");
        assert!(outputs.len() - failed.len() >= 10, "etcdctl hardly ran");
        let violations: Vec<_> = etcd.violations().iter().map(ToString::to_string).collect();
        assert!(violations.is_empty(), "{violations:#?}");
        assert!(
            etcd.leases.held > 0 && etcd.leases.lost.is_empty(),
            "{:?}",
            etcd.leases
        );
    }
}

/// Returns the standard output of each successful put, and the error of each failed one.
async fn put_with_etcdctl(endpoints: String, stopped: watch::Receiver<bool>) -> Vec<String> {
    let mut etcdctl = Command::new(path_from_env("QUORATE_ETCD_BIN").join("etcdctl"));
    etcdctl.env_clear().kill_on_drop(true);
    etcdctl.args(["--endpoints", &endpoints, "--command-timeout", "90s"]);
    etcdctl.args(["put", "etcdctl", "value"]);
    let mut outputs = Vec::new();
    while !*stopped.borrow() {
        let output = etcdctl.output().await.unwrap();
        let text = if output.status.success() {
            output.stdout
        } else {
            output.stderr
        };
        outputs.push(String::from_utf8_lossy(&text).into_owned());
    }
    outputs
}

/// Transfers leadership, and waits until the new leader has served all kinds of traffic.
pub(crate) async fn transfer(client: &Client, traffic: &Traffic, to: &Process) {
    let elected = client
        .cluster()
        .transfer_leadership(Some(to.node()))
        .await
        .unwrap();
    assert_eq!(elected.node, to.node());
    traffic.progress().await;
}
