//! Tests of `quorate status` on three replicas, with none, one and two of them down.

use serde_json::Value;

use crate::test_cluster::{TestCluster, quorate, run, run_with_closed_output};

#[tokio::test(flavor = "multi_thread")]
async fn every_replica_is_shown_dead_or_alive() {
    let cluster = TestCluster::start(3).await;
    cluster.create_collection("books", &[]);

    let status = cluster.json(&["status"]);
    let leader = status["leader"]["node_id"].as_u64().unwrap();
    assert_ne!(status["digests"], "different");
    assert_eq!(status["cluster_id"].as_str().unwrap().len(), 32);
    let roles: Vec<&Value> = replicas(&status)
        .iter()
        .map(|replica| &replica["status"]["role"])
        .collect();
    assert_eq!(
        roles.iter().filter(|role| **role == "leader").count(),
        1,
        "{roles:?}"
    );
    assert_eq!(
        roles.iter().filter(|role| **role == "follower").count(),
        2,
        "{roles:?}"
    );
    let leader_info = &replicas(&status)[leader as usize - 1]["status"];
    assert_eq!(leader_info["collections"], 1);
    assert!(leader_info["flush_p99_us"].as_u64() >= leader_info["flush_p50_us"].as_u64());
    assert!(leader_info["last_log_index"].as_u64() >= leader_info["applied_index"].as_u64());
    let text = cluster.succeeds(&["status"]);
    assert_fits_80_columns(&text);
    assert!(
        text.contains("\nleader   ") && text.contains("\ndigests  "),
        "{text}"
    );

    // With one replica down, the status shows it with the reason.
    let dead: Vec<_> = cluster
        .local
        .processes()
        .iter()
        .filter(|process| process.node().0 != leader)
        .collect();
    dead[0].kill().unwrap();
    dead[0].exited().await;
    let status = cluster.json(&["status"]);
    let dead_status = &replicas(&status)[dead[0].node().0 as usize - 1];
    assert_eq!(dead_status["status"], Value::Null);
    assert!(
        dead_status["unreachable"].as_str().unwrap().contains("refused"),
        "{dead_status}"
    );
    let text = cluster.succeeds(&["status"]);
    assert_fits_80_columns(&text);
    assert!(text.contains("unreachable"), "{text}");
    assert!(
        text.contains(&format!(
            "\nerror    {} at {}: ",
            dead[0].name(),
            dead[0].client_address()
        )),
        "{text}"
    );

    // One running seed is enough to discover all members.
    let mut one_seed = quorate(&["status", "--output", "json", "--seeds"]);
    let survivor = cluster
        .local
        .processes()
        .iter()
        .find(|process| process.node().0 == leader)
        .unwrap();
    one_seed.arg(survivor.client_address());
    let output = run(one_seed);
    assert_eq!(output.code, Some(0), "{output:?}");
    assert_eq!(replicas(&serde_json::from_str(&output.out).unwrap()).len(), 3);

    // With two replicas down, the command prints the status and then fails, once the survivor notices that it
    // has no majority.
    dead[1].kill().unwrap();
    dead[1].exited().await;
    let arguments = ["status", "--deadline-ms", "5000"];
    let output = loop {
        let output = cluster.run(&arguments);
        if output.code != Some(0) {
            break output;
        }
    };
    output.assert_failed(3, &arguments);
    assert!(output.err.contains("no leader"), "{}", output.err);
    assert_fits_80_columns(&output.out);
    assert_eq!(output.out.matches("unreachable").count(), 2, "{}", output.out);
    run_with_closed_output(cluster.command(&arguments)).assert_failed(3, &arguments);
    let arguments = ["leader", "show", "--deadline-ms", "500"];
    cluster.run(&arguments).assert_failed(3, &arguments);
    let stale = cluster.run(&["catalog", "collection", "has", "books", "--stale"]);
    assert_eq!((stale.code, stale.out.as_str()), (Some(0), "true\n"), "{stale:?}");
    let arguments = ["catalog", "collection", "has", "books", "--deadline-ms", "500"];
    cluster.run(&arguments).assert_failed(3, &arguments);
}

fn replicas(status: &Value) -> &Vec<Value> {
    status["replicas"].as_array().unwrap()
}

fn assert_fits_80_columns(text: &str) {
    assert!(text.lines().all(|line| line.chars().count() <= 80), "{text}");
}
