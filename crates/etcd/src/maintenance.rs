//! The `Maintenance` service: status, alarms, hashes, snapshots and leadership transfer.
//!
//! Key hashes and snapshots are computed in short steps or on another thread. Only a few run at once,
//! and more are rejected with "too many requests". At any replica, a snapshot includes every write that was
//! acknowledged before the request. If the replica stops, the snapshot ends with its connection, and etcdctl
//! discards the partial file.

use std::pin::Pin;
use std::sync::Arc;

use futures_util::{Stream, StreamExt, stream};
use quorate_api::etcdserverpb::alarm_request::AlarmAction;
use quorate_api::etcdserverpb::maintenance_server;
use quorate_api::etcdserverpb::{
    AlarmRequest, AlarmResponse, AlarmType, DefragmentRequest, DefragmentResponse, DowngradeRequest,
    DowngradeResponse, HashKvRequest, HashKvResponse, HashRequest, HashResponse, MoveLeaderRequest,
    MoveLeaderResponse, SnapshotRequest, SnapshotResponse, StatusRequest, StatusResponse,
};
use quorate_kv::{KvAlarm, KvAuthError, KvCommand, KvHash, KvReply, KvRequirement};
use quorate_machine::{Command, Reply, StateImage};
use quorate_replica::Unavailable;
use quorate_types::NodeId;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};
use tokio::task::yield_now;
use tokio::time::Instant;
use tonic::metadata::MetadataMap;
use tonic::{Request, Response, Status};

use crate::admin_api::AdminApi;
use crate::auth::{AuthGuard, Credentials};
use crate::convert::{alarm, maintenance as convert, to_i64, to_u64};
use crate::deadline;
use crate::error::{self, RpcResult};
use crate::limits::{HASHES_MAX, SNAPSHOTS_MAX};
use crate::rejection::{AdminError, Denied};
use crate::replica_api;
use crate::rescue;
use crate::snapshot_file::SnapshotFile;
use crate::version::EtcdVersion;

pub(crate) struct Maintenance<R> {
    replica: R,
    guard: AuthGuard,
    hash_permits: Arc<Semaphore>,
    snapshot_permits: Arc<Semaphore>,
    etcd_snapshots: bool,
    version: EtcdVersion,
}

impl<R: AdminApi> Maintenance<R> {
    pub(crate) fn new(replica: R, guard: AuthGuard) -> Self {
        Self {
            replica,
            guard,
            hash_permits: Arc::new(Semaphore::new(HASHES_MAX)),
            snapshot_permits: Arc::new(Semaphore::new(SNAPSHOTS_MAX)),
            etcd_snapshots: false,
            version: EtcdVersion::default(),
        }
    }

    pub(crate) fn with_etcd_snapshots(mut self, enabled: bool) -> Self {
        self.etcd_snapshots = enabled;
        self
    }

    pub(crate) fn with_version(mut self, version: EtcdVersion) -> Self {
        self.version = version;
        self
    }

    /// Checks the caller's permission after a linearizable read. `require_local` skips that read.
    async fn require(&self, metadata: &MetadataMap, need: KvRequirement<'_>) -> Result<(), Denied> {
        let (deadline, credentials) = (deadline::of(metadata), Credentials::of(metadata));
        self.guard
            .require(&self.replica, &credentials, &need, deadline)
            .await
    }

    async fn require_local(&self, metadata: &MetadataMap, need: KvRequirement<'_>) -> Result<(), Denied> {
        let (deadline, credentials) = (deadline::of(metadata), Credentials::of(metadata));
        self.guard
            .require_local(&self.replica, &credentials, &need, deadline)
            .await
    }

    /// Returns a view of this replica's state, if the caller is root. Without authentication this needs no
    /// leader, so that an operator can compare replicas after a loss of quorum.
    async fn image_for_root(&self, metadata: &MetadataMap) -> Result<StateImage, Status> {
        let (deadline, credentials) = (deadline::of(metadata), Credentials::of(metadata));
        // Get the state that a serializable read would use, and check the permission against it.
        let recent = self.guard.recent_state(&self.replica, deadline).await;
        let image = recent.map_err(error::unavailable)?.image;
        let admitted = self
            .guard
            .check_or_recheck(&self.replica, image, &credentials, &KvRequirement::Root, deadline)
            .await;
        admitted.map(|(image, _)| image).map_err(error::denied_as_unknown)
    }

    fn active_alarms(&self, image: &StateImage) -> Vec<KvAlarm> {
        alarm::active_alarms(image, self.replica.header_fields().node, &self.replica.space())
    }

    /// Raises or clears an alarm. Returns the alarm, unless there was nothing to clear.
    async fn set_alarm(
        &self,
        alarm: KvAlarm,
        active: bool,
        deadline: Instant,
    ) -> Result<Option<KvAlarm>, Status> {
        // Clearing an alarm that is not raised proposes nothing, so that `etcdctl alarm disarm` also works
        // while some member runs a version without the alarm command.
        if !active && !self.replica.local_image()?.kv_alarms().contains(&alarm) {
            return Ok(None);
        }
        let command = Command::Kv(KvCommand::SetAlarm { alarm, active });
        let reply = replica_api::propose(&self.replica, command, deadline).await?;
        let (kind, member) = (alarm.kind, alarm.member);
        tracing::warn!(%kind, member, "a client {} an alarm", if active { "raised" } else { "cleared" });
        Ok((active || reply == Reply::Kv(KvReply::AlarmSet { was_active: true })).then_some(alarm))
    }
}

#[tonic::async_trait]
impl<R: AdminApi> maintenance_server::Maintenance for Maintenance<R> {
    async fn alarm(&self, request: Request<AlarmRequest>) -> RpcResult<AlarmResponse> {
        let need = match request.get_ref().action() {
            AlarmAction::Get => KvRequirement::Authenticated,
            AlarmAction::Activate | AlarmAction::Deactivate => KvRequirement::Root,
        };
        let required = self.require(request.metadata(), need).await;
        required.map_err(error::denied)?;
        // `require` did a linearizable read, so a replica without a leader has failed by now.
        let (deadline, request) = (deadline::of(request.metadata()), request.into_inner());
        let has_type = request.alarm != i32::from(AlarmType::None);
        let alarms = match (
            AlarmAction::try_from(request.action),
            alarm::from_request(&request),
        ) {
            (Err(_), _) => return Err(error::admin(AdminError::UnknownMethod)),
            (Ok(AlarmAction::Get), requested) => {
                let mut alarms = self.active_alarms(&self.replica.local_image()?);
                alarms.retain(|alarm| {
                    !has_type || requested.is_some_and(|requested| requested.kind == alarm.kind)
                });
                alarms
            }
            (Ok(AlarmAction::Activate), None) if has_type => {
                return Err(error::admin(AdminError::UnknownAlarm));
            }
            (Ok(_), None) => Vec::new(),
            (Ok(action), Some(alarm)) => Vec::from_iter(
                self.set_alarm(alarm, action == AlarmAction::Activate, deadline)
                    .await?,
            ),
        };
        let alarms = alarms.into_iter().map(alarm::to_proto).collect();
        let header = Some(self.replica.header(self.replica.local_image()?.kv_revision()));
        Ok(Response::new(AlarmResponse { header, alarms }))
    }

    async fn status(&self, request: Request<StatusRequest>) -> RpcResult<StatusResponse> {
        let required = self
            .require_local(request.metadata(), KvRequirement::Authenticated)
            .await;
        required.map_err(error::denied)?;
        let image = self.replica.local_image()?;
        let header = self.replica.header(image.kv_revision());
        let alarms = self.active_alarms(&image);
        let space = self.replica.space();
        let status = convert::status(header, self.version, &space, &alarms, self.replica.raft_status());
        Ok(Response::new(status))
    }

    async fn defragment(&self, request: Request<DefragmentRequest>) -> RpcResult<DefragmentResponse> {
        self.image_for_root(request.metadata()).await?;
        self.replica.defragment().await.map_err(error::unavailable)?;
        Ok(Response::new(DefragmentResponse { header: None }))
    }

    async fn hash(&self, request: Request<HashRequest>) -> RpcResult<HashResponse> {
        let image = self.image_for_root(request.metadata()).await?;
        let [.., a, b, c, d] = image.content_digest().to_be_bytes();
        Ok(Response::new(HashResponse {
            header: Some(self.replica.header(image.kv_revision())),
            hash: u32::from_be_bytes([a, b, c, d]),
        }))
    }

    async fn hash_kv(&self, request: Request<HashKvRequest>) -> RpcResult<HashKvResponse> {
        let image = self.image_for_root(request.metadata()).await?;
        let hash = image.kv_hash(to_u64(request.get_ref().revision));
        let hash = hash.map_err(error::rejected)?;
        let _permit = self
            .hash_permits
            .try_acquire()
            .map_err(|_| error::too_many_requests())?;
        let (compacted, revision) = (hash.compacted(), hash.revision());
        Ok(Response::new(HashKvResponse {
            hash: compute_hash(hash).await,
            header: Some(self.replica.header(image.kv_revision())),
            // etcd reports -1 before the first compaction.
            compact_revision: if compacted.0 == 0 { -1 } else { to_i64(compacted.0) },
            hash_revision: to_i64(revision.0),
        }))
    }

    type SnapshotStream = Pin<Box<dyn Stream<Item = Result<SnapshotResponse, Status>> + Send>>;

    async fn snapshot(&self, request: Request<SnapshotRequest>) -> RpcResult<Self::SnapshotStream> {
        let deadline = deadline::of(request.metadata());
        let required = match rescue::is_marked(request.extensions()) {
            true => self.require_local(request.metadata(), KvRequirement::Root).await,
            false => self.require(request.metadata(), KvRequirement::Root).await,
        };
        required.map_err(snapshot_error)?;
        let permit = Arc::clone(&self.snapshot_permits).try_acquire_owned();
        let permit = Arc::new(permit.map_err(|_| error::too_many_requests())?);
        let file = self
            .replica
            .snapshot(self.etcd_snapshots, Arc::clone(&permit), deadline)
            .await;
        let file = file.map_err(Denied::Unavailable).map_err(snapshot_error)?;
        // Authentication may have been enabled since the first check, and the file would then contain the
        // key that signs auth tokens.
        let required = self.require_local(request.metadata(), KvRequirement::Root).await;
        required.map_err(snapshot_error)?;
        let chunks = stream::unfold(
            SnapshotTransfer {
                file,
                _permit: permit,
            },
            |mut transfer| async move {
                let chunk = transfer.next().await?;
                Some((chunk, transfer))
            },
        );
        let (replica, guard) = (self.replica.clone(), self.guard.clone());
        let credentials = Credentials::of(request.metadata());
        // An error ends the response.
        let unless_revoked = move |chunk| match replica.read_stale() {
            Ok(image) if !guard.remaining_rights(&image, &credentials)(&KvRequirement::Root) => Err(
                snapshot_error(Denied::NotPermitted(KvAuthError::PermissionDenied)),
            ),
            _ => chunk,
        };
        Ok(Response::new(Box::pin(chunks.map(unless_revoked))))
    }

    async fn move_leader(&self, request: Request<MoveLeaderRequest>) -> RpcResult<MoveLeaderResponse> {
        let required = self.require(request.metadata(), KvRequirement::Root).await;
        required.map_err(error::denied)?;
        let (deadline, to) = (
            deadline::of(request.metadata()),
            NodeId(request.get_ref().target_id),
        );
        if !self.replica.raft_status().is_leader {
            return Err(error::admin(AdminError::NotLeader));
        }
        let new_leader = self
            .replica
            .transfer_leadership(to, deadline)
            .await
            .map_err(error::leader_transfer)?;
        // If the target does not take over promptly, leadership goes to another voter, which is better than
        // having no leader.
        if new_leader != Some(to) {
            return Err(error::admin(AdminError::TransferTooLong));
        }
        Ok(Response::new(MoveLeaderResponse { header: None }))
    }

    async fn downgrade(&self, request: Request<DowngradeRequest>) -> RpcResult<DowngradeResponse> {
        let required = self.require(request.metadata(), KvRequirement::Root).await;
        required.map_err(error::denied)?;
        let rejection = convert::downgrade_error(request.get_ref()).map_err(error::invalid)?;
        Err(error::admin(rejection))
    }
}

fn snapshot_error(why: Denied) -> Status {
    match why {
        Denied::Unavailable(Unavailable::NotLeader { leader: None, .. }) => {
            error::admin(AdminError::SnapshotNeedsLeader)
        }
        other => error::denied_as_unknown(other),
    }
}

async fn compute_hash(mut hash: KvHash) -> u32 {
    loop {
        if let Some(result) = hash.step() {
            return result;
        }
        yield_now().await;
    }
}

struct SnapshotTransfer {
    file: SnapshotFile,
    _permit: Arc<OwnedSemaphorePermit>,
}

impl SnapshotTransfer {
    async fn next(&mut self) -> Option<Result<SnapshotResponse, Status>> {
        yield_now().await;
        let Some(blob) = self.file.chunks.next().await else {
            let missing = std::mem::take(&mut self.file.bytes);
            return (missing > 0).then(|| {
                Err(Status::internal(
                    "the snapshot ended early; see the replica's log",
                ))
            });
        };
        let sent = u64::try_from(blob.len()).unwrap_or(u64::MAX);
        self.file.bytes = self.file.bytes.saturating_sub(sent);
        Some(Ok(SnapshotResponse {
            remaining_bytes: self.file.bytes,
            blob,
            ..SnapshotResponse::default()
        }))
    }
}

#[cfg(test)]
#[path = "maintenance_tests.rs"]
mod tests;
