//! The JSON and table forms of indexes. JSON fields are never removed within a major version.

use std::collections::BTreeMap;

use quorate_client::v1;

use crate::output::json_view::json_view;
use crate::output::table::{Column, key_value_table, left, right};
use crate::output::text::truncate;
use crate::output::time::format_utc;
use crate::output::{TableRow, enum_name};
use crate::vector::catalog::property;

/// Free text in a table is truncated to this many characters. JSON has the full text.
const TEXT_MAX: usize = 60;

json_view! {
    pub(crate) struct Index from index: v1::IndexInfo {
        index_id: u64 = index.id,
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

    pub(super) struct Progress from progress: v1::IndexProgress {
        #[serde(flatten)]
        index: Index = Index::of(&progress.index.clone().unwrap_or_default()),
        state: String = enum_name::index_state(progress.state),
        total_rows: u64,
        indexed_rows: u64,
        pending_rows: u64,
        segments: u64,
        indexed_segments: u64,
        failed_segments: u64,
        failure: String,
    }

    /// The build state of an index on one segment.
    pub(super) struct SegmentBuild from build: v1::SegmentIndexState {
        segment_id: u64,
        rows: u64,
        state: String = enum_name::index_state(build.state),
        failure: String,
        files: Vec<String>,
        bytes: u64,
    }
}

impl TableRow for Index {
    const COLUMNS: &'static [(Column, fn(&Self) -> String)] = &[
        (left("NAME"), |row| row.name.clone()),
        (right("ID"), |row| row.index_id.to_string()),
        (left("FIELD"), |row| row.field.clone()),
        (left("TYPE"), |row| row.index_type.clone()),
        (left("METRIC"), |row| row.metric_type.clone()),
        (left("PARAMETERS"), |row| {
            truncate(&property::show(&row.params), TEXT_MAX)
        }),
    ];
}

pub(super) fn describe(index: &v1::IndexInfo) -> String {
    key_value_table(&[
        ("name", index.name.clone()),
        ("id", index.id.to_string()),
        ("field", index.field.clone()),
        ("type", index.index_type.clone()),
        ("metric", index.metric_type.clone()),
        ("parameters", property::show(&index.params)),
        ("version", index.version.to_string()),
        ("created", format_utc(index.created_at_ms)),
    ])
}

impl TableRow for Progress {
    const COLUMNS: &'static [(Column, fn(&Self) -> String)] = &[
        (left("INDEX"), |row| row.index.name.clone()),
        (left("STATE"), |row| row.state.clone()),
        (right("ROWS"), |row| row.total_rows.to_string()),
        (right("INDEXED"), |row| row.indexed_rows.to_string()),
        (right("PENDING"), |row| row.pending_rows.to_string()),
        (right("SEGMENTS"), |row| row.segments.to_string()),
        (right("INDEXED"), |row| row.indexed_segments.to_string()),
        (right("FAILED"), |row| row.failed_segments.to_string()),
        (left("LAST FAILURE"), |row| truncate(&row.failure, TEXT_MAX)),
    ];
}

impl TableRow for SegmentBuild {
    const COLUMNS: &'static [(Column, fn(&Self) -> String)] = &[
        (right("SEGMENT"), |row| row.segment_id.to_string()),
        (left("STATE"), |row| row.state.clone()),
        (right("ROWS"), |row| row.rows.to_string()),
        (right("FILES"), |row| row.files.len().to_string()),
        (right("BYTES"), |row| row.bytes.to_string()),
        (left("LAST FAILURE"), |row| truncate(&row.failure, TEXT_MAX)),
    ];
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::output::{json_line, to_table};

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
            to_table(&[Index::of(&index())]),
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
            to_table(&[Progress::of(&progress)]),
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
            to_table(&[SegmentBuild::of(&segment)]),
            "SEGMENT  STATE     ROWS  FILES  BYTES  LAST FAILURE\n      9  finished   100      1      7\n"
        );
    }
}
