//! Identifies an assigned channel, segment or index task in tables, messages and JSON.

use quorate_client::v1;
use serde::Serialize;

use crate::output::enum_name;

/// A channel, segment or index task, as JSON. Fields that do not apply to its kind are omitted.
#[derive(Debug, Serialize)]
pub(crate) struct WorkId {
    pub(super) kind: String,
    pub(super) collection_id: u64,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) shard: Option<u32>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) replica_id: Option<u64>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) segment_id: Option<u64>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) index_id: Option<u64>,
}

impl WorkId {
    pub(crate) fn of(work: &v1::Work) -> Self {
        let kind = work.kind();
        let (data_channel, query_channel) = (v1::WorkKind::DataChannel, v1::WorkKind::QueryChannel);
        let (query_segment, index_task) = (v1::WorkKind::QuerySegment, v1::WorkKind::IndexTask);
        Self {
            kind: enum_name::work_kind(work.kind),
            collection_id: work.collection_id,
            shard: [data_channel, query_channel]
                .contains(&kind)
                .then_some(work.shard),
            // Replica id 0 means that the segment is not loaded in any collection replica.
            replica_id: [query_channel, query_segment]
                .contains(&kind)
                .then_some(work.replica_id)
                .filter(|id| *id != 0),
            segment_id: [query_segment, index_task]
                .contains(&kind)
                .then_some(work.segment_id),
            index_id: (kind == index_task).then_some(work.index_id),
        }
    }

    /// A short description, such as `query_segment 17 of replica 5`.
    pub(crate) fn label(&self) -> String {
        let number = self.segment_id.or(self.shard.map(u64::from)).unwrap_or_default();
        let mut label = format!("{} {number}", self.kind);
        if let Some(replica) = self.replica_id {
            label.push_str(&format!(" of replica {replica}"));
        }
        if let Some(index) = self.index_id {
            label.push_str(&format!(" for index {index}"));
        }
        label
    }

    /// The flag that selects this work item in `quorate explain`.
    pub(crate) fn explain_flag(&self) -> String {
        match (self.segment_id, self.shard) {
            (Some(segment), _) => format!("--segment {segment}"),
            (None, shard) => format!("--shard {}", shard.unwrap_or_default()),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_work_id_has_only_the_fields_that_apply_to_its_kind() {
        let work = |kind: v1::WorkKind| v1::Work {
            kind: kind.into(),
            collection_id: 1,
            shard: 2,
            replica_id: 3,
            segment_id: 4,
            index_id: 5,
        };
        let unloaded = v1::Work {
            replica_id: 0,
            ..work(v1::WorkKind::QuerySegment)
        };
        // The last column has the replica, shard, segment and index, joined by spaces; absent ids are blank.
        let cases = [
            (
                work(v1::WorkKind::DataChannel),
                "data_channel 2",
                "--shard 2",
                " 2    ",
            ),
            (
                work(v1::WorkKind::QueryChannel),
                "query_channel 2 of replica 3",
                "--shard 2",
                "3 2  ",
            ),
            (
                work(v1::WorkKind::QuerySegment),
                "query_segment 4 of replica 3",
                "--segment 4",
                "3  4 ",
            ),
            (unloaded, "query_segment 4", "--segment 4", "  4 "),
            (
                work(v1::WorkKind::IndexTask),
                "index_task 4 for index 5",
                "--segment 4",
                "  4 5",
            ),
        ];
        for (work, label, flag, want_ids) in cases {
            let view = WorkId::of(&work);
            assert_eq!(
                (view.label().as_str(), view.explain_flag().as_str()),
                (label, flag)
            );
            let ids = [
                view.replica_id,
                view.shard.map(u64::from),
                view.segment_id,
                view.index_id,
            ];
            let ids = ids.map(|number| number.map_or_else(String::new, |number| number.to_string()));
            assert_eq!(ids.join(" ").trim_end(), want_ids.trim_end(), "{label}");
            assert_eq!(view.collection_id, 1);
        }
    }
}
