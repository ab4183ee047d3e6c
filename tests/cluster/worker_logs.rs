//! Checks the logs of several workers: no two may hold an exclusive assignment at the same time.
//!
//! [`Holders`] does the check. A worker logs "took" when it acquires an assignment, and "left", "failed" or
//! "built" (an index) when it releases one. A killed worker holds nothing. A fenced worker (its session
//! ended) may believe that it holds an assignment that has moved, which is why its reports carry its
//! session's epoch as a fencing token. Query assignments are not checked, because two nodes serve such an
//! assignment while it moves.

use std::collections::BTreeSet;

use quorate_testkit::invariant::holders::{Fence, HolderStatus, Holders};
use quorate_testkit::invariant::rows::ReportedRows;

use crate::worker_process::{WorkItem, WorkerEvent, WorkerLog};

pub(crate) fn overlapping_holders(worker_logs: &[WorkerLog]) -> Vec<String> {
    let (mut timeline, mut fenced) = (Vec::new(), BTreeSet::new());
    for (number, WorkerLog { events, killed_ns }) in (1..).zip(worker_logs) {
        let epoch = events.iter().find_map(|entry| entry.epoch);
        let holder: Fence = (number, epoch.unwrap_or_default());
        if events.iter().any(|entry| entry.event == "fenced") {
            fenced.insert(holder);
        }
        let received = events
            .iter()
            .map(|entry| (entry.monotonic_ns, holder, Some(entry)));
        let last_ns = received.clone().map(|(at_ns, ..)| at_ns).max();
        timeline.extend(received);
        timeline.push((last_ns.max(Some(*killed_ns)).unwrap_or_default(), holder, None));
    }
    // The sort is stable, so one worker's events with equal times keep their order.
    timeline.sort_by_key(|(at_ns, ..)| *at_ns);
    let mut holders = Holders::default();
    for (_, holder, entry) in timeline {
        let Some(entry) = entry else {
            holders.release_all(holder);
            continue;
        };
        let is_exclusive = |kind: &str| ["data_channel", "index_task"].contains(&kind);
        let Some(work) = entry.work.as_ref().filter(|work| is_exclusive(&work.kind)) else {
            continue;
        };
        match entry.event.as_str() {
            "took" => holders.take(work, holder),
            "built" | "left" | "failed" => holders.release(work, holder),
            _ => {}
        }
    }
    holders.check(|_, holder| {
        if fenced.contains(&holder) {
            HolderStatus::Absent
        } else {
            HolderStatus::Holds
        }
    })
}

/// Collects the binlogs that the data nodes reported. The cluster accepted each, so it must count each.
pub(crate) fn reported_rows(worker_logs: &[WorkerLog]) -> ReportedRows {
    let mut rows = ReportedRows::default();
    let events = worker_logs.iter().flat_map(|worker_log| &worker_log.events);
    for binlog in events.filter_map(|entry| entry.binlog) {
        rows.reported(binlog.id, binlog.rows);
        rows.accepted(binlog.id);
    }
    rows
}

#[test]
fn overlapping_holders_are_detected() {
    let worker_log = |events: &str, killed_ns| {
        let entry = |entry: &str| {
            let (at_ns, event) = entry.split_once(' ').unwrap();
            let kind = "data_channel".to_owned();
            WorkerEvent {
                monotonic_ns: at_ns.parse().unwrap(),
                event: event.to_owned(),
                work: Some(WorkItem {
                    kind,
                    ..Default::default()
                }),
                ..Default::default()
            }
        };
        let events = events.split(", ").map(entry).collect();
        WorkerLog { events, killed_ns }
    };
    let cases = [
        ("the first worker released in time", "1 took, 3 left", 9, true),
        ("the first worker was killed", "1 took", 3, true),
        ("the first worker was killed too late", "1 took", 5, false),
        ("the first worker released too late", "1 took, 5 left", 9, false),
        ("both workers hold the channel", "1 took", 9, false),
        ("the first worker was fenced", "1 took, 6 fenced", 9, true),
    ];
    for (name, first, killed_ns, is_valid) in cases {
        let worker_logs = [worker_log("4 took", 9), worker_log(first, killed_ns)];
        assert_eq!(overlapping_holders(&worker_logs).is_empty(), is_valid, "{name}");
    }
}
