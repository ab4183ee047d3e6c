//! `quorate table`: the tables of a program that embeds Quorate, and their rows.

use quorate_client::{Client, v1};

use crate::connect::ConnectionFlags;
use crate::exit::Failure;
use crate::output::json_view::json_view;
use crate::output::table::{Table, left, right};
use crate::output::{Output, print_note};
use crate::table_rows;

#[derive(Debug, clap::Args)]
pub(crate) struct Arguments {
    #[command(flatten)]
    connection: ConnectionFlags,
    #[command(subcommand)]
    command: Command,
}

#[derive(Debug, clap::Subcommand)]
enum Command {
    /// Show the data version, and the rows and bytes of each table that has rows
    #[command(after_help = "Example: quorate table list --output json")]
    List,
    /// Print a table's rows by key, or one row
    #[command(after_help = "Example: quorate table get jobs --prefix tenant-1/")]
    Get(table_rows::Arguments),
}

json_view! {
    struct ListingView from listing: v1::ListTablesResponse {
        /// `null` if its key holds something else than a number.
        data_version: Option<u32>,
        total: u64,
        tables: Vec<TableView> = listing.tables.iter().map(TableView::of).collect(),
    }

    struct TableView from table: v1::TableSize {
        name: String,
        rows: u64,
        bytes: u64,
    }
}

pub(crate) async fn run(arguments: Arguments) -> Result<(), Failure> {
    let run = async |client: &Client, output: &Output| match &arguments.command {
        Command::List => list(client, output).await,
        Command::Get(arguments) => table_rows::run(arguments, client, output).await,
    };
    arguments.connection.run(run).await
}

async fn list(client: &Client, output: &Output) -> Result<(), Failure> {
    let listing = client.cluster().tables().await?;
    if listing.total > listing.tables.len() as u64 {
        print_note(&format!(
            "showing {} of {} tables",
            listing.tables.len(),
            listing.total
        ));
    }
    output.print(&ListingView::of(&listing), || show(&listing))
}

fn show(listing: &v1::ListTablesResponse) -> String {
    let mut table = Table::new(&[left("TABLE"), right("ROWS"), right("BYTES")]);
    for size in &listing.tables {
        table.add_row(vec![
            size.name.clone(),
            size.rows.to_string(),
            size.bytes.to_string(),
        ]);
    }
    let version = listing
        .data_version
        .map_or("unreadable".to_owned(), |version| version.to_string());
    format!("data version: {version}\n\n{}", table.take_text())
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn a_listing_has_the_version_and_one_line_for_each_table() {
        let mut listing = v1::ListTablesResponse::default();
        assert!(show(&listing).starts_with("data version: unreadable\n"));

        let jobs = v1::TableSize {
            name: "jobs".to_owned(),
            rows: 2,
            bytes: 184,
        };
        (listing.data_version, listing.total, listing.tables) = (Some(3), 1, vec![jobs]);
        assert_eq!(
            show(&listing),
            "data version: 3\n\nTABLE  ROWS  BYTES\njobs      2    184\n"
        );
        assert_eq!(
            json!(ListingView::of(&listing)),
            json!({"data_version": 3, "total": 1, "tables": [{"name": "jobs", "rows": 2, "bytes": 184}]})
        );
    }
}
