//! The sick workers of `quorate workers list`, and `quorate workers retry`.

use std::collections::BTreeMap;

use quorate_client::{Client, v1};
use serde::Serialize;

use super::work_id::WorkId;
use crate::exit::Failure;
use crate::output::json_view::json_view;
use crate::output::table::{Column, left, right};
use crate::output::{Output, TableRow, enum_name, print_note};

json_view! {
    /// Why a worker gets no work of one kind, as JSON.
    pub(super) struct Sickness from sick: v1::SickWorker {
        work_kind: String = enum_name::work_kind(sick.work_kind),
        fault: String = enum_name::fault(sick.fault),
        why: String,
        failures: u32,
        since_ms: u64,
        retry_at_ms: u64,
    }

    struct SetAside from item: v1::SetAsideWork {
        #[serde(flatten)]
        work: WorkId = WorkId::of(&item.work.unwrap_or_default()),
        failures: u32,
        why: String,
    }
}

#[derive(Debug, Serialize)]
struct RetryResult {
    retried: u64,
}

impl Sickness {
    pub(super) fn summary(&self) -> String {
        format!("{} {}: {}", self.work_kind, self.fault, self.why)
    }
}

impl TableRow for SetAside {
    const COLUMNS: &'static [(Column, fn(&Self) -> String)] = &[
        (right("COLLECTION"), |row| row.work.collection_id.to_string()),
        (left("WORK"), |row| row.work.label()),
        (right("FAILURES"), |row| row.failures.to_string()),
        (left("ERROR"), |row| row.why.clone()),
    ];
}

/// The sick workers by id.
pub(super) async fn sick_workers(client: &Client) -> Result<BTreeMap<u64, Vec<v1::SickWorker>>, Failure> {
    let mut all: BTreeMap<u64, Vec<_>> = BTreeMap::new();
    loop {
        let after_worker_id = all.last_key_value().map_or(0, |(id, _)| *id);
        let request = v1::ListSickWorkersRequest { after_worker_id };
        let page = client.workers().list_sick_workers(request).await?;
        for sick in page.workers {
            all.entry(sick.worker_id).or_default().push(sick);
        }
        if !page.more {
            return Ok(all);
        }
    }
}

pub(super) async fn list_set_aside(
    client: &Client,
    output: &Output,
    collection_id: u64,
) -> Result<(), Failure> {
    let request = v1::ListSetAsideWorkRequest { collection_id };
    let listed = client.workers().list_set_aside_work(request).await?;
    let rows: Vec<_> = listed.items.iter().map(SetAside::of).collect();
    if listed.total > rows.len() as u64 {
        print_note(&format!("showing the first {} of {}", rows.len(), listed.total));
    }
    output.print_rows(&rows)
}

pub(super) async fn retry(client: &Client, output: &Output, collection_id: u64) -> Result<(), Failure> {
    let request = v1::RetryWorkRequest { collection_id };
    let retried = client.workers().retry_work(request).await?.retried;
    output.print(&RetryResult { retried }, || match retried {
        0 => "no work is set aside\n".to_owned(),
        1 => "retrying 1 assignment\n".to_owned(),
        _ => format!("retrying {retried} assignments\n"),
    })
}
