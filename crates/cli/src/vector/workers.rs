//! `quorate workers`: shows the workers and their assignments, drains them, and retries failed work.
//!
//! Reads are linearizable, and draining is idempotent. These commands do not start or stop workers.

mod health;
mod work_id;

use std::time::{Duration, Instant};

use clap::builder::NonEmptyStringValueParser;
use quorate_client::{Client, v1};
use serde::Serialize;

use crate::connect::{ConnectionFlags, require_catalog_read};
use crate::exit::Failure;
use crate::output::json_view::json_view;
use crate::output::table::{Column, left, right};
use crate::output::text::escape_control_chars;
use crate::output::{Output, TableRow, enum_name};
use crate::pool_hints::hint_at_pools;
use crate::sessions::WorkerKindArg;
use crate::vector::selector::OptionalCollectionFlag;
use health::Sickness;

pub(crate) use work_id::WorkId;

const DRAIN_POLL_INTERVAL: Duration = Duration::from_millis(200);

#[derive(Debug, clap::Args)]
pub(crate) struct Arguments {
    #[command(flatten)]
    connection: ConnectionFlags,
    #[command(subcommand)]
    command: Command,
}

#[derive(Debug, clap::Subcommand)]
enum Command {
    /// List the workers and their assignment counts
    ///
    /// A suspect worker has a live session but no connection to the leader: its connection broke, or it has
    /// not reconnected since a leader change. Its session ends unless it reconnects in time.
    ///
    /// A sick worker fails, hangs or crashes at work that others can do. It is tried again at growing intervals,
    /// and returns by itself once it is repaired.
    #[command(
        after_help = "Example: quorate workers list --output json | jq -r 'select(.state == \"draining\").name'"
    )]
    List,
    /// List a worker's assignments: channels, segments and index tasks
    Describe(WorkerSelector),
    /// Move all assignments off a worker before you stop it, without interrupting service
    #[command(
        after_help = "Example: quorate workers drain query-3 --wait --deadline-ms 600000 && kubectl delete pod query-3"
    )]
    Drain {
        #[command(flatten)]
        selector: WorkerSelector,
        /// Wait until the worker is drained, up to --deadline-ms
        #[arg(long)]
        wait: bool,
    },
    /// Let a drained worker receive assignments again
    Resume(WorkerSelector),
    /// Retry the work that was set aside because it kept failing
    Retry {
        #[command(flatten)]
        collection: OptionalCollectionFlag,
        /// Only list that work, with its errors
        #[arg(long)]
        dry_run: bool,
    },
}

/// Selects a worker by name.
#[derive(Debug, Clone, clap::Args)]
pub(crate) struct WorkerSelector {
    /// Worker name
    #[arg(value_name = "NAME", value_parser = NonEmptyStringValueParser::new())]
    name: String,
    /// Worker kind, if workers of several kinds have this name
    #[arg(long, value_enum)]
    kind: Option<WorkerKindArg>,
}

impl WorkerSelector {
    fn to_proto(&self) -> v1::WhichWorker {
        worker_by_name(&self.name, self.kind)
    }
}

pub(crate) fn worker_by_name(name: &str, kind: Option<WorkerKindArg>) -> v1::WhichWorker {
    let kind = kind.map_or(v1::WorkerKind::Unspecified, v1::WorkerKind::from);
    v1::WhichWorker {
        name: name.to_owned(),
        kind: kind.into(),
        ..Default::default()
    }
}

/// A worker, as JSON. `loads` has the count and total weight of its assignments of each kind.
#[derive(Debug, Serialize)]
struct WorkerView {
    worker_id: u64,
    name: String,
    kind: String,
    address: String,
    zone: String,
    resource_group: String,
    state: &'static str,
    loads: Vec<Load>,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    sick: Vec<Sickness>,
}

json_view! {
    struct Load from load: v1::WorkLoad {
        kind: String = enum_name::work_kind(load.kind),
        count: u64,
        weight: u64,
    }

    /// One assignment of a worker, as JSON.
    struct Assignment from assignment: v1::WorkAssignment {
        #[serde(flatten)]
        work: WorkId = WorkId::of(&assignment.work.unwrap_or_default()),
        state: &'static str = match assignment {
            v1::WorkAssignment { release: true, .. } => "leaving",
            v1::WorkAssignment { held: true, .. } => "held", // Confirmed by the worker.
            _ => "given", // Assigned, but not yet confirmed by the worker.
        },
    }
}

#[derive(Debug, Serialize)]
struct DrainResult {
    worker_id: u64,
    draining: bool,
}

pub(crate) async fn run(arguments: Arguments) -> Result<(), Failure> {
    let deadline = Instant::now() + arguments.connection.deadline();
    let (counterpart, names_a_worker) = match arguments.command {
        Command::List => ("workers POOL", false),
        Command::Retry { .. } => ("retry POOL", false),
        Command::Describe(_) => ("items POOL", true),
        Command::Drain { .. } => ("drain POOL WORKER", true),
        Command::Resume(_) => ("resume POOL WORKER", true),
    };
    let run = async |client: &Client, output: &Output| match arguments.command {
        Command::List => {
            let sick = health::sick_workers(client).await?;
            let view = |info: &v1::WorkerInfo| {
                WorkerView::of(info, sick.get(&info.worker_id).map_or(&[], Vec::as_slice))
            };
            output.print_stream(client.workers().list_all(), view).await
        }
        Command::Describe(selector) => {
            let rows = client.workers().assignments_all(&selector.to_proto());
            output.print_stream(rows, Assignment::of).await
        }
        Command::Drain { selector, wait } => drain(client, output, &selector, wait.then_some(deadline)).await,
        Command::Resume(selector) => resume(client, output, &selector).await,
        Command::Retry { collection, dry_run } => match collection.id(client).await? {
            id if dry_run => health::list_set_aside(client, output, id).await,
            id => health::retry(client, output, id).await,
        },
    };
    let run_with_hint = async |client: &Client, output: &Output| {
        let result = run(client, output).await;
        match result {
            Ok(()) if names_a_worker => Ok(()),
            result => hint_at_pools(client, output, counterpart, result).await,
        }
    };
    arguments.connection.run(run_with_hint).await
}

/// Starts draining a worker. With a `deadline`, waits until the worker has no assignments.
async fn drain(
    client: &Client,
    output: &Output,
    selector: &WorkerSelector,
    deadline: Option<Instant>,
) -> Result<(), Failure> {
    if deadline.is_some() {
        require_catalog_read(client).await?;
    }
    let worker = Some(selector.to_proto());
    let worker_id = client
        .workers()
        .drain(v1::DrainRequest { worker })
        .await?
        .worker_id;
    let mut progress = "is draining";
    if let Some(deadline) = deadline {
        while let Some(remaining) = remaining_work(client, worker_id).await? {
            if Instant::now() + DRAIN_POLL_INTERVAL > deadline {
                return Err(Failure::Failed(drain_timeout_message(&selector.name, &remaining)));
            }
            tokio::time::sleep(DRAIN_POLL_INTERVAL).await;
        }
        progress = "is drained";
    }
    let draining = true;
    output.print(&DrainResult { worker_id, draining }, || {
        format!(
            "{} {progress} and receives no new assignments\n",
            escape_control_chars(&selector.name)
        )
    })
}

/// The worker's description with its first assignment, or `None` if it has no assignments.
async fn remaining_work(
    client: &Client,
    worker_id: u64,
) -> Result<Option<v1::DescribeWorkerResponse>, Failure> {
    let worker = v1::WhichWorker {
        worker_id,
        ..Default::default()
    };
    let page = v1::Page {
        rows: 1,
        ..Default::default()
    };
    let request = v1::DescribeWorkerRequest {
        worker: Some(worker),
        page: Some(page),
    };
    match client.workers().describe_worker(request).await {
        Ok(described) => Ok((!described.assignments.is_empty()).then_some(described)),
        // The worker has stopped, and its assignments were revoked.
        Err(quorate_client::Error::Refused {
            reason: v1::Reason::WorkerNotFound,
            ..
        }) => Ok(None),
        Err(error) => Err(error.into()),
    }
}

/// The error for a drain that timed out, with the command that shows why.
fn drain_timeout_message(name: &str, remaining: &v1::DescribeWorkerResponse) -> String {
    let first = remaining
        .assignments
        .first()
        .and_then(|assignment| assignment.work);
    let first = WorkId::of(&first.unwrap_or_default());
    let loads = remaining.worker.iter().flat_map(|worker| &worker.loads);
    let others = match loads.map(|load| load.count).sum::<u64>() {
        0 | 1 => String::new(),
        total => format!(" and {} more", total - 1),
    };
    format!(
        "timed out: {name} still has {} of collection {}{others}; draining continues: `quorate explain \
         COLLECTION {}` shows what it is waiting for",
        first.label(),
        first.collection_id,
        first.explain_flag()
    )
}

async fn resume(client: &Client, output: &Output, selector: &WorkerSelector) -> Result<(), Failure> {
    let worker = Some(selector.to_proto());
    let resumed = client.workers().resume(v1::ResumeRequest { worker }).await?;
    let (worker_id, draining) = (resumed.worker_id, false);
    output.print(&DrainResult { worker_id, draining }, || {
        format!(
            "{} receives assignments again\n",
            escape_control_chars(&selector.name)
        )
    })
}

impl WorkerView {
    fn of(info: &v1::WorkerInfo, sick: &[v1::SickWorker]) -> Self {
        let state = match (&info.session, info.draining) {
            (None, _) => "gone",
            (Some(_), _) if info.suspect => "suspect",
            (Some(_), true) if info.loads.is_empty() => "drained",
            (Some(_), true) => "draining",
            (Some(_), false) => "working",
        };
        let session = info.session.clone().unwrap_or_default();
        let worker = session.worker.unwrap_or_default();
        Self {
            worker_id: info.worker_id,
            name: worker.name,
            kind: enum_name::worker_kind(info.kind),
            address: worker.address,
            zone: worker.zone,
            resource_group: worker.resource_group,
            state,
            loads: info.loads.iter().map(Load::of).collect(),
            sick: sick.iter().map(Sickness::of).collect(),
        }
    }

    fn count(&self, kinds: &[&str]) -> String {
        let loads = self
            .loads
            .iter()
            .filter(|load| kinds.contains(&load.kind.as_str()));
        loads.map(|load| load.count).sum::<u64>().to_string()
    }
}

impl TableRow for WorkerView {
    const COLUMNS: &'static [(Column, fn(&Self) -> String)] = &[
        (left("WORKER"), |row| row.name.clone()),
        (left("KIND"), |row| row.kind.clone()),
        // JSON keeps its released states, because a sick worker may still serve its assignments.
        (left("STATE"), |row| match row.state {
            "working" if !row.sick.is_empty() => "sick".to_owned(),
            state => state.to_owned(),
        }),
        (right("CHANNELS"), |row| {
            row.count(&["data_channel", "query_channel"])
        }),
        (right("SEGMENTS"), |row| row.count(&["query_segment"])),
        (right("INDEXES"), |row| row.count(&["index_task"])),
        (left("ZONE"), |row| row.zone.clone()),
        (left("ADDRESS"), |row| row.address.clone()),
        (right("ID"), |row| row.worker_id.to_string()),
        (left("PROBLEM"), |row| {
            let problems: Vec<_> = row.sick.iter().map(Sickness::summary).collect();
            problems.join("; ")
        }),
    ];
}

impl TableRow for Assignment {
    const COLUMNS: &'static [(Column, fn(&Self) -> String)] = &[
        (left("KIND"), |row| row.work.kind.clone()),
        (right("COLLECTION"), |row| row.work.collection_id.to_string()),
        (right("REPLICA"), |row| or_blank(row.work.replica_id)),
        (right("SHARD"), |row| or_blank(row.work.shard)),
        (right("SEGMENT"), |row| or_blank(row.work.segment_id)),
        (right("INDEX"), |row| or_blank(row.work.index_id)),
        (left("STATE"), |row| row.state.to_owned()),
    ];
}

fn or_blank(number: Option<impl ToString>) -> String {
    number.map_or_else(String::new, |number| number.to_string())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::output::{json_line, to_table};

    fn info(change: impl Fn(&mut v1::WorkerInfo)) -> v1::WorkerInfo {
        let load = |kind: v1::WorkKind, count| v1::WorkLoad {
            kind: kind.into(),
            count,
            weight: 10 * count,
        };
        let mut info = v1::WorkerInfo {
            worker_id: 12,
            kind: v1::WorkerKind::QueryNode.into(),
            session: Some(v1::Session {
                worker: Some(v1::Worker {
                    name: "q1".to_owned(),
                    address: "10.0.0.9:21123".to_owned(),
                    zone: "z".to_owned(),
                    ..Default::default()
                }),
                ..Default::default()
            }),
            loads: vec![
                load(v1::WorkKind::QueryChannel, 2),
                load(v1::WorkKind::QuerySegment, 50),
            ],
            ..Default::default()
        };
        change(&mut info);
        info
    }

    #[test]
    fn worker_as_text_and_json() {
        let workers = [
            info(|_| ()),
            info(|info| info.draining = true),
            info(|info| (info.draining, info.loads) = (true, vec![])),
            info(|info| (info.draining, info.suspect) = (true, true)),
            info(|info| info.session = None),
        ];
        assert_eq!(
            to_table(&workers.map(|info| WorkerView::of(&info, &[]))),
            "WORKER  KIND        STATE     CHANNELS  SEGMENTS  INDEXES  ZONE  ADDRESS         ID  PROBLEM\n\
             q1      query_node  working          2        50        0  z     10.0.0.9:21123  12\n\
             q1      query_node  draining         2        50        0  z     10.0.0.9:21123  12\n\
             q1      query_node  drained          0         0        0  z     10.0.0.9:21123  12\n\
             q1      query_node  suspect          2        50        0  z     10.0.0.9:21123  12\n        \
             query_node  gone             2        50        0                        12\n"
        );
        assert_eq!(
            json_line(&WorkerView::of(&info(|info| info.loads.truncate(1)), &[])).unwrap(),
            concat!(
                r#"{"worker_id":12,"name":"q1","kind":"query_node","address":"10.0.0.9:21123","zone":"z","#,
                r#""resource_group":"","state":"working","loads":[{"kind":"query_channel","count":2,"weight":20}]}"#,
                "\n"
            )
        );
    }

    #[test]
    fn drain_timeout_names_a_remaining_assignment() {
        let assignment = |kind: v1::WorkKind| v1::WorkAssignment {
            work: Some(v1::Work {
                kind: kind.into(),
                collection_id: 7,
                replica_id: 31,
                segment_id: 12,
                ..Default::default()
            }),
            ..Default::default()
        };
        let remaining = |kind, loads: usize| v1::DescribeWorkerResponse {
            worker: Some(info(|info| info.loads.truncate(loads))),
            assignments: vec![assignment(kind)],
            ..Default::default()
        };
        let cases = [
            (
                remaining(v1::WorkKind::QueryChannel, 2),
                "timed out: q1 still has query_channel 0 of replica 31 of collection 7 and 51 more; \
                 draining continues: `quorate explain COLLECTION --shard 0` shows what it is waiting for",
            ),
            (
                remaining(v1::WorkKind::QuerySegment, 0),
                "timed out: q1 still has query_segment 12 of replica 31 of collection 7; draining \
                 continues: `quorate explain COLLECTION --segment 12` shows what it is waiting for",
            ),
        ];
        for (remaining, want) in cases {
            assert_eq!(drain_timeout_message("q1", &remaining), want);
        }
    }
}
