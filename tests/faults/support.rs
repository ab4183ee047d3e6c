//! Shared helpers: a cluster in network namespaces, and the checks of a recorded workload.

use std::time::Duration;

use quorate_client::{Client, v1};
use quorate_testkit::convergence::wait_until_converged;
use quorate_testkit::load::{Load, LoadOptions};
use quorate_testkit::netns::{NetnsCluster, NetnsConfig};
use quorate_testkit::stable_leader::{LeaderCheck, with_stable_leader};
use quorate_wait::Wait;
use tonic::transport::{Channel, Endpoint};
use tonic_health::pb::HealthCheckRequest;
use tonic_health::pb::health_check_response::ServingStatus;
use tonic_health::pb::health_client::HealthClient;

pub(crate) const LONG_TIMEOUT: Duration = Duration::from_secs(90);
pub(crate) const WAIT: Wait = Wait::new(LONG_TIMEOUT, Duration::from_millis(10));

/// A machine stall this long may cause an election: the `lan` profile's election timeout is at least 80 ms.
const STALL_LIMIT: Duration = Duration::from_millis(60);

/// The default settings of these tests, with short timeouts so that silent failures are detected soon.
pub(crate) fn lan_config() -> NetnsConfig {
    NetnsConfig::new(env!("CARGO_BIN_EXE_quorate-under-test")).argument("--profile=lan")
}

/// A cluster under test. Each replica runs on a host (a network namespace), which is named by its index.
pub(crate) struct TestCluster {
    cluster: NetnsCluster,
}

/// Runs `test` on a cluster that is ready, inside its network. Logs and data are kept when the test fails.
pub(crate) fn with_cluster(config: NetnsConfig, test: impl AsyncFnOnce(&TestCluster) + Send) {
    with_stopped_cluster(config, async |cluster| {
        cluster.start().unwrap();
        cluster.leader().await;
        test(cluster).await;
    });
}

/// Like [`with_cluster`], but leaves starting the replicas to `test`.
pub(crate) fn with_stopped_cluster(config: NetnsConfig, test: impl AsyncFnOnce(&TestCluster) + Send) {
    let cluster = NetnsCluster::new(config).unwrap();
    let cluster = TestCluster { cluster };
    cluster.network().inside(async || test(&cluster).await).unwrap();
}

/// Runs `test` as [`with_cluster`] does, and repeats it if a stall of the machine caused an election.
pub(crate) fn with_stable_cluster(test: impl AsyncFn(&TestCluster, &LeaderCheck) + Sync) {
    with_stable_leader(STALL_LIMIT, |leader_check| {
        with_cluster(lan_config(), async |cluster| test(cluster, leader_check).await)
    });
}

impl std::ops::Deref for TestCluster {
    type Target = NetnsCluster;

    fn deref(&self) -> &NetnsCluster {
        &self.cluster
    }
}

impl TestCluster {
    /// Waits until all replicas know the leader, and returns its host. `others(&[])` lists all hosts.
    pub(crate) async fn leader(&self) -> usize {
        self.ready(&self.hosts_except(&[])).await
    }

    /// Waits until all of `hosts` know the leader, and returns its host.
    pub(crate) async fn ready(&self, hosts: &[usize]) -> usize {
        let leader = self.cluster.ready(hosts, LONG_TIMEOUT).await.unwrap();
        self.host(leader.node)
    }

    /// Waits until all of `hosts` know a leader other than `old`, and returns its host.
    pub(crate) async fn wait_for_new_leader(&self, old: usize, hosts: &[usize]) -> usize {
        // At first the replicas still report the old leader.
        let new = async || Some(self.ready(hosts).await).filter(|leader| *leader != old);
        WAIT.until("the leader is replaced", new).await
    }

    pub(crate) async fn start_workload(&self) -> Load {
        let options = LoadOptions {
            deadline: LONG_TIMEOUT,
            ..LoadOptions::default()
        };
        Load::start(&self.seeds(), options).await.unwrap()
    }

    /// Returns the term and the leader's node id, as one replica sees them.
    pub(crate) async fn leader_term(&self, host: usize) -> (u64, u64) {
        let topology = self.status(host, LONG_TIMEOUT).await.unwrap().topology.unwrap();
        (topology.term, topology.leader.unwrap_or_default().node_id)
    }

    /// Expects every replica to report this term and leader.
    pub(crate) async fn expect_leader_term(&self, leader_check: &LeaderCheck, expected: (u64, u64)) {
        for host in self.hosts_except(&[]) {
            let actual = self.leader_term(host).await;
            leader_check.unchanged(expected, actual, &format!("as host {host} sees it"));
        }
    }

    pub(crate) async fn wait_for_status(
        &self,
        host: usize,
        what: &str,
        check: impl Fn(&v1::StatusResponse) -> bool,
    ) {
        let holds = async || check(&self.status(host, LONG_TIMEOUT).await.unwrap());
        WAIT.until(what, holds).await;
    }

    pub(crate) async fn wait_for_health(&self, host: usize, expected: ServingStatus) {
        let mut health = HealthClient::new(self.channel(host));
        WAIT.until(&format!("replica {host} is {expected:?}"), async || {
            let response = health.check(HealthCheckRequest::default()).await;
            response.is_ok_and(|response| response.get_ref().status() == expected)
        })
        .await;
    }

    /// Returns a plain channel to one replica, without failover.
    pub(crate) fn channel(&self, host: usize) -> Channel {
        Endpoint::from_shared(format!("http://{}", self.seed(host)))
            .unwrap()
            .connect_lazy()
    }

    /// Heals the network, waits until the cluster serves again, and checks the workload.
    pub(crate) async fn heal_and_check(&self, load: Load) {
        self.network().heal().unwrap();
        self.leader().await;
        load.progress(100, LONG_TIMEOUT).await.unwrap();
        self.check_workload(load).await;
    }

    /// Stops the workload, and checks that nothing was lost, duplicated or stale, that no call failed, and
    /// that all replicas agree.
    pub(crate) async fn check_workload(&self, load: Load) {
        let recorded = load.finish(LONG_TIMEOUT).await.unwrap();
        let violations = recorded.violations();
        let (writes, reads) = (recorded.record.acknowledged(), recorded.record.reads.len());
        println!("{writes} writes acknowledged, {reads} reads");
        let first = &violations[..violations.len().min(5)];
        assert!(first.is_empty(), "{} violations: {first:#?}", violations.len());
        assert!(writes > 100 && reads > 100, "too few calls to test anything");
        assert_eq!(recorded.record.failed(), Vec::<String>::new());
        let client = Client::connect(self.seeds()).unwrap();
        let nodes: Vec<_> = self
            .hosts_except(&[])
            .into_iter()
            .map(|host| self.node(host))
            .collect();
        wait_until_converged(&client, &nodes, LONG_TIMEOUT).await.unwrap();
        client.close().await;
    }
}

impl Drop for TestCluster {
    fn drop(&mut self) {
        if std::thread::panicking() {
            self.cluster.keep_files();
            eprintln!("logs and data are kept in {}", self.cluster.directory().display());
        }
    }
}
