//! `quorate segment`: shows, flushes and drops the segments that store a collection's rows.
//!
//! Reads are linearizable. The cluster validates the requests.

pub(crate) mod view;

use std::time::{Duration, Instant};

use quorate_client::{Client, v1};
use serde::Serialize;
use tokio::time::sleep;

use crate::connect::{ConnectionFlags, require_catalog_read};
use crate::exit::Failure;
use crate::output::Output;
use crate::vector::placement::explain_command;
use crate::vector::selector::{ALL_COLLECTIONS, CollectionFlag, OptionalCollectionFlag};

const FLUSH_POLL_INTERVAL: Duration = Duration::from_millis(200);

#[derive(Debug, clap::Args)]
#[command(after_help = "\
Examples:
  quorate segment list --collection books --state growing --state sealed
  quorate segment describe 4711 --collection books
  quorate segment flush --collection books --wait")]
pub(crate) struct Arguments {
    #[command(flatten)]
    connection: ConnectionFlags,
    #[command(subcommand)]
    command: Command,
}

#[derive(Debug, clap::Subcommand)]
enum Command {
    /// List the segments of a collection
    #[command(after_help = "Example: quorate segment list --collection books --state flushed --output json")]
    List {
        #[command(flatten)]
        selector: CollectionFlag,
        /// Only segments in this state; repeatable
        #[arg(long = "state", value_enum, value_name = "STATE")]
        states: Vec<State>,
        /// Only segments of the partition with this id
        #[arg(long, value_name = "ID", default_value_t = 0, hide_default_value = true)]
        partition: u64,
        /// Only segments of this shard (numbered from 0)
        #[arg(long, value_name = "NUMBER")]
        shard: Option<u32>,
    },
    /// Show one segment with its files
    #[command(after_help = "Example: quorate segment describe 4711 --collection books")]
    Describe {
        /// Segment id
        id: u64,
        #[command(flatten)]
        selector: CollectionFlag,
    },
    /// Seal growing segments so that data nodes flush them to storage
    #[command(after_help = "\
Examples:
  quorate segment flush --collection books --wait
  quorate segment flush --all")]
    Flush {
        /// Segment ids [default: all segments of the collection]
        #[arg(conflicts_with = "all")]
        ids: Vec<u64>,
        #[command(flatten)]
        selector: OptionalCollectionFlag,
        /// Flush all collections
        #[arg(long, conflicts_with = "collection", required_unless_present = "collection")]
        all: bool,
        /// Wait until the flush is complete, up to --deadline-ms
        #[arg(long)]
        wait: bool,
    },
    /// Permanently drop segments and their rows
    #[command(after_help = "Example: quorate segment drop 4711 4712 --collection books")]
    Drop {
        /// Segment ids
        #[arg(required = true)]
        ids: Vec<u64>,
        #[command(flatten)]
        selector: CollectionFlag,
    },
}

#[derive(Debug, Clone, Copy, clap::ValueEnum)]
enum State {
    Growing,
    Sealed,
    Flushing,
    Flushed,
    Dropped,
}

impl From<State> for v1::SegmentState {
    fn from(state: State) -> Self {
        match state {
            State::Growing => Self::Growing,
            State::Sealed => Self::Sealed,
            State::Flushing => Self::Flushing,
            State::Flushed => Self::Flushed,
            State::Dropped => Self::Dropped,
        }
    }
}

#[derive(Serialize)]
struct FlushResult {
    /// The flush covers the segments with ids up to this one.
    until_segment_id: u64,
    flushed: bool,
}

#[derive(Serialize)]
struct DropResult {
    dropped: u32,
}

pub(crate) async fn run(arguments: Arguments) -> Result<(), Failure> {
    let deadline = Instant::now() + arguments.connection.deadline();
    let run = async |client: &Client, output: &Output| match arguments.command {
        Command::List {
            selector,
            states,
            partition,
            shard,
        } => list(client, output, &selector, &states, partition, shard).await,
        Command::Describe { id, selector } => describe(client, output, &selector, id).await,
        Command::Flush {
            ids, selector, wait, ..
        } => flush(client, output, selector, ids, wait.then_some(deadline)).await,
        Command::Drop { ids, selector } => drop_segments(client, output, &selector, ids).await,
    };
    arguments.connection.run(run).await
}

async fn list(
    client: &Client,
    output: &Output,
    selector: &CollectionFlag,
    states: &[State],
    partition_id: u64,
    shard: Option<u32>,
) -> Result<(), Failure> {
    let states = states.iter().map(|state| v1::SegmentState::from(*state).into());
    let request = v1::ListSegmentsRequest {
        collection_id: selector.id(client).await?,
        states: states.collect(),
        partition_id,
        shard,
        page: None,
    };
    let rows = client.data().list_segments_all(request);
    output.print_stream(rows, view::Segment::of).await
}

async fn describe(
    client: &Client,
    output: &Output,
    selector: &CollectionFlag,
    id: u64,
) -> Result<(), Failure> {
    let request = v1::GetSegmentInfoRequest {
        collection_id: selector.id(client).await?,
        segment_ids: vec![id],
    };
    let response = client.data().get_segment_info(request).await?;
    let segment = response.segments.into_iter().next().unwrap_or_default();
    output.print(&view::SegmentWithFiles::of(&segment), || {
        view::describe_segment(&segment)
    })
}

/// Starts a flush. With a `deadline`, waits for it to complete.
async fn flush(
    client: &Client,
    output: &Output,
    selector: OptionalCollectionFlag,
    segment_ids: Vec<u64>,
    deadline: Option<Instant>,
) -> Result<(), Failure> {
    require_catalog_read(client).await?;
    let (data, collection_id) = (client.data(), selector.clone().id(client).await?);
    let until_segment_id = if collection_id == ALL_COLLECTIONS {
        let response = data.flush_all(v1::FlushAllRequest::default()).await?;
        response.until_segment_id
    } else {
        let request = v1::FlushRequest {
            request: None,
            collection_id,
            segment_ids: segment_ids.clone(),
        };
        data.flush(request).await?.until_segment_id
    };
    let state_request = v1::GetFlushStateRequest {
        collection_id,
        segment_ids,
        until_segment_id,
    };
    let mut flushed = data.get_flush_state(state_request.clone()).await?.flushed;
    while let Some(deadline) = deadline
        && !flushed
    {
        if Instant::now() + FLUSH_POLL_INTERVAL > deadline {
            let unflushed = unflushed_segments(client, &state_request).await?;
            return Err(Failure::Failed(flush_timeout_message(
                selector.into_selector().as_ref(),
                &unflushed,
            )));
        }
        sleep(FLUSH_POLL_INTERVAL).await;
        flushed = data.get_flush_state(state_request.clone()).await?.flushed;
    }
    let view = FlushResult {
        until_segment_id,
        flushed,
    };
    output.print(&view, || {
        let done = if flushed {
            "the flush is complete"
        } else {
            "the flush is in progress"
        };
        format!("{done}\n")
    })
}

/// The segments that a flush still waits for. Empty for a flush of all collections.
async fn unflushed_segments(client: &Client, flush: &v1::GetFlushStateRequest) -> Result<Vec<u64>, Failure> {
    if flush.collection_id == ALL_COLLECTIONS {
        return Ok(Vec::new());
    }
    let unflushed = [State::Growing, State::Sealed, State::Flushing].into_iter();
    let request = v1::ListSegmentsRequest {
        collection_id: flush.collection_id,
        states: unflushed
            .map(|state| v1::SegmentState::from(state).into())
            .collect(),
        ..Default::default()
    };
    let segments = client.data().list_segments(request).await?.segments;
    let ids = segments.iter().map(|segment| segment.id);
    let is_included = |id: &u64| {
        let is_named = flush.segment_ids.is_empty() || flush.segment_ids.contains(id);
        is_named && *id <= flush.until_segment_id
    };
    Ok(ids.filter(is_included).collect())
}

/// The error for a flush that timed out, with the command that shows why.
fn flush_timeout_message(selector: Option<&CollectionFlag>, unflushed: &[u64]) -> String {
    let (what, hint) = match (selector, unflushed) {
        (Some(selector), [first, ..]) => {
            let flags = format!("--segment {first}");
            let command = explain_command(&selector.collection, &selector.database, &flags);
            (
                format!("segment {first} is"),
                format!("`{command}` shows what it is waiting for"),
            )
        }
        _ => (
            "some segments are".to_owned(),
            "`quorate segment list --collection NAME --state sealed` shows them".to_owned(),
        ),
    };
    format!("timed out: {what} not flushed yet; the flush continues: {hint}")
}

async fn drop_segments(
    client: &Client,
    output: &Output,
    selector: &CollectionFlag,
    segment_ids: Vec<u64>,
) -> Result<(), Failure> {
    let request = v1::DropSegmentsRequest {
        request: None,
        collection_id: selector.id(client).await?,
        segment_ids,
    };
    let dropped = client.data().drop_segments(request).await?.dropped;
    output.print(&DropResult { dropped }, || {
        format!("segments dropped: {dropped}\n")
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn flush_timeout_names_an_unflushed_segment() {
        let selector = |database: &str| CollectionFlag {
            collection: "books".to_owned(),
            database: database.to_owned(),
        };
        let cases: [(Option<CollectionFlag>, &[u64], &str); 3] = [
            (
                Some(selector("default")),
                &[12, 13],
                "timed out: segment 12 is not flushed yet; the flush continues: `quorate explain books \
                 --segment 12` shows what it is waiting for",
            ),
            (
                Some(selector("demo")),
                &[12],
                "timed out: segment 12 is not flushed yet; the flush continues: `quorate explain books \
                 --database demo --segment 12` shows what it is waiting for",
            ),
            (
                None,
                &[],
                "timed out: some segments are not flushed yet; the flush continues: `quorate segment \
                 list --collection NAME --state sealed` shows them",
            ),
        ];
        for (selector, unflushed, want) in cases {
            assert_eq!(flush_timeout_message(selector.as_ref(), unflushed), want);
        }
    }
}
