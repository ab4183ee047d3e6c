//! `quorate balance`: pauses and resumes the rebalancing of assignments across workers.

use quorate_client::{Client, v1};

use crate::connect::{ConnectionFlags, require_catalog_read};
use crate::exit::Failure;
use crate::output::Output;
use crate::output::json_view::json_view;
use crate::output::time::format_utc;

const NEVER_CHANGED: u64 = 0;

#[derive(Debug, clap::Args)]
pub(crate) struct Arguments {
    #[command(flatten)]
    connection: ConnectionFlags,
    #[command(subcommand)]
    command: Command,
}

#[derive(Debug, Clone, Copy, clap::Subcommand)]
enum Command {
    /// Pause balancing; unassigned work is still placed on workers
    #[command(after_help = "Example: quorate balance pause")]
    Pause,
    /// Resume balancing
    #[command(after_help = "Example: quorate balance resume")]
    Resume,
    /// Show whether balancing is paused
    #[command(after_help = "Example: quorate balance status --output json | jq .paused")]
    Status,
}

json_view! {
    struct BalanceStatus from status: v1::CheckBalanceStatusResponse {
        paused: bool = status.suspended,
        since_ms: u64,
    }
}

impl BalanceStatus {
    fn show(&self) -> String {
        match (self.paused, self.since_ms) {
            (true, since) => format!("balancing is paused (since {})\n", format_utc(since)),
            (false, NEVER_CHANGED) => "balancing is on\n".to_owned(),
            (false, since) => format!("balancing is on (since {})\n", format_utc(since)),
        }
    }
}

/// Runs the subcommand, and prints the resulting status.
pub(crate) async fn run(arguments: Arguments) -> Result<(), Failure> {
    let run = async |client: &Client, output: &Output| {
        require_catalog_read(client).await?;
        let query = client.query();
        match arguments.command {
            Command::Pause => _ = query.suspend_balance(Default::default()).await?,
            Command::Resume => _ = query.resume_balance(Default::default()).await?,
            Command::Status => {}
        }
        let view = BalanceStatus::of(&query.check_balance_status(Default::default()).await?);
        output.print(&view, || view.show())
    };
    arguments.connection.run(run).await
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn status_text_includes_the_time_of_the_last_change() {
        let cases = [
            (false, 0, "balancing is on\n"),
            (
                false,
                1_795_244_622_123,
                "balancing is on (since 2026-11-21 07:03:42Z)\n",
            ),
            (
                true,
                1_795_244_622_123,
                "balancing is paused (since 2026-11-21 07:03:42Z)\n",
            ),
        ];
        for (paused, since_ms, want) in cases {
            assert_eq!(BalanceStatus { paused, since_ms }.show(), want);
        }
    }
}
