//! Restores a program's tables so that the clients of its feeds notice.

use std::ops::Bound::{Included, Unbounded};
use std::path::Path;

use quorate_machine::StateImage;
use quorate_replica::{BackupError, LoadedBackup, MemberConfig, Restored};
use quorate_types::MemberName;
use sha2::{Digest, Sha256};

use crate::health::reserved_keys::PROGRAM_PREFIXES;

/// More than the writes that a restore loses.
const BUMP_MIN: u64 = 1_000_000_000;
/// Two restores end up far apart, and thousands in a row stay below 2^53, which JSON holds exactly.
const BUMP_SPREAD: u64 = 1 << 40;

/// Creates the data directory of replica `name`, in a new cluster of `listed`, from the backup at `path`.
///
/// Run it once for each replica with the same file, list and token, then start all replicas with that list.
/// Parts of it block the calling thread. An error leaves the data directory unchanged.
///
/// If the backup has tables, this raises the revision and compacts the history, so that a watch from before the restore
/// fails. To restore one backup again, use another token. [`LoadedBackup::restore`] keeps the revision and the history.
pub async fn restore(
    path: &Path,
    data_dir: &Path,
    name: &MemberName,
    listed: &[MemberConfig],
    token: &str,
) -> Result<Restored, BackupError> {
    let mut backup = LoadedBackup::read(path)?;
    if let Some(amount) = default_bump(&backup, listed, token) {
        // Only a revision near the maximum cannot be raised, and that backup must still be restored.
        backup = backup.clone().with_bumped_revisions(amount).unwrap_or(backup);
    }
    Box::pin(backup.restore(data_dir, name, listed, token)).await
}

/// What a restore adds to the revision by default; `None` for a backup without tables.
///
/// The hosts are restored separately, so no clock can choose it. It depends on what the new cluster's id depends on.
#[must_use]
pub fn default_bump(backup: &LoadedBackup, listed: &[MemberConfig], token: &str) -> Option<u64> {
    if !has_tables(backup.image()) {
        return None;
    }
    let mut listed = Vec::from_iter(listed);
    listed.sort_by_key(|member| member.name.as_str());
    let members = listed.iter().flat_map(|member| {
        [
            member.name.as_str(),
            &member.client_address,
            &member.peer_address,
            &member.liveness_address,
        ]
    });
    let contents = backup.contents();
    let mut hash = Sha256::new()
        .chain_update(contents.cluster.to_bytes())
        .chain_update(contents.digest.to_be_bytes())
        .chain_update(contents.crc.to_be_bytes());
    for field in members.chain([token]) {
        hash = hash.chain_update(field).chain_update([0]);
    }
    let hash = hash.finalize();
    Some(BUMP_MIN + u64::from_be_bytes(std::array::from_fn(|at| hash[at])) % BUMP_SPREAD)
}

fn has_tables(image: &StateImage) -> bool {
    PROGRAM_PREFIXES.into_iter().any(|prefix| {
        let mut rows = image.kv_rows((Included(prefix.as_bytes()), Unbounded));
        rows.next()
            .is_some_and(|(key, _)| key.starts_with(prefix.as_bytes()))
    })
}
