//! Rejects a data directory with etcd's files: Quorate would start empty there, as if all data were lost.

use std::io;
use std::path::Path;

use quorate_replica::{MemberConfig, ReplicaConfig};
use quorate_store::{EtcdData, OpenError};
use quorate_types::text::shell_word;

use crate::listen::port;

/// Whether `directory` has Quorate's own files.
pub(crate) fn holds_replica(directory: &Path) -> bool {
    ["IDENTITY", "facts.sled"]
        .iter()
        .any(|name| directory.join(name).exists())
}

/// Fails if `directory` holds etcd's data that has not been imported.
pub(crate) fn reject_if_etcd_data_dir(directory: &Path, config: &ReplicaConfig) -> Result<(), OpenError> {
    if holds_replica(directory) {
        return reject_if_restored_beside(directory);
    }
    // A path that cannot be examined may hold data.
    let holds_data = |member: &Path| {
        let found = ["snap", "wal"].map(|name| member.join(name).try_exists());
        member.is_dir() && found.iter().any(|found| !matches!(found, Ok(false)))
    };
    let member = match directory.join("member") {
        member if holds_data(&member) => member,
        // The path names etcd's `member` directory itself.
        _ if directory.join("snap/db").exists() => directory.to_owned(),
        _ => return Ok(()),
    };
    let database = member.join("snap/db");
    let (list, is_alone) = list_flag(&database, config);
    let cluster_hint = match is_alone {
        true => "",
        false => {
            " on every member (with copies of one member's file, unless each directory comes straight from \
             etcdutl)"
        }
    };
    let (target, start) = match member == directory {
        true => ("NEW_DIR".to_owned(), "with NEW_DIR"),
        false => (shell_word(&directory.to_string_lossy()), "again"),
    };
    let advice = format!(
        "it holds etcd's data; stop etcd, import the data with `quorate snapshot restore {} --skip-hash-check \
         --data-dir {target} --name {} {list}`{cluster_hint}, and start {start}; etcd's files are kept. \
         The import raises the revision and compacts the history; if the file has etcd's last write, --keep-history \
         keeps both",
        shell_word(&database.to_string_lossy()),
        config.name,
    );
    Err(rejection(directory, advice))
}

/// Some runbooks restore by replacing only `member`, and a rollback runs etcd on it. The replica would then serve
/// the data from before.
fn reject_if_restored_beside(directory: &Path) -> Result<(), OpenError> {
    let member = directory.join("member");
    let data = EtcdData::inspect(directory);
    if !member.is_dir() || data == EtcdData::Superseded {
        return Ok(());
    }
    let finding = format!(
        "etcd's data in {} is not imported, and this replica has data of its own",
        member.display()
    );
    if data == EtcdData::Changed || quorate_import::came_from_quorate(&member.join("snap/db")) {
        let advice = "to import it, move everything else out of the data directory and start again; otherwise \
                      move it away";
        return Err(rejection(directory, format!("{finding}; {advice}")));
    }
    // Quorate 0.1.0 could store its files beside etcd's, and that must still work.
    tracing::warn!("{finding}; the replica uses its own, and moves etcd's aside");
    Ok(())
}

pub(crate) fn rejection(directory: &Path, advice: String) -> OpenError {
    OpenError::Io {
        doing: "opening",
        path: directory.to_owned(),
        cause: io::Error::new(io::ErrorKind::InvalidData, advice),
    }
}

/// The flag that lists the members of the restored cluster, and whether there is only one.
fn list_flag(database: &Path, config: &ReplicaConfig) -> (String, bool) {
    // etcd ignores its cluster flags once it has data, so they often omit the other members. If the database
    // is damaged, the restore reports that.
    let stored = quorate_import::voters(database).unwrap_or_default();
    if config.etcd_membership && stored.len() > 1 {
        let list = Vec::from_iter(stored.iter().map(|(name, url)| format!("{name}={url}")));
        return (
            format!("--initial-cluster {}", shell_word(&list.join(","))),
            false,
        );
    }
    let is_alone = config.listed.len() == 1;
    if !is_alone && (config.joins || config.etcd_membership) {
        // The list may lack members or their client addresses.
        return (
            "--replicas NAME=HOST:CLIENTS/PEERS/LIVENESS,...".to_owned(),
            false,
        );
    }
    let list = Vec::from_iter(config.listed.iter().map(replicas_flag_value));
    (format!("--replicas {}", shell_word(&list.join(","))), is_alone)
}

/// Formats the replica for `--replicas`. That form has only one host, so it uses the client host.
fn replicas_flag_value(member: &MemberConfig) -> String {
    let (peers, liveness) = (port(&member.peer_address), port(&member.liveness_address));
    format!("{}={}/{peers}/{liveness}", member.name, member.client_address)
}
