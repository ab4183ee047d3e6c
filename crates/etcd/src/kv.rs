//! The `KV` service. The state machine's transactions define what each call does.
//!
//! A transaction that only reads is served like a range, without an entry in the log.

use quorate_api::etcdserverpb::kv_server;
use quorate_api::etcdserverpb::{
    CompactionRequest, CompactionResponse, DeleteRangeRequest, DeleteRangeResponse, PutRequest, PutResponse,
    RangeRequest, RangeResponse, RangeStreamResponse, TxnRequest, TxnResponse,
};
use quorate_host::request::{Fact, note};
use quorate_kv::{
    KvCommand, KvOp, KvRangeResult, KvReply, KvRequirement, KvResultKind, KvTxn, KvTxnReply, KvTxnResult,
};
use quorate_machine::{Command, Reply, StateImage};
use quorate_types::Revision;
use tokio::time::Instant;
use tonic::{Request, Response, Status};

use crate::auth::{AuthGuard, Credentials};
use crate::convert::header::HeaderFields;
use crate::convert::request::{self as convert, Limits};
use crate::convert::response;
use crate::deadline;
use crate::error::{self, RpcResult};
use crate::gate::CutOffGate;
use crate::large_response::{Budgeted, ChunkStream, ChunkedMessage, Responder, applied_without_response};
use crate::limits::SHORT_READ_KEYS;
use crate::listings::Listings;
use crate::rejection::BadRequest;
use crate::replica_api::{ReplicaApi, propose};
use crate::standby::{self, Contender};

pub(crate) struct Kv<R> {
    pub(crate) replica: R,
    pub(crate) guard: AuthGuard,
    pub(crate) limits: Limits,
    /// Builds responses within a memory budget. A `Budgeted` result holds a share of that budget.
    pub(crate) responder: Responder,
    pub(crate) listings: Listings,
}

/// A request's credentials and deadlines, and the gate that rejects it at a cut-off replica.
struct Call {
    credentials: Credentials,
    deadline: Instant,
    response_deadline: Instant,
    gate: CutOffGate,
    contender: Contender,
}

impl Call {
    fn of<T>(request: &Request<T>) -> Self {
        Self {
            credentials: Credentials::of(request.metadata()),
            deadline: deadline::of(request.metadata()),
            response_deadline: deadline::for_response(request.metadata()),
            gate: CutOffGate::of(request),
            contender: Contender::of(request),
        }
    }
}

impl<R: ReplicaApi> Kv<R> {
    /// Creates the service with etcd's default limits, for callers within the process.
    pub(crate) fn new(replica: R, guard: AuthGuard) -> Self {
        Self {
            replica,
            guard,
            limits: Limits::DEFAULT,
            responder: Responder::unchunked(),
            listings: Listings::default(),
        }
    }

    /// A read-only view of the state: a recent local one if `is_serializable`, else one after ReadIndex.
    async fn image(&self, is_serializable: bool, deadline: Instant) -> Result<StateImage, Status> {
        let image = if is_serializable {
            let recent = self.guard.recent_state(&self.replica, deadline).await;
            recent.map(|recent| recent.image)
        } else {
            self.replica.read(deadline).await
        };
        image.map_err(error::unavailable)
    }

    /// Like [`Self::image`], and checks that the caller may read the state.
    async fn permitted_image(
        &self,
        call: &Call,
        is_serializable: bool,
        need: &KvRequirement<'_>,
    ) -> Result<StateImage, Status> {
        let image = self.image(is_serializable, call.deadline);
        // A serializable read must work without a leader, so it bypasses the gate. A replica that is behind
        // cannot serve it, so there the client must not wait for a replica that has stalled.
        let image = if is_serializable && !self.replica.is_behind() {
            image.await?
        } else {
            call.gate.run_unless_cut_off(image).await?
        };
        self.guard
            .check_read(&self.replica, image, &call.credentials, need, call.deadline)
            .await
    }

    /// Reads a range. Returns the current revision and the key-value pairs.
    async fn read_range(
        &self,
        call: &Call,
        request: RangeRequest,
    ) -> Result<(Revision, Budgeted<KvRangeResult>), Status> {
        let is_serializable = request.serializable;
        let range = convert::range(request).map_err(error::invalid)?;
        let need = KvRequirement::Read {
            key: &range.key,
            range_end: &range.range_end,
        };
        let image = self.permitted_image(call, is_serializable, &need).await?;
        let revision = image.kv_revision();
        if image.kv_range_is_short(&range, SHORT_READ_KEYS) {
            let result = image.kv_range(&range).map_err(error::rejected)?;
            call.contender.on_read(&self.replica, &range, &result);
            return Ok((revision, Budgeted::small(result)));
        }
        let page = self.listings.next_page(&image, &range);
        let scanned = page.as_ref().map_or(&range, |page| &page.range);
        let read = |image: &StateImage| {
            let mut result = image.kv_range(scanned).map_err(error::rejected)?;
            result.count = page.as_ref().map_or(result.count, |page| page.count);
            self.listings.remember(image, &range, &result);
            Ok(result)
        };
        if page.is_some() && image.kv_range_is_short(scanned, SHORT_READ_KEYS) {
            return Ok((revision, Budgeted::small(read(&image)?)));
        }
        let cost = |image: &StateImage| image.kv_range_cost(scanned);
        let budgeted = self
            .responder
            .build(image, call.response_deadline, cost, read)
            .await?;
        Ok((revision, budgeted))
    }

    async fn read_txn(
        &self,
        call: &Call,
        is_serializable: bool,
        txn: &KvTxn,
    ) -> Result<Budgeted<KvTxnReply>, Status> {
        let image = self
            .permitted_image(call, is_serializable, &KvRequirement::Txn(txn))
            .await?;
        let read = |image: &StateImage| image.kv_read_txn(txn).map_err(error::rejected);
        if image.kv_txn_is_short(txn, SHORT_READ_KEYS) {
            return Ok(Budgeted::small(read(&image)?));
        }
        let cost = |image: &StateImage| image.kv_txn_cost(txn);
        self.responder
            .build(image, call.response_deadline, cost, read)
            .await
    }

    /// Proposes a transaction. `whole` builds a small response in one piece, and `encoded` builds a large
    /// response that is sent in chunks.
    async fn write<M: Default>(
        &self,
        call: &Call,
        command: Command,
        whole: fn(&HeaderFields, KvTxnReply) -> Option<M>,
        encoded: fn(&HeaderFields, KvTxnReply) -> Option<ChunkedMessage>,
    ) -> RpcResult<M> {
        let (txn, claimed_key) = match &command {
            Command::Kv(KvCommand::Txn(txn)) => {
                note_range_deletes(txn);
                (txn.returns_rows().then(|| txn.clone()), standby::claimed_key(txn))
            }
            _ => (None, None),
        };
        let result = self
            .guard
            .propose(&self.replica, &call.credentials, command, call.deadline);
        let Reply::Kv(KvReply::Txn(reply)) = result.await? else {
            return Err(error::unexpected_reply());
        };
        if let deleted @ 1.. = deleted_keys(&reply.result) {
            note(Fact::Deleted(deleted));
        }
        if let Some(key) = claimed_key.filter(|_| !reply.result.succeeded) {
            call.contender.on_failed_claim(&self.replica, &key);
        }
        let (fields, revision) = (self.replica.header_fields(), reply.revision);
        let without_response = |cause| applied_without_response(revision, &cause);
        let budgeted = match txn {
            Some(txn) if reply.rows_omitted => {
                self.add_rows(call, txn, reply).await.map_err(without_response)?
            }
            _ => Budgeted::small(reply),
        };
        let (whole, encoded) = (|reply| whole(&fields, reply), |reply| encoded(&fields, reply));
        let response = self
            .responder
            .respond(budgeted, call.response_deadline, whole, encoded);
        response.await.map_err(without_response)
    }

    /// Reads the rows (key-value pairs) that the state machine left out of a large result.
    async fn add_rows(
        &self,
        call: &Call,
        txn: KvTxn,
        reply: KvTxnReply,
    ) -> Result<Budgeted<KvTxnReply>, Status> {
        let image = self.replica.local_image()?;
        let (revision, command) = (reply.revision, Command::from(txn.clone()));
        let cost = |image: &StateImage| image.kv_applied_txn_cost(&txn, revision);
        let complete =
            |image: &StateImage| match image.fill_rows(&command, Ok(Reply::Kv(KvReply::Txn(reply)))) {
                Some(Ok(Reply::Kv(KvReply::Txn(reply)))) => Ok(reply),
                _ => Err(error::invalid(BadRequest::Compacted)),
            };
        self.responder
            .build(image, call.response_deadline, cost, complete)
            .await
    }
}

fn note_range_deletes(txn: &KvTxn) {
    for op in txn.success.iter().chain(&txn.failure) {
        match op {
            KvOp::Delete(delete) if !delete.range_end.is_empty() => note(Fact::DeletesFrom(&delete.key)),
            KvOp::Txn(nested) => note_range_deletes(nested),
            _ => {}
        }
    }
}

fn deleted_keys(txn: &KvTxnResult) -> u64 {
    let counts = txn.results.iter().map(|result| match &result.kind {
        KvResultKind::Delete { deleted, .. } => *deleted,
        KvResultKind::Txn(nested) => deleted_keys(nested),
        KvResultKind::Range(_) | KvResultKind::Put { .. } => 0,
    });
    counts.sum()
}

fn whole_txn(fields: &HeaderFields, reply: KvTxnReply) -> Option<TxnResponse> {
    Some(response::txn(fields, reply))
}

fn chunked_txn(fields: &HeaderFields, reply: KvTxnReply) -> Option<ChunkedMessage> {
    Some(ChunkedMessage::txn(fields.header(reply.revision), reply.result))
}

#[tonic::async_trait]
impl<R: ReplicaApi> kv_server::Kv for Kv<R> {
    type RangeStreamStream = ChunkStream<RangeStreamResponse>;

    async fn range(&self, request: Request<RangeRequest>) -> RpcResult<RangeResponse> {
        let call = Call::of(&request);
        let (revision, budgeted) = self.read_range(&call, request.into_inner()).await?;
        let header = self.replica.header(revision);
        let whole = |result| Some(response::range(header, result));
        let encoded = |result| Some(ChunkedMessage::range(header, result));
        self.responder
            .respond(budgeted, call.response_deadline, whole, encoded)
            .await
    }

    async fn range_stream(&self, request: Request<RangeRequest>) -> RpcResult<Self::RangeStreamStream> {
        let call = Call::of(&request);
        let (revision, budgeted) = self.read_range(&call, request.into_inner()).await?;
        let header = self.replica.header(revision);
        let messages = self.responder.stream(budgeted, header, call.response_deadline);
        messages.await.map(Response::new)
    }

    async fn put(&self, request: Request<PutRequest>) -> RpcResult<PutResponse> {
        let call = Call::of(&request);
        let command = convert::put(request.into_inner(), self.limits).map_err(error::invalid)?;
        self.write(&call, command, response::put, ChunkedMessage::put_or_delete)
            .await
    }

    async fn delete_range(&self, request: Request<DeleteRangeRequest>) -> RpcResult<DeleteRangeResponse> {
        let call = Call::of(&request);
        let command = convert::delete(request.into_inner(), self.limits).map_err(error::invalid)?;
        self.write(&call, command, response::delete, ChunkedMessage::put_or_delete)
            .await
    }

    async fn txn(&self, request: Request<TxnRequest>) -> RpcResult<TxnResponse> {
        let call = Call::of(&request);
        let is_serializable = convert::is_serializable(request.get_ref());
        match convert::txn(request.into_inner(), self.limits).map_err(error::invalid)? {
            Command::Kv(KvCommand::Txn(txn)) if txn.is_read_only() => {
                let budgeted = self.read_txn(&call, is_serializable, &txn).await?;
                let fields = self.replica.header_fields();
                let (whole, encoded) = (
                    |reply| whole_txn(&fields, reply),
                    |reply| chunked_txn(&fields, reply),
                );
                self.responder
                    .respond(budgeted, call.response_deadline, whole, encoded)
                    .await
            }
            command => {
                call.gate.wait_for_leader().await?;
                self.write(&call, command, whole_txn, chunked_txn).await
            }
        }
    }

    async fn compact(&self, request: Request<CompactionRequest>) -> RpcResult<CompactionResponse> {
        let deadline = deadline::of(request.metadata());
        let credentials = Credentials::of(request.metadata());
        let required = self
            .guard
            .require(&self.replica, &credentials, &KvRequirement::Root, deadline);
        required.await.map_err(error::denied)?;
        let is_physical = request.get_ref().physical;
        let command = convert::compaction(request.into_inner()).map_err(error::invalid)?;
        // A request id comes from `quorate proxy`, and keeps the proxy's retries from being applied twice.
        if credentials.has_request_id() {
            let proposed = self
                .guard
                .propose_proxied(&self.replica, &credentials, command, deadline);
            Box::pin(proposed).await?;
        } else {
            propose(&self.replica, command, deadline).await?;
        }
        // The header needs the current revision. The local state is enough, as it includes the compaction.
        let image = self.image(true, deadline).await?;
        let header = self.replica.header(image.kv_revision());
        // As in etcd, only the caller's own timeout limits this wait.
        if is_physical {
            self.replica.wait_for_physical_compaction().await;
        }
        Ok(Response::new(CompactionResponse { header: Some(header) }))
    }
}

#[cfg(test)]
#[path = "kv_tests.rs"]
mod tests;
