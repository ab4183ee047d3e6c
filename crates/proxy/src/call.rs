//! Sends a unary call, and retries it while that is safe, until it has a response or its deadline passes.
//!
//! A write that may have been applied is resent only under the same request id, to a replica that
//! deduplicates by that id. Once a write may have been applied, only the state machine's own result is
//! returned. Any other error is reported as a timeout, because the client would otherwise assume that nothing
//! was applied, and might repeat the write.

use std::time::Duration;

use bytes::Bytes;
use futures_util::{StreamExt, stream};
use http::HeaderMap;
use http_body_util::{BodyExt, Full};
use hyper::body::Incoming;
use prost::Message;
use quorate_api::etcdserverpb::{LeaseRevokeRequest, LeaseRevokeResponse};
use quorate_etcd::proxy::{EXPIRED, OUTCOME, REJECTED, REJECTED_STALE, REQUEST_ID};
use tokio::time::{Instant, timeout_at};
use tonic::body::Body;
use tonic::{Code, Status};

use crate::caller::Caller;
use crate::grpc::{self, Messages, REVOKE};
use crate::upstream::{Link, Upstream};

/// How long a call without a deadline is retried. A replica waits equally long for a leader.
const RETRY_FOR: Duration = Duration::from_secs(7);
const RETRY_FOR_MAX: Duration = Duration::from_secs(60);
/// Retries stop up to this long before the caller's deadline, so that the caller receives the last error.
const RESPONSE_MARGIN: Duration = Duration::from_millis(100);
const PAUSE_MIN: Duration = Duration::from_millis(5);
const PAUSE_MAX: Duration = Duration::from_millis(100);
/// A write that was certainly not applied may be retried under a new request id, up to this many ids.
const IDS_MAX: u32 = 4;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Kind {
    /// Repeating the call does no harm.
    Read,
    /// A replica executes the call once for each request id.
    Write,
    /// The call is resent only if it was certainly not executed.
    Once,
}

#[derive(Debug, PartialEq, Eq)]
enum Next {
    Return,
    Retry,
    RetryWithNewId,
}

/// The retry state of a call, updated after each failed attempt.
struct Attempts {
    kind: Kind,
    may_be_applied: bool,
    ids_used: u32,
}

impl Attempts {
    fn failed(&mut self, status: &Status, had_id: bool) -> Next {
        let outcome = outcome(status).filter(|_| had_id);
        if matches!(outcome, Some(REJECTED | REJECTED_STALE)) {
            self.may_be_applied = false;
        }
        match outcome {
            Some(REJECTED_STALE | EXPIRED) if !self.may_be_applied && self.ids_used < IDS_MAX => {
                self.ids_used += 1;
                Next::RetryWithNewId
            }
            Some(_) => Next::Return,
            // Return other errors, including an overloaded replica's rejection, so that the client backs off.
            None if status.code() != Code::Unavailable && !self.may_be_applied => Next::Return,
            None if grpc::was_not_executed(status) => Next::Retry,
            None if status.code() != Code::Unavailable => Next::Return,
            None => {
                self.may_be_applied = self.kind != Kind::Read;
                if had_id || self.kind == Kind::Read {
                    Next::Retry
                } else {
                    Next::Return
                }
            }
        }
    }
}

/// The replica's report on a failed write with a request id. `REJECTED`: the state machine rejected it.
/// `REJECTED_STALE`: likewise, because of an outdated login. `EXPIRED`: the cluster dropped the proxy's
/// deduplication state.
fn outcome(status: &Status) -> Option<&str> {
    status.metadata().get(OUTCOME)?.to_str().ok()
}

fn retry_until(deadline: Option<Instant>) -> Instant {
    let now = Instant::now();
    let left = deadline.map(|deadline| deadline.saturating_duration_since(now));
    now + left.map_or(RETRY_FOR, |left| {
        (left - RESPONSE_MARGIN.min(left / 10)).min(RETRY_FOR_MAX)
    })
}

impl Upstream {
    /// Sends a call, with retries. Returns the chunks of the response.
    pub(crate) async fn call(
        &self,
        caller: &Caller,
        kind: Kind,
        path: &str,
        request: Bytes,
    ) -> Result<Messages, Status> {
        let (until, cluster) = (retry_until(caller.deadline), &self.cluster);
        let mut attempts = Attempts {
            kind,
            may_be_applied: false,
            ids_used: 1,
        };
        let (mut id, mut error, mut pause) = (None, None, PAUSE_MIN);
        while let Ok(link) = timeout_at(until, self.link()).await {
            let has_id = kind == Kind::Write && link.connection.supports_request_ids;
            // This replica cannot deduplicate the write, so wait until the proxy switches to another replica.
            if attempts.may_be_applied && !has_id {
                match timeout_at(until, link.replaced()).await {
                    Ok(()) => continue,
                    Err(_) => break,
                }
            }
            let mut headers = caller.headers();
            if has_id {
                id = id.or_else(|| cluster.write_ids.take());
                headers.insert(
                    REQUEST_ID,
                    id.as_ref().ok_or_else(grpc::too_many_requests)?.header(),
                );
            }
            if error.is_some() {
                cluster.metrics.retries.inc();
            }
            let status = tokio::select! {
                biased;
                result = self.attempt(&link, path, headers, request.clone()) => match result {
                    Ok(chunks) => return Ok(chunks),
                    Err(status) => status,
                },
                // A call that cannot be resent keeps waiting for the old replica, which may only be slow.
                () = link.replaced(), if has_id || kind == Kind::Read => grpc::timed_out(),
            };
            if let Some(id) = id.as_ref().filter(|_| outcome(&status) == Some(EXPIRED)) {
                cluster.write_ids.expired(id);
            }
            let next = attempts.failed(&status, has_id);
            error = Some(status);
            match next {
                Next::Return => break,
                Next::RetryWithNewId => id = None,
                Next::Retry if Instant::now() + pause >= until => break,
                Next::Retry => link.pause(pause).await,
            }
            pause = PAUSE_MAX.min(pause * 2);
        }
        if attempts.may_be_applied {
            cluster.metrics.unknown_outcomes.inc();
            return Err(grpc::timed_out());
        }
        let mut error = error.unwrap_or_else(grpc::no_leader);
        error.metadata_mut().remove(OUTCOME);
        Err(error)
    }

    pub(crate) async fn unary<M: Message + Default>(
        &self,
        caller: &Caller,
        kind: Kind,
        path: &str,
        request: &impl Message,
    ) -> Result<M, Status> {
        grpc::collect(self.call(caller, kind, path, grpc::encode(request)).await?).await
    }

    pub(crate) async fn revoke(&self, caller: &Caller, id: i64) -> Result<(), Status> {
        let request = LeaseRevokeRequest { id };
        let _: LeaseRevokeResponse = self.unary(caller, Kind::Write, REVOKE, &request).await?;
        Ok(())
    }

    /// Buffers the whole response, so that a failure midway can be retried. Streams the rest of a response
    /// that exceeds the memory budget.
    async fn attempt(
        &self,
        link: &Link,
        path: &str,
        headers: HeaderMap,
        request: Bytes,
    ) -> Result<Messages, Status> {
        let response = link
            .connection
            .call(path, headers, Body::new(Full::new(request)))
            .await?;
        grpc::check_status(response.headers())?;
        let mut body = response.into_body();
        let (mut buffered, mut bytes, mut reservation) =
            (Vec::new(), 0, self.cluster.responses.reservation());
        let mut rest = None;
        while let Some(chunk) = next_chunk(&mut body).await? {
            bytes += chunk.len();
            // Copy the chunk, because it would keep the connection's whole read buffer alive.
            buffered.push(Bytes::copy_from_slice(&chunk));
            if !reservation.resize(bytes) {
                rest = Some((body, link.clone()));
                break;
            }
        }
        let buffered = stream::iter(buffered).map(move |chunk| {
            bytes -= chunk.len();
            reservation.resize(bytes);
            Ok(chunk)
        });
        let rest = stream::try_unfold(rest, |rest: Option<(Incoming, Link)>| async move {
            let Some((mut body, link)) = rest else {
                return Ok(None);
            };
            Ok(next_chunk(&mut body)
                .await?
                .map(|chunk| (chunk, Some((body, link)))))
        });
        Ok(buffered.chain(rest).boxed())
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
        use Kind::{Once, Read, Write};
        use Next::{Retry, RetryWithNewId, Return};
        let tagged = |outcome: &'static str| {
            let mut status = Status::not_found("");
            status.metadata_mut().insert(OUTCOME, outcome.parse().unwrap());
            status
        };
        let (timeout, no_leader, busy) = (grpc::timed_out, grpc::no_leader, grpc::too_many_requests);
        let denied = || Status::unauthenticated("etcdserver: invalid auth token");
        // (call kind, has a request id, errors, action after the last error, outcome is unknown)
        let cases = [
            (Read, false, vec![timeout()], Retry, false),
            (Read, false, vec![timeout(), denied()], Return, false),
            (Once, false, vec![no_leader()], Retry, false),
            (Once, false, vec![timeout()], Return, true),
            (Write, false, vec![no_leader()], Retry, false),
            (Write, false, vec![timeout()], Return, true),
            (Write, true, vec![timeout()], Retry, true),
            (Write, true, vec![busy()], Return, false),
            (Write, true, vec![denied()], Return, false),
            (Write, true, vec![timeout(), no_leader()], Retry, true),
            (Write, true, vec![timeout(), busy()], Retry, true),
            (Write, true, vec![timeout(), denied()], Return, true),
            (Write, true, vec![timeout(), tagged(REJECTED)], Return, false),
            (
                Write,
                true,
                vec![timeout(), tagged(REJECTED_STALE)],
                RetryWithNewId,
                false,
            ),
            (Write, true, vec![tagged(EXPIRED)], RetryWithNewId, false),
            (Write, true, vec![timeout(), tagged(EXPIRED)], Return, true),
            (Write, true, vec![tagged(REJECTED_STALE); 4], Return, false),
        ];
        for (kind, has_id, errors, want, is_unknown) in cases {
            let mut attempts = Attempts {
                kind,
                may_be_applied: false,
                ids_used: 1,
            };
            let steps: Vec<_> = errors
                .iter()
                .map(|error| attempts.failed(error, has_id))
                .collect();
            let got = (steps.last(), attempts.may_be_applied);
            assert_eq!(got, (Some(&want), is_unknown), "{kind:?} {has_id} {errors:?}");
        }
    }
}
