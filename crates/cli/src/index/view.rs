//! The JSON and table forms of indexes. Within a major version, JSON fields are only added.

use std::collections::BTreeMap;

use quorate_client::v1;
use serde::Serialize;

use crate::catalog::property;
use crate::output::Listed;
use crate::output::enum_name;
use crate::output::table::{Column, left, pairs, right};
use crate::output::text::cut;
use crate::output::time::utc;

/// Free text in a table is truncated to this many characters. JSON has the full text.
const TEXT_MAX: usize = 60;

/// An index.
#[derive(Debug, Serialize)]
pub(crate) struct Index {
    index_id: u64,
    collection_id: u64,
    name: String,
    field: String,
    field_id: u64,
    index_type: String,
    metric_type: String,
    params: BTreeMap<String, String>,
    version: u32,
    created_at_ms: u64,
}

/// The build progress of an index.
#[derive(Debug, Serialize)]
pub(super) struct Progress {
    #[serde(flatten)]
    index: Index,
    state: String,
    total_rows: u64,
    indexed_rows: u64,
    pending_rows: u64,
    segments: u64,
    indexed_segments: u64,
    failed_segments: u64,
    failure: String,
}

/// The build state of an index on one segment.
#[derive(Debug, Serialize)]
pub(super) struct Segment {
    segment_id: u64,
    rows: u64,
    state: String,
    failure: String,
    files: Vec<String>,
    bytes: u64,
}

impl Index {
    pub(crate) fn of(index: &v1::IndexInfo) -> Self {
        Self {
            index_id: index.id,
            collection_id: index.collection_id,
            name: index.name.clone(),
            field: index.field.clone(),
            field_id: index.field_id,
            index_type: index.index_type.clone(),
            metric_type: index.metric_type.clone(),
            params: index.params.clone(),
            version: index.version,
            created_at_ms: index.created_at_ms,
        }
    }
}

impl Listed for Index {
    const COLUMNS: &'static [Column] = &[
        left("NAME"),
        right("ID"),
        left("FIELD"),
        left("TYPE"),
        left("METRIC"),
        left("PARAMETERS"),
    ];

    fn cells(&self) -> Vec<String> {
        vec![
            self.name.clone(),
            self.index_id.to_string(),
            self.field.clone(),
            self.index_type.clone(),
            self.metric_type.clone(),
            cut(&property::show(&self.params), TEXT_MAX),
        ]
    }
}

pub(super) fn describe(index: &v1::IndexInfo) -> String {
    pairs(&[
        ("name", index.name.clone()),
        ("id", index.id.to_string()),
        ("field", index.field.clone()),
        ("type", index.index_type.clone()),
        ("metric", index.metric_type.clone()),
        ("parameters", property::show(&index.params)),
        ("version", index.version.to_string()),
        ("created", utc(index.created_at_ms)),
    ])
}

impl Progress {
    pub(super) fn of(progress: &v1::IndexProgress) -> Self {
        Self {
            index: Index::of(progress.index.as_ref().unwrap_or(&v1::IndexInfo::default())),
            state: enum_name::index_state(progress.state),
            total_rows: progress.total_rows,
            indexed_rows: progress.indexed_rows,
            pending_rows: progress.pending_rows,
            segments: progress.segments,
            indexed_segments: progress.indexed_segments,
            failed_segments: progress.failed_segments,
            failure: progress.failure.clone(),
        }
    }
}

impl Listed for Progress {
    const COLUMNS: &'static [Column] = &[
        left("INDEX"),
        left("STATE"),
        right("ROWS"),
        right("INDEXED"),
        right("PENDING"),
        right("SEGMENTS"),
        right("INDEXED"),
        right("FAILED"),
        left("LAST FAILURE"),
    ];

    fn cells(&self) -> Vec<String> {
        vec![
            self.index.name.clone(),
            self.state.clone(),
            self.total_rows.to_string(),
            self.indexed_rows.to_string(),
            self.pending_rows.to_string(),
            self.segments.to_string(),
            self.indexed_segments.to_string(),
            self.failed_segments.to_string(),
            cut(&self.failure, TEXT_MAX),
        ]
    }
}

impl Segment {
    pub(super) fn of(segment: &v1::SegmentIndexState) -> Self {
        Self {
            segment_id: segment.segment_id,
            rows: segment.rows,
            state: enum_name::index_state(segment.state),
            failure: segment.failure.clone(),
            files: segment.files.clone(),
            bytes: segment.bytes,
        }
    }
}

impl Listed for Segment {
    const COLUMNS: &'static [Column] = &[
        right("SEGMENT"),
        left("STATE"),
        right("ROWS"),
        right("FILES"),
        right("BYTES"),
        left("LAST FAILURE"),
    ];

    fn cells(&self) -> Vec<String> {
        vec![
            self.segment_id.to_string(),
            self.state.clone(),
            self.rows.to_string(),
            self.files.len().to_string(),
            self.bytes.to_string(),
            cut(&self.failure, TEXT_MAX),
        ]
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::output::{json_line, tabled};

    fn index() -> v1::IndexInfo {
        v1::IndexInfo {
            id: 4,
            collection_id: 3,
            name: "vec".to_owned(),
            field: "vec".to_owned(),
            field_id: 101,
            index_type: "HNSW".to_owned(),
            metric_type: "COSINE".to_owned(),
            params: [("M".to_owned(), "16".to_owned())].into(),
            version: 1,
            created_at_ms: 1_795_244_622_123,
        }
    }

    #[test]
    fn index_as_text_and_json() {
        assert_eq!(
            tabled(&[Index::of(&index())]),
            "NAME  ID  FIELD  TYPE  METRIC  PARAMETERS\n\
             vec    4  vec    HNSW  COSINE  M=16\n"
        );
        assert_eq!(
            json_line(&Index::of(&index())).unwrap(),
            concat!(
                r#"{"index_id":4,"collection_id":3,"name":"vec","field":"vec","field_id":101,"#,
                r#""index_type":"HNSW","metric_type":"COSINE","params":{"M":"16"},"version":1,"#,
                r#""created_at_ms":1795244622123}"#,
                "\n"
            )
        );
        assert!(describe(&index()).contains("COSINE"));
    }

    #[test]
    fn progress_as_text() {
        let progress = v1::IndexProgress {
            index: Some(index()),
            state: v1::IndexState::InProgress.into(),
            total_rows: 100,
            indexed_rows: 50,
            pending_rows: 50,
            segments: 4,
            indexed_segments: 2,
            failed_segments: 0,
            failure: "no\u{7} room".to_owned(),
        };
        assert_eq!(
            tabled(&[Progress::of(&progress)]),
            "INDEX  STATE        ROWS  INDEXED  PENDING  SEGMENTS  INDEXED  FAILED  LAST FAILURE\n\
             vec    in_progress   100       50       50         4        2       0  no\\u{7} room\n"
        );
        let segment = v1::SegmentIndexState {
            segment_id: 9,
            rows: 100,
            state: v1::IndexState::Finished.into(),
            failure: String::new(),
            files: vec!["a".to_owned()],
            bytes: 7,
        };
        assert_eq!(
            tabled(&[Segment::of(&segment)]),
            "SEGMENT  STATE     ROWS  FILES  BYTES  LAST FAILURE\n      9  finished   100      1      7\n"
        );
    }
}
