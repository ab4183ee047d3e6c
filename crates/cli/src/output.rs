//! Prints results as tables, or as JSON with one object per line.
//!
//! Control characters from a server never reach the terminal (see [`text`]), and a listing holds at most
//! [`CHUNK_ROWS`] rows in memory.

pub(crate) mod enum_name;
pub(crate) mod json_view;
pub(crate) mod table;
pub(crate) mod time;

use std::io::{self, Write};
use std::pin::pin;

use futures_util::{Stream, StreamExt};
pub(crate) use quorate_types::text;
use serde::Serialize;

use crate::exit::Failure;
use table::{Column, Table};

/// A long table is printed in chunks of this many rows.
const CHUNK_ROWS: usize = 1_000;

/// The output format.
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
pub(crate) trait Listed: Serialize + Sized + 'static {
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

/// Renders a complete listing as a table.
pub(crate) fn tabled<V: Listed>(rows: &[V]) -> String {
    let mut table = V::empty_table();
    rows.iter().for_each(|row| table.row(row.cells()));
    table.take()
}

/// Prints results to standard output in the chosen format.
#[derive(Debug)]
pub(crate) struct Output {
    pub(crate) format: Format,
}

impl Output {
    /// Prints a command's result: `view` as JSON, or the text from `show`.
    pub(crate) fn result<V: Serialize>(
        &self,
        view: &V,
        show: impl FnOnce() -> String,
    ) -> Result<(), Failure> {
        match self.format {
            Format::Table => write(&show()),
            Format::Json => write(&json_line(view)?),
        }
    }

    pub(crate) fn rows<V: Listed>(&self, rows: &[V]) -> Result<(), Failure> {
        match self.format {
            Format::Table => write(&tabled(rows)),
            Format::Json => rows.iter().try_for_each(|row| write(&json_line(row)?)),
        }
    }

    /// Prints a listing as its rows arrive. `view` converts each row.
    pub(crate) async fn listing<T, V: Listed>(
        &self,
        rows: impl Stream<Item = Result<T, quorate_client::Error>>,
        view: impl Fn(&T) -> V,
    ) -> Result<(), Failure> {
        let mut rows = pin!(rows);
        let mut table = V::empty_table();
        while let Some(row) = rows.next().await {
            // Print the rows that arrived before an error, but not an empty table.
            if row.is_err() && table.rows() > 0 {
                write(&table.take())?;
            }
            let row = view(&row?);
            match self.format {
                Format::Json => write(&json_line(&row)?)?,
                Format::Table => table.row(row.cells()),
            }
            if table.rows() == CHUNK_ROWS {
                write(&table.take())?;
            }
        }
        match self.format {
            Format::Json => Ok(()),
            Format::Table => write(&table.take()),
        }
    }
}

/// Prints a line on standard error.
pub(crate) fn note(text: &str) {
    eprintln!("quorate: {}", text::plain(text));
}

/// Writes `lines` to standard output, and flushes it.
pub(crate) fn write(lines: &str) -> Result<(), Failure> {
    let mut stdout = io::stdout().lock();
    stdout.write_all(lines.as_bytes())?;
    Ok(stdout.flush()?)
}

/// Serializes `view` as one line of JSON, with control characters escaped.
pub(crate) fn json_line<V: Serialize>(view: &V) -> Result<String, Failure> {
    let json = serde_json::to_string(view)
        .map_err(|error| Failure::Failed(format!("cannot format the result as JSON: {error}")))?;
    let mut line = text::json_safe(&json);
    line.push('\n');
    Ok(line)
}
