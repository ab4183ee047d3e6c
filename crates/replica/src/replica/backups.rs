//! The methods of [`Replica`] that take a backup.

use futures_util::future::join_all;
use quorate_host::BoxFuture;
use tokio::time::Instant;

use super::handle::Replica;
use crate::backup::Backup;
use crate::base::unavailable::Unavailable;
use crate::consensus::transport::identify::identify_peer;

impl Replica {
    /// Takes a backup on the leader. It includes every write acknowledged before this call.
    pub async fn backup(&self, deadline: Instant) -> Result<Backup, Unavailable> {
        self.take_backup(false, deadline).await
    }

    /// Like [`Replica::backup`], but on any replica: a follower first gets a read index from the leader.
    /// A replica that has lost its data directory and finds no intact leader returns the state in its memory.
    pub async fn backup_anywhere(&self, deadline: Instant) -> Result<Backup, Unavailable> {
        self.take_backup(true, deadline).await
    }

    /// Whether the data directory was emptied, moved or replaced under this replica.
    pub(super) fn has_lost_directory(&self) -> bool {
        self.inner()
            .store
            .scrub()
            .is_some_and(|scrub| scrub.is_displaced())
    }

    /// Whether this replica's memory may hold the last copy of the data: it has lost its directory, and no intact
    /// leader responds. Beside such a leader, its data and its passwords may be outdated.
    pub fn needs_rescue(&self) -> BoxFuture<'_, bool> {
        Box::pin(async move {
            let Some((cluster, _)) = self.identity().filter(|_| self.has_lost_directory()) else {
                return false;
            };
            let (members, network) = (self.members().borrow().clone(), &self.inner().locator.network);
            let requests = members
                .iter()
                .map(|member| identify_peer(&member.name, &member.peer_address, network));
            let mut peers = join_all(requests).await.into_iter().flatten();
            !peers.any(|peer| peer.cluster == Some(cluster) && peer.is_intact_leader)
        })
    }

    async fn take_backup(&self, allow_follower: bool, deadline: Instant) -> Result<Backup, Unavailable> {
        let inner = self.inner();
        let image = match allow_follower {
            true if self.needs_rescue().await => self.stale_image()?,
            true => self.read_anywhere(deadline).await?,
            false => self.read(deadline).await?,
        };
        let components = inner.bootstrap.components().ok_or(Unavailable::Stopped)?;
        let last = components
            .applied_state
            .position_of(&image)
            .ok_or(Unavailable::Stopped)?;
        Ok(Backup::from_image(
            image,
            last,
            components.identity.cluster,
            &inner.config.version,
            components.proposer.clock.wall_ms(),
            &*inner.store,
        ))
    }
}
