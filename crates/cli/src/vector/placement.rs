//! `quorate explain` and `quorate move`: explain or change where channels, segments and index tasks are
//! assigned.
//!
//! The explanations come from the leader's planner, which assigns this work to workers. The balancer may
//! later undo a manual move, unless balancing is paused.

use clap::builder::NonEmptyStringValueParser;
use quorate_client::v1;
use quorate_types::text::shell_word;

use crate::connect::ConnectionFlags;
use crate::exit::Failure;
use crate::output::json_view::json_view;
use crate::output::text::{escape_control_chars, wrap_words};
use crate::output::{Format, enum_name, write};
use crate::pool_hints::hint_at_pools;
use crate::sessions::WorkerKindArg;
use crate::vector::workers::{WorkId, worker_by_name};

const WIDTH: usize = 100;

#[derive(Debug, clap::Args)]
#[command(after_help = "\
Examples:
  quorate explain books
  quorate explain books --shard 0
  quorate explain books --segment 1207 --output json | jq -r '.sentences[]'")]
pub(crate) struct Explain {
    #[command(flatten)]
    connection: ConnectionFlags,
    #[command(flatten)]
    selector: AssignmentSelector,
}

#[derive(Debug, clap::Args)]
#[command(after_help = "\
Examples:
  quorate move books --shard 0 --to data-2
  quorate move books --segment 1207 --replica 31 --to query-3
  quorate move books --segment 1207 --index 446 --to index-2     # the build restarts there

The balancer leaves the assignment on that worker for an hour, unless the worker is drained or lost.
To keep it there longer: quorate balance pause")]
pub(crate) struct Move {
    #[command(flatten)]
    connection: ConnectionFlags,
    #[command(flatten)]
    selector: AssignmentSelector,
    /// Name of the target worker
    #[arg(long, value_name = "WORKER", value_parser = NonEmptyStringValueParser::new())]
    to: String,
    /// Kind of the target worker, if workers of several kinds have this name
    #[arg(long, value_enum)]
    kind: Option<WorkerKindArg>,
}

/// Selects assignments: the channels of a collection or of one shard, or a segment and its index tasks.
#[derive(Debug, clap::Args)]
struct AssignmentSelector {
    /// The collection, by name or alias
    #[arg(value_parser = NonEmptyStringValueParser::new())]
    collection: String,
    /// Database name
    #[arg(long, value_name = "NAME", default_value = "default")]
    database: String,
    /// Segment id: selects the segment in each collection replica, and its index tasks
    #[arg(long, value_name = "ID", conflicts_with = "shard", value_parser = clap::value_parser!(u64).range(1..))]
    segment: Option<u64>,
    /// Shard number, starting at 0: selects the shard's channels
    #[arg(long, value_name = "NUMBER")]
    shard: Option<u32>,
    /// Only the assignments of this collection replica
    #[arg(long, value_name = "ID")]
    replica: Option<u64>,
    /// Only the segment's build task for this index
    #[arg(long, value_name = "ID", requires = "segment", conflicts_with = "replica")]
    index: Option<u64>,
}

impl AssignmentSelector {
    fn to_proto(&self) -> v1::WhichWork {
        v1::WhichWork {
            database: self.database.clone(),
            collection: self.collection.clone(),
            segment_id: self.segment.unwrap_or_default(),
            shard: self.shard,
            replica_id: self.replica.unwrap_or_default(),
            index_id: self.index.unwrap_or_default(),
        }
    }

    fn is_whole_collection(&self) -> bool {
        self.segment.is_none() && self.shard.is_none() && self.replica.is_none()
    }
}

/// Formats a `quorate explain` command line for a collection, with `flags` appended.
pub(crate) fn explain_command(collection: &str, database: &str, flags: &str) -> String {
    let database_flag = match database {
        "" | "default" => String::new(),
        _ => format!(" --database {}", shell_word(database)),
    };
    format!(
        "quorate explain {}{database_flag} {flags}",
        shell_word(collection)
    )
}

json_view! {
    struct ExplanationView from explanation: v1::Explanation {
        #[serde(flatten)]
        work: WorkId = WorkId::of(&explanation.work.unwrap_or_default()),
        /// The state, such as `held` (a worker has it) or `absent` (there is no assignment).
        standing: String = enum_name::assignment_state(explanation.standing),
        /// The worker that has the assignment now.
        holder: String,
        /// The worker that gets the assignment next, if any.
        next: String,
        sentences: Vec<String>,
    }
}

impl ExplanationView {
    fn show(&self) -> String {
        let reasons = wrap_words(&escape_control_chars(&self.sentences.join(" ")), WIDTH, 2);
        let state = match self.standing.as_str() {
            // Omit "absent", which would suggest that the segment is missing when only its assignment is.
            "absent" => String::new(),
            state => format!(": {state}"),
        };
        format!("{}{state}\n  {reasons}\n", self.work.label())
    }
}

pub(crate) async fn explain(arguments: Explain) -> Result<(), Failure> {
    let client = arguments.connection.client()?;
    let output = arguments.connection.output();
    let selector = arguments.selector;
    let work = Some(selector.to_proto());
    let response = client.workers().explain(v1::ExplainRequest { work }).await;
    let response = match response {
        Ok(response) => Ok(response),
        Err(error) => hint_at_pools(&client, &output, "explain POOL KEY", Err(error.into())).await,
    };
    client.close().await;
    let response = response?;
    let waiting_hint = waiting_hint(&selector, &response);
    for explanation in response.explanations {
        let view = ExplanationView::of(&explanation);
        output.print(&view, || view.show())?;
    }
    if selector.is_whole_collection() && output.format == Format::Table {
        write(&waiting_hint)?;
    }
    Ok(())
}

/// The line after a collection's channels, which tells the user how to explain its segments and index tasks.
fn waiting_hint(selector: &AssignmentSelector, response: &v1::ExplainResponse) -> String {
    let command = |flags: &str| explain_command(&selector.collection, &selector.database, flags);
    let line = match (&response.first_waiting, response.waiting) {
        (Some(first), 1) => format!(
            "One segment or index task is waiting for a worker; for the reason, run: {}",
            command(&WorkId::of(first).explain_flag())
        ),
        (Some(first), waiting) => format!(
            "{waiting} segments and index tasks are waiting for a worker; to explain the first, run: {}",
            command(&WorkId::of(first).explain_flag())
        ),
        (None, _) => format!(
            "No segment or index task is waiting for a worker; to explain a segment, run: {}",
            command("--segment ID")
        ),
    };
    format!("\n{}\n", escape_control_chars(&line))
}

pub(crate) async fn r#move(arguments: Move) -> Result<(), Failure> {
    let client = arguments.connection.client()?;
    let output = arguments.connection.output();
    let to = Some(worker_by_name(&arguments.to, arguments.kind));
    let work = Some(arguments.selector.to_proto());
    let response = client.workers().move_work(v1::MoveWorkRequest { work, to }).await;
    client.close().await;
    let response = response?;
    let view = ExplanationView::of(&response.explanation.unwrap_or_default());
    if response.moved {
        output.print(&view, || view.show())
    } else {
        Err(Failure::Failed(format!(
            "not moved: {}",
            view.sentences.join(" ")
        )))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::output::json_line;

    #[test]
    fn reasons_as_text_and_json() {
        let explanation = v1::Explanation {
            work: Some(v1::Work {
                kind: v1::WorkKind::DataChannel.into(),
                collection_id: 7,
                ..Default::default()
            }),
            standing: v1::explanation::Standing::Held.into(),
            holder: "d1".to_owned(),
            next: String::new(),
            sentences: vec!["d1 holds it.".to_owned(), "It stays.\u{7}".to_owned()],
        };
        let view = ExplanationView::of(&explanation);
        assert_eq!(
            view.show(),
            "data_channel 0: held\n  d1 holds it. It stays.\\u{7}\n"
        );
        assert_eq!(
            json_line(&view).unwrap(),
            concat!(
                r#"{"kind":"data_channel","collection_id":7,"shard":0,"standing":"held","holder":"d1","next":"","#,
                r#""sentences":["d1 holds it.","It stays.\u0007"]}"#,
                "\n"
            )
        );
        let growing = ExplanationView::of(&v1::Explanation {
            work: Some(v1::Work {
                kind: v1::WorkKind::QuerySegment.into(),
                segment_id: 9,
                ..Default::default()
            }),
            standing: v1::explanation::Standing::Absent.into(),
            sentences: vec!["It is growing.".to_owned()],
            ..Default::default()
        });
        assert_eq!(growing.show(), "query_segment 9\n  It is growing.\n");
    }

    #[test]
    fn explaining_a_collection_mentions_waiting_segments_and_tasks() {
        let selector = |database: &str| AssignmentSelector {
            collection: "books".to_owned(),
            database: database.to_owned(),
            segment: None,
            shard: None,
            replica: None,
            index: None,
        };
        let response = |waiting| v1::ExplainResponse {
            waiting,
            first_waiting: (waiting > 0).then(|| v1::Work {
                kind: v1::WorkKind::IndexTask.into(),
                segment_id: 1207,
                ..Default::default()
            }),
            ..Default::default()
        };
        let cases = [
            (
                "default",
                0,
                "No segment or index task is waiting for a worker; to explain a segment, run: quorate \
                 explain books --segment ID",
            ),
            (
                "default",
                1,
                "One segment or index task is waiting for a worker; for the reason, run: quorate explain \
                 books --segment 1207",
            ),
            (
                "demo",
                12,
                "12 segments and index tasks are waiting for a worker; to explain the first, run: \
                 quorate explain books --database demo --segment 1207",
            ),
        ];
        for (database, waiting, want) in cases {
            assert_eq!(
                waiting_hint(&selector(database), &response(waiting)),
                format!("\n{want}\n")
            );
        }
    }
}
