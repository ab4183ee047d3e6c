//! The commands at replicas that have an address for operators.

use quorate_client::Client;
use quorate_local::Process;
use serde_json::Value;

use crate::test_cluster::{TIMEOUT, TestCluster, quorate, run, words};

const DENIAL: &str = "this port serves only workers; use a replica's operator_address";

async fn start() -> TestCluster {
    TestCluster::with_flags(3, &words("--operator-address :0 --log info --log-format json")).await
}

fn operator_address(replica: &Process) -> String {
    let log = std::fs::read_to_string(replica.log_path()).unwrap();
    let started = log.lines().find(|line| line.contains("replica started")).unwrap();
    let (_, address) = started.split_once(r#""operators":""#).unwrap();
    address.split('"').next().unwrap().to_owned()
}

/// Runs a command that must succeed, and returns its standard output.
fn at(seeds: &str, line: &str) -> String {
    let mut command = quorate(&words(line));
    command.args(["--seeds", seeds, "--deadline-ms", "60000"]);
    let output = run(command);
    assert_eq!(output.code, Some(0), "{line}: {output:?}");
    output.out
}

fn leader_at(seeds: &str) -> String {
    let leader: Value = serde_json::from_str(&at(seeds, "leader show --output json")).unwrap();
    leader["name"].as_str().unwrap().to_owned()
}

#[tokio::test(flavor = "multi_thread")]
async fn at_the_client_port_the_commands_name_the_right_address() {
    let cluster = start().await;
    cluster.succeeds(&words("leader show"));
    let backup = cluster.local.processes()[0].data_dir().with_extension("snap");
    for line in [
        "status",
        "pool put p key text --weight 1",
        "pool list",
        "leader transfer",
        "member remove a --force",
        "catalog database create d",
        &format!("snapshot save {}", backup.display()),
    ] {
        let error = cluster.fails(&words(line));
        assert!(
            error.contains(DENIAL) && !error.contains("--user"),
            "{line}: {error}"
        );
    }
    assert!(!backup.exists());
    let log = |replica: &Process| std::fs::read_to_string(replica.log_path()).unwrap();
    let logs = String::from_iter(cluster.local.processes().iter().map(log));
    let is_audited = |line: &str| line.contains("Pools/PutPoolItem") && line.contains("PermissionDenied");
    assert!(logs.lines().any(is_audited), "{logs}");
}

#[tokio::test(flavor = "multi_thread")]
async fn one_followers_address_serves_the_commands_through_a_failover() {
    let cluster = start().await;
    let replicas = cluster.local.processes();
    let leader = leader_at(&operator_address(&replicas[0]));
    let follower = replicas.iter().find(|replica| replica.name() != leader).unwrap();
    let seed = operator_address(follower);
    assert!(
        seed.starts_with("127.0.0.1:"),
        "{seed} must be on the bind address"
    );

    at(&seed, "pool put p before");
    at(&seed, "catalog database create d");
    let backup = follower.data_dir().with_extension("snap");
    at(&seed, &format!("snapshot save {}", backup.display()));
    let status: Value = serde_json::from_str(&at(&seed, "status --output json")).unwrap();
    let statuses = status["replicas"].as_array().unwrap().iter();
    assert_eq!(
        statuses.filter(|replica| replica["status"].is_object()).count(),
        3
    );
    let members = at(&seed, "member list");
    assert!(
        replicas
            .iter()
            .all(|replica| members.contains(&replica.client_address()))
    );

    let client = Client::builder([&seed]).deadline(TIMEOUT).connect().unwrap();
    let pool = client.pool("p");
    pool.put("connected", "", 1).await.unwrap();
    let killed = replicas.iter().find(|replica| replica.name() == leader).unwrap();
    killed.kill().unwrap();
    pool.put("during", "", 1).await.unwrap();
    at(&seed, "pool put p after");
    assert_eq!(pool.list().await.unwrap().len(), 4);

    // Both survivors lead in turn, so the seed's replica serves these calls once, and forwards them once.
    for survivor in replicas.iter().filter(|replica| replica.name() != leader) {
        at(&seed, &format!("leader transfer --to {}", survivor.name()));
        assert_eq!(leader_at(&seed), survivor.name());
        pool.put(survivor.name(), "", 1).await.unwrap();
    }
    at(&seed, &format!("member remove {leader} --force"));
    assert!(!at(&seed, "member list").contains(&killed.client_address()));
}
