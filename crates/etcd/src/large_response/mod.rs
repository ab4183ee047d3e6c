//! Builds and sends large KV responses within a memory budget. A row is a key-value pair.
//!
//! A read that visits many keys runs off the runtime's threads. It first finds the size of its result and
//! reserves that in the [budget]. The result only refers to the rows of the state, and is [encoded](encode) a
//! chunk at a time while the client [reads](delivery) it. Small reads skip all of this.

mod blocking;
mod budget;
mod delivery;
mod encode;

use std::num::NonZero;
use std::sync::Arc;

use axum::body::Body;
use bytes::Bytes;
use parking_lot::Mutex;
use quorate_api::ChunkedBody;
use quorate_api::etcdserverpb::{RangeStreamResponse, ResponseHeader};
use quorate_kv::{KeyRow, KvCost, KvRangeResult, KvResultKind, KvTxnReply, KvTxnResult};
use quorate_machine::StateImage;
use quorate_types::Revision;
use tokio::sync::Semaphore;
use tokio::time::{Instant, timeout_at};
use tonic::{Response, Status};

use crate::error;
use crate::limits::{RESPONSE_BUDGET_BYTES_MIN, RESPONSE_BYTES_MAX, SMALL_RESPONSE_BYTES};
use blocking::run_blocking;
use budget::{Budget, Reservation};

pub(crate) use delivery::ChunkStream;
pub(crate) use encode::ChunkedMessage;

/// The memory that each row of a result takes in addition to its key and value.
const ROW_BYTES: usize = 128;

pub(crate) struct Responder {
    budget: Budget,
    /// Limits the number of concurrent long scans.
    scans: Semaphore,
    /// False for in-process callers, which need whole messages.
    is_chunked: bool,
}

/// A result, and its share of the budget if that was reserved in advance.
pub(crate) struct Budgeted<T> {
    result: T,
    reservation: Option<Reservation>,
}

impl<T> Budgeted<T> {
    /// Wraps the result of a short read, for which no memory was reserved.
    pub(crate) fn small(result: T) -> Self {
        Self {
            result,
            reservation: None,
        }
    }
}

impl Responder {
    /// Creates a responder for a service whose responses pass through [`with_chunked_body`].
    pub(crate) fn chunked(quota_bytes: u64) -> Self {
        let cores = std::thread::available_parallelism().map_or(1, NonZero::get);
        Self {
            budget: Budget::for_quota(quota_bytes),
            scans: Semaphore::new(cores.max(2)),
            is_chunked: true,
        }
    }

    /// Creates a responder that returns whole messages, for a service that is called directly.
    pub(crate) fn unchunked() -> Self {
        Self {
            is_chunked: false,
            ..Self::chunked(0)
        }
    }

    /// Estimates the size of a result with `cost`, reserves that memory, and builds the result with `read`.
    pub(crate) async fn build<T>(
        &self,
        image: StateImage,
        deadline: Instant,
        cost: impl FnOnce(&StateImage) -> KvCost,
        read: impl FnOnce(&StateImage) -> Result<T, Status>,
    ) -> Result<Budgeted<T>, Status> {
        let cost = self.scan(deadline, || cost(&image)).await?;
        // Reject a transaction that reads the same rows many times over. A single range always passes,
        // because each stored row adds more than `2 * ROW_BYTES` to `kv_bytes`, the size of the store.
        let row_bytes = cost.rows.saturating_mul(ROW_BYTES);
        if row_bytes > RESPONSE_BUDGET_BYTES_MIN && row_bytes as u64 > image.kv_bytes() / 2 {
            return Err(too_large());
        }
        let reservation = self.budget.reserve(row_bytes + cost.bytes, deadline).await?;
        // Drop the image in the scan too, because that can free much memory, which is slow.
        let result = self.scan(deadline, move || read(&image)).await??;
        Ok(Budgeted { result, reservation })
    }

    async fn scan<T>(&self, deadline: Instant, work: impl FnOnce() -> T) -> Result<T, Status> {
        let Ok(Ok(_permit)) = timeout_at(deadline, self.scans.acquire()).await else {
            return Err(error::too_many_requests());
        };
        Ok(run_blocking(work))
    }

    /// Builds the response of a unary call. A small result is converted by `whole`. A large result is
    /// converted by `encoded`, and is attached to an empty placeholder for [`with_chunked_body`].
    pub(crate) async fn respond<T: RowBytes, M: Default>(
        &self,
        Budgeted { result, reservation }: Budgeted<T>,
        deadline: Instant,
        whole: impl FnOnce(T) -> Option<M>,
        encoded: impl FnOnce(T) -> Option<ChunkedMessage>,
    ) -> Result<Response<M>, Status> {
        if !self.is_chunked || result.bytes_left(SMALL_RESPONSE_BYTES).is_some() {
            return whole(result)
                .map(Response::new)
                .ok_or_else(error::unexpected_reply);
        }
        let encoded = run_blocking(|| match encoded(result) {
            Some(encoded) if encoded.bytes() > RESPONSE_BYTES_MAX => Err(too_large()),
            encoded => encoded.ok_or_else(error::unexpected_reply),
        })?;
        let reservation = match reservation {
            None => self.budget.reserve(encoded.bytes(), deadline).await?,
            reserved => reserved,
        };
        let chunks = encoded.into_chunks().map(|chunk| (chunk.len(), chunk));
        let delivery = ChunkStream::start(chunks, reservation);
        let mut response = Response::new(M::default());
        response
            .extensions_mut()
            .insert(Chunks(Arc::new(Mutex::new(Some(delivery)))));
        Ok(response)
    }

    pub(crate) async fn stream(
        &self,
        Budgeted { result, reservation }: Budgeted<KvRangeResult>,
        header: ResponseHeader,
        deadline: Instant,
    ) -> Result<ChunkStream<RangeStreamResponse>, Status> {
        let reservation = match reservation {
            None => {
                self.budget
                    .reserve(result.rows.iter().map(row_bytes).sum(), deadline)
                    .await?
            }
            reserved => reserved,
        };
        Ok(ChunkStream::start(
            encode::range_stream(header, result),
            reservation,
        ))
    }
}

fn too_large() -> Status {
    Status::resource_exhausted("etcdserver: response is too large; read fewer keys in each request")
}

/// The error for an applied write whose response cannot be sent. Clients never retry a write on this code.
pub(crate) fn applied_without_response(revision: Revision, cause: &Status) -> Status {
    let cause = cause.message().trim_start_matches("etcdserver: ");
    Status::unknown(format!(
        "etcdserver: the request was applied at revision {revision}, but its response cannot be sent: {cause}"
    ))
}

/// The real body of a response. tonic encodes a unary response in one piece, so the body bypasses tonic as a
/// response extension.
#[derive(Clone)]
struct Chunks(Arc<Mutex<Option<ChunkStream<Bytes>>>>);

/// Replaces the placeholder body of a large response with its chunks.
pub(crate) fn with_chunked_body(mut response: http::Response<Body>) -> http::Response<Body> {
    let chunks = response.extensions_mut().remove::<Chunks>();
    match chunks.and_then(|chunks| chunks.0.lock().take()) {
        Some(delivery) => response.map(|_| Body::new(ChunkedBody::new(delivery))),
        None => response,
    }
}

pub(crate) trait RowBytes {
    /// Returns how much of `bytes` remains after the rows, or `None` as soon as they exceed it.
    fn bytes_left(&self, bytes: usize) -> Option<usize>;
}

fn row_bytes(row: &KeyRow) -> usize {
    ROW_BYTES + row.key.len() + row.row.value.len()
}

impl RowBytes for [KeyRow] {
    fn bytes_left(&self, bytes: usize) -> Option<usize> {
        self.iter()
            .try_fold(bytes, |left, row| left.checked_sub(row_bytes(row)))
    }
}

impl RowBytes for KvRangeResult {
    fn bytes_left(&self, bytes: usize) -> Option<usize> {
        self.rows.bytes_left(bytes)
    }
}

impl RowBytes for KvTxnResult {
    fn bytes_left(&self, bytes: usize) -> Option<usize> {
        self.results
            .iter()
            .try_fold(bytes, |left, result| match &result.kind {
                KvResultKind::Range(range) => range.bytes_left(left),
                KvResultKind::Put { before } => before.as_slice().bytes_left(left),
                KvResultKind::Delete { before, .. } => before.bytes_left(left),
                KvResultKind::Txn(nested) => nested.bytes_left(left),
            })
    }
}

impl RowBytes for KvTxnReply {
    fn bytes_left(&self, bytes: usize) -> Option<usize> {
        self.result.bytes_left(bytes)
    }
}

#[cfg(test)]
mod tests;
