//! `quorate channel`: shows the insert channels of collections, and the workers that consume them. Reads are
//! linearizable.

use quorate_client::{Client, v1};
use serde::Serialize;

use crate::connect::Connection;
use crate::exit::Failure;
use crate::output::table::{Column, left, pairs, right};
use crate::output::time::utc;
use crate::output::{Listed, Output, enum_name, tabled};
use crate::segment::view::Segment;
use crate::segment::{Of, OfSome};

/// Arguments of `quorate channel`.
#[derive(Debug, clap::Args)]
#[command(after_help = "\
Examples:
  quorate channel list
  quorate channel describe 0 --collection books")]
pub(crate) struct Arguments {
    #[command(flatten)]
    connection: Connection,
    #[command(subcommand)]
    command: Command,
}

#[derive(Debug, clap::Subcommand)]
enum Command {
    /// List the channels of one collection or of all collections
    #[command(after_help = "Example: quorate channel list --collection books --output json")]
    List {
        #[command(flatten)]
        of: OfSome,
    },
    /// Show a channel and its unflushed segments
    #[command(after_help = "Example: quorate channel describe 0 --collection books")]
    Describe {
        /// Shard number, starting at 0
        shard: u32,
        #[command(flatten)]
        of: Of,
    },
}

/// A channel, as JSON.
#[derive(Debug, Serialize)]
struct View {
    collection_id: u64,
    shard: u32,
    channel: String,
    state: String,
    worker_id: u64,
    worker: String,
    worker_address: String,
    /// `null` if the channel is consumed from its beginning.
    checkpoint: Option<Checkpoint>,
}

#[derive(Debug, Serialize)]
struct Checkpoint {
    timestamp: u64,
    moved_at_ms: u64,
}

/// A channel with its segments, as JSON.
#[derive(Debug, Serialize)]
struct Described {
    #[serde(flatten)]
    channel: View,
    open_segments: Vec<Segment>,
}

/// Runs one command.
pub(crate) async fn run(arguments: Arguments) -> Result<(), Failure> {
    let run = async |client: &Client, output: &Output| match arguments.command {
        Command::List { of } => {
            let rows = client.data().list_channels_all(of.id(client).await?);
            output.listing(rows, View::of).await
        }
        Command::Describe { shard, of } => {
            let page = v1::Page {
                rows: 1,
                token: String::new(),
            };
            let request = v1::GetRecoveryInfoRequest {
                collection_id: of.id(client).await?,
                shard,
                page: Some(page),
            };
            let response = client.data().get_recovery_info(request).await?;
            let described = Described {
                channel: View::of(&response.channel.unwrap_or_default()),
                open_segments: response.open.iter().map(Segment::of).collect(),
            };
            output.result(&described, || described.show())
        }
    };
    arguments.connection.run(run).await
}

impl View {
    fn of(channel: &v1::Channel) -> Self {
        let checkpoint = channel.checkpoint.as_ref();
        Self {
            collection_id: channel.collection_id,
            shard: channel.shard,
            channel: channel.name.clone(),
            state: enum_name::channel_state(channel.state),
            worker_id: channel.worker_id,
            worker: channel.worker_name.clone(),
            worker_address: channel.worker_address.clone(),
            checkpoint: checkpoint.map(|checkpoint| Checkpoint {
                timestamp: checkpoint.timestamp,
                moved_at_ms: checkpoint.moved_at_ms,
            }),
        }
    }

    fn checkpoint_moved_at(&self) -> String {
        let checkpoint = self.checkpoint.as_ref();
        checkpoint.map_or_else(|| "never".to_owned(), |checkpoint| utc(checkpoint.moved_at_ms))
    }
}

impl Listed for View {
    const COLUMNS: &'static [Column] = &[
        left("CHANNEL"),
        right("COLLECTION"),
        right("SHARD"),
        left("STATE"),
        left("WORKER"),
        left("CHECKPOINT MOVED"),
    ];

    fn cells(&self) -> Vec<String> {
        vec![
            self.channel.clone(),
            self.collection_id.to_string(),
            self.shard.to_string(),
            self.state.clone(),
            self.worker.clone(),
            self.checkpoint_moved_at(),
        ]
    }
}

impl Described {
    fn show(&self) -> String {
        let channel = &self.channel;
        let worker = if channel.worker_id == 0 {
            "none".to_owned()
        } else {
            format!("{} at {}", channel.worker, channel.worker_address)
        };
        let checkpoint = channel.checkpoint.as_ref();
        let timestamp = checkpoint.map_or(0, |checkpoint| checkpoint.timestamp);
        let mut text = pairs(&[
            ("channel", channel.channel.clone()),
            ("state", channel.state.clone()),
            ("worker", worker),
            ("checkpoint", timestamp.to_string()),
            ("moved", channel.checkpoint_moved_at()),
            ("open segments", self.open_segments.len().to_string()),
        ]);
        if !self.open_segments.is_empty() {
            text.push('\n');
            text.push_str(&tabled(&self.open_segments));
        }
        text
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::output::json_line;

    #[test]
    fn channel_as_text_and_json() {
        let mut channel = v1::Channel {
            collection_id: 2,
            shard: 1,
            name: "q-dml_1_2v1".to_owned(),
            ..Default::default()
        };
        channel.set_state(v1::ChannelState::ToWatch);
        assert_eq!(
            tabled(&[View::of(&channel)]),
            "CHANNEL      COLLECTION  SHARD  STATE     WORKER  CHECKPOINT MOVED\n\
             q-dml_1_2v1           2      1  to_watch          never\n"
        );
        assert_eq!(
            json_line(&View::of(&channel)).unwrap(),
            concat!(
                r#"{"collection_id":2,"shard":1,"channel":"q-dml_1_2v1","state":"to_watch","worker_id":0,"#,
                r#""worker":"","worker_address":"","checkpoint":null}"#,
                "\n"
            )
        );
        let described = Described {
            channel: View::of(&channel),
            open_segments: vec![Segment::of(&v1::Segment::default())],
        };
        let text = described.show();
        assert!(text.contains("none") && text.contains("unspecified"), "{text}");
    }
}
