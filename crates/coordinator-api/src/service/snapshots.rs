//! The `Snapshots` service: streams a backup of the leader's state.
//!
//! A backup includes every write acknowledged before the call. Chunks are encoded from an immutable view of
//! the state (`StateImage`) as HTTP/2 flow control allows, so a slow reader blocks nothing else. At most
//! [`BACKUPS_MAX`] run at once. A stream that ends early always ends with an error.

use std::sync::Arc;

use futures_util::{FutureExt, stream};
use quorate_api::v1;
use quorate_api::v1::save_snapshot_response::Part;
use quorate_host::BoxFuture;
use quorate_replica::{Backup, Unavailable};
use tokio::sync::{OwnedSemaphorePermit, Semaphore};
use tokio_util::sync::CancellationToken;
use tonic::metadata::MetadataMap;
use tonic::{Request, Response, Status};

use super::handler::{ResponseStream, RpcResult};
use crate::context::ServiceContext;
use crate::limits::BACKUPS_MAX;
use crate::{deadline, status};

pub(super) struct Snapshots {
    context: ServiceContext,
    permits: Arc<Semaphore>,
}

impl Snapshots {
    pub(super) fn new(context: ServiceContext) -> Self {
        Self {
            context,
            permits: Arc::new(Semaphore::new(BACKUPS_MAX)),
        }
    }

    async fn begin(
        &self,
        metadata: &MetadataMap,
        deadline: tokio::time::Instant,
    ) -> Result<BackupStream, Unavailable> {
        let overloaded = |_| Unavailable::Overloaded { what: "backups" };
        let permit = Arc::clone(&self.permits)
            .try_acquire_owned()
            .map_err(overloaded)?;
        let backup = self.context.replica().backup(deadline).await?;
        Ok(BackupStream {
            summary: Some(summary(&backup)),
            backup,
            stopping: self.context.shutdown_token().clone(),
            revoked: self.context.revocation_of_root(metadata),
            finished: false,
            _permit: permit,
        })
    }
}

#[tonic::async_trait]
impl v1::snapshots_server::Snapshots for Snapshots {
    type SaveStream = ResponseStream<v1::SaveSnapshotResponse>;

    async fn save(&self, request: Request<v1::SaveSnapshotRequest>) -> RpcResult<Self::SaveStream> {
        let deadline = deadline::for_call(request.metadata());
        self.context.require_root(request.metadata(), deadline).await?;
        self.context.check_leader()?;
        let backup_stream = self.begin(request.metadata(), deadline).await;
        let backup_stream = backup_stream.map_err(status::unavailable)?;
        // Authentication may have been enabled since the first check, and the backup would then contain the
        // secret that signs login tokens.
        self.context.require_root(request.metadata(), deadline).await?;
        let messages = stream::unfold(backup_stream, |mut backup_stream| async move {
            let message = backup_stream.next().await?;
            Some((message, backup_stream))
        });
        Ok(Response::new(Box::pin(messages)))
    }
}

fn summary(backup: &Backup) -> v1::SnapshotSummary {
    let image = &backup.image;
    v1::SnapshotSummary {
        cluster_id: backup.cluster.to_bytes().to_vec(),
        index: image.applied_index().map_or(0, |index| index.0),
        revision: image.revision().0,
        state_digest: image.digest().to_be_bytes().to_vec(),
        row_bytes: image.counts().row_bytes,
    }
}

struct BackupStream {
    /// `None` once it has been sent.
    summary: Option<v1::SnapshotSummary>,
    backup: Backup,
    stopping: CancellationToken,
    revoked: BoxFuture<'static, ()>,
    finished: bool,
    _permit: OwnedSemaphorePermit,
}

impl BackupStream {
    async fn next(&mut self) -> Option<Result<v1::SaveSnapshotResponse, Status>> {
        if self.finished {
            return None;
        }
        if self.stopping.is_cancelled() {
            self.finished = true;
            return Some(Err(status::unavailable(Unavailable::Stopped)));
        }
        if (&mut self.revoked).now_or_never().is_some() {
            self.finished = true;
            return Some(Err(status::revoked()));
        }
        let part = match self.summary.take() {
            Some(summary) => Part::Summary(summary),
            None => {
                // Encoding a chunk is slow, so let other tasks run between chunks.
                tokio::task::yield_now().await;
                Part::Chunk(self.backup.next()?.into())
            }
        };
        Some(Ok(v1::SaveSnapshotResponse { part: Some(part) }))
    }
}
