//! Test helpers that run `quorate proxy` as a child process. `tests/etcd` and `tests/faults` use them too.
#![allow(dead_code, reason = "each test binary uses only some of these helpers")]

use std::process::{ExitStatus, Stdio};
use std::time::Duration;

use quorate_wait::Wait;
use rustix::process::{Pid, Signal, kill_process};
use tempfile::NamedTempFile;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;
use tokio::process::{Child, Command};
use tokio::time::timeout;
use tonic::transport::{Channel, Endpoint};

const LONG_TIMEOUT: Duration = Duration::from_secs(90);
const NO_REPLICA: u64 = 0;

/// A running proxy. Dropping it kills the process, and prints its log if the test has failed.
pub(crate) struct Proxy {
    pub(crate) address: String,
    child: Child,
    log: NamedTempFile,
}

pub(crate) fn free_address() -> String {
    format!(
        "127.0.0.1:{}",
        quorate_local::free_ports(1).expect("a port is free")[0]
    )
}

/// Returns a channel that shares its connection with no other channel.
pub(crate) fn channel(address: &str) -> Channel {
    Endpoint::from_shared(format!("http://{address}"))
        .expect("the address is valid")
        .connect_lazy()
}

/// Sends an HTTP request. Returns the whole response, or an empty string if the request fails.
pub(crate) async fn send_http(address: &str, method_and_path: &str, body: &str) -> String {
    let mut response = String::new();
    let request = format!(
        "{method_and_path} HTTP/1.0\r\nContent-Length: {}\r\n\r\n{body}",
        body.len()
    );
    if let Ok(mut stream) = TcpStream::connect(address).await
        && stream.write_all(request.as_bytes()).await.is_ok()
    {
        let _ = stream.read_to_string(&mut response).await;
    }
    response
}

impl Proxy {
    pub(crate) async fn start(seeds: &[String]) -> Self {
        Self::spawn(free_address(), seeds, &[]).ready().await
    }

    pub(crate) fn spawn(address: String, seeds: &[String], arguments: &[&str]) -> Self {
        Self::spawn_binary(
            env!("CARGO_BIN_EXE_quorate-under-test"),
            address,
            seeds,
            arguments,
        )
    }

    pub(crate) fn spawn_binary(binary: &str, address: String, seeds: &[String], arguments: &[&str]) -> Self {
        let log = NamedTempFile::new().expect("the log file is created");
        let child = Command::new(binary)
            .args(["proxy", "--listen", &address, "--seeds", &seeds.join(",")])
            .args(arguments)
            .stdin(Stdio::null())
            .stdout(Stdio::null())
            .stderr(log.reopen().expect("the log file opens"))
            .kill_on_drop(true)
            .spawn()
            .expect("the proxy starts");
        Self { address, child, log }
    }

    pub(crate) async fn ready(self) -> Self {
        self.wait_for_readiness(true).await;
        self
    }

    pub(crate) async fn wait_for_readiness(&self, is_ready: bool) {
        let status = if is_ready { " 200 " } else { " 503 " };
        let has_status = async || send_http(&self.address, "GET /readyz", "").await.contains(status);
        let wait = Wait::new(LONG_TIMEOUT, Duration::from_millis(10));
        wait.until("the proxy's readiness changes", has_status).await;
    }

    pub(crate) fn channel(&self) -> Channel {
        channel(&self.address)
    }

    pub(crate) async fn metric(&self, name: &str) -> u64 {
        let (page, name) = (
            send_http(&self.address, "GET /metrics", "").await,
            format!("quorate_proxy_{name} "),
        );
        let value = page.lines().find_map(|line| line.strip_prefix(&name));
        value
            .expect("the metric exists")
            .parse()
            .expect("the metric is a number")
    }

    pub(crate) async fn current_replica_id(&self) -> u64 {
        self.wait_for_switch_from(NO_REPLICA).await
    }

    /// Waits until the proxy uses a replica other than `old`, and returns its id.
    pub(crate) async fn wait_for_switch_from(&self, old: u64) -> u64 {
        let other =
            async || Some(self.metric("replica").await).filter(|node| ![NO_REPLICA, old].contains(node));
        let wait = Wait::new(LONG_TIMEOUT, Duration::from_millis(5));
        wait.until("the proxy uses another replica", other).await
    }

    pub(crate) fn pid(&self) -> Pid {
        Pid::from_raw(self.child.id().expect("the proxy is running").cast_signed()).expect("a valid pid")
    }

    pub(crate) fn signal(&self, signal: Signal) {
        kill_process(self.pid(), signal).expect("the signal is sent");
    }

    pub(crate) async fn exited(&mut self) -> ExitStatus {
        timeout(LONG_TIMEOUT, self.child.wait())
            .await
            .expect("the proxy exits")
            .expect("the exit status is read")
    }

    pub(crate) fn log(&self) -> String {
        std::fs::read_to_string(self.log.path()).unwrap_or_default()
    }
}

impl Drop for Proxy {
    fn drop(&mut self) {
        if std::thread::panicking() {
            eprintln!("the proxy's log:\n{}", self.log());
        }
    }
}
