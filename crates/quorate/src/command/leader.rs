//! Runs a command on the leader.

use std::collections::BTreeMap;
use std::sync::Arc;

use http::{Request, Response};
use http_body_util::BodyExt;
use prost::Message;
use quorate_host::Clock;
use serde::Serialize;
use serde::de::DeserializeOwned;
use tokio::time::Instant;
use tonic::body::Body;

use super::definition::{CommandError, NotExecuted};
use super::key_quota::KeyQuota;
use super::results;
use super::wire::{self, Failure, Invocation, Reply};
use crate::leader_guard::LeaderGuard;
use crate::leader_transact::CallOptions;
use crate::service::handler::{self, UserService};
use crate::store::error::StoreError;
use crate::store::transaction::Transaction;
use crate::store::{json, unknown_fields};

/// Decodes a request, before the transaction takes its turn.
pub(crate) type Handler = Arc<dyn Fn(&[u8]) -> Result<Closure, String> + Send + Sync>;
type Closure = Box<dyn FnMut(&mut Transaction<'_>) -> Result<Reply, Failure> + Send>;

pub(crate) fn erase_types<R, T, E>(
    allows_unknown_fields: bool,
    handler: impl Fn(&mut Transaction<'_>, &R) -> Result<T, CommandError<E>> + Send + Sync + 'static,
) -> Handler
where
    R: Serialize + DeserializeOwned + Send + 'static,
    T: Serialize + DeserializeOwned,
    E: Serialize + DeserializeOwned,
{
    let handler = Arc::new(handler);
    Arc::new(move |encoded| {
        let request: R = serde_json::from_slice(encoded).map_err(|error| error.to_string())?;
        // An older build would ignore a field such as `dry_run`.
        if !allows_unknown_fields && let Ok(Some(field)) = unknown_fields::find::<R>(encoded, &[]) {
            return Err(format!("it does not know the field {field}"));
        }
        let handler = Arc::clone(&handler);
        Ok(Box::new(move |tx| {
            let (is_rejection, encoded) = match handler(tx, &request) {
                Ok(response) => (false, json::encode(&response)),
                Err(error) => {
                    tx.discard_changes();
                    (true, json::encode(&Failure::unless_rejected(error)?))
                }
            };
            let json = encoded.map_err(|why| {
                Failure::NotExecuted(
                    NotExecuted::Failed,
                    format!("the result cannot be encoded: {why}"),
                )
            })?;
            Ok(Reply {
                is_rejection,
                json,
                revision: 0,
            })
        }))
    })
}

/// The service of all commands. Its requests have their guard and their deadline as an extension.
pub(crate) fn service(
    handlers: BTreeMap<&'static str, Handler>,
    clock: Arc<dyn Clock>,
    quota: Arc<KeyQuota>,
) -> UserService {
    let shared = Arc::new((handlers, clock, quota));
    UserService::new(tower::service_fn(move |request| {
        let shared = Arc::clone(&shared);
        async move {
            let result = run(&shared.0, &*shared.1, &shared.2, request).await;
            Ok(result.unwrap_or_else(|failure| failure.into_status().into_http()))
        }
    }))
}

async fn run(
    handlers: &BTreeMap<&'static str, Handler>,
    clock: &dyn Clock,
    quota: &KeyQuota,
    request: Request<Body>,
) -> Result<Response<Body>, Failure> {
    let (mut head, body) = request.into_parts();
    let (leader, deadline): (LeaderGuard, Instant) = head.extensions.remove().expect("the gate adds them");
    let unsupported = |why| Failure::NotExecuted(NotExecuted::Unsupported, why);
    let name = head.uri.path().rsplit('/').next().unwrap_or_default();
    let prepare = handlers
        .get(name)
        .ok_or_else(|| unsupported(format!("the leader has no command {name}")))?;
    let body = body.collect().await.map_err(|status| {
        // Any other cause has ended the call at its sender too.
        Failure::NotExecuted(NotExecuted::ResourceExhausted, status.message().to_owned())
    })?;
    let undecodable =
        |why: &str| unsupported(format!("the leader cannot decode the request of {name}: {why}"));
    let call: Invocation = wire::decode(&body.to_bytes()).ok_or_else(|| undecodable("it is malformed"))?;
    let mut closure = prepare(&call.json).map_err(|why| undecodable(&why))?;
    let mut reservation = None;
    let once = |tx: &mut Transaction<'_>| {
        // That of an earlier run must not count against this one.
        drop(reservation.take());
        if let Some(reply) = results::find(tx, &call)? {
            return Ok::<_, Failure>(reply);
        }
        let reply = closure(tx)?;
        results::store(tx, &call, &reply, clock);
        if call.has_key() {
            reservation = Some(quota.admit(tx)?);
        }
        Ok(reply)
    };
    leader.wait_for_views().await?;
    let options = CallOptions {
        deadline: Some(deadline),
        on_commit: Arc::new(|| ()),
    };
    let mut reply = leader.transact_with(once, Some(options)).await?;
    reply.revision = leader
        .store()
        .read_local()
        .map_err(|_| StoreError::OutcomeUnknown)?
        .revision();
    Ok(handler::replay(&reply.encode_to_vec()))
}
