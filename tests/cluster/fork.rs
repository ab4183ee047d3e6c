//! `quorate fork` turns copies of a cluster's data directories into a separate cluster at other addresses.

use std::fs;
use std::net::TcpListener;
use std::path::Path;

use quorate_client::Client;
use quorate_local::Process;

use crate::disaster::{
    create_database, expect_failure, has_database, kill_all, path_text, replica_list, run_for_json,
};
use crate::support::{LONG_TIMEOUT, TestCluster, WAIT, test_dir};

/// The arguments of `quorate fork`, without `--yes`.
fn fork_args<'a>(source: &'a str, name: &'a str, replicas: &'a str, data_dir: &'a Path) -> [&'a str; 9] {
    [
        "fork",
        "--from",
        source,
        "--name",
        name,
        "--replicas",
        replicas,
        "--data-dir",
        path_text(data_dir),
    ]
}

fn bind_peer_ports(process: &Process) -> [TcpListener; 2] {
    [process.peer_address(), process.liveness_address()].map(|address| {
        let listener = TcpListener::bind(address).unwrap();
        listener.set_nonblocking(true).unwrap();
        listener
    })
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn copied_directories_serve_only_after_a_fork_and_then_never_dial_the_original() {
    let volumes = test_dir();
    let original = TestCluster::start(3).await;
    let client = original.client().unwrap();
    create_database(&client, "copied").await;
    client.close().await;
    original.assert_converged().await;
    let original_id = run_for_json(&["status", "--seeds", &original.seeds().join(",")])["cluster_id"].clone();
    kill_all(&original).await;
    let original_list = replica_list(original.processes());
    let original_ports: Vec<_> = original.processes().iter().flat_map(bind_peer_ports).collect();
    for process in original.processes() {
        fs::rename(process.data_dir(), volumes.path().join(process.name())).unwrap();
    }
    drop(original);

    let forks = TestCluster::start(3).await;
    kill_all(&forks).await;
    for process in forks.processes() {
        fs::remove_dir_all(process.data_dir()).unwrap();
        fs::rename(volumes.path().join(process.name()), process.data_dir()).unwrap();
        process.start().unwrap();
        WAIT.until("the log line", async || {
            process
                .log_tail()
                .contains("not at its address in the membership")
        })
        .await;
    }
    let (source, replicas) = (forks.processes()[1].name(), replica_list(forks.processes()));
    let (name, dir_in_use) = (forks.processes()[0].name(), forks.processes()[0].data_dir());
    let stderr = expect_failure(1, &fork_args(source, name, &replicas, &dir_in_use));
    assert!(stderr.contains("is in use by process"), "{stderr}");
    kill_all(&forks).await;
    // Discard the connections with which each copy checked its original address.
    for port in &original_ports {
        while port.accept().is_ok() {}
    }

    for process in forks.processes() {
        let (name, data_dir) = (process.name(), process.data_dir());
        let identity = fs::read(data_dir.join("IDENTITY")).unwrap();
        let rejected = |source, replicas, want: &str| {
            let stderr = expect_failure(
                2,
                &[&fork_args(source, name, replicas, &data_dir)[..], &["--yes"]].concat(),
            );
            assert!(stderr.contains(want), "{stderr}");
        };
        rejected(
            source,
            &original_list,
            "is an original or has been forked already",
        );
        rejected("typo", &replicas, "the source typo");
        rejected(
            source,
            replicas.rsplit_once(',').unwrap().0,
            "2 replicas are listed",
        );
        let arguments = fork_args(source, name, &replicas, &data_dir);
        assert!(expect_failure(2, &arguments).contains("add --yes"));

        let forked = run_for_json(&[&arguments[..], &["--yes"]].concat());
        assert_eq!(forked["cluster_id"].is_string(), name == source, "{forked}");
        let saved_original = Path::new(forked["kept"].as_str().unwrap());
        assert_eq!(fs::read(saved_original.join("IDENTITY")).unwrap(), identity);
        if name != source {
            assert!(expect_failure(1, &arguments).contains("as after an earlier fork"));
        }
    }
    for process in forks.processes() {
        process.start().unwrap();
    }
    let client = Client::builder(forks.seeds())
        .deadline(LONG_TIMEOUT)
        .connect()
        .unwrap();
    client.ready().await.unwrap();
    WAIT.until("three voters", async || {
        client.members().iter().filter(|member| member.voter).count() == 3
    })
    .await;
    forks.assert_converged().await;
    let status = run_for_json(&["status", "--seeds", &forks.seeds().join(",")]);
    assert_ne!(status["cluster_id"], original_id);
    assert!(has_database(&client, "copied").await);
    create_database(&client, "after_fork").await;
    client.close().await;
    for port in &original_ports {
        assert!(port.accept().is_err(), "{:?} was dialled", port.local_addr());
    }

    kill_all(&forks).await;
    for process in forks.processes() {
        let data_dir = process.data_dir();
        let again = fork_args(source, process.name(), &replicas, &data_dir);
        assert!(expect_failure(2, &[&again[..], &["--yes"]].concat()).contains("has been forked already"));
    }
}
