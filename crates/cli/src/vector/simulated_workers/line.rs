//! The events of a simulated worker, as text or JSON.
//!
//! The JSON includes the machine's monotonic time, so that the events of several processes can be ordered.

use quorate_client::v1;
use quorate_host::{Clock, SystemClock};
use quorate_workers::{Activity, WorkerName, WrittenBinlog};
use serde::Serialize;

use crate::output::enum_name;
use crate::output::json_view::json_view;

#[derive(Debug, Serialize)]
pub(super) struct EventLine {
    worker: String,
    event: &'static str,
    #[serde(skip_serializing_if = "Option::is_none")]
    epoch: Option<u64>,
    /// The fencing token of a data channel.
    #[serde(skip_serializing_if = "Option::is_none")]
    token: Option<u64>,
    #[serde(skip_serializing_if = "Option::is_none")]
    work: Option<AssignedItem>,
    /// The assignment's version, which increases when its content changes.
    #[serde(skip_serializing_if = "Option::is_none")]
    generation: Option<u32>,
    #[serde(skip_serializing_if = "Option::is_none")]
    binlog: Option<Binlog>,
    /// How many assignments the worker still had when it stopped.
    #[serde(skip_serializing_if = "Option::is_none")]
    left: Option<usize>,
    monotonic_ns: u64,
}

#[derive(Debug, Serialize)]
struct AssignedItem {
    kind: String,
    collection_id: u64,
    replica_id: u64,
    shard: u32,
    segment_id: u64,
    index_id: u64,
    channel: String,
}

json_view! {
    /// A batch of rows that a data node wrote.
    struct Binlog from written: WrittenBinlog {
        id: u64 = written.binlog_id,
        segment_id: u64,
        rows: u64,
    }
}

impl EventLine {
    pub(super) fn new(name: &WorkerName, event: &'static str) -> Self {
        Self {
            worker: name.to_string(),
            event,
            epoch: None,
            token: None,
            work: None,
            generation: None,
            binlog: None,
            left: None,
            monotonic_ns: SystemClock.monotonic_ns(),
        }
    }

    pub(super) fn with_epoch(self, epoch: u64) -> Self {
        let epoch = Some(epoch);
        Self { epoch, ..self }
    }

    pub(super) fn with_assignments_left(self, left: usize) -> Self {
        let left = Some(left);
        Self { left, ..self }
    }

    pub(super) fn of_assignment(name: &WorkerName, activity: Activity, assignment: &v1::Assignment) -> Self {
        let (event, written) = match activity {
            Activity::Accepted | Activity::AcceptedWithToken(_) => ("took", None),
            Activity::Wrote(written) => ("wrote", Some(written)),
            Activity::Built => ("built", None),
            Activity::Released => ("left", None),
            Activity::Failed => ("failed", None),
        };
        let work_id = assignment.work.unwrap_or_default();
        let channel = assignment.channel.clone().unwrap_or_default();
        let view = AssignedItem {
            kind: enum_name::work_kind(work_id.kind),
            collection_id: work_id.collection_id,
            replica_id: work_id.replica_id,
            shard: work_id.shard,
            segment_id: work_id.segment_id,
            index_id: work_id.index_id,
            channel: channel.virtual_channel,
        };
        Self {
            work: Some(view),
            token: match activity {
                Activity::AcceptedWithToken(token) => Some(token),
                _ => None,
            },
            generation: Some(assignment.generation),
            binlog: written.as_ref().map(Binlog::of),
            ..Self::new(name, event)
        }
    }

    pub(super) fn text(&self) -> String {
        let mut text = format!("{} {}", self.worker, self.event);
        if let Some(epoch) = self.epoch {
            text = format!("{text}, epoch {epoch}");
        }
        if let Some(left) = self.left.filter(|left| *left > 0) {
            text = format!("{text} with {left} assignments not yet handed over");
        }
        if let Some(binlog) = &self.binlog {
            text = format!(
                "{text} {} rows of segment {} from",
                binlog.rows, binlog.segment_id
            );
        }
        if let Some(work) = &self.work {
            let subject = match work.kind.as_str() {
                "data_channel" | "query_channel" => work.channel.clone(),
                "query_segment" => format!("{} for replica {}", work.segment_id, work.replica_id),
                _ => format!("{} for segment {}", work.index_id, work.segment_id),
            };
            text = format!("{text} {} {subject}", work.kind.replace('_', " "));
        }
        text.push('\n');
        text
    }
}

#[cfg(test)]
mod tests {

    use super::*;
    use crate::output::json_line;

    #[test]
    fn line_as_text_and_json() {
        let name = WorkerName::with_default_prefix(v1::WorkerKind::DataNode, 1);
        let work = v1::Assignment {
            work: Some(v1::Work {
                kind: v1::WorkKind::DataChannel.into(),
                collection_id: 446,
                ..Default::default()
            }),
            channel: Some(v1::ChannelDetails {
                virtual_channel: "q-dml_3_446v0".to_owned(),
                ..Default::default()
            }),
            generation: 2,
            ..Default::default()
        };
        let line = EventLine::of_assignment(&name, Activity::Accepted, &work);
        assert_eq!(line.text(), "data-1 took data channel q-dml_3_446v0\n");
        let json = json_line(&line).expect("JSON");
        let want = r#"{"worker":"data-1","event":"took","work":{"kind":"data_channel","collection_id":446,"#;
        assert!(json.starts_with(want), "{json}");
        let written = WrittenBinlog {
            segment_id: 9,
            binlog_id: 12,
            rows: 500,
        };
        let line = EventLine::of_assignment(&name, Activity::Wrote(written), &work);
        assert_eq!(
            line.text(),
            "data-1 wrote 500 rows of segment 9 from data channel q-dml_3_446v0\n"
        );
        let json = json_line(&line).expect("JSON");
        let want = r#""generation":2,"binlog":{"id":12,"segment_id":9,"rows":500},"monotonic_ns":"#;
        assert!(json.contains(want), "{json}");
        let ended = EventLine::new(&name, "ended").with_assignments_left(3);
        assert_eq!(
            ended.text(),
            "data-1 ended with 3 assignments not yet handed over\n"
        );
    }
}
