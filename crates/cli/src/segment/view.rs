//! The JSON and table forms of segments. Within a major version, JSON fields are only added.

use quorate_client::v1;
use serde::Serialize;

use crate::output::Listed;
use crate::output::enum_name;
use crate::output::table::{Column, Table, left, pairs, right};
use crate::output::time::utc;

/// A segment.
#[derive(Debug, Serialize)]
pub(crate) struct Segment {
    segment_id: u64,
    collection_id: u64,
    partition_id: u64,
    shard: u32,
    state: String,
    rows: u64,
    bytes: u64,
    deleted_rows: u64,
    version: u32,
    created_at_ms: u64,
    since_ms: u64,
    rows_max: u64,
    rows_assigned: u64,
    assigned_until_ms: u64,
    checkpoint: u64,
    compacted_from: Vec<u64>,
}

/// A segment with its files.
#[derive(Debug, Serialize)]
pub(super) struct Described {
    #[serde(flatten)]
    segment: Segment,
    binlogs: Vec<Binlog>,
}

#[derive(Debug, Serialize)]
struct Binlog {
    id: u64,
    kind: String,
    rows: u64,
    files: Vec<File>,
}

#[derive(Debug, Serialize)]
struct File {
    field_id: u64,
    bytes: u64,
    path: String,
}

impl Segment {
    pub(crate) fn of(segment: &v1::Segment) -> Self {
        Self {
            segment_id: segment.id,
            collection_id: segment.collection_id,
            partition_id: segment.partition_id,
            shard: segment.shard,
            state: enum_name::segment_state(segment.state),
            rows: segment.rows,
            bytes: segment.bytes,
            deleted_rows: segment.deleted_rows,
            version: segment.version,
            created_at_ms: segment.created_at_ms,
            since_ms: segment.since_ms,
            rows_max: segment.rows_max,
            rows_assigned: segment.rows_assigned,
            assigned_until_ms: segment.assigned_until_ms,
            checkpoint: segment.checkpoint,
            compacted_from: segment.compacted_from.clone(),
        }
    }
}

impl Described {
    pub(super) fn of(segment: &v1::Segment) -> Self {
        let file = |file: &v1::BinlogFile| File {
            field_id: file.field_id,
            bytes: file.bytes,
            path: file.path.clone(),
        };
        let binlog = |log: &v1::Binlog| Binlog {
            id: log.id,
            kind: enum_name::binlog_kind(log.kind),
            rows: log.rows,
            files: log.files.iter().map(file).collect(),
        };
        Self {
            segment: Segment::of(segment),
            binlogs: segment.binlogs.iter().map(binlog).collect(),
        }
    }
}

impl Listed for Segment {
    const COLUMNS: &'static [Column] = &[
        right("ID"),
        left("STATE"),
        right("PARTITION"),
        right("SHARD"),
        right("ROWS"),
        right("BYTES"),
        left("SINCE"),
    ];

    fn cells(&self) -> Vec<String> {
        vec![
            self.segment_id.to_string(),
            self.state.clone(),
            self.partition_id.to_string(),
            self.shard.to_string(),
            self.rows.to_string(),
            self.bytes.to_string(),
            utc(self.since_ms),
        ]
    }
}

pub(super) fn describe_segment(segment: &v1::Segment) -> String {
    let state = enum_name::segment_state(segment.state);
    let mut facts = vec![
        ("segment", segment.id.to_string()),
        ("state", format!("{state} since {}", utc(segment.since_ms))),
        ("partition", segment.partition_id.to_string()),
        ("shard", segment.shard.to_string()),
        ("rows", segment.rows.to_string()),
        ("deleted rows", segment.deleted_rows.to_string()),
        ("bytes", segment.bytes.to_string()),
        ("created", utc(segment.created_at_ms)),
        ("checkpoint", segment.checkpoint.to_string()),
    ];
    if segment.rows_max > 0 {
        let assigned = format!("{} of {}", segment.rows_assigned, segment.rows_max);
        facts.push(("assigned rows", assigned));
    }
    if !segment.compacted_from.is_empty() {
        let from: Vec<_> = segment.compacted_from.iter().map(u64::to_string).collect();
        facts.push(("compacted from", from.join(", ")));
    }
    let mut table = Table::new(&[
        right("BINLOG"),
        left("KIND"),
        right("ROWS"),
        right("FILES"),
        right("BYTES"),
    ]);
    for log in &segment.binlogs {
        let bytes = log
            .files
            .iter()
            .fold(0u64, |sum, file| sum.saturating_add(file.bytes));
        table.row(vec![
            log.id.to_string(),
            enum_name::binlog_kind(log.kind),
            log.rows.to_string(),
            log.files.len().to_string(),
            bytes.to_string(),
        ]);
    }
    let mut text = pairs(&facts);
    if table.rows() > 0 {
        text.push('\n');
        text.push_str(&table.take());
    }
    text
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::output::{json_line, tabled};

    #[test]
    fn segment_as_text_and_json() {
        let mut segment = v1::Segment {
            id: 12,
            collection_id: 2,
            partition_id: 3,
            shard: 1,
            rows: 40,
            bytes: 1_000,
            created_at_ms: 1_795_244_622_123,
            since_ms: 1_795_244_622_123,
            compacted_from: vec![7, 8],
            binlogs: vec![v1::Binlog {
                id: 50,
                kind: v1::BinlogKind::Insert.into(),
                rows: 40,
                files: vec![v1::BinlogFile {
                    field_id: 100,
                    bytes: 1_000,
                    path: "insert_log/2/3/12/100/50".into(),
                }],
            }],
            ..Default::default()
        };
        segment.set_state(v1::SegmentState::Flushed);
        assert_eq!(
            tabled(&[Segment::of(&segment)]),
            "ID  STATE    PARTITION  SHARD  ROWS  BYTES  SINCE\n\
             12  flushed          3      1    40   1000  2026-11-21 07:03:42Z\n"
        );
        let text = describe_segment(&segment);
        assert!(text.contains("compacted from"), "{text}");
        assert!(text.ends_with("50  insert    40      1   1000\n"), "{text}");
        let json = json_line(&Described::of(&segment)).unwrap();
        let binlogs = r#""binlogs":[{"id":50,"kind":"insert","rows":40,"files":[{"field_id":100,"bytes":1000,"path":"insert_log/2/3/12/100/50"}]}]}"#;
        assert!(
            json.starts_with(r#"{"segment_id":12,"collection_id":2,"#),
            "{json}"
        );
        assert!(json.trim_end().ends_with(binlogs), "{json}");
    }
}
