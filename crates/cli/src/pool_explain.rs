//! `quorate pool explain` and `quorate pool pending`: why items do not run.

use std::fmt::Write;

use quorate_client::{Client, Error, v1};

use crate::exit::Failure;
use crate::output::json_view::json_view;
use crate::output::table::{Column, left, or_dash, right};
use crate::output::text::escape_control_chars;
use crate::output::time::format_ms;
use crate::output::{Output, TableRow, enum_name, to_table};
use crate::pool_hints::is_unsupported;

json_view! {
    struct ItemView from item: v1::ExplainedPoolItem {
        pool: String = String::new(),
        key: String,
        state: String = enum_name::pool_item_state(item.state),
        state_age_ms: Option<u64>,
        owner: String,
        target: String,
        reason: String,
        failures: u32,
        crashes: u32,
        error: String,
        #[serde(skip_serializing_if = "Option::is_none")]
        history: Option<HistoryView> = item.history.as_ref().map(HistoryView::of),
    }

    struct HistoryView from history: v1::PoolItemHistory {
        age_ms: u64,
        runs: Vec<RunRow> = history.runs.iter().map(RunRow::of).collect(),
    }

    struct RunRow from run: v1::EndedRun {
        worker: String,
        ended_ms_ago: u64,
        ready_for_ms: Option<u64>,
        cause: String,
    }
}

impl TableRow for ItemView {
    const COLUMNS: &'static [(Column, fn(&Self) -> String)] = &[
        (left("POOL"), |row| row.pool.clone()),
        (left("KEY"), |row| row.key.clone()),
        (left("STATE"), |row| row.state.clone()),
        (right("FOR"), |row| or_dash(row.state_age_ms.map(format_ms))),
        (left("REASON"), |row| match row.error.is_empty() {
            true => row.reason.clone(),
            false => format!("{}; last error: {}", row.reason, row.error),
        }),
    ];
}

impl TableRow for RunRow {
    const COLUMNS: &'static [(Column, fn(&Self) -> String)] = &[
        (left("WORKER"), |row| row.worker.clone()),
        (right("ENDED"), |row| {
            format!("{} ago", format_ms(row.ended_ms_ago))
        }),
        (right("READY FOR"), |row| {
            row.ready_for_ms.map_or("never".to_owned(), format_ms)
        }),
        (left("CAUSE"), |row| row.cause.clone()),
    ];
}

impl ItemView {
    fn in_pool(pool: &str, item: &v1::ExplainedPoolItem) -> Self {
        Self {
            pool: pool.to_owned(),
            ..Self::of(item)
        }
    }

    fn text(&self) -> String {
        let age = self.state_age_ms.map(|age| format!(" for {}", format_ms(age)));
        let count = |count: u32| {
            if count == 0 {
                String::new()
            } else {
                count.to_string()
            }
        };
        let facts = [
            ("state", self.state.clone() + &age.unwrap_or_default()),
            ("reason", self.reason.clone()),
            ("owner", self.owner.clone()),
            ("target", self.target.clone()),
            ("failures", count(self.failures)),
            ("crashes", count(self.crashes)),
            ("last error", self.error.clone()),
        ];
        let mut text = String::new();
        for (name, value) in facts.iter().filter(|(_, value)| !value.is_empty()) {
            let _ = writeln!(text, "{name:<10}  {}", escape_control_chars(value));
        }
        if let Some(HistoryView { age_ms, runs }) = &self.history {
            let age = format_ms(*age_ms);
            text += &match runs.is_empty() {
                true => format!("\nThe history covers the last {age}, in which no run has ended.\n"),
                false => format!(
                    "\nThe history covers the last {age}. Its last runs were:\n{}",
                    to_table(runs)
                ),
            };
        }
        text
    }
}

pub(crate) async fn explain(pool: &str, key: &str, client: &Client, output: &Output) -> Result<(), Failure> {
    let item = client.pool(pool).explain(key).await.map_err(to_failure)?;
    let item = item.ok_or_else(|| Failure::Failed(format!("the pool {pool:?} has no item {key:?}")))?;
    let view = ItemView::in_pool(pool, &item);
    output.print(&view, || view.text())
}

pub(crate) async fn list_pending(client: &Client, output: &Output) -> Result<(), Failure> {
    let mut rows = Vec::new();
    for v1::PoolInfo { name, .. } in client.pools().await? {
        let items = client.pool(&name).pending().await.map_err(to_failure)?;
        rows.extend(items.iter().map(|item| ItemView::in_pool(&name, item)));
    }
    output.print_rows(&rows)
}

fn to_failure(error: Error) -> Failure {
    match is_unsupported(&error) {
        true => {
            Failure::Failed("this needs a leader of 0.11.0 or later; use `quorate pool items`".to_owned())
        }
        false => error.into(),
    }
}
