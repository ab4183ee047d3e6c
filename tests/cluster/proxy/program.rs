//! Tests of `quorate proxy -- PROGRAM`, which runs a child program and revokes its leases when it exits.

use std::path::Path;
use std::time::Instant;

use rustix::process::{Pid, Signal, kill_process};

use super::leases::{LeaseHolder, grant_with_key, lease_exists};
use super::process::{Proxy, free_address};
use crate::support::{TestCluster, WAIT, test_dir};

/// Arguments that make this test binary run only the test below, which keeps lease 1 alive at the address in
/// the variable [`HOLDER_ADDRESS_VAR`]. The script `tests/full` skips that test by name.
pub(super) const HOLDER_ARGS: [&str; 4] = [
    "--exact",
    "proxy::program::keeps_a_lease_until_it_is_killed",
    "--ignored",
    "--nocapture",
];
pub(super) const HOLDER_ADDRESS_VAR: &str = "QUORATE_TEST_HOLDS_AT";

#[tokio::test]
#[ignore = "other tests start it as a process"]
async fn keeps_a_lease_until_it_is_killed() {
    let address = std::env::var(HOLDER_ADDRESS_VAR).unwrap();
    let _holder = LeaseHolder::new(&address, 1).await;
    // A second lease, which is not kept alive, signals that the program is ready.
    grant_with_key(&address, 2).await;
    println!("holding");
    std::future::pending::<()>().await;
}

/// The program holds lease 1 and has a child. Returns the proxy, the program's pid and the child's pid.
async fn start_proxy_with_program(cluster: &TestCluster, directory: &Path) -> (Proxy, Pid, Pid) {
    let (address, pids) = (free_address(), directory.join("pids"));
    let script = format!(
        r#"sleep 600 & echo $$ $! > {}; {HOLDER_ADDRESS_VAR}={address} exec "$@""#,
        pids.display()
    );
    let test_program = std::env::current_exe().unwrap();
    let arguments = [
        &["--", "sh", "-c", &script, "sh", test_program.to_str().unwrap()][..],
        &HOLDER_ARGS,
    ]
    .concat();
    let proxy = Proxy::spawn(address, &cluster.seeds(), &arguments);
    WAIT.until("lease 2", async || lease_exists(&cluster.seeds()[0], 2).await)
        .await;
    let pids = std::fs::read_to_string(pids).unwrap();
    let mut pids = pids
        .split_whitespace()
        .map(|pid| Pid::from_raw(pid.parse().unwrap()).unwrap());
    (proxy, pids.next().unwrap(), pids.next().unwrap())
}

pub(super) fn is_running(pid: Pid) -> bool {
    let stat = std::fs::read_to_string(format!("/proc/{}/stat", pid.as_raw_pid()));
    stat.is_ok_and(|stat| !stat.contains(") Z "))
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn only_the_leases_that_a_program_keeps_alive_end_with_it() {
    // Early revocation is off in this cluster, so only the proxy can end a lease early.
    let (cluster, directory) = (TestCluster::start(1).await, test_dir());
    let direct = &cluster.seeds()[0];
    let (mut proxy, program, child) = start_proxy_with_program(&cluster, directory.path()).await;
    let _unrelated_holder = LeaseHolder::new(&proxy.address, 3).await;
    kill_process(program, Signal::KILL).unwrap();
    let killed = Instant::now();
    WAIT.until("lease 1 ends", async || !lease_exists(direct, 1).await)
        .await;
    println!("the lease ended {:?} after the kill", killed.elapsed());
    assert!(!is_running(child), "the program's child outlived the lease");
    assert_eq!(proxy.exited().await.code(), Some(128 + 9));
    assert!(lease_exists(direct, 2).await && lease_exists(direct, 3).await);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn signals_are_forwarded_to_the_program_and_it_dies_with_the_proxy() {
    for (signal, code) in [(Signal::TERM, Some(128 + 15)), (Signal::KILL, None)] {
        let (cluster, directory) = (TestCluster::start(1).await, test_dir());
        let (mut proxy, program, child) = start_proxy_with_program(&cluster, directory.path()).await;
        proxy.signal(signal);
        assert_eq!(proxy.exited().await.code(), code);
        WAIT.until("both processes end", async || {
            !is_running(program) && !is_running(child)
        })
        .await;
        assert_eq!(lease_exists(&cluster.seeds()[0], 1).await, signal == Signal::KILL);
    }
}

#[tokio::test]
async fn invalid_arguments_are_reported() {
    let (address, occupied) = (
        free_address(),
        std::net::TcpListener::bind("127.0.0.1:0").unwrap(),
    );
    let (unused, occupied) = (free_address(), occupied.local_addr().unwrap().to_string());
    let cases: [(&str, &str, &[&str], i32, &str); 7] = [
        (
            &address,
            &unused,
            &["--", "/no/such/program"],
            2,
            "cannot start /no/such/program",
        ),
        (&address, &unused, &["--tls-ca", "/no/such/file"], 2, "--tls-ca"),
        (&address, &unused, &["--fence-ttl=3s"], 2, "PROGRAM"),
        (
            &address,
            &unused,
            &["--fence-ttl=2500ms", "--", "true"],
            2,
            "whole seconds",
        ),
        (&address, &address, &[], 2, "the proxy's own address"),
        (&address, &format!("https://{unused}"), &[], 2, "needs TLS"),
        (&occupied, &unused, &[], 1, "cannot listen on"),
    ];
    for (listen, seed, arguments, code, message) in cases {
        let mut proxy = Proxy::spawn(listen.to_owned(), &[seed.to_owned()], arguments);
        assert_eq!(proxy.exited().await.code(), Some(code), "{message}");
        assert!(proxy.log().contains(message), "{message}");
    }
}
