//! Prints results as tables, or as JSON with one object per line.
//!
//! Control characters from a server never reach the terminal (see [`text`]), and a listing holds at most
//! [`CHUNK_ROWS`] rows in memory.

pub(crate) mod enum_name;
pub(crate) mod json_view;
mod stdout;
pub(crate) mod table;
pub(crate) mod time;

use std::io::{self, Write};
use std::pin::pin;

use futures_util::{Stream, StreamExt};
pub(crate) use quorate_types::text;
use serde::Serialize;

use crate::exit::Failure;
pub(crate) use stdout::{make_stdout_private, stdout_file};
use table::{Column, Table};

/// A long table is printed in chunks of this many rows.
const CHUNK_ROWS: usize = 1_000;

#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, clap::ValueEnum)]
pub(crate) enum Format {
    /// Tables and text
    #[default]
    #[value(alias = "simple", alias = "text")]
    Table,
    /// One JSON object per line
    Json,
}

/// An item of a listing: a JSON object, or a table row.
pub(crate) trait TableRow: Serialize + Sized + 'static {
    /// Each column of the table, with the function that formats its cell.
    const COLUMNS: &'static [(Column, fn(&Self) -> String)];

    fn empty_table() -> Table {
        let columns: Vec<Column> = Self::COLUMNS.iter().map(|(column, _)| *column).collect();
        Table::new(&columns)
    }

    fn cells(&self) -> Vec<String> {
        Self::COLUMNS.iter().map(|(_, cell)| cell(self)).collect()
    }
}

pub(crate) fn to_table<V: TableRow>(rows: &[V]) -> String {
    let mut table = V::empty_table();
    rows.iter().for_each(|row| table.add_row(row.cells()));
    table.take_text()
}

/// Prints results to standard output in the chosen format.
#[derive(Debug)]
pub(crate) struct Output {
    pub(crate) format: Format,
}

impl Output {
    /// Prints a command's result: `view` as JSON, or the text from `show`.
    pub(crate) fn print<V: Serialize>(&self, view: &V, show: impl FnOnce() -> String) -> Result<(), Failure> {
        write(&self.render(view, show)?)
    }

    pub(crate) fn render<V: Serialize>(
        &self,
        view: &V,
        show: impl FnOnce() -> String,
    ) -> Result<String, Failure> {
        match self.format {
            Format::Table => Ok(show()),
            Format::Json => json_line(view),
        }
    }

    pub(crate) fn print_rows<V: TableRow>(&self, rows: &[V]) -> Result<(), Failure> {
        match self.format {
            Format::Table => write(&to_table(rows)),
            Format::Json => rows.iter().try_for_each(|row| write(&json_line(row)?)),
        }
    }

    /// Prints a listing as its rows arrive. `view` converts each row.
    pub(crate) async fn print_stream<T, V: TableRow>(
        &self,
        rows: impl Stream<Item = Result<T, quorate_client::Error>>,
        view: impl Fn(&T) -> V,
    ) -> Result<(), Failure> {
        let mut rows = pin!(rows);
        let mut table = V::empty_table();
        while let Some(row) = rows.next().await {
            // Print the rows that arrived before an error, but not an empty table.
            if row.is_err() && table.row_count() > 0 {
                write(&table.take_text())?;
            }
            let row = view(&row?);
            match self.format {
                Format::Json => write_or_stop(&json_line(&row)?)?,
                Format::Table => table.add_row(row.cells()),
            }
            if table.row_count() == CHUNK_ROWS {
                write_or_stop(&table.take_text())?;
            }
        }
        match self.format {
            Format::Json => Ok(()),
            Format::Table => write(&table.take_text()),
        }
    }
}

/// Prints a line on standard error.
pub(crate) fn print_note(text: &str) {
    crate::log_queue::write_line(&format!("quorate: {}", text::escape_control_chars(text)));
}

/// Writes `lines` to standard output, and flushes it. A closed pipe changes neither what the command does next, nor its
/// exit code.
pub(crate) fn write(lines: &str) -> Result<(), Failure> {
    match write_or_stop(lines) {
        Err(Failure::StdoutClosed) => Ok(()),
        written => written,
    }
}

/// Like [`write()`], but a closed pipe ends the command. For long listings and streams of events.
pub(crate) fn write_or_stop(lines: &str) -> Result<(), Failure> {
    let mut stdout = io::stdout().lock();
    stdout.write_all(lines.as_bytes())?;
    Ok(stdout.flush()?)
}

/// Serializes `view` as one line of JSON, with control characters escaped.
pub(crate) fn json_line<V: Serialize>(view: &V) -> Result<String, Failure> {
    let json = serde_json::to_string(view)
        .map_err(|error| Failure::Failed(format!("cannot format the result as JSON: {error}")))?;
    let mut line = text::escape_json_control_chars(&json);
    line.push('\n');
    Ok(line)
}
