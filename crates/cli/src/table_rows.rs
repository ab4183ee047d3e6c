//! `quorate table get`: prints the rows of a table.

use futures_util::{Stream, TryStreamExt, stream};
use quorate_client::{Client, Error, v1};

use crate::exit::Failure;
use crate::output::json_view::json_view;
use crate::output::table::{Column, left, right};
use crate::output::{Output, TableRow};

#[derive(Debug, clap::Args)]
pub(crate) struct Arguments {
    /// Name of the table
    table: String,
    /// Print only the row with this key, and fail if there is none
    #[arg(value_name = "KEY")]
    row: Option<String>,
    /// Print only the rows whose keys start with this
    #[arg(long, value_name = "TEXT", conflicts_with = "row")]
    prefix: Option<String>,
}

json_view! {
    struct RowView from row: v1::TableRow {
        key: String = String::from_utf8_lossy(&row.key).into_owned(),
        /// The stored text, because parsing it would round large numbers. `None` unless it is UTF-8.
        value: Option<String> = String::from_utf8(row.value.clone()).ok(),
        value_bytes: usize = row.value.len(),
        revision: u64,
    }
}

impl TableRow for RowView {
    const COLUMNS: &'static [(Column, fn(&Self) -> String)] = &[
        (left("KEY"), |row| row.key.clone()),
        (right("REVISION"), |row| row.revision.to_string()),
        (left("VALUE"), |row| match &row.value {
            Some(text) => text.clone(),
            None => format!("({} bytes that are not UTF-8)", row.value_bytes),
        }),
    ];
}

pub(crate) async fn run(arguments: &Arguments, client: &Client, output: &Output) -> Result<(), Failure> {
    let Arguments { table, row, prefix } = arguments;
    let mut request = v1::ListTableRowsRequest {
        table: table.clone(),
        prefix: prefix.clone().unwrap_or_default().into_bytes(),
        ..Default::default()
    };
    let Some(key) = row else {
        return output.print_stream(all_rows(client, request), RowView::of).await;
    };
    // A key comes first among those that start with it.
    (request.prefix, request.rows) = (key.clone().into_bytes(), 1);
    let page = client.cluster().table_rows(request).await?;
    match page.rows.first().filter(|row| row.key == key.as_bytes()) {
        Some(row) => output.print_rows(&[RowView::of(row)]),
        None => Err(Failure::Failed(format!("the table {table:?} has no row {key:?}"))),
    }
}

fn all_rows(
    client: &Client,
    first: v1::ListTableRowsRequest,
) -> impl Stream<Item = Result<v1::TableRow, Error>> {
    let pages = stream::try_unfold(Some(first), move |request| async move {
        let Some(mut request) = request else {
            return Ok::<_, Error>(None);
        };
        let page = client.cluster().table_rows(request.clone()).await?;
        request.after = page.rows.last().map(|row| row.key.clone());
        let next = (page.more && request.after.is_some()).then_some(request);
        Ok(Some((stream::iter(page.rows.into_iter().map(Ok)), next)))
    });
    pages.try_flatten()
}
