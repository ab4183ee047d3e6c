//! Replicas are added, promoted, moved, removed and replaced under load, and no call fails.

use std::process::Output;

use quorate_api::etcdserverpb::MemberUpdateRequest;
use quorate_api::etcdserverpb::cluster_client::ClusterClient;
use quorate_client::v1;
use quorate_local::Process;

use crate::disaster::recover_arguments;
use crate::support::{
    LONG_TIMEOUT, QUORATE_BIN, TestCluster, WAIT, assert_exit_code, kill, read_log, terminate, wait_for_exit,
};

async fn quorate(cluster: &TestCluster, arguments: &[&str]) -> Output {
    let mut command = tokio::process::Command::new(QUORATE_BIN);
    command
        .args(arguments)
        .args(["--seeds", &cluster.seeds().join(",")]);
    if !arguments.contains(&"--deadline-ms") {
        command.args(["--deadline-ms", "60000"]);
    }
    command.output().await.unwrap()
}

async fn expect_success(cluster: &TestCluster, arguments: &[&str]) -> String {
    let output = quorate(cluster, arguments).await;
    assert!(output.status.success(), "{arguments:?}: {output:?}");
    String::from_utf8(output.stdout).unwrap()
}

async fn expect_failure(cluster: &TestCluster, arguments: &[&str], want: &str) {
    let output = quorate(cluster, arguments).await;
    let stderr = String::from_utf8(output.stderr).unwrap();
    assert!(
        !output.status.success() && output.stdout.is_empty(),
        "{arguments:?}: {stderr}"
    );
    assert!(
        stderr.contains(want) && stderr.lines().count() == 1,
        "{arguments:?}: {stderr}"
    );
}

/// Returns the names and node ids of the voters, and those of the learners.
async fn members(cluster: &TestCluster) -> (Vec<(String, u64)>, Vec<(String, u64)>) {
    let client = cluster.client().unwrap();
    let leader = client.ready().await.unwrap();
    let status = client.cluster().status(leader.node).await.unwrap();
    client.close().await;
    let all = status.topology.unwrap().members;
    let select = |voter: bool| {
        let members = all.iter().filter(|member| member.voter == voter);
        let mut members: Vec<_> = members
            .map(|member: &v1::MemberInfo| (member.name.clone(), member.node_id))
            .collect();
        members.sort_unstable();
        members
    };
    (select(true), select(false))
}

fn names(members: &[(String, u64)]) -> String {
    let names: Vec<&str> = members.iter().map(|(name, _)| name.as_str()).collect();
    names.join(" ")
}

/// Checks that a removed replica exits by itself and logs the reason.
async fn assert_removed(process: &Process) {
    wait_for_exit(process).await;
    let tail = process.log_tail();
    assert_exit_code(process, 4);
    assert!(tail.contains("was removed from its cluster"), "{tail}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow; `tests/full cluster` runs it"]
async fn cluster_grows_to_five_and_shrinks_to_three() {
    let mut cluster = TestCluster::start(3).await;
    let load = cluster.start_workload("grow").await;
    load.progress(100, LONG_TIMEOUT).await.unwrap();
    cluster.add().unwrap();
    cluster.add().unwrap();
    let listed = expect_success(&cluster, &["member", "add", "d", "e"]).await;
    assert!(listed.contains("learner"), "{listed}");
    let (voters, learners) = members(&cluster).await;
    assert_eq!([names(&voters), names(&learners)], ["a b c", "d e"]);
    assert!(learners.iter().all(|(_, node)| *node > 3), "{learners:?}");

    expect_failure(&cluster, &["member", "promote", "d"], "4 voters").await;
    expect_failure(
        &cluster,
        &["member", "promote", "x", "--deadline-ms", "500"],
        "x has not joined",
    )
    .await;
    expect_failure(&cluster, &["member", "remove", "x"], "no member has this name").await;
    expect_success(&cluster, &["member", "promote", "d", "e"]).await;
    expect_success(&cluster, &["member", "promote", "d", "e"]).await;
    let (voters, learners) = members(&cluster).await;
    assert_eq!([names(&voters), names(&learners)], ["a b c d e", ""]);
    load.progress(100, LONG_TIMEOUT).await.unwrap();

    // Remove two of the original members, including the leader.
    let leader = cluster.leader().await.name().to_owned();
    let other = if leader == "a" { "b" } else { "a" };
    expect_success(&cluster, &["member", "remove", &leader, other]).await;
    let (voters, _) = members(&cluster).await;
    assert_eq!(voters.len(), 3, "{voters:?}");
    for name in [leader.as_str(), other] {
        assert_removed(cluster.process_by_name(name)).await;
    }
    load.progress(100, LONG_TIMEOUT).await.unwrap();
    // The removal is persistent: a replica that restarts with the same directory exits again.
    let process = cluster.process_by_name(other);
    process.start().unwrap();
    assert_removed(process).await;
    cluster.check_workload_without_failures(load).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow; `tests/full cluster` runs it"]
async fn member_update_changes_the_address_of_every_replica() {
    let cluster = TestCluster::start(3).await;
    let load = cluster.start_workload("move").await;
    let endpoint = format!("http://{}", cluster.followers().await[0].client_address());
    let mut etcd = ClusterClient::connect(endpoint).await.unwrap();
    // Change the host and change it back, because the final check uses the original addresses.
    for host in ["localhost", "127.0.0.1"] {
        let url = |address: String| format!("http://{host}:{}", address.rsplit_once(':').unwrap().1);
        for process in cluster.processes() {
            let id = process.node().0;
            let peer_ur_ls = vec![url(process.peer_address())];
            let request = MemberUpdateRequest { id, peer_ur_ls };
            let members = etcd.member_update(request).await.unwrap().into_inner().members;
            let member = members.iter().find(|member| member.id == id).unwrap();
            assert_eq!(member.peer_ur_ls, [url(process.peer_address())]);
            assert_eq!(member.client_ur_ls, [url(process.client_address())]);
            load.progress(100, LONG_TIMEOUT).await.unwrap();
        }
    }
    cluster.check_workload_without_failures(load).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn each_wiped_replica_rejoins_under_a_new_id() {
    let cluster = TestCluster::start(3).await;
    let load = cluster.start_workload("wipe").await;
    load.progress(100, LONG_TIMEOUT).await.unwrap();
    let (before, _) = members(&cluster).await;
    for process in cluster.processes() {
        kill(process).await;
        std::fs::remove_dir_all(process.data_dir()).unwrap();
        process.start().unwrap();
        tokio::time::timeout(LONG_TIMEOUT, async {
            loop {
                let (voters, learners) = members(&cluster).await;
                let member = voters.iter().find(|(name, _)| name == process.name()).unwrap();
                if learners.is_empty() && !before.contains(member) {
                    break;
                }
                load.progress(5, LONG_TIMEOUT).await.unwrap();
            }
        })
        .await
        .expect("the wiped replica becomes a voter again");
        cluster.ready(LONG_TIMEOUT).await.unwrap();
        load.progress(100, LONG_TIMEOUT).await.unwrap();
    }
    let (after, learners) = members(&cluster).await;
    assert_eq!([names(&after), names(&learners)], ["a b c", ""]);
    assert!(
        after.iter().all(|(_, node)| *node > 3),
        "no id is used again: {after:?}"
    );
    cluster.check_workload_without_failures(load).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn member_replace_works_and_removal_never_risks_the_quorum() {
    let mut cluster = TestCluster::start(3).await;
    let load = cluster.start_workload("replace").await;
    load.progress(100, LONG_TIMEOUT).await.unwrap();
    cluster.add().unwrap();
    let old = cluster.followers().await[0].name().to_owned();
    expect_success(&cluster, &["member", "add", "d"]).await;
    let (before, other) = (members(&cluster).await, if old == "a" { "b" } else { "a" });
    expect_failure(
        &cluster,
        &["member", "replace", "d", &old],
        "name the voter first",
    )
    .await;
    expect_failure(&cluster, &["member", "replace", &old, other], "already a voter").await;
    assert_eq!(members(&cluster).await, before);
    expect_success(&cluster, &["member", "replace", &old, "d"]).await;
    let (voters, learners) = members(&cluster).await;
    assert!(
        names(&voters).ends_with(" d") && voters.len() == 3 && learners.is_empty(),
        "{voters:?}"
    );
    let process = cluster.process_by_name(&old);
    assert_removed(process).await;
    load.progress(100, LONG_TIMEOUT).await.unwrap();

    // With one of three replicas down, another cannot be removed, even with `--force`.
    let leader = cluster.leader().await.name().to_owned();
    let others: Vec<&str> = voters
        .iter()
        .map(|(name, _)| name.as_str())
        .filter(|name| *name != leader)
        .collect();
    let down = cluster.process_by_name(others[0]);
    kill(down).await;
    let want = "only 1 of the 2 future voters can be reached";
    expect_failure(&cluster, &["member", "remove", others[1], "--force"], want).await;
    expect_failure(&cluster, &["member", "remove", others[1]], "2 voters").await;
    load.progress(100, LONG_TIMEOUT).await.unwrap();
    cluster.restart(down).await;
    cluster.check_workload_without_failures(load).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow; `tests/full cluster` runs it"]
async fn cluster_without_quorum_is_recovered_and_grows_again() {
    let cluster = TestCluster::start(3).await;
    let load = cluster.start_workload("before").await;
    load.progress(300, LONG_TIMEOUT).await.unwrap();
    cluster.check_workload_without_failures(load).await;
    let databases = expect_success(&cluster, &["catalog", "database", "list"]).await;
    for process in cluster.processes() {
        kill(process).await;
    }
    let [lost, survivor, also_lost] = cluster.processes() else {
        unreachable!("three replicas")
    };
    for process in [lost, also_lost] {
        std::fs::remove_dir_all(process.data_dir()).unwrap();
    }
    // The two wiped replicas must not bootstrap a new cluster while the survivor is starting. They must wait
    // for the old cluster's leader, which cannot be elected without a quorum.
    for process in cluster.processes() {
        process.start().unwrap();
    }
    WAIT.until("the log line", async || {
        read_log(lost).contains("it has no leader, and")
    })
    .await;
    expect_failure(&cluster, &["leader", "show", "--deadline-ms", "1000"], "").await;

    terminate(survivor).await;
    let output = tokio::process::Command::new(QUORATE_BIN)
        .args(recover_arguments(&survivor.data_dir(), survivor.name()))
        .arg("--yes")
        .output()
        .await
        .unwrap();
    assert!(output.status.success(), "{output:?}");
    survivor.start().unwrap();
    expect_success(&cluster, &["member", "promote", lost.name(), also_lost.name()]).await;
    let (voters, learners) = members(&cluster).await;
    assert_eq!([names(&voters), names(&learners)], ["a b c", ""]);
    assert_eq!(
        expect_success(&cluster, &["catalog", "database", "list"]).await,
        databases
    );
    cluster.ready(LONG_TIMEOUT).await.unwrap();
    let load = cluster.start_workload("after").await;
    load.progress(300, LONG_TIMEOUT).await.unwrap();
    cluster.check_workload_without_failures(load).await;
}
