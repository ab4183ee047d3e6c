//! `quorate clients`: lists the busiest clients of all replicas.
#![allow(clippy::cast_precision_loss, reason = "rates are approximate")]

use std::collections::BTreeMap;

use futures_util::future::join_all;
use quorate_client::{Client, Error, v1};
use quorate_types::NodeId;
use serde::Serialize;

use crate::connect::{ConnectionFlags, wait_for_any_replica};
use crate::exit::Failure;
use crate::output::table::{Column, left, right};
use crate::output::{Output, TableRow, print_note};

#[derive(Debug, clap::Args)]
#[command(after_help = "\
A row has all connections of one user from one host. The rates and the errors are of the last 10 to 20 seconds.

Example: quorate clients --sort watches")]
pub(crate) struct Arguments {
    /// List first the clients that have the most of these
    #[arg(long, value_enum, default_value = "requests")]
    sort: Measure,
    /// List this many clients, up to 100
    #[arg(long, value_name = "COUNT", default_value_t = 20, value_parser = clap::value_parser!(u8).range(1..=100))]
    limit: u8,
    #[command(flatten)]
    connection: ConnectionFlags,
}

#[derive(Debug, Clone, Copy, clap::ValueEnum)]
enum Measure {
    Requests,
    Bytes,
    Errors,
    Watches,
    /// Those without TLS
    Plaintext,
}

#[derive(Default, Serialize)]
struct ClientView {
    address: String,
    user: String,
    requests_per_second: f64,
    bytes_per_second: f64,
    errors: u64,
    watches: u64,
    plaintext: bool,
    method: String,
    replicas: Vec<String>,
    #[serde(skip)]
    method_requests: u64,
}

pub(crate) async fn run(arguments: Arguments) -> Result<(), Failure> {
    let run = async |client: &Client, output: &Output| {
        let mut rows = collect(client).await?;
        rows.sort_by(|a, b| b.measure(arguments.sort).total_cmp(&a.measure(arguments.sort)));
        rows.truncate(arguments.limit.into());
        output.print_rows(&rows)
    };
    arguments.connection.run(run).await
}

async fn collect(client: &Client) -> Result<Vec<ClientView>, Failure> {
    wait_for_any_replica(client).await?;
    let (members, cluster) = (client.members(), client.cluster());
    let results = join_all(
        members
            .iter()
            .map(|member| cluster.busy_clients(NodeId(member.node_id))),
    )
    .await;
    let has_any = results.iter().any(Result::is_ok);
    let mut rows = BTreeMap::<_, ClientView>::new();
    for (member, result) in members.iter().zip(results) {
        match result {
            Ok(listed) => {
                for busy in listed.clients {
                    let row = rows.entry((busy.address.clone(), busy.user.clone())).or_default();
                    row.add(&member.name, busy, listed.period_ms);
                }
            }
            Err(error) if !has_any || matches!(error, Error::Denied { .. }) => return Err(error.into()),
            Err(error) => print_note(&format!(
                "the clients of replica {} are missing: {error}",
                member.name
            )),
        }
    }
    Ok(rows.into_values().collect())
}

impl ClientView {
    fn add(&mut self, replica: &str, busy: v1::BusyClient, period_ms: u64) {
        let seconds = period_ms.max(1) as f64 / 1e3;
        (self.address, self.user) = (busy.address, busy.user);
        self.requests_per_second += busy.requests as f64 / seconds;
        self.bytes_per_second += busy.bytes as f64 / seconds;
        self.errors += busy.errors;
        self.watches += busy.watches;
        self.plaintext |= busy.plaintext;
        self.replicas.push(replica.to_owned());
        if self.method.is_empty() || busy.method_requests > self.method_requests {
            (self.method, self.method_requests) = (busy.method, busy.method_requests);
        }
    }

    fn measure(&self, measure: Measure) -> f64 {
        match measure {
            Measure::Requests => self.requests_per_second,
            Measure::Bytes => self.bytes_per_second,
            Measure::Errors => self.errors as f64,
            Measure::Watches => self.watches as f64,
            Measure::Plaintext => self.plaintext.into(),
        }
    }
}

impl TableRow for ClientView {
    const COLUMNS: &'static [(Column, fn(&Self) -> String)] = &[
        (left("ADDRESS"), |row| row.address.clone()),
        (left("USER"), |row| row.user.clone()),
        (right("REQUESTS/S"), |row| {
            format!("{:.1}", row.requests_per_second)
        }),
        (right("BYTES/S"), |row| format!("{:.0}", row.bytes_per_second)),
        (right("ERRORS"), |row| row.errors.to_string()),
        (right("WATCHES"), |row| row.watches.to_string()),
        (left("TLS"), |row| {
            if row.plaintext { "no" } else { "yes" }.to_owned()
        }),
        (left("METHOD"), |row| row.method.clone()),
        (left("REPLICAS"), |row| row.replicas.join(",")),
    ];
}
