//! Shared helpers: a cluster in network namespaces, and the checks of a recorded workload.

use std::time::Duration;

use quorate_client::{Client, v1};
use quorate_testkit::convergence::wait_until_converged;
use quorate_testkit::load::{Load, LoadOptions};
use quorate_testkit::netns::{Group, Plan};
use quorate_testkit::stable_leader::{LeaderCheck, with_stable_leader};
use tokio::time::{sleep, timeout};
use tonic::transport::{Channel, Endpoint};
use tonic_health::pb::HealthCheckRequest;
use tonic_health::pb::health_check_response::ServingStatus;
use tonic_health::pb::health_client::HealthClient;

/// A timeout that expires only if a test hangs.
pub(crate) const LONG: Duration = Duration::from_secs(90);

/// A machine stall this long may cause an election: the `lan` profile's election timeout is at least 80 ms.
const STALL: Duration = Duration::from_millis(60);

/// The default settings of these tests, with short timeouts so that silent failures are detected soon.
pub(crate) fn plan() -> Plan {
    Plan::new(env!("CARGO_BIN_EXE_quorate-under-test")).argument("--profile=lan")
}

/// A cluster under test. Each replica runs on a host (a network namespace), which is named by its index.
pub(crate) struct TestGroup {
    group: Group,
}

/// Runs `test` on a group that is ready, inside its network. Logs and data are kept when the test fails.
pub(crate) fn on_group(plan: Plan, test: impl AsyncFnOnce(&TestGroup) + Send) {
    on_stopped_group(plan, async |group| {
        group.start().unwrap();
        group.leader().await;
        test(group).await;
    });
}

/// Like [`on_group`], but leaves starting the replicas to `test`.
pub(crate) fn on_stopped_group(plan: Plan, test: impl AsyncFnOnce(&TestGroup) + Send) {
    let group = Group::new(plan).unwrap();
    let group = TestGroup { group };
    group.network().inside(async || test(&group).await).unwrap();
}

/// Runs `test` as [`on_group`] does, and repeats it if a stall of the machine caused an election.
pub(crate) fn on_stable_group(test: impl AsyncFn(&TestGroup, &LeaderCheck) + Sync) {
    with_stable_leader(STALL, |stable| {
        on_group(plan(), async |group| test(group, stable).await)
    });
}

impl std::ops::Deref for TestGroup {
    type Target = Group;

    fn deref(&self) -> &Group {
        &self.group
    }
}

impl TestGroup {
    /// Waits until all replicas know the leader, and returns its host. `others(&[])` lists all hosts.
    pub(crate) async fn leader(&self) -> usize {
        self.ready(&self.others(&[])).await
    }

    /// Waits until all of `hosts` know the leader, and returns its host.
    pub(crate) async fn ready(&self, hosts: &[usize]) -> usize {
        let leader = self.group.ready(hosts, LONG).await.unwrap();
        self.host(leader.node)
    }

    /// Waits until all of `hosts` know a leader other than `old`, and returns its host.
    pub(crate) async fn replaced(&self, old: usize, hosts: &[usize]) -> usize {
        let waiting = async {
            loop {
                // At first the replicas still report the old leader.
                match self.ready(hosts).await {
                    leader if leader == old => sleep(Duration::from_millis(10)).await,
                    leader => return leader,
                }
            }
        };
        timeout(LONG, waiting)
            .await
            .expect("the leader is replaced in time")
    }

    pub(crate) async fn load(&self) -> Load {
        let options = LoadOptions {
            deadline: LONG,
            ..LoadOptions::default()
        };
        Load::start(&self.seeds(), options).await.unwrap()
    }

    /// Returns the term and the leader's node id, as one replica sees them.
    pub(crate) async fn leader_term(&self, host: usize) -> (u64, u64) {
        let topology = self.status(host, LONG).await.unwrap().topology.unwrap();
        (topology.term, topology.leader.unwrap_or_default().node_id)
    }

    /// Expects every replica to report this term and leader.
    pub(crate) async fn expect_leader_term(&self, stable: &LeaderCheck, expected: (u64, u64)) {
        for host in self.others(&[]) {
            let actual = self.leader_term(host).await;
            stable.unchanged(expected, actual, &format!("as host {host} sees it"));
        }
    }

    /// Waits until the status of the replica on `host` satisfies `is_met`.
    pub(crate) async fn until(&self, host: usize, what: &str, is_met: impl Fn(&v1::StatusResponse) -> bool) {
        let polling = async {
            while !is_met(&self.status(host, LONG).await.unwrap()) {
                sleep(Duration::from_millis(10)).await;
            }
        };
        timeout(LONG, polling)
            .await
            .unwrap_or_else(|_| panic!("waited too long until {what}"));
    }

    /// Waits until the gRPC health check on `host` returns `expected`.
    pub(crate) async fn until_health(&self, host: usize, expected: ServingStatus) {
        let mut health = HealthClient::new(self.channel(host));
        let polling = async {
            loop {
                let response = health.check(HealthCheckRequest::default()).await;
                if response.is_ok_and(|response| response.get_ref().status() == expected) {
                    return;
                }
                sleep(Duration::from_millis(10)).await;
            }
        };
        timeout(LONG, polling)
            .await
            .unwrap_or_else(|_| panic!("waited too long until replica {host} is {expected:?}"));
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
        load.progress(100, LONG).await.unwrap();
        self.check_load(load).await;
    }

    /// Stops the workload, and checks that nothing was lost, duplicated or stale, that no call failed, and
    /// that all replicas agree.
    pub(crate) async fn check_load(&self, load: Load) {
        let recorded = load.finish(LONG).await.unwrap();
        let violations = recorded.violations();
        let (writes, reads) = (recorded.record.acknowledged(), recorded.record.reads.len());
        println!("{writes} writes acknowledged, {reads} reads");
        let first = &violations[..violations.len().min(5)];
        assert!(first.is_empty(), "{} violations: {first:#?}", violations.len());
        assert!(writes > 100 && reads > 100, "too few calls to test anything");
        assert_eq!(recorded.record.failed(), Vec::<String>::new());
        let client = Client::connect(self.seeds()).unwrap();
        let nodes: Vec<_> = self.others(&[]).into_iter().map(|host| self.node(host)).collect();
        wait_until_converged(&client, &nodes, LONG).await.unwrap();
        client.close().await;
    }
}

impl Drop for TestGroup {
    fn drop(&mut self) {
        if std::thread::panicking() {
            self.group.keep_files();
            eprintln!("logs and data are kept in {}", self.group.directory().display());
        }
    }
}
