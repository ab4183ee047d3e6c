//! Tests of `quorate watch` through a pipe: the initial state, live changes, history, and every way to exit.

use std::io::{BufRead, BufReader};
use std::process::{Child, ChildStdout, Stdio};

use serde_json::Value;

use crate::test_cluster::TestCluster;

struct WatchProcess {
    child: Child,
    out: BufReader<ChildStdout>,
}

impl WatchProcess {
    fn start(cluster: &TestCluster, arguments: &[&str]) -> Self {
        let mut command = cluster.command(&[&["watch"], arguments].concat());
        let mut child = command
            .stdout(Stdio::piped())
            .stderr(Stdio::piped())
            .spawn()
            .unwrap();
        let out = BufReader::new(child.stdout.take().unwrap());
        Self { child, out }
    }

    fn line(&mut self) -> String {
        let mut line = String::new();
        self.out.read_line(&mut line).unwrap();
        line
    }

    fn json(&mut self) -> Value {
        let line = self.line();
        serde_json::from_str(&line).unwrap_or_else(|error| panic!("{error}: {line:?}"))
    }

    fn interrupt(&self) {
        let pid = rustix::process::Pid::from_child(&self.child);
        rustix::process::kill_process(pid, rustix::process::Signal::INT).unwrap();
    }

    /// Returns the exit code and standard error.
    fn wait_for_exit(self) -> (Option<i32>, String) {
        let output = self.child.wait_with_output().unwrap();
        (output.status.code(), String::from_utf8(output.stderr).unwrap())
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn watch_prints_the_state_and_then_changes_until_ctrl_c() {
    let cluster = TestCluster::start(1).await;
    cluster.create_collection("books", &[]);
    let mut watch = WatchProcess::start(
        &cluster,
        &["--with-state", "--kind", "collection", "--output", "json"],
    );
    let present = watch.json();
    assert_eq!(
        (&present["change"], &present["after"]["name"]),
        (&"present".into(), &"books".into()),
        "{present}"
    );
    assert_eq!(watch.json()["type"], "synced");
    cluster.create_collection("news", &[]);
    let created = watch.json();
    assert_eq!(
        (&created["change"], &created["before"]),
        (&"created".into(), &Value::Null),
        "{created}"
    );
    cluster.succeeds(&["catalog", "collection", "rename", "news", "olds"]);
    let altered = watch.json();
    assert_eq!(
        (&altered["before"]["name"], &altered["after"]["name"]),
        (&"news".into(), &"olds".into())
    );
    cluster.succeeds(&["catalog", "collection", "drop", "olds"]);
    let dropped = watch.json();
    assert_eq!(
        (&dropped["change"], &dropped["after"]),
        (&"dropped".into(), &Value::Null),
        "{dropped}"
    );
    let revisions: Vec<u64> = [&created, &altered, &dropped]
        .iter()
        .map(|line| line["revision"].as_u64().unwrap())
        .collect();
    assert!(revisions.is_sorted(), "{revisions:?}");
    watch.interrupt();
    assert_eq!(watch.line(), "", "no partial line is printed");
    assert_eq!(watch.wait_for_exit(), (Some(0), String::new()));

    // The same changes from history, as text.
    let from = revisions[0].to_string();
    let history = cluster.succeeds(&[
        "watch",
        "--from-revision",
        &from,
        "--kind",
        "collection",
        "--limit",
        "3",
    ]);
    let changes: Vec<&str> = history
        .lines()
        .filter(|line| !line.ends_with("synced"))
        .map(|line| line.split_whitespace().nth(1).unwrap())
        .collect();
    assert_eq!(changes, ["created", "altered", "dropped"], "{history}");
    assert!(
        history.contains("news (id ") && history.contains(" -> olds (id "),
        "{history}"
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn closed_pipe_ends_an_idle_watch() {
    let cluster = TestCluster::start(1).await;
    let mut watch = WatchProcess::start(&cluster, &["--with-state"]);
    while !watch.line().ends_with("synced\n") {}
    let WatchProcess { child, out } = watch;
    drop(out);
    let output = child.wait_with_output().unwrap();
    assert_eq!(
        (output.status.code(), String::from_utf8(output.stderr).unwrap()),
        (Some(0), String::new())
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn ctrl_c_before_the_limit_is_no_success() {
    let cluster = TestCluster::start(1).await;
    let mut watch = WatchProcess::start(&cluster, &["--with-state", "--limit", "100"]);
    while !watch.line().ends_with("synced\n") {}
    watch.interrupt();
    assert_eq!(watch.wait_for_exit(), (None, String::new()));
}

#[tokio::test(flavor = "multi_thread")]
async fn ctrl_c_ends_a_watch_whose_pipe_is_full() {
    let cluster = TestCluster::start(1).await;
    // More output than the pipe (64 KiB) and the output queue can hold.
    let note = format!("note={}", "x".repeat(4_000));
    for index in 0..60 {
        cluster.create_collection(&format!("c{index}"), &["--property", &note]);
    }
    let mut watch = WatchProcess::start(&cluster, &["--with-state", "--output", "json"]);
    let mut first = [0; 1];
    // Read one byte to know that the output has begun, and then stop reading.
    std::io::Read::read_exact(watch.out.get_mut(), &mut first).unwrap();
    watch.interrupt();
    let status = watch.child.wait().unwrap();
    assert_eq!(status.code(), Some(0));
}

#[tokio::test(flavor = "multi_thread")]
async fn watch_continues_across_a_failover() {
    let cluster = TestCluster::start(3).await;
    let mut watch = WatchProcess::start(
        &cluster,
        &["--with-state", "--kind", "collection", "--output", "json"],
    );
    assert_eq!(watch.json()["type"], "synced");
    cluster.create_collection("before", &[]);
    assert_eq!(watch.json()["after"]["name"], "before");
    let leader = cluster.json(&["leader", "show"])["node_id"].as_u64().unwrap();
    let process = cluster
        .local
        .processes()
        .iter()
        .find(|process| process.node().0 == leader)
        .unwrap();
    process.kill().unwrap();
    process.exited().await;
    cluster.create_collection("after", &[]);
    let line = watch.json();
    assert_eq!(line["after"]["name"], "after", "{line}");
    watch.interrupt();
    assert_eq!(watch.wait_for_exit(), (Some(0), String::new()));
}
