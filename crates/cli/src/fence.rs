//! `quorate fence`: lists the programs that run under `quorate proxy --fence-ttl`.

use quorate_client::{Client, v1};

use crate::connect::ConnectionFlags;
use crate::exit::Failure;
use crate::output::json_view::json_view;
use crate::output::table::{Column, left, right};
use crate::output::time::format_ms;
use crate::output::{Output, TableRow, print_note};

#[derive(Debug, clap::Args)]
pub(crate) struct Arguments {
    #[command(flatten)]
    connection: ConnectionFlags,
    #[command(subcommand)]
    command: Command,
}

#[derive(Debug, clap::Subcommand)]
enum Command {
    /// List the fenced programs that have a lease. Only one with a known standby is replaced after the fence's TTL
    #[command(after_help = "Example: quorate fence list --output json")]
    List,
}

json_view! {
    struct ProgramView from program: v1::FencedProgram {
        /// In hexadecimal, as etcdctl writes it.
        lease: String = format!("{:x}", program.lease),
        fence_ttl_ms: u64,
        has_standby: bool,
        keys: Vec<String> = program.keys.iter().map(|key| String::from_utf8_lossy(key).into_owned()).collect(),
    }
}

pub(crate) async fn run(arguments: Arguments) -> Result<(), Failure> {
    let Command::List = arguments.command;
    let run = async |client: &Client, output: &Output| {
        let listed = client
            .cluster()
            .list_fenced_programs(v1::ListFencedProgramsRequest {})
            .await?;
        let rows: Vec<_> = listed.programs.iter().map(ProgramView::of).collect();
        if listed.total > rows.len() as u64 {
            print_note(&format!("showing {} of {} programs", rows.len(), listed.total));
        }
        output.print_rows(&rows)
    };
    arguments.connection.run(run).await
}

impl TableRow for ProgramView {
    const COLUMNS: &'static [(Column, fn(&Self) -> String)] = &[
        (left("LEASE"), |row| row.lease.clone()),
        (right("FENCE TTL"), |row| format_ms(row.fence_ttl_ms)),
        (left("STANDBY"), |row| {
            if row.has_standby { "known" } else { "none" }.to_owned()
        }),
        (left("KEYS"), |row| row.keys.join(", ")),
    ];
}
