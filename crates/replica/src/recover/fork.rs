//! Turns copies of a cluster's data directories into a separate cluster.
//!
//! Copies that were taken at different times cannot run Raft together: each may have forgotten votes and
//! entries that the others count on. So one of them, the source, is recovered into a new cluster, to which
//! each other replica is added as a member that becomes a voter when it joins. The other replicas move their
//! old data away, and join when they start.

use std::path::PathBuf;

use quorate_kv::NewMember;
use quorate_machine::Command;
use quorate_state::feature::FEATURE_LEVEL_MAX;
use quorate_store::Store;
use quorate_types::limits::CLUSTER_SIZES;
use quorate_types::{ClusterId, Member, MemberName};

use super::{RecoverError, Recovery, applied_membership};
use crate::base::config::{ConfigError, MemberConfig};

/// The result of a fork on one data directory.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct Forked {
    /// The id of the new cluster, if this directory is its source. Otherwise the directory is empty now.
    pub cluster: Option<ClusterId>,
    /// Where the previous contents of the directory are kept.
    pub kept: Option<PathBuf>,
}

/// Why a fork failed. The directory is unchanged unless the error says otherwise.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum ForkError {
    /// The list of replicas cannot form a cluster.
    #[error(transparent)]
    List(#[from] ConfigError),
    /// The source is not in the list of replicas, or was not a member of the copied cluster.
    #[error("the source {0} must be both in the list of replicas and a member of the copied cluster")]
    UnknownSource(MemberName),
    /// A member is listed at the address that it has in the old cluster.
    #[error(
        "{address} is the address of {member} in this directory's cluster, so the directory is an original or has been \
         forked already; a fork needs other addresses for all replicas"
    )]
    AddressInUse {
        /// The listed address.
        address: String,
        /// The member that has it.
        member: MemberName,
    },
    /// The directory could not be rewritten.
    #[error(transparent)]
    Recover(#[from] RecoverError),
}

impl Recovery {
    /// Prepares this copy for the new cluster of the `listed` replicas, which gets the data of the copy named
    /// `source`. Call it on every copy with the same arguments. It uses no network, and some steps block the
    /// calling thread. Fails with [`ForkError`] if the arguments do not fit the directory, or the directory
    /// cannot be written.
    pub async fn fork(self, listed: &[MemberConfig], source: &MemberName) -> Result<Forked, ForkError> {
        // A cluster with an even number of voters may keep it.
        let contents = self.directory.contents();
        let membership = applied_membership(&contents.memberships, contents.snapshot.as_ref());
        let voters = membership.and_then(|membership| Some(membership.configs.last()?.len()));
        if !CLUSTER_SIZES.contains(&listed.len()) && voters != Some(listed.len()) {
            return Err(ConfigError::GroupSize(listed.len()).into());
        }
        let own = check_arguments(&self.identity.name, listed, source, &self.members)?;
        if own.name != *source {
            return Ok(self.move_data_away().await?);
        }
        // Adding members that have not started needs a recent feature level (cluster version). Raising the
        // level is safe, because this replica is the only member.
        let mut commands = vec![Command::RaiseFeatureLevel {
            level: FEATURE_LEVEL_MAX,
        }];
        let others = listed.iter().filter(|other| other.name != *source);
        commands.extend(others.map(|other| {
            Command::from(NewMember {
                name: other.name.to_string(),
                peer_address: other.peer_address.clone(),
                promote: true,
            })
        }));
        let recovered = self.run_with(Some(own), &commands).await?;
        Ok(Forked {
            cluster: Some(recovered.cluster),
            kept: recovered.kept,
        })
    }

    async fn move_data_away(self) -> Result<Forked, RecoverError> {
        let empty = self.directory.stage_empty()?;
        // `empty` is a staged replacement. Open it once to create all of its files, so that no old file
        // remains when `finish` swaps it in. `RecoverError::Place` means that the swap failed.
        empty.open().await?.close().await;
        let kept = empty.finish().map_err(RecoverError::Place)?;
        Ok(Forked { cluster: None, kept })
    }
}

/// Checks the arguments against the copied cluster's `members`, and returns the list's entry for `name`.
fn check_arguments<'a>(
    name: &MemberName,
    listed: &'a [MemberConfig],
    source: &MemberName,
    members: &[Member],
) -> Result<&'a MemberConfig, ForkError> {
    for (index, entry) in listed.iter().enumerate() {
        if listed[..index].iter().any(|earlier| earlier.name == entry.name) {
            return Err(ConfigError::NameTwice(entry.name.clone()).into());
        }
        // Another member's address is allowed, because hosts can swap theirs.
        let has_address = |member: &&Member| {
            member.name == entry.name && member.peer_address.eq_ignore_ascii_case(&entry.peer_address)
        };
        if let Some(member) = members.iter().find(has_address) {
            return Err(ForkError::AddressInUse {
                address: entry.peer_address.clone(),
                member: member.name.clone(),
            });
        }
    }
    let was_member = source == name || members.iter().any(|member| member.name == *source);
    if !was_member || listed.iter().all(|entry| entry.name != *source) {
        return Err(ForkError::UnknownSource(source.clone()));
    }
    let own = listed.iter().find(|entry| entry.name == *name);
    own.ok_or_else(|| ConfigError::NotListed(name.clone()).into())
}
