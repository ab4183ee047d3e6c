//! Generates the metrics reference from `/metrics` of a running leader.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use quorate::Coordinator;
use quorate_client::Client;
use quorate_config::parse_replicas;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;
use tokio::time::{sleep, timeout};

use super::{as_code, table_header, table_row};

const INTRODUCTION: &str = "\
# Metrics

Each replica serves these metrics at `/metrics` on its HTTP port and its client port, in OpenMetrics or, by the `Accept`
header, in Prometheus' classic text format.
A histogram has the usual `_bucket`, `_sum` and `_count` series. The `node` label is the node ID of a peer.
A gRPC method has series from its first call on, and a role while it has candidates.
The label `pool` has one value for each of up to 256 pools, and a series without it is for work outside pools. While
[names are hidden](../operate/monitoring.md#the-viewers-login), that series covers the pools too.
While workers are sick, `quorate_sick_worker_info` has up to 100 series with the labels `worker`, `fault` and `kind`.

";
const TIMEOUT: Duration = Duration::from_secs(120);

pub(super) async fn page() -> String {
    let directory = tempfile::tempdir().unwrap();
    let ports = quorate_local::free_ports(9).unwrap();
    let entry =
        |(name, ports): (&str, &[u16])| format!("{name}=127.0.0.1:{}/{}/{},", ports[0], ports[1], ports[2]);
    let names = ["a", "b", "c"];
    let list: String = names.into_iter().zip(ports.chunks(3)).map(entry).collect();
    let list = parse_replicas(&list, None).unwrap();
    let mut replicas = Vec::new();
    for name in names {
        let builder = Coordinator::builder().name(name).replicas(list.clone());
        let builder = builder
            .data_dir(directory.path().join(name))
            .bind("127.0.0.1")
            .http("127.0.0.1:0");
        replicas.push(Box::pin(builder.start()).await.unwrap());
    }
    let table = timeout(TIMEOUT, complete_table(&replicas)).await;
    for replica in replicas {
        Box::pin(replica.shutdown()).await;
    }
    INTRODUCTION.to_owned() + &table.expect("a leader has a sample of every metric")
}

/// Polls the replicas until one has a sample of every metric. Labels are known only from samples, and some
/// metrics have samples only on a leader that is connected to its peers.
async fn complete_table(replicas: &[Coordinator]) -> String {
    for replica in replicas {
        replica.ready().await.unwrap();
    }
    let client = Client::builder([&replicas[0].member_config().client_address]).deadline(TIMEOUT);
    let client = client.connect().unwrap();
    // The label `pool` appears with the first pool.
    client.pool("pool").put("key", "", 1).await.unwrap();
    // Campaign in a role election, so that the `quorate_role_*` metrics have samples.
    let campaign = client.roles().campaign("role", "holder");
    let _candidate = Box::pin(campaign.start()).await.unwrap();
    loop {
        for replica in replicas {
            let address = &replica.member_config().client_address;
            // Make one call, so that the per-method gRPC metrics have samples.
            request(address, "POST /v3/maintenance/status").await;
            let table = table(&request(address, "GET /metrics").await);
            if let Some(table) = table.filter(|table| table.contains("quorate_role_token")) {
                return table;
            }
        }
        sleep(Duration::from_millis(50)).await;
    }
}

async fn request(address: &str, method_and_path: &str) -> String {
    let mut stream = TcpStream::connect(address).await.unwrap();
    let head = format!("{method_and_path} HTTP/1.0\r\n\r\n");
    stream.write_all(head.as_bytes()).await.unwrap();
    let mut response = String::new();
    stream.read_to_string(&mut response).await.unwrap();
    response.split_once("\r\n\r\n").unwrap().1.to_owned()
}

/// Converts the text of `/metrics` to a Markdown table. Returns `None` if a metric has no sample.
fn table(text: &str) -> Option<String> {
    let mut rows = BTreeSet::new();
    for family in text.split("# HELP ").skip(1) {
        let mut lines = family.lines();
        let (name, help) = lines.next()?.split_once(' ')?;
        let kind = lines.next()?.rsplit(' ').next()?;
        let samples: Vec<&str> = lines.filter(|line| !line.starts_with('#')).collect();
        samples.first()?;
        let suffix = if kind == "counter" { "_total" } else { "" };
        let name = format!("`{name}{suffix}`");
        rows.insert(table_row(&[&name, kind, &labels(&samples), help]));
    }
    Some(table_header(&["Metric", "Type", "Labels", "Description"]) + &String::from_iter(rows))
}

fn labels(samples: &[&str]) -> String {
    let mut labels: BTreeMap<&str, BTreeSet<&str>> = BTreeMap::new();
    let sets = samples
        .iter()
        .filter_map(|sample| Some(sample.split_once('{')?.1.split_once('}')?.0));
    for (name, value) in sets
        .flat_map(|set| set.split(','))
        .filter_map(|label| label.split_once('='))
    {
        labels.entry(name).or_default().insert(value.trim_matches('"'));
    }
    labels.remove("le");
    let describe = |(name, values)| match name {
        // Omit these labels' values, which depend on the replica and on the calls that it has served.
        "Local" | "Remote" | "To" | "cluster_version" | "holder" | "node" | "pool" | "role" | "server_id"
        | "server_version" | "version" => format!("`{name}`"),
        _ if str::starts_with(name, "grpc_") => format!("`{name}`"),
        _ => format!("`{name}`: {}", as_code(values)),
    };
    labels.into_iter().map(describe).collect::<Vec<_>>().join("; ")
}
