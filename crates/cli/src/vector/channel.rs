//! `quorate channel`: shows the insert channels of collections, and the workers that consume them. Reads are
//! linearizable.

use quorate_client::{Client, v1};
use serde::Serialize;

use crate::connect::ConnectionFlags;
use crate::exit::Failure;
use crate::output::json_view::json_view;
use crate::output::table::{Column, key_value_table, left, right};
use crate::output::time::format_utc;
use crate::output::{Output, TableRow, enum_name, to_table};
use crate::vector::segment::view::Segment;
use crate::vector::selector::{CollectionFlag, OptionalCollectionFlag};

#[derive(Debug, clap::Args)]
#[command(after_help = "\
Examples:
  quorate channel list
  quorate channel describe 0 --collection books")]
pub(crate) struct Arguments {
    #[command(flatten)]
    connection: ConnectionFlags,
    #[command(subcommand)]
    command: Command,
}

#[derive(Debug, clap::Subcommand)]
enum Command {
    /// List the channels of one collection or of all collections
    #[command(after_help = "Example: quorate channel list --collection books --output json")]
    List {
        #[command(flatten)]
        selector: OptionalCollectionFlag,
    },
    /// Show a channel and its unflushed segments
    #[command(after_help = "Example: quorate channel describe 0 --collection books")]
    Describe {
        /// Shard number, starting at 0
        shard: u32,
        #[command(flatten)]
        selector: CollectionFlag,
    },
}

json_view! {
    struct ChannelView from channel: v1::Channel {
        collection_id: u64,
        shard: u32,
        channel: String = channel.name.clone(),
        state: String = enum_name::channel_state(channel.state),
        worker_id: u64,
        worker: String = channel.worker_name.clone(),
        worker_address: String,
        /// `null` if the channel is consumed from its beginning.
        checkpoint: Option<Checkpoint> = channel.checkpoint.as_ref().map(Checkpoint::of),
    }

    struct Checkpoint from checkpoint: v1::Checkpoint {
        timestamp: u64,
        moved_at_ms: u64,
    }
}

/// A channel with its open (unflushed) segments, as JSON.
#[derive(Debug, Serialize)]
struct ChannelDetails {
    #[serde(flatten)]
    channel: ChannelView,
    open_segments: Vec<Segment>,
}

pub(crate) async fn run(arguments: Arguments) -> Result<(), Failure> {
    let run = async |client: &Client, output: &Output| match arguments.command {
        Command::List { selector } => {
            let rows = client.data().list_channels_all(selector.id(client).await?);
            output.print_stream(rows, ChannelView::of).await
        }
        Command::Describe { shard, selector } => {
            // Only the channel and its unflushed segments are needed, so request the smallest page.
            let page = v1::Page {
                rows: 1,
                token: String::new(),
            };
            let request = v1::GetRecoveryInfoRequest {
                collection_id: selector.id(client).await?,
                shard,
                page: Some(page),
            };
            let response = client.data().get_recovery_info(request).await?;
            let details = ChannelDetails {
                channel: ChannelView::of(&response.channel.unwrap_or_default()),
                open_segments: response.open.iter().map(Segment::of).collect(),
            };
            output.print(&details, || details.show())
        }
    };
    arguments.connection.run(run).await
}

impl ChannelView {
    fn checkpoint_updated_at(&self) -> String {
        let checkpoint = self.checkpoint.as_ref();
        checkpoint.map_or_else(
            || "never".to_owned(),
            |checkpoint| format_utc(checkpoint.moved_at_ms),
        )
    }
}

impl TableRow for ChannelView {
    const COLUMNS: &'static [(Column, fn(&Self) -> String)] = &[
        (left("CHANNEL"), |row| row.channel.clone()),
        (right("COLLECTION"), |row| row.collection_id.to_string()),
        (right("SHARD"), |row| row.shard.to_string()),
        (left("STATE"), |row| row.state.clone()),
        (left("WORKER"), |row| row.worker.clone()),
        (left("CHECKPOINT MOVED"), |row| row.checkpoint_updated_at()),
    ];
}

impl ChannelDetails {
    fn show(&self) -> String {
        let channel = &self.channel;
        let worker = if channel.worker_id == 0 {
            "none".to_owned()
        } else {
            format!("{} at {}", channel.worker, channel.worker_address)
        };
        let checkpoint = channel.checkpoint.as_ref();
        let timestamp = checkpoint.map_or(0, |checkpoint| checkpoint.timestamp);
        let mut text = key_value_table(&[
            ("channel", channel.channel.clone()),
            ("state", channel.state.clone()),
            ("worker", worker),
            ("checkpoint", timestamp.to_string()),
            ("moved", channel.checkpoint_updated_at()),
            ("open segments", self.open_segments.len().to_string()),
        ]);
        if !self.open_segments.is_empty() {
            text.push('\n');
            text.push_str(&to_table(&self.open_segments));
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
            to_table(&[ChannelView::of(&channel)]),
            "CHANNEL      COLLECTION  SHARD  STATE     WORKER  CHECKPOINT MOVED\n\
             q-dml_1_2v1           2      1  to_watch          never\n"
        );
        assert_eq!(
            json_line(&ChannelView::of(&channel)).unwrap(),
            concat!(
                r#"{"collection_id":2,"shard":1,"channel":"q-dml_1_2v1","state":"to_watch","worker_id":0,"#,
                r#""worker":"","worker_address":"","checkpoint":null}"#,
                "\n"
            )
        );
        let details = ChannelDetails {
            channel: ChannelView::of(&channel),
            open_segments: vec![Segment::of(&v1::Segment::default())],
        };
        let text = details.show();
        assert!(text.contains("none") && text.contains("unspecified"), "{text}");
    }
}
