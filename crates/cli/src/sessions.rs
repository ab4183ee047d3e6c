//! `quorate sessions`: lists the workers' sessions. Reads are linearizable.

use std::collections::BTreeMap;

use quorate_client::{Client, v1};

use crate::connect::ConnectionFlags;
use crate::exit::Failure;
use crate::output::json_view::json_view;
use crate::output::table::{Column, left, right};
use crate::output::time::{format_ms, format_utc};
use crate::output::{Output, TableRow, enum_name};
use crate::pool_hints::hint_at_pools;

#[derive(Debug, clap::Args)]
pub(crate) struct Arguments {
    #[command(flatten)]
    connection: ConnectionFlags,
    #[command(subcommand)]
    command: Command,
}

#[derive(Debug, clap::Subcommand)]
enum Command {
    /// List the live sessions; `quorate pool workers` lists the workers of a pool
    #[command(after_help = "Example: quorate sessions list --kind query-node --output json")]
    List {
        /// Only the sessions of this kind of worker
        #[arg(long, value_enum)]
        kind: Option<WorkerKindArg>,
    },
}

#[derive(Debug, Clone, Copy, clap::ValueEnum)]
pub(crate) enum WorkerKindArg {
    Proxy,
    QueryNode,
    DataNode,
    IndexNode,
}

impl From<WorkerKindArg> for v1::WorkerKind {
    fn from(kind: WorkerKindArg) -> Self {
        match kind {
            WorkerKindArg::Proxy => Self::Proxy,
            WorkerKindArg::QueryNode => Self::QueryNode,
            WorkerKindArg::DataNode => Self::DataNode,
            WorkerKindArg::IndexNode => Self::IndexNode,
        }
    }
}

json_view! {
    pub(crate) struct SessionView from session: v1::Session {
        session_id: u64,
        /// The session's fencing token.
        epoch: u64,
        worker: Worker = Worker::of(&session.worker.clone().unwrap_or_default()),
        /// The TTL with which the session was opened, not its remaining time.
        ttl_ms: u64,
        opened_at_ms: u64,
    }

    struct Worker from worker: v1::Worker {
        kind: String = enum_name::worker_kind(worker.kind),
        name: String,
        address: String,
        zone: String,
        resource_group: String,
        capacity: BTreeMap<String, u64>,
    }
}

pub(crate) async fn run(arguments: Arguments) -> Result<(), Failure> {
    let Command::List { kind } = arguments.command;
    let run = async |client: &Client, output: &Output| {
        let rows = client.sessions().list_all(kind.map(v1::WorkerKind::from));
        let result = output.print_stream(rows, SessionView::of).await;
        hint_at_pools(client, output, "workers POOL", result).await
    };
    arguments.connection.run(run).await
}

impl TableRow for SessionView {
    const COLUMNS: &'static [(Column, fn(&Self) -> String)] = &[
        (left("WORKER"), |row| row.worker.name.clone()),
        (left("KIND"), |row| row.worker.kind.clone()),
        (left("ADDRESS"), |row| row.worker.address.clone()),
        (left("ZONE"), |row| row.worker.zone.clone()),
        (right("SESSION"), |row| row.session_id.to_string()),
        (right("EPOCH"), |row| row.epoch.to_string()),
        (right("TTL"), |row| format_ms(row.ttl_ms)),
        (left("OPENED"), |row| format_utc(row.opened_at_ms)),
    ];
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::output::{json_line, to_table};

    #[test]
    fn session_as_text_and_json() {
        let session = v1::Session {
            session_id: 12,
            epoch: 4,
            worker: Some(v1::Worker {
                kind: v1::WorkerKind::QueryNode.into(),
                name: "q1\u{7}".to_owned(),
                address: "10.0.0.9:21123".to_owned(),
                zone: "z".to_owned(),
                resource_group: "rg".to_owned(),
                capacity: [("slots".to_owned(), 8)].into(),
            }),
            ttl_ms: 30_000,
            opened_at_ms: 1_795_244_622_123,
        };
        assert_eq!(
            to_table(&[SessionView::of(&session)]),
            "WORKER   KIND        ADDRESS         ZONE  SESSION  EPOCH   TTL  OPENED\n\
             q1\\u{7}  query_node  10.0.0.9:21123  z          12      4  30 s  2026-11-21 07:03:42Z\n"
        );
        assert_eq!(
            json_line(&SessionView::of(&session)).unwrap(),
            concat!(
                r#"{"session_id":12,"epoch":4,"worker":{"kind":"query_node","name":"q1\u0007","#,
                r#""address":"10.0.0.9:21123","zone":"z","resource_group":"rg","capacity":{"slots":8}},"#,
                r#""ttl_ms":30000,"opened_at_ms":1795244622123}"#,
                "\n"
            )
        );
        assert_eq!(SessionView::of(&v1::Session::default()).cells()[1], "unspecified");
    }
}
