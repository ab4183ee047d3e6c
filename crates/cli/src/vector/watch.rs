//! `quorate watch`: prints changes as they happen, one per line.
//!
//! Each change is printed once and in order, even across failovers. The command exits cleanly after `--limit`
//! events or else on Ctrl-C, and when its output pipe is closed, even while idle. Like the Watch RPC, it
//! filters only by the kind of resource.

mod lines;
mod pipe;

use std::io;
use std::thread;

use quorate_client::{Client, OnCompaction, Watch, WatchItem, v1};
use tokio::signal::ctrl_c;
use tokio::sync::mpsc;

use crate::connect::{ConnectionFlags, wait_for_any_replica};
use crate::exit::Failure;
use crate::output::{self, Format};
use lines::Formatter;

/// When the output queue is full, the watch stops reading from the replica.
const QUEUED_LINES_MAX: usize = 16;

#[derive(Debug, clap::Args)]
#[command(after_help = "\
Examples:
  quorate watch --kind collection --kind alias
  quorate watch --with-state --output json | jq -c 'select(.type == \"event\")'
  quorate watch --from-revision 42 --limit 10

Press Ctrl-C to stop. The line `synced` marks the end of the initial state; later events are changes.")]
pub(crate) struct Arguments {
    #[command(flatten)]
    connection: ConnectionFlags,
    /// Only changes to this kind of resource; repeatable
    #[arg(long = "kind", value_enum)]
    kinds: Vec<ResourceKindArg>,
    /// Start at this revision instead of the current one
    #[arg(long, value_name = "REVISION", value_parser = clap::value_parser!(u64).range(1..))]
    from_revision: Option<u64>,
    /// Print the current state first, then the changes
    #[arg(long, conflicts_with = "from_revision")]
    with_state: bool,
    /// What to do if the next revision has been compacted
    #[arg(long, value_enum, value_name = "WHAT", default_value_t)]
    on_compaction: CompactionPolicy,
    /// Exit after this many events
    #[arg(long, value_name = "EVENTS", value_parser = clap::value_parser!(u64).range(1..))]
    limit: Option<u64>,
}

#[derive(Debug, Clone, Copy, clap::ValueEnum)]
enum ResourceKindArg {
    Database,
    Collection,
    Partition,
    Alias,
    Session,
    /// Which query node leads a shard
    ShardLeadership,
    /// Which collections are loaded
    Load,
    Index,
}

#[derive(Debug, Clone, Copy, Default, clap::ValueEnum)]
enum CompactionPolicy {
    /// Exit with code 1
    #[default]
    End,
    /// Print the current state and continue from there
    Restart,
}

impl From<ResourceKindArg> for v1::ResourceKind {
    fn from(kind: ResourceKindArg) -> Self {
        match kind {
            ResourceKindArg::Database => Self::Database,
            ResourceKindArg::Collection => Self::Collection,
            ResourceKindArg::Partition => Self::Partition,
            ResourceKindArg::Alias => Self::Alias,
            ResourceKindArg::Session => Self::Session,
            ResourceKindArg::ShardLeadership => Self::ShardLeadership,
            ResourceKindArg::Load => Self::Load,
            ResourceKindArg::Index => Self::Index,
        }
    }
}

/// Watches until Ctrl-C, a closed pipe, the limit or an error.
pub(crate) async fn run(arguments: Arguments) -> Result<(), Failure> {
    let client = arguments.connection.client()?;
    let watched = watch(&arguments, &client).await;
    client.close().await;
    watched
}

async fn watch(arguments: &Arguments, client: &Client) -> Result<(), Failure> {
    // A watch has no deadline, so first fail if no replica can be reached.
    wait_for_any_replica(client).await?;
    let watch = client.watch(arguments.request(), arguments.on_compaction.into());
    let (lines, writer_thread) = spawn_writer();
    let result = tokio::select! {
        result = forward(arguments, watch, lines) => result,
        // Ctrl-C is the normal end only without a limit. The writer may be blocked on a full pipe, so do not join it.
        interrupted = ctrl_c(), if arguments.limit.is_none() => return Ok(interrupted?),
        () = pipe::closed_by_reader(io::stdout()) => return Err(Failure::StdoutClosed),
    };
    match result {
        // All lines have been queued. Wait until they are written; a write error takes precedence.
        StopReason::WatchEnded(result) => join(writer_thread)?.and(result),
        StopReason::WriterGone => join(writer_thread)?,
    }
}

enum StopReason {
    WatchEnded(Result<(), Failure>),
    WriterGone,
}

async fn forward(arguments: &Arguments, mut watch: Watch, lines: mpsc::Sender<String>) -> StopReason {
    let mut formatter = Formatter::new(
        arguments.connection.format() == Format::Json,
        arguments.with_state,
        arguments.limit,
    );
    while let Some(item) = watch.next().await {
        let item = match item {
            Ok(item) => item,
            Err(error) => return StopReason::WatchEnded(Err(error.into())),
        };
        let oldest_available = match &item {
            WatchItem::Compacted { floor: oldest } => Some(*oldest),
            _ => None,
        };
        let text = match formatter.format_item(&item) {
            Ok(text) => text,
            Err(failure) => return StopReason::WatchEnded(Err(failure)),
        };
        if !text.is_empty() && lines.send(text).await.is_err() {
            return StopReason::WriterGone;
        }
        if let Some(oldest_revision) = oldest_available {
            return StopReason::WatchEnded(Err(Failure::Failed(format!(
                "changes before revision {oldest_revision} have been compacted; use --with-state or \
                 --on-compaction restart"
            ))));
        }
        if formatter.is_limit_reached() {
            break;
        }
    }
    StopReason::WatchEnded(Ok(()))
}

/// Writing on a separate thread keeps a full pipe from blocking Ctrl-C.
fn spawn_writer() -> (mpsc::Sender<String>, thread::JoinHandle<Result<(), Failure>>) {
    let (lines, mut queue) = mpsc::channel::<String>(QUEUED_LINES_MAX);
    let writer_thread = thread::spawn(move || {
        while let Some(text) = queue.blocking_recv() {
            output::write_or_stop(&text)?;
        }
        Ok(())
    });
    (lines, writer_thread)
}

fn join(writer_thread: thread::JoinHandle<Result<(), Failure>>) -> Result<Result<(), Failure>, Failure> {
    writer_thread
        .join()
        .map_err(|_| Failure::Failed("the output thread panicked; please report this bug".to_owned()))
}

impl Arguments {
    fn request(&self) -> v1::WatchRequest {
        let kinds = self.kinds.iter().map(|kind| v1::ResourceKind::from(*kind).into());
        v1::WatchRequest {
            from_revision: self.from_revision.unwrap_or_default(),
            kinds: kinds.collect(),
            with_state: self.with_state,
            ..Default::default()
        }
    }
}

impl From<CompactionPolicy> for OnCompaction {
    fn from(policy: CompactionPolicy) -> Self {
        match policy {
            CompactionPolicy::End => Self::End,
            CompactionPolicy::Restart => Self::Restart,
        }
    }
}
