//! `quorate pool items`: lists a pool's items.

use std::cmp::Reverse;

use quorate_client::{Client, Target, v1};

use crate::exit::Failure;
use crate::output::json_view::json_view;
use crate::output::table::{Column, left, or_dash, right};
use crate::output::time::format_ms;
use crate::output::{Format, Output, TableRow, enum_name};

#[derive(Debug, clap::Args)]
pub(crate) struct Arguments {
    /// Name of the pool
    pub(crate) pool: String,
    /// List only the items whose keys start with this
    #[arg(long, value_name = "TEXT")]
    prefix: Option<String>,
    /// List only the items in these states, separated by commas
    #[arg(
        long = "state",
        value_name = "STATES",
        value_delimiter = ',',
        value_parser = ["waiting", "loading", "ready", "stopping", "set_aside"]
    )]
    states: Vec<String>,
}

json_view! {
    struct ItemRow from item: v1::PoolItem {
        key: String,
        /// `None` unless the payload is UTF-8.
        payload: Option<String> = String::from_utf8(item.payload.clone()).ok(),
        payload_bytes: usize = item.payload.len(),
        weight: u64,
        state: String = enum_name::pool_item_state(item.state),
        owner: String,
        address: String,
        token: u64,
        failures: u32,
        error: String,
        crashes: Option<u32> = None,
        outdated: bool = false,
        deleted: bool,
        /// `None` unless the leader has a report of the current owner.
        report_age_ms: Option<u64>,
        /// The worker on which the item must run, if its target names one.
        target: Option<String> = match item.target() {
            Target::Worker(name) => Some(name.to_owned()),
            Target::Any | Target::Wait(_) => None,
        },
        waits_for: String,
    }
}

impl TableRow for ItemRow {
    const COLUMNS: &'static [(Column, fn(&Self) -> String)] = &[
        (left("KEY"), |row| row.key.clone()),
        (right("WEIGHT"), |row| row.weight.to_string()),
        (left("STATE"), |row| {
            if row.deleted {
                format!("{}, deleted", row.state)
            } else if row.outdated {
                format!("{}, outdated", row.state)
            } else {
                row.state.clone()
            }
        }),
        (left("OWNER"), |row| {
            or_dash((row.token != 0).then_some(&row.owner))
        }),
        (left("TARGET"), |row| or_dash(row.target.as_ref())),
        (right("TOKEN"), |row| {
            or_dash((row.token != 0).then_some(row.token))
        }),
        (right("REPORT AGE"), |row| {
            or_dash(row.report_age_ms.map(format_ms))
        }),
        (right("CRASHES"), |row| or_dash(row.crashes)),
        (left("ERROR"), |row| {
            let notes = [row.waits_for.as_str(), row.error.as_str()];
            Vec::from_iter(notes.into_iter().filter(|note| !note.is_empty())).join("; ")
        }),
    ];
}

pub(crate) async fn run(arguments: &Arguments, client: &Client, output: &Output) -> Result<(), Failure> {
    let Arguments { pool, prefix, states } = arguments;
    let (pool, prefix) = (client.pool(pool), prefix.as_deref().unwrap_or_default());
    let mut rows = Vec::from_iter(pool.list_with_deleted(prefix).await?.iter().map(ItemRow::of));
    rows.retain(|row| states.is_empty() || states.contains(&row.state));
    for health in pool.item_health().await? {
        if let Ok(at) = rows.binary_search_by(|row| row.key.cmp(&health.key)) {
            (rows[at].crashes, rows[at].outdated) = (Some(health.crashes), health.outdated);
        }
    }
    // Scripts may rely on the order by key.
    if !matches!(output.format, Format::Json) {
        rows.sort_by_key(|row| Reverse(row.crashes));
    }
    output.print_rows(&rows)
}
