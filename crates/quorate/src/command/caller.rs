//! [`Handle`], through which a program calls its commands on any replica.

use std::fmt;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use http::{HeaderValue, Request};
use http_body_util::{BodyExt, Full};
use parking_lot::Mutex;
use quorate_host::{BoxFuture, entropy};
use quorate_replica::{Leadership, Readiness};
use quorate_server::{Forwarder, FromProgram};
use serde::Serialize;
use serde::de::DeserializeOwned;
use tokio::time::{Instant, timeout, timeout_at};
use tonic::body::Body;
use tonic::{Code, Status};

use super::definition::{Command, CommandError, NotExecuted};
use super::fingerprint;
use super::key::KeyScope;
use super::results::SWEEP_INTERVAL;
use super::wire::{self, Failure, Invocation, Reply, SERVICE};
use crate::store::handle::{KeyStore, TIMEOUT};
use crate::store::json;
use crate::yielding::yield_before_error;

/// As for a gRPC service.
const REQUEST_BYTES_MAX: usize = 4 << 20;
const PAUSE_FIRST: Duration = Duration::from_millis(5);
const PAUSE_MAX: Duration = Duration::from_millis(200);

/// What a program's request handlers need of its replica. Cheap to clone, and it does not keep the replica running.
#[derive(Clone)]
pub struct Handle {
    store: KeyStore,
    forwarder: Forwarder,
    timeout: Duration,
    has_detailed_errors: bool,
    /// The rows for calls without a key that have no call in flight, each with its last sequence number.
    free_slots: Arc<Mutex<Vec<(u128, u64)>>>,
}

/// A caller's scope and key, and its own fingerprint of the request.
type Key<'a> = (KeyScope<'a>, &'a str, Option<&'a [u8]>);

impl Handle {
    pub(crate) fn new(store: KeyStore, forwarder: Forwarder) -> Self {
        Self {
            store,
            forwarder,
            timeout: TIMEOUT,
            has_detailed_errors: false,
            free_slots: Arc::default(),
        }
    }

    /// Returns the store, for reads and watches.
    #[must_use]
    pub fn store(&self) -> &KeyStore {
        &self.store
    }

    /// Returns whether this replica should get requests now, or why not. It never waits.
    #[must_use]
    pub fn readiness(&self) -> Readiness {
        if self.store.draining.is_cancelled() && self.store.replica.fault().borrow().is_none() {
            return Readiness::NotReady {
                why: "stopping".to_owned(),
            };
        }
        self.store.replica.readiness()
    }

    /// Returns a handle whose calls have this timeout. The default is ten seconds, and the maximum is a minute.
    #[must_use]
    pub fn with_timeout(&self, timeout: Duration) -> Self {
        Self {
            timeout: timeout.min(SWEEP_INTERVAL),
            ..self.clone()
        }
    }

    /// Returns a handle whose calls report a caller's mistakes as [`NotExecuted::AlreadyExists`] and
    /// [`NotExecuted::Invalid`]. By default, they share [`NotExecuted::Failed`] with the faults of the program.
    #[must_use]
    pub fn with_detailed_errors(&self) -> Self {
        Self {
            has_detailed_errors: true,
            ..self.clone()
        }
    }

    /// Runs `command` on the leader. It takes effect at most once, also across a failover. Once it returns a response
    /// or a rejection, this replica's local reads and views include its writes. If the future is dropped, it may still commit.
    pub async fn call<R, T, E>(&self, command: Command<R, T, E>, request: &R) -> Result<T, CommandError<E>>
    where
        R: Serialize + DeserializeOwned,
        T: DeserializeOwned,
        E: DeserializeOwned,
    {
        self.call_typed(command, None, request).await
    }

    /// Like [`Self::call`]. A later call with the same `scope` and `key`, at any replica, gets the first response or rejection and
    /// runs nothing, for [ten minutes](crate::Builder::command_key_retention).
    ///
    /// All commands share the keys of a scope. An empty key is an error.
    ///
    /// The later request must have the same JSON, apart from the order of members and those that are null. If its type
    /// may change, or a null has a meaning, use [`Self::call_with_fingerprint`].
    pub async fn call_with_key<R, T, E>(
        &self,
        command: Command<R, T, E>,
        scope: KeyScope<'_>,
        key: Option<&str>,
        request: &R,
    ) -> Result<T, CommandError<E>>
    where
        R: Serialize + DeserializeOwned,
        T: DeserializeOwned,
        E: DeserializeOwned,
    {
        self.call_typed(command, key.map(|key| (scope, key, None)), request)
            .await
    }

    /// Like [`Self::call_with_key`], but two calls of a command are the same request if their `fingerprint` is equal.
    /// So a build with other types recognizes a repeated call. Without a key, the fingerprint has no effect.
    ///
    /// Pass all that the client has chosen, as it sent it: for example the HTTP path and body. Only a hash is stored.
    /// If one of the two calls used [`Self::call_with_key`], its rule applies.
    pub async fn call_with_fingerprint<R, T, E>(
        &self,
        command: Command<R, T, E>,
        scope: KeyScope<'_>,
        key: Option<&str>,
        fingerprint: &[u8],
        request: &R,
    ) -> Result<T, CommandError<E>>
    where
        R: Serialize + DeserializeOwned,
        T: DeserializeOwned,
        E: DeserializeOwned,
    {
        self.call_typed(command, key.map(|key| (scope, key, Some(fingerprint))), request)
            .await
    }

    async fn call_typed<R, T, E>(
        &self,
        command: Command<R, T, E>,
        key: Option<Key<'_>>,
        request: &R,
    ) -> Result<T, CommandError<E>>
    where
        R: Serialize + DeserializeOwned,
        T: DeserializeOwned,
        E: DeserializeOwned,
    {
        let json = json::encode(request).map_err(|why| self.to_error(invalid(&why)))?;
        let reply = yield_before_error(self.call_encoded(command.name, key, json))
            .await
            .map_err(|failure| self.to_error(failure))?;
        let decoded = match reply.is_rejection {
            false => serde_json::from_slice(&reply.json).map(Ok),
            true => serde_json::from_slice(&reply.json).map(|own| Err(CommandError::Rejected(own))),
        };
        decoded.map_err(|error| {
            CommandError::Unknown(format!(
                "it ran, but this build cannot decode its result: {error}"
            ))
        })?
    }

    fn to_error<E>(&self, failure: Failure) -> CommandError<E> {
        match failure {
            // A program that does not know these causes would take them for temporary ones.
            Failure::NotExecuted(NotExecuted::AlreadyExists | NotExecuted::Invalid, why)
                if !self.has_detailed_errors =>
            {
                CommandError::NotExecuted(NotExecuted::Failed, why)
            }
            failure => failure.into_error(),
        }
    }

    fn call_encoded<'a>(
        &'a self,
        name: &'a str,
        key: Option<Key<'a>>,
        json: Vec<u8>,
    ) -> BoxFuture<'a, Result<Reply, Failure>> {
        Box::pin(async move {
            if json.len() > REQUEST_BYTES_MAX {
                return Err(invalid(&format!(
                    "it has {} bytes; the limit is {REQUEST_BYTES_MAX}",
                    json.len()
                )));
            }
            if let Some((scope, key, own)) = key {
                if key.is_empty() {
                    return Err(invalid("its key is empty"));
                }
                let call = Invocation {
                    row: scope.row_of(key),
                    sequence: 0,
                    fingerprint: fingerprint::of_json(name, &json),
                    caller_fingerprint: own.map_or_else(Vec::new, |own| fingerprint::of_bytes(name, own)),
                    json,
                };
                return self.invoke(name, &call).await;
            }
            let free_slots = || self.free_slots.lock();
            let (slot, last) = free_slots().pop().unwrap_or_else(|| (entropy::random_u128(), 0));
            let call = Invocation {
                row: format!("{slot:032x}"),
                sequence: last + 1,
                json,
                ..Invocation::default()
            };
            let result = self.invoke(name, &call).await;
            // A late attempt of this call fails once the next one has committed.
            free_slots().push((slot, call.sequence));
            result
        })
    }

    async fn invoke(&self, name: &str, call: &Invocation) -> Result<Reply, Failure> {
        let deadline = Instant::now() + self.timeout;
        // While there is a subscriber, the leader sends each commit to this replica at once.
        let started = timeout_at(deadline, self.store.replica.kv_revisions());
        let Some(Ok(mut revisions)) = self.store.stopped.run_until_cancelled(started).await else {
            let why = "this replica has not joined its cluster yet, or has stopped".to_owned();
            return Err(Failure::NotExecuted(NotExecuted::Unavailable, why));
        };
        let reply = self.attempt_until(deadline, name, wire::encode(call)).await?;
        match timeout_at(
            deadline,
            revisions.wait_for(|applied| applied.0 >= reply.revision),
        )
        .await
        {
            Ok(Ok(_)) => Ok(reply),
            _ => Err(Failure::Unknown(
                "it ran, but this replica has not applied it in time".to_owned(),
            )),
        }
    }

    async fn attempt_until(&self, deadline: Instant, name: &str, message: Bytes) -> Result<Reply, Failure> {
        let (mut leadership, mut pause, mut may_have_run) =
            (self.store.replica.leadership(), PAUSE_FIRST, false);
        // A later attempt would mostly turn a known outcome into an unknown one.
        let last_attempt_at = deadline - self.timeout / 8;
        loop {
            let node_of = |now: &Leadership| now.leader.as_ref().map(|leader| leader.node);
            let leader = node_of(&leadership.borrow_and_update());
            let is_replaced =
                |now: &Leadership| leader.zip(node_of(now)).is_some_and(|(old, new)| old != new);
            let failure = tokio::select! {
                biased;
                result = timeout_at(deadline, self.attempt(deadline, name, message.clone())) => match result {
                    Ok(Ok(reply)) => return Ok(reply),
                    Ok(Err(status)) => Failure::from_status(&status),
                    Err(_) => Failure::Unknown(format!("no response within {:?}", self.timeout)),
                },
                _ = leadership.wait_for(is_replaced) => Failure::Unknown("the leader changed".to_owned()),
            };
            may_have_run |= matches!(failure, Failure::Unknown(_));
            let is_temporary = matches!(
                failure,
                Failure::Unknown(_) | Failure::NotExecuted(NotExecuted::Unavailable, _)
            );
            if !is_temporary || Instant::now() + pause >= last_attempt_at || self.store.stopped.is_cancelled()
            {
                return Err(match failure {
                    // Only a stored result settles an earlier attempt.
                    Failure::NotExecuted(cause, why) if may_have_run && cause != NotExecuted::KeyReused => {
                        Failure::Unknown(why)
                    }
                    failure => failure,
                });
            }
            let _ = timeout(pause, leadership.wait_for(|now| node_of(now) != leader)).await;
            pause = PAUSE_MAX.min(2 * pause);
        }
    }

    async fn attempt(&self, deadline: Instant, name: &str, message: Bytes) -> Result<Reply, Status> {
        let request = Request::post(format!("/{SERVICE}/{name}"))
            .header("quorate-forward", HeaderValue::from_static("leader"))
            .header(
                "grpc-timeout",
                format!("{}m", (deadline - Instant::now()).as_millis()),
            )
            .extension(FromProgram)
            .body(Body::new(Full::new(message)))
            .expect("the name of a command is valid in a path");
        let (head, body) = self.forwarder.call(request).await.into_parts();
        let body = body.collect().await?;
        match Status::from_header_map(body.trailers().unwrap_or(&head.headers)) {
            Some(status) if status.code() != Code::Ok => Err(status),
            _ => wire::decode(&body.to_bytes()).ok_or_else(|| Status::internal("the response is malformed")),
        }
    }
}

impl fmt::Debug for Handle {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Handle").finish_non_exhaustive()
    }
}

fn invalid(why: &str) -> Failure {
    Failure::NotExecuted(NotExecuted::Invalid, format!("the request is invalid: {why}"))
}
