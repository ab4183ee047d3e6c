//! Keeps a drain for a process that has lost its session and opens another.

use std::cmp::Reverse;

use quorate_format::v1;
use quorate_state::{Table, TableTag, stored_row};
use quorate_types::LogTime;

use super::worker;
use crate::session::Session;
use crate::txn::Txn;

/// The key in [`Worker::capacity`](crate::Worker::capacity) of a random number that all sessions of one process share.
pub const PROCESS_CAPACITY: &str = "quorate.process";
/// The same number for a worker outside the pools. It has no effect on drains, and the API does not show it.
pub const CLIENT_PROCESS_CAPACITY: &str = "quorate.client_process";
/// Most of these processes never return.
const ROWS_MAX: usize = 256;

pub(crate) const DRAINS: Table<String, DrainedProcess> = Table::new(TableTag::DrainedProcess);

pub(crate) struct DrainedProcess {
    name: String,
    process: u64,
    ended_at: LogTime,
}

stored_row! {
    DrainedProcess <=> v1::DrainedProcessRow { process; ended_at_ms: ended_at }
    key String = name => [name];
}

pub(crate) fn remember(txn: &mut Txn<'_>, session: &Session) {
    if let Some(&process) = session.worker.capacity.get(PROCESS_CAPACITY) {
        keep_latest(txn, ROWS_MAX - 1);
        let row = DrainedProcess {
            name: session.worker.name.clone(),
            process,
            ended_at: txn.log_time,
        };
        DRAINS.put(txn, &row.name, &row);
    }
}

pub(crate) fn restore(txn: &mut Txn<'_>, session: &Session) {
    if let Some(row) = DRAINS.get(txn, &session.worker.name)
        && session.worker.capacity.get(PROCESS_CAPACITY) == Some(&row.process)
    {
        DRAINS.delete(txn, &row.name);
        worker::drain(txn, session.worker_or_session_id(), true);
    }
}

pub(crate) fn keep_latest(txn: &mut Txn<'_>, count: usize) {
    let mut rows: Vec<_> = DRAINS
        .scan(txn, DRAINS.table_prefix(), None)
        .map(|(_, row)| row)
        .collect();
    rows.sort_by_key(|row| Reverse(row.ended_at));
    for row in rows.iter().skip(count) {
        DRAINS.delete(txn, &row.name);
    }
}
