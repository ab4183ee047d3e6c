//! Formats backups and restored replicas as text and as JSON.

use std::path::Path;

use bytesize::ByteSize;
use quorate::unstable::backup::{BackupContents, LoadedBackup, Restored};
use quorate_types::{MemberName, Revision};
use serde::Serialize;

use crate::output::json_view::json_view;
use crate::output::table::key_value_table;
use crate::output::text::escape_control_chars;
use crate::output::time::format_utc;

#[derive(Debug, Serialize)]
pub(super) struct BackupView {
    file: String,
    format: u16,
    bytes: u64,
    crc32: String,
    cluster_id: String,
    release: String, // The version of Quorate that wrote the backup.
    members: Vec<MemberView>,
    term: u64,
    index: u64,
    revision: u64,
    log_time_unix_ms: u64,
    feature_level: u32,
    state_digest: String,
    content_digest: String,
    databases: u64,
    collections: u64,
    partitions: u64,
    aliases: u64,
    sessions: u64,
    clients: u64,
    /// The number of records in the state machine's tables.
    rows: u64,
    row_bytes: u64,
    history_changes: u64,
    #[serde(flatten)]
    overview: Overview,
}

/// What a person checks before a restore, beyond [`BackupContents`].
#[derive(Debug, Serialize)]
struct Overview {
    taken_unix_ms: Option<u64>,
    etcd_revision: u64,
    /// The rows of an embedding program's tables are keys too.
    keys: u64,
    leases: u64,
    pools: u64,
    pool_items: u64,
}

json_view! {
    struct MemberView from member: quorate_types::Member {
        node_id: u64 = member.node.0,
        name: String = member.name.to_string(),
        client_address: String,
    }
}

impl BackupView {
    pub(super) fn of(path: &Path, backup: &LoadedBackup) -> Self {
        let image = backup.image();
        let overview = Overview {
            taken_unix_ms: backup.taken_unix_ms(),
            etcd_revision: image.kv_revision().0,
            keys: image.kv_key_count(),
            leases: image.kv_leases().count(),
            pools: image.pools().count() as u64,
            pool_items: image.pools().map(|pool| pool.summary().items).sum(),
        };
        Self::new(path, backup.contents(), overview)
    }

    fn new(path: &Path, contents: &BackupContents, overview: Overview) -> Self {
        let counts = contents.counts;
        Self {
            file: path.display().to_string(),
            format: contents.format,
            bytes: contents.bytes,
            crc32: format!("{:08x}", contents.crc),
            cluster_id: contents.cluster.to_string(),
            release: contents.release.clone(),
            members: contents.members.iter().map(MemberView::of).collect(),
            term: contents.last.term.0,
            index: contents.last.index.0,
            revision: contents.revision.0,
            log_time_unix_ms: contents.log_time.0,
            feature_level: contents.feature_level,
            state_digest: format!("{:032x}", contents.digest),
            content_digest: format!("{:032x}", contents.content_digest),
            databases: counts.databases,
            collections: counts.collections,
            partitions: counts.partitions,
            aliases: counts.aliases,
            sessions: counts.sessions,
            clients: counts.clients,
            rows: counts.rows,
            row_bytes: counts.row_bytes,
            history_changes: counts.history_changes,
            overview,
        }
    }

    pub(super) fn show(&self) -> String {
        let members: Vec<&str> = self.members.iter().map(|member| member.name.as_str()).collect();
        let Overview {
            taken_unix_ms,
            etcd_revision,
            keys,
            leases,
            pools,
            pool_items,
        } = self.overview;
        let taken =
            taken_unix_ms.map_or_else(|| "not recorded by this file's release".to_owned(), format_utc);
        let lines = [
            ("file", format!("{}, {}", self.file, format_size(self.bytes))),
            ("taken", taken),
            ("last write", format_utc(self.log_time_unix_ms)),
            (
                "etcd",
                format!("{keys} keys, {leases} leases, at revision {etcd_revision}"),
            ),
            (
                "catalog",
                format!(
                    "{} databases, {} collections, {} partitions, {} aliases, at catalog revision {}",
                    self.databases, self.collections, self.partitions, self.aliases, self.revision
                ),
            ),
            ("pools", format!("{pools} pools, {pool_items} items")),
            (
                "checksums",
                format!("valid (format {}, crc32 {})", self.format, self.crc32),
            ),
            (
                "cluster",
                format!("{} of {}", self.cluster_id, members.join(", ")),
            ),
            ("release", self.release.clone()),
            ("log", format!("up to index {} of term {}", self.index, self.term)),
            ("feature level", self.feature_level.to_string()),
            ("state digest", self.state_digest.clone()),
            ("content digest", self.content_digest.clone()),
            (
                "workers",
                format!("{} sessions, {} registered clients", self.sessions, self.clients),
            ),
            (
                "rows",
                format!(
                    "{} ({}), {} changes in history",
                    self.rows,
                    format_size(self.row_bytes),
                    self.history_changes
                ),
            ),
        ];
        key_value_table(&lines)
    }
}

#[derive(Debug, Serialize)]
pub(super) struct RestoredView {
    cluster_id: String,
    node_id: u64,
    name: String,
    data_dir: String,
    index: u64,
    /// The revision of the coordinator API, which is separate from that of the etcd API.
    revision: u64,
    etcd_revision: u64,
    /// Whether the cluster raises both revisions before it serves.
    raises_revision: bool,
    state_digest: String,
    content_digest: String,
}

impl RestoredView {
    pub(super) fn of(
        name: &MemberName,
        data_dir: &Path,
        restored: &Restored,
        etcd_revision: Revision,
        raises_revision: bool,
    ) -> Self {
        let contents = &restored.contents;
        Self {
            cluster_id: restored.cluster.to_string(),
            node_id: restored.node.0,
            name: name.to_string(),
            data_dir: data_dir.display().to_string(),
            index: contents.last.index.0,
            revision: contents.revision.0,
            etcd_revision: etcd_revision.0,
            raises_revision,
            state_digest: format!("{:032x}", contents.digest),
            content_digest: format!("{:032x}", contents.content_digest),
        }
    }

    pub(super) fn show(&self) -> String {
        let raise = match self.raises_revision {
            true => ", which it raises when it starts",
            false => "",
        };
        let line = format!(
            "{} is replica {} (node {}) of the new cluster {}, at revision {} (etcd revision {}){raise}; restore any other replicas with the same list, then start them all",
            self.data_dir, self.name, self.node_id, self.cluster_id, self.revision, self.etcd_revision
        );
        escape_control_chars(&line) + "\n"
    }
}

pub(super) fn format_size(bytes: u64) -> String {
    ByteSize(bytes).display().si().to_string()
}

#[cfg(test)]
mod tests {
    use quorate::unstable::backup::Counts;
    use quorate_types::{ClusterId, Index, LogTime, Member, NodeId, Position, Term};

    use super::*;
    use crate::output::json_line;

    const OVERVIEW: Overview = Overview {
        taken_unix_ms: Some(1_795_244_682_123),
        etcd_revision: 27,
        keys: 12,
        leases: 13,
        pools: 14,
        pool_items: 15,
    };

    fn contents() -> BackupContents {
        let member = |node: u64, name: &str| Member {
            node: NodeId(node),
            name: MemberName::new(name).unwrap(),
            client_address: format!("{name}:2379"),
            ..Member::default()
        };
        BackupContents {
            format: 1,
            cluster: ClusterId(0xc),
            release: "0.1.0\u{1b}".to_owned(),
            members: vec![member(1, "a"), member(2, "b")],
            last: Position {
                term: Term(3),
                leader: NodeId(2),
                index: Index(57),
            },
            revision: Revision(21),
            log_time: LogTime(1_795_244_622_123),
            feature_level: 1,
            digest: 0xd,
            content_digest: 0xe,
            counts: Counts {
                databases: 1,
                collections: 2,
                partitions: 3,
                aliases: 4,
                sessions: 5,
                clients: 6,
                answers: 7,
                rows: 8,
                row_bytes: 9_000,
                history_changes: 10,
                history_bytes: 11,
            },
            bytes: 12_345_678,
            crc: 0xf,
        }
    }

    #[test]
    fn a_backup_as_text() {
        let want = "\
file            x\\u{1b}.snap, 12.3 MB
taken           2026-11-21 07:04:42Z
last write      2026-11-21 07:03:42Z
etcd            12 keys, 13 leases, at revision 27
catalog         1 databases, 2 collections, 3 partitions, 4 aliases, at catalog revision 21
pools           14 pools, 15 items
checksums       valid (format 1, crc32 0000000f)
cluster         0000000000000000000000000000000c of a, b
release         0.1.0\\u{1b}
log             up to index 57 of term 3
feature level   1
state digest    0000000000000000000000000000000d
content digest  0000000000000000000000000000000e
workers         5 sessions, 6 registered clients
rows            8 (9.0 kB), 10 changes in history
";
        let view = BackupView::new(Path::new("x\u{1b}.snap"), &contents(), OVERVIEW);
        assert_eq!(view.show(), want);
    }

    #[test]
    fn the_json_is_stable() {
        let want = concat!(
            r#"{"file":"x.snap","format":1,"bytes":12345678,"crc32":"0000000f","#,
            r#""cluster_id":"0000000000000000000000000000000c","release":"0.1.0\u001b","#,
            r#""members":[{"node_id":1,"name":"a","client_address":"a:2379"},"#,
            r#"{"node_id":2,"name":"b","client_address":"b:2379"}],"term":3,"index":57,"revision":21,"#,
            r#""log_time_unix_ms":1795244622123,"feature_level":1,"#,
            r#""state_digest":"0000000000000000000000000000000d","#,
            r#""content_digest":"0000000000000000000000000000000e","databases":1,"collections":2,"partitions":3,"#,
            r#""aliases":4,"sessions":5,"clients":6,"rows":8,"row_bytes":9000,"history_changes":10,"#,
            r#""taken_unix_ms":1795244682123,"etcd_revision":27,"keys":12,"leases":13,"pools":14,"pool_items":15}"#,
            "\n"
        );
        let view = BackupView::new(Path::new("x.snap"), &contents(), OVERVIEW);
        assert_eq!(json_line(&view).unwrap(), want);
    }
}
