//! Rejects a data directory with etcd's files: Quorate would start empty there, as if all data were lost.

use std::io;
use std::path::Path;

use quorate_replica::{MemberConfig, ReplicaConfig};
use quorate_store::OpenError;

use crate::listen::port;

/// Fails if `directory` holds etcd's data and no data of a Quorate replica.
pub(crate) fn reject_if_etcd_data_dir(directory: &Path, config: &ReplicaConfig) -> Result<(), OpenError> {
    // These files are Quorate's. Quorate 0.1.0 could store them beside etcd's, and that must still work.
    if ["IDENTITY", "facts.sled"]
        .iter()
        .any(|name| directory.join(name).exists())
    {
        return Ok(());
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
    let (replicas, cluster_hint) = match &config.listed[..] {
        [only_member] => (replicas_flag_value(only_member), ""),
        _ => (
            "NAME=HOST:CLIENTS/PEERS/LIVENESS,...".to_owned(),
            " (use the same file and list for every member)",
        ),
    };
    let advice = format!(
        "it holds etcd's data; stop etcd, import the data with `quorate snapshot restore {} --skip-hash-check \
         --data-dir NEW_DIR --name {} --replicas {replicas}`{cluster_hint}, and start with NEW_DIR",
        shell_quote(&member.join("snap/db").to_string_lossy()),
        config.name,
    );
    Err(OpenError::Io {
        doing: "opening",
        path: directory.to_owned(),
        cause: io::Error::new(io::ErrorKind::InvalidData, advice),
    })
}

/// Formats the replica for `--replicas`. That form has only one host, so it uses the client host: a single
/// replica has no peers.
fn replicas_flag_value(member: &MemberConfig) -> String {
    let (peers, liveness) = (port(&member.peer_address), port(&member.liveness_address));
    shell_quote(&format!(
        "{}={}/{peers}/{liveness}",
        member.name, member.client_address
    ))
}

fn shell_quote(word: &str) -> String {
    if word.chars().all(|c| c.is_alphanumeric() || "/._-=:".contains(c)) {
        word.to_owned()
    } else {
        format!("'{}'", word.replace('\'', r"'\''"))
    }
}
