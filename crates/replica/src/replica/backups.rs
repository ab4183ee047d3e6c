//! The methods of [`Replica`] that take a backup.

use tokio::time::Instant;

use super::handle::Replica;
use crate::backup::Backup;
use crate::base::unavailable::Unavailable;

impl Replica {
    /// Takes a backup on the leader. It includes every write acknowledged before this call.
    pub async fn backup(&self, deadline: Instant) -> Result<Backup, Unavailable> {
        self.take_backup(false, deadline).await
    }

    /// Like [`Replica::backup`], but on any replica: a follower first gets a read index from the leader.
    /// A replica that has lost its data directory returns the state in its memory, which may be the last copy.
    pub async fn backup_anywhere(&self, deadline: Instant) -> Result<Backup, Unavailable> {
        self.take_backup(true, deadline).await
    }

    /// Whether the data directory was emptied, moved or replaced under this replica.
    #[doc(hidden)]
    #[must_use]
    pub fn has_lost_directory(&self) -> bool {
        self.inner()
            .store
            .scrub()
            .is_some_and(|scrub| scrub.is_displaced())
    }

    async fn take_backup(&self, allow_follower: bool, deadline: Instant) -> Result<Backup, Unavailable> {
        let inner = self.inner();
        loop {
            let image = match allow_follower {
                true if self.has_lost_directory() => self.stale_image()?,
                true => self.read_anywhere(deadline).await?,
                false => self.read(deadline).await?,
            };
            let components = inner.bootstrap.components().ok_or(Unavailable::Stopped)?;
            let backup = Backup::from_image(
                image,
                components.identity.cluster,
                &inner.config.version,
                components.proposer.clock.wall_ms(),
                &*inner.store,
            );
            // `None` means that a snapshot has purged the log entry of this state view, so read a newer one.
            if let Some(backup) = backup.await? {
                return Ok(backup);
            }
            if Instant::now() >= deadline {
                return Err(Unavailable::TimedOut);
            }
        }
    }
}
