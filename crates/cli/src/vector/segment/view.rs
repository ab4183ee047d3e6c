//! The JSON and table forms of segments. JSON fields are never removed within a major version.

use quorate_client::v1;

use crate::output::json_view::json_view;
use crate::output::table::{Column, Table, key_value_table, left, right};
use crate::output::time::format_utc;
use crate::output::{TableRow, enum_name};

json_view! {
    pub(crate) struct Segment from segment: v1::Segment {
        segment_id: u64 = segment.id,
        collection_id: u64,
        partition_id: u64,
        shard: u32,
        state: String = enum_name::segment_state(segment.state),
        rows: u64,
        bytes: u64,
        deleted_rows: u64,
        version: u32,
        created_at_ms: u64,
        /// When the segment entered its current state.
        since_ms: u64,
        rows_max: u64,
        rows_assigned: u64,
        assigned_until_ms: u64,
        checkpoint: u64,
        compacted_from: Vec<u64>,
    }

    pub(super) struct SegmentWithFiles from segment: v1::Segment {
        #[serde(flatten)]
        segment: Segment = Segment::of(segment),
        binlogs: Vec<Binlog> = segment.binlogs.iter().map(Binlog::of).collect(),
    }

    struct Binlog from binlog: v1::Binlog {
        id: u64,
        kind: String = enum_name::binlog_kind(binlog.kind),
        rows: u64,
        files: Vec<File> = binlog.files.iter().map(File::of).collect(),
    }

    struct File from file: v1::BinlogFile {
        field_id: u64,
        bytes: u64,
        path: String,
    }
}

impl TableRow for Segment {
    const COLUMNS: &'static [(Column, fn(&Self) -> String)] = &[
        (right("ID"), |row| row.segment_id.to_string()),
        (left("STATE"), |row| row.state.clone()),
        (right("PARTITION"), |row| row.partition_id.to_string()),
        (right("SHARD"), |row| row.shard.to_string()),
        (right("ROWS"), |row| row.rows.to_string()),
        (right("BYTES"), |row| row.bytes.to_string()),
        (left("SINCE"), |row| format_utc(row.since_ms)),
    ];
}

pub(super) fn describe_segment(segment: &v1::Segment) -> String {
    let state = enum_name::segment_state(segment.state);
    let mut lines = vec![
        ("segment", segment.id.to_string()),
        ("state", format!("{state} since {}", format_utc(segment.since_ms))),
        ("partition", segment.partition_id.to_string()),
        ("shard", segment.shard.to_string()),
        ("rows", segment.rows.to_string()),
        ("deleted rows", segment.deleted_rows.to_string()),
        ("bytes", segment.bytes.to_string()),
        ("created", format_utc(segment.created_at_ms)),
        ("checkpoint", segment.checkpoint.to_string()),
    ];
    if segment.rows_max > 0 {
        let assigned = format!("{} of {}", segment.rows_assigned, segment.rows_max);
        lines.push(("assigned rows", assigned));
    }
    if !segment.compacted_from.is_empty() {
        let from: Vec<_> = segment.compacted_from.iter().map(u64::to_string).collect();
        lines.push(("compacted from", from.join(", ")));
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
        table.add_row(vec![
            log.id.to_string(),
            enum_name::binlog_kind(log.kind),
            log.rows.to_string(),
            log.files.len().to_string(),
            bytes.to_string(),
        ]);
    }
    let mut text = key_value_table(&lines);
    if table.row_count() > 0 {
        text.push('\n');
        text.push_str(&table.take_text());
    }
    text
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::output::{json_line, to_table};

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
            to_table(&[Segment::of(&segment)]),
            "ID  STATE    PARTITION  SHARD  ROWS  BYTES  SINCE\n\
             12  flushed          3      1    40   1000  2026-11-21 07:03:42Z\n"
        );
        let text = describe_segment(&segment);
        assert!(text.contains("compacted from"), "{text}");
        assert!(text.ends_with("50  insert    40      1   1000\n"), "{text}");
        let json = json_line(&SegmentWithFiles::of(&segment)).unwrap();
        let binlogs = r#""binlogs":[{"id":50,"kind":"insert","rows":40,"files":[{"field_id":100,"bytes":1000,"path":"insert_log/2/3/12/100/50"}]}]}"#;
        assert!(
            json.starts_with(r#"{"segment_id":12,"collection_id":2,"#),
            "{json}"
        );
        assert!(json.trim_end().ends_with(binlogs), "{json}");
    }
}
