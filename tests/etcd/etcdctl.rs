//! Runs etcdctl and captures its output, error output and exit code.
//!
//! etcdctl runs with an empty environment. Server addresses are masked, and its own log lines are dropped.

use std::path::{Path, PathBuf};
use std::process::Stdio;
use std::time::Duration;

use serde_json::Value;
use tokio::io::{AsyncBufReadExt, AsyncWriteExt, BufReader};
use tokio::process::Command;
use tokio::time::timeout;

use crate::response::{Line, Response, flatten_json};

/// A timeout that expires only if a call hangs.
const TIMEOUT: Duration = Duration::from_secs(20);

#[derive(Debug, Clone)]
pub(crate) struct Etcdctl {
    program: PathBuf,
    address: String,
}

impl Etcdctl {
    pub(crate) fn new(etcd_dir: &Path, address: &str) -> Self {
        Self {
            program: etcd_dir.join("etcdctl"),
            address: address.to_owned(),
        }
    }

    fn command(&self, arguments: &[String]) -> Command {
        // With a scheme, etcdctl 3.4 sends the whole URL as `:authority`.
        let scheme = if self.address.contains("://") {
            ""
        } else {
            "http://"
        };
        let mut command = Command::new(&self.program);
        command
            .args(["--endpoints", &format!("{scheme}{}", self.address)])
            .args(arguments)
            .env_clear()
            // For a single call, more threads only add overhead.
            .env("GOMAXPROCS", "1")
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .stderr(Stdio::piped())
            .kill_on_drop(true);
        command
    }

    pub(crate) async fn run(&self, arguments: &[String], input: &str) -> Response {
        let running = async {
            let mut child = self.command(arguments).spawn()?;
            if let Some(mut stdin) = child.stdin.take() {
                // etcdctl may exit without reading its input.
                let _ = stdin.write_all(input.as_bytes()).await;
            }
            child.wait_with_output().await
        };
        let output = match timeout(TIMEOUT, running).await {
            Ok(Ok(output)) => output,
            Ok(Err(error)) => {
                return Response::single("etcdctl", format!("cannot start: {error}"));
            }
            Err(_) => return Response::single("etcdctl", "timed out"),
        };
        let code = output
            .status
            .code()
            .map_or("a signal".to_owned(), |code| code.to_string());
        let mut lines = vec![Line::new("exit", code)];
        flatten_output(&String::from_utf8_lossy(&output.stdout), &mut lines);
        let stderr = String::from_utf8_lossy(&output.stderr);
        let stderr = stderr.lines().filter(|line| !line.starts_with('{'));
        lines.extend(stderr.map(|line| Line::new("stderr", line)));
        self.mask_address(lines)
    }

    /// Runs etcdctl until it has printed `count` lines.
    pub(crate) async fn read_lines(&self, count: usize, arguments: &[String]) -> Response {
        let mut lines = Vec::new();
        let mut child = match self.command(arguments).spawn() {
            Ok(child) => child,
            Err(error) => return Response::single("etcdctl", format!("cannot start: {error}")),
        };
        if let Some(stdout) = child.stdout.take() {
            let mut printed = BufReader::new(stdout).lines();
            while lines.len() < count {
                match timeout(TIMEOUT, printed.next_line()).await {
                    Ok(Ok(Some(line))) => lines.push(Line::new("stdout", line)),
                    Ok(_) => break,
                    Err(_) => {
                        lines.push(Line::new("missing", (count - lines.len()).to_string()));
                        break;
                    }
                }
            }
        }
        // The process may have exited already.
        let _ = child.kill().await;
        self.mask_address(lines)
    }

    fn mask_address(&self, lines: Vec<Line>) -> Response {
        let mut response = Response::new(lines);
        response.replace(&self.address, "ADDRESS");
        response
    }
}

/// Flattens etcdctl's output, which is either JSON or plain text.
fn flatten_output(text: &str, lines: &mut Vec<Line>) {
    let values: Result<Vec<Value>, _> = serde_json::Deserializer::from_str(text).into_iter().collect();
    match values {
        Ok(values) if text.starts_with(['{', '[']) => {
            for value in values {
                flatten_json("stdout", &value, lines);
            }
        }
        _ => lines.extend(text.lines().map(parse_line)),
    }
}

/// Parses a line of plain text or of `-w fields` output.
fn parse_line(line: &str) -> Line {
    let field = line.strip_prefix('"').and_then(|line| line.split_once("\" : "));
    match field {
        Some((name, value)) => Line::new(format!("stdout.{name}"), value),
        None => Line::new("stdout", line),
    }
}
