//! Sends a unary call, and retries it while that is safe, until it has a response or its deadline passes.
//!
//! A write that may have been applied is resent only under the same request id, by which the cluster
//! deduplicates it. Once a write may have been applied, only the state machine's own result is
//! returned. Any other error is reported as a timeout, because the client would otherwise assume that nothing
//! was applied, and might repeat the write.

use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use bytes::Bytes;
use futures_util::{StreamExt, stream};
use http::HeaderMap;
use http_body_util::{BodyExt, Full};
use hyper::body::Incoming;
use prost::Message;
use quorate_api::etcdserverpb::{LeaseRevokeRequest, LeaseRevokeResponse};
use quorate_etcd::proxy::{OUTCOME_HEADER, PROXY_EVICTED, REJECTED, REQUEST_ID_HEADER, STALE_LOGIN};
use tokio::time::{Instant, timeout_at};
use tonic::body::Body;
use tonic::{Code, Status};

use crate::caller::Caller;
use crate::grpc::{self, LEASE_REVOKE, Messages};
use crate::late_call;
use crate::limits::LARGE_TRANSFER_BYTES;
use crate::upstream::{ReplicaConnection, Upstream};

/// How long a call without a deadline is retried. A replica waits equally long for a leader.
const RETRY_TIMEOUT: Duration = Duration::from_secs(7);
const RETRY_TIMEOUT_MAX: Duration = Duration::from_secs(60);
/// Retries stop up to this long before the caller's deadline, so that the caller receives the last error.
const RESPONSE_MARGIN: Duration = Duration::from_millis(100);
const BACKOFF_MIN: Duration = Duration::from_millis(5);
const BACKOFF_MAX: Duration = Duration::from_millis(100);
/// A write that was certainly not applied may be retried under a new request id, up to this many ids.
const REQUEST_IDS_MAX: u32 = 4;
/// After a switch, a large response is given up when nothing of it arrives during this many round trips.
const LARGE_RESPONSE_ROUND_TRIPS: u32 = 15;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum CallKind {
    /// Repeating the call does no harm.
    Read,
    /// A replica executes the call once for each request id.
    Write,
    /// The call is resent only if it was certainly not executed.
    NonRetryable,
}

#[derive(Debug, PartialEq, Eq)]
enum RetryAction {
    Return,
    Retry,
    RetryWithNewId,
}

struct RetryState {
    kind: CallKind,
    may_be_applied: bool,
    ids_used: u32,
}

impl RetryState {
    fn on_failure(&mut self, status: &Status) -> RetryAction {
        let had_id = self.kind == CallKind::Write;
        let outcome = outcome_trailer(status).filter(|_| had_id);
        if matches!(outcome, Some(REJECTED | STALE_LOGIN)) {
            self.may_be_applied = false;
        }
        match outcome {
            Some(STALE_LOGIN | PROXY_EVICTED) if !self.may_be_applied && self.ids_used < REQUEST_IDS_MAX => {
                self.ids_used += 1;
                RetryAction::RetryWithNewId
            }
            Some(_) => RetryAction::Return,
            // Return other errors, including an overloaded replica's rejection, so that the client backs off.
            None if status.code() != Code::Unavailable && !self.may_be_applied => RetryAction::Return,
            None if grpc::was_not_executed(status) => RetryAction::Retry,
            None if status.code() != Code::Unavailable => RetryAction::Return,
            None => {
                self.may_be_applied = self.kind != CallKind::Read;
                if had_id || self.kind == CallKind::Read {
                    RetryAction::Retry
                } else {
                    RetryAction::Return
                }
            }
        }
    }
}

/// The replica's report on a failed write with a request id. `REJECTED`: the state machine rejected it.
/// `STALE_LOGIN`: likewise, because of an outdated login. `PROXY_EVICTED`: the cluster dropped the proxy's
/// deduplication state.
fn outcome_trailer(status: &Status) -> Option<&str> {
    status.metadata().get(OUTCOME_HEADER)?.to_str().ok()
}

fn retry_deadline(deadline: Option<Instant>) -> Instant {
    let now = Instant::now();
    let left = deadline.map(|deadline| deadline.saturating_duration_since(now));
    now + left.map_or(RETRY_TIMEOUT, |left| {
        (left - RESPONSE_MARGIN.min(left / 10)).min(RETRY_TIMEOUT_MAX)
    })
}

impl Upstream {
    /// Delays a call that requires a leader until the cluster has one, or rejects it before it is sent.
    pub(crate) async fn admit(&self, caller: &Caller) -> Result<(), Status> {
        if !caller.requires_leader {
            return Ok(());
        }
        let has_leader = self.cluster.replicas.wait_for_leader_or_loss();
        match Box::pin(timeout_at(retry_deadline(caller.deadline), has_leader)).await {
            Ok(true) => Ok(()),
            Ok(false) | Err(_) => Err(grpc::no_leader()),
        }
    }

    /// Sends a call, with retries. Returns the chunks of the response.
    pub(crate) async fn call(
        &self,
        caller: &Caller,
        kind: CallKind,
        path: &str,
        request: Bytes,
    ) -> Result<Messages, Status> {
        let began = Instant::now();
        let (mut give_up_at, cluster) = (retry_deadline(caller.deadline), &self.cluster);
        let mut attempts = RetryState {
            kind,
            may_be_applied: false,
            ids_used: 1,
        };
        let (mut id, mut error, mut backoff) = (None, None, BACKOFF_MIN);
        let generation = caller.generation.unwrap_or_else(|| cluster.replicas.generation());
        let has_id = kind == CallKind::Write;
        while let Ok(connection) = timeout_at(give_up_at, self.connection()).await {
            if connection.target.generation != generation {
                error = Some(Status::unavailable("quorate proxy: the cluster id has changed"));
                break;
            }
            if has_id && id.is_none() {
                id = Some(
                    cluster
                        .request_ids
                        .allocate(generation)
                        .ok_or_else(grpc::too_many_requests)?,
                );
            }
            let headers = || {
                let mut headers = caller.headers();
                if let Some(id) = &id {
                    headers.insert(REQUEST_ID_HEADER, id.header());
                }
                headers
            };
            if error.is_some() {
                cluster.metrics.retries.inc();
            }
            let can_resend = has_id || kind == CallKind::Read;
            let can_compare = can_resend && late_call::is_comparable(path);
            let (received, mut was_copied) = (AtomicU64::new(0), false);
            let compare_while_late = async {
                loop {
                    late_call::wait_until_late(&connection).await;
                    // Each copy of a write costs a log entry, so there is only one.
                    if was_copied || received.load(Ordering::Relaxed) > 0 {
                        return std::future::pending().await;
                    }
                    Box::pin(late_call::compare(
                        &connection,
                        path,
                        headers(),
                        request.clone(),
                        &mut was_copied,
                    ))
                    .await;
                }
            };
            let status = tokio::select! {
                biased;
                result = self.attempt(&connection, path, headers(), request.clone(), &received) => match result {
                    Ok(chunks) => return Ok(chunks),
                    Err(status) => status,
                },
                // A call that cannot be resent keeps waiting for the old replica, which may only be slow.
                () = wait_until_abandoned(&connection, &received), if can_resend => grpc::timed_out(),
                never = compare_while_late, if can_compare => never,
            };
            // A replica that keeps rejecting a call makes it late too.
            if can_compare && backoff == BACKOFF_MAX && status.code() == Code::Unavailable {
                let compare =
                    late_call::compare(&connection, path, headers(), request.clone(), &mut was_copied);
                let _ = timeout_at(give_up_at, Box::pin(compare)).await;
            }
            attempts.may_be_applied |= was_copied && has_id;
            if let Some(id) = id
                .as_ref()
                .filter(|_| outcome_trailer(&status) == Some(PROXY_EVICTED))
            {
                cluster.request_ids.on_client_evicted(id);
            }
            let action = attempts.on_failure(&status);
            // An unknown outcome is worse than a wait: a client that repeats a create-if-absent finds its own key.
            if has_id && attempts.may_be_applied && caller.deadline.is_none() {
                give_up_at = began + RETRY_TIMEOUT_MAX;
            }
            error = Some(status);
            match action {
                RetryAction::Return => break,
                RetryAction::RetryWithNewId => id = None,
                RetryAction::Retry if Instant::now() + backoff >= give_up_at => break,
                RetryAction::Retry => connection.sleep_unless_switched(backoff).await,
            }
            backoff = BACKOFF_MAX.min(backoff * 2);
        }
        if attempts.may_be_applied {
            cluster.metrics.unknown_outcomes.inc();
            return Err(grpc::timed_out());
        }
        let mut error = error.unwrap_or_else(grpc::no_leader);
        error.metadata_mut().remove(OUTCOME_HEADER);
        Err(error)
    }

    pub(crate) async fn unary<M: Message + Default>(
        &self,
        caller: &Caller,
        kind: CallKind,
        path: &str,
        request: &impl Message,
    ) -> Result<M, Status> {
        grpc::decode_unary(self.call(caller, kind, path, grpc::encode(request)).await?).await
    }

    pub(crate) async fn revoke(&self, caller: &Caller, id: i64) -> Result<(), Status> {
        let request = LeaseRevokeRequest { id };
        let _: LeaseRevokeResponse = self
            .unary(caller, CallKind::Write, LEASE_REVOKE, &request)
            .await?;
        Ok(())
    }

    /// Buffers the whole response, so that a failure midway can be retried. Streams the rest of a response
    /// that exceeds the memory budget.
    async fn attempt(
        &self,
        connection: &ReplicaConnection,
        path: &str,
        headers: HeaderMap,
        request: Bytes,
        received: &AtomicU64,
    ) -> Result<Messages, Status> {
        let response = connection
            .http2
            .call(path, headers, Body::new(Full::new(request)))
            .await?;
        grpc::check_status(response.headers())?;
        let mut body = response.into_body();
        let (mut buffered, mut bytes, mut reservation) =
            (Vec::new(), 0, self.cluster.response_budget.reservation());
        let mut rest = None;
        while let Some(chunk) = next_chunk(&mut body).await? {
            bytes += chunk.len();
            received.store(bytes as u64, Ordering::Relaxed);
            // Copy the chunk, because it would keep the connection's whole read buffer alive.
            buffered.push(Bytes::copy_from_slice(&chunk));
            if !reservation.resize(bytes) {
                rest = Some((body, connection.clone()));
                break;
            }
        }
        let buffered = stream::iter(buffered).map(move |chunk| {
            bytes -= chunk.len();
            reservation.resize(bytes);
            Ok(chunk)
        });
        let rest = stream::try_unfold(rest, |rest: Option<(Incoming, ReplicaConnection)>| async move {
            let Some((mut body, connection)) = rest else {
                return Ok(None);
            };
            Ok(next_chunk(&mut body)
                .await?
                .map(|chunk| (chunk, Some((body, connection)))))
        });
        Ok(buffered.chain(rest).boxed())
    }
}

/// Waits for a switch, and then for as long as a large response keeps arriving. Starting that again would add
/// to the congestion that may have caused the switch.
async fn wait_until_abandoned(connection: &ReplicaConnection, received: &AtomicU64) {
    connection.wait_for_switch().await;
    let mut seen = LARGE_TRANSFER_BYTES;
    while received.load(Ordering::Relaxed) > seen {
        seen = received.load(Ordering::Relaxed);
        Box::pin(connection.replicas.round_trips(LARGE_RESPONSE_ROUND_TRIPS)).await;
    }
}

/// The next chunk of a response, or `None` if it has ended with the status OK.
async fn next_chunk(body: &mut Incoming) -> Result<Option<Bytes>, Status> {
    let frame = body
        .frame()
        .await
        .and_then(Result::ok)
        .ok_or_else(grpc::timed_out)?;
    match frame.into_data() {
        Ok(chunk) => Ok(Some(chunk)),
        Err(frame) => grpc::check_status(&frame.into_trailers().unwrap_or_default()).map(|()| None),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_write_is_repeated_only_if_that_cannot_apply_it_twice() {
        use CallKind::{NonRetryable, Read, Write};
        use RetryAction::{Retry, RetryWithNewId, Return};
        let tagged = |outcome: &'static str| {
            let mut status = Status::not_found("");
            status
                .metadata_mut()
                .insert(OUTCOME_HEADER, outcome.parse().unwrap());
            status
        };
        let (timeout, no_leader, busy) = (grpc::timed_out, grpc::no_leader, grpc::too_many_requests);
        let denied = || Status::unauthenticated("etcdserver: invalid auth token");
        // (call kind, errors, action after the last error, outcome is unknown)
        let cases = [
            (Read, vec![timeout()], Retry, false),
            (Read, vec![timeout(), denied()], Return, false),
            (NonRetryable, vec![no_leader()], Retry, false),
            (NonRetryable, vec![timeout()], Return, true),
            (Write, vec![no_leader()], Retry, false),
            (Write, vec![timeout()], Retry, true),
            (Write, vec![busy()], Return, false),
            (Write, vec![denied()], Return, false),
            (Write, vec![timeout(), no_leader()], Retry, true),
            (Write, vec![timeout(), busy()], Retry, true),
            (Write, vec![timeout(), denied()], Return, true),
            (Write, vec![timeout(), tagged(REJECTED)], Return, false),
            (Write, vec![timeout(), tagged(STALE_LOGIN)], RetryWithNewId, false),
            (Write, vec![tagged(PROXY_EVICTED)], RetryWithNewId, false),
            (Write, vec![timeout(), tagged(PROXY_EVICTED)], Return, true),
            (Write, vec![tagged(STALE_LOGIN); 4], Return, false),
        ];
        for (kind, errors, want, is_unknown) in cases {
            let mut attempts = RetryState {
                kind,
                may_be_applied: false,
                ids_used: 1,
            };
            let steps: Vec<_> = errors.iter().map(|error| attempts.on_failure(error)).collect();
            let got = (steps.last(), attempts.may_be_applied);
            assert_eq!(got, (Some(&want), is_unknown), "{kind:?} {errors:?}");
        }
    }
}
