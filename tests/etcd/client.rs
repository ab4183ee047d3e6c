//! Compares what the `etcd-client` crate gets from etcd and from Quorate, call by call, with ids masked.
//!
//! The scenarios are in the test kit, behind a feature, because that crate needs `protoc`.

use std::path::Path;

use quorate_testkit::etcd_client::{Scenario, run_scenario};

use crate::response::{Line, Response, diff};
use crate::servers::Servers;

pub(crate) const SCENARIOS: &[(&str, Scenario)] = &[
    ("client_kv", Scenario::Kv),
    ("client_lease", Scenario::Lease),
    ("client_watch", Scenario::Watch),
    ("client_cluster", Scenario::Cluster),
    ("client_lock", Scenario::Lock),
    ("client_auth", Scenario::Auth),
];
/// The `Debug`-formatted fields that identify the responding member and its term.
const RESPONDER_FIELDS: &[&str] = &["cluster_id: ", "member_id: ", "raft_term: "];

/// Runs a scenario against both servers and compares the transcripts.
pub(crate) async fn run(scenario: Scenario, etcd_dir: &Path) -> Result<(), String> {
    let servers = Servers::start(etcd_dir).await?;
    let (etcd, other) = (servers.etcd_endpoints(), servers.quorate_endpoints());
    let (etcd, other) = tokio::join!(run_scenario(scenario, &etcd), run_scenario(scenario, &other));
    let (etcd, other) = (etcd?, other?);
    println!("{} calls", etcd.len());
    let flatten = |transcript: &[(String, String)]| {
        let lines = transcript
            .iter()
            .map(|(call, response)| Line::new(call, masked(response)));
        Response::new(lines.collect())
    };
    match diff(&flatten(&etcd), &flatten(&other)) {
        None => Ok(()),
        Some(printed) => Err(printed.join("\n")),
    }
}

fn masked(response: &str) -> String {
    RESPONDER_FIELDS
        .iter()
        .fold(response.to_owned(), |response, field| {
            let mut parts = response.split(field);
            let mut masked = parts.next().unwrap_or_default().to_owned();
            for part in parts {
                masked += field;
                masked.push('*');
                masked += part.trim_start_matches(|letter: char| letter.is_ascii_digit());
            }
            masked
        })
}
