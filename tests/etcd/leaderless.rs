//! Tests how etcd's Go client behaves when it is connected to replicas that have no leader.

use std::path::Path;
use std::process::Stdio;
use std::time::Duration;

use quorate_local::Cluster;
use tempfile::TempDir;
use tokio::io::{AsyncBufReadExt, AsyncWriteExt, BufReader, Lines, copy_bidirectional};
use tokio::net::{TcpListener, TcpStream};
use tokio::process::{Child, ChildStdout, Command};
use tokio::sync::watch;
use tokio::time::{sleep, timeout};

use crate::servers::{LONG_TIMEOUT, cluster_config, start_quorate};

/// Longer than a replica takes to report that it has lost the leader.
const OUTAGE: Duration = Duration::from_secs(5);

struct GoClient<'a> {
    etcd_dir: &'a Path,
    endpoints: String,
    user: Option<&'a str>,
}

impl GoClient<'_> {
    fn command(&self, line: &str) -> Command {
        let mut command = Command::new(self.etcd_dir.join("etcdctl"));
        command
            .args([
                "--endpoints",
                &self.endpoints,
                "--dial-timeout=60s",
                "--command-timeout=60s",
            ])
            .args(self.user.map(|user| format!("--user={user}")))
            .args(line.split(' '))
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .stderr(Stdio::piped())
            .kill_on_drop(true);
        command
    }

    async fn run(&self, line: &str) -> String {
        self.run_with_input(line, "").await
    }

    async fn run_with_input(&self, line: &str, input: &str) -> String {
        let mut process = self.command(line).spawn().unwrap();
        process
            .stdin
            .take()
            .unwrap()
            .write_all(input.as_bytes())
            .await
            .unwrap();
        let output = process.wait_with_output().await.unwrap();
        assert!(output.status.success(), "{line}: {output:?}");
        String::from_utf8(output.stdout).unwrap()
    }

    fn start(&self, line: &str) -> RunningEtcdctl {
        let mut process = self.command(line).stderr(Stdio::null()).spawn().unwrap();
        let lines = BufReader::new(process.stdout.take().unwrap()).lines();
        RunningEtcdctl { process, lines }
    }
}

struct RunningEtcdctl {
    process: Child,
    lines: Lines<BufReader<ChildStdout>>,
}

impl RunningEtcdctl {
    async fn wait_for_line(&mut self, text: &str) {
        let reading = async { while !self.lines.next_line().await.unwrap().expect(text).contains(text) {} };
        timeout(LONG_TIMEOUT, reading).await.expect(text);
    }
}

async fn cluster(replicas: usize) -> Result<(Cluster, TempDir), String> {
    let directory = tempfile::tempdir().unwrap();
    let config = cluster_config(directory.path())
        .replicas(replicas)
        .argument("--lease-orphan-grace=1500ms");
    let cluster = start_quorate(config).await?;
    Ok((cluster, directory))
}

/// Starts a TCP proxy and returns its address. As with a Kubernetes Service, new connections go to the
/// current backend, and open ones stay with theirs.
async fn start_tcp_proxy(backend: watch::Receiver<String>) -> String {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let address = listener.local_addr().unwrap().to_string();
    tokio::spawn(async move {
        while let Ok((mut client, _)) = listener.accept().await {
            let backend = backend.borrow().clone();
            tokio::spawn(async move {
                copy_bidirectional(&mut client, &mut TcpStream::connect(backend).await?).await
            });
        }
    });
    address
}

/// A replica without peers simulates a partitioned one, and a second cluster simulates the majority.
pub(crate) async fn calls_move_to_a_healthy_replica(etcd_dir: &Path) -> Result<(), String> {
    let ((minority, _directory), (majority, _other_directory)) = tokio::try_join!(cluster(3), cluster(1))?;
    let (cut_off, healthy) = (minority.seeds().remove(0), majority.seeds().remove(0));
    let client_of = |endpoints: &str| GoClient {
        etcd_dir,
        endpoints: endpoints.to_owned(),
        user: None,
    };
    let (backend, backends) = watch::channel(cut_off.clone());
    let mut watcher = client_of(&start_tcp_proxy(backends).await).start("watch key --rev=2");
    for replica in [&cut_off, &healthy] {
        client_of(replica).run("put key before").await;
    }
    watcher.wait_for_line("before").await;

    backend.send_replace(healthy.clone());
    for peer in &minority.processes()[1..] {
        peer.pause().unwrap();
    }
    client_of(&healthy).run("put key moved").await;
    watcher.wait_for_line("moved").await;

    // Each etcdctl process picks its first endpoint at random.
    let both = client_of(&format!("{cut_off},{healthy}"));
    for _ in 0..8 {
        both.run("put counter v").await;
        both.run_with_input("txn", "\nput counter v\n\n\n").await;
        assert!(
            both.run_with_input("txn", "\nget key\n\n\n")
                .await
                .contains("moved")
        );
    }
    let counter = client_of(&healthy).run("get counter --write-out=fields").await;
    assert!(counter.contains("\"Version\" : 16\n"), "{counter}");

    // Requests that need no leader are still served.
    assert!(
        client_of(&cut_off)
            .run("get key --consistency=s")
            .await
            .contains("before")
    );
    client_of(&cut_off).run("endpoint status").await;
    Ok(())
}

/// Streams must stay open during the outage. Reopening one would fail, because the client must log in again
/// for each new stream, and its idle watch would resume from a compacted revision.
pub(crate) async fn streams_survive_a_loss_of_quorum(etcd_dir: &Path) -> Result<(), String> {
    let (cluster, _directory) = cluster(3).await?;
    let mut etcdctl = GoClient {
        etcd_dir,
        endpoints: cluster.seeds().remove(0),
        user: None,
    };
    for line in ["user add root:secret", "user grant-role root root", "auth enable"] {
        etcdctl.run(line).await;
    }
    etcdctl.user = Some("root:secret");
    let granted = etcdctl.run("lease grant 30").await;
    let lease = granted.split(' ').nth(1).unwrap();
    let mut keepalive = etcdctl.start(&format!("lease keep-alive {lease}"));
    keepalive.wait_for_line("keepalived").await;
    // `etcdctl watch` requires a leader and ends when there is none, as with etcd. So test with
    // `make-mirror`, whose watch does not require one.
    let (copy, _other_directory) = self::cluster(1).await?;
    let target = GoClient {
        etcd_dir,
        endpoints: copy.seeds().remove(0),
        user: None,
    };
    let mut copied = target.start("watch --prefix mirrored --rev=2");
    etcdctl.run("put mirrored first").await;
    let mut mirror = etcdctl.start(&format!("make-mirror --prefix=mirrored {}", target.endpoints));
    copied.wait_for_line("first").await;
    etcdctl.run("put mirrored second").await;
    copied.wait_for_line("second").await;
    for line in ["put other 4", "put other 5", "put other 6", "compact 6"] {
        etcdctl.run(line).await;
    }

    let peers = &cluster.processes()[1..];
    peers.iter().for_each(|peer| peer.pause().unwrap());
    sleep(OUTAGE).await;
    let mut pending_put = etcdctl.start(&format!("put mirrored third --lease={lease}"));
    sleep(Duration::from_secs(1)).await;
    peers.iter().for_each(|peer| peer.resume().unwrap());

    pending_put.wait_for_line("OK").await;
    copied.wait_for_line("third").await;
    keepalive.wait_for_line("keepalived").await;
    for running in [&mut keepalive, &mut mirror] {
        assert!(running.process.try_wait().unwrap().is_none());
    }
    Ok(())
}
