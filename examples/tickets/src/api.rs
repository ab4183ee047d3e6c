//! The HTTP API. Every replica serves all of it.

use axum::body::Bytes;
use axum::extract::{Path, State};
use axum::http::{HeaderMap, StatusCode, Uri};
use axum::routing::get;
use axum::{Json, Router};
use quorate::{CommandError, Handle, KeyScope, NotExecuted, Readiness};

use crate::feed::feed;
use crate::sales::{BUY, Order, SOLD, SoldOut, Ticket};

type Failure = (StatusCode, String);

pub fn router(handle: Handle) -> Router {
    Router::new()
        .route("/tickets/{event}", get(sold).post(buy))
        .route("/feed", get(feed))
        .route("/ready", get(ready))
        .with_state(handle)
}

/// The body is optional: `{"holder": "Ann"}`.
async fn buy(
    State(handle): State<Handle>,
    Path(event): Path<String>,
    uri: Uri,
    headers: HeaderMap,
    body: Bytes,
) -> Result<Json<Ticket>, Failure> {
    let key = header(&headers, "idempotency-key")?;
    // This stands in for your login, which must verify the name. All buyers without a name count as one user.
    let user = KeyScope::User(header(&headers, "x-user")?.unwrap_or_default());
    let json: &[u8] = if body.is_empty() { b"{}" } else { &body };
    let Json(order) = Json::from_bytes(json).map_err(|error| (error.status(), error.body_text()))?;
    let order = Order { event, ..order };
    // Unlike the JSON of `order`, these bytes are the same in every release.
    let sent = [uri.path().as_bytes(), b" ", &body].concat();
    let bought = handle.call_with_fingerprint(BUY, user, key, &sent, &order).await;
    bought
        .map(Json)
        .map_err(|error| (status_of(&error), error.to_string()))
}

fn header<'a>(headers: &'a HeaderMap, name: &str) -> Result<Option<&'a str>, Failure> {
    let text = headers.get(name).map(|value| value.to_str()).transpose();
    text.map_err(|_| (StatusCode::BAD_REQUEST, format!("{name} must be ASCII")))
}

fn status_of(error: &CommandError<SoldOut>) -> StatusCode {
    match error {
        CommandError::Rejected(SoldOut) => StatusCode::CONFLICT,
        CommandError::NotExecuted(cause, _) => match cause {
            NotExecuted::AlreadyExists => StatusCode::CONFLICT,
            NotExecuted::KeyReused | NotExecuted::Invalid => StatusCode::UNPROCESSABLE_ENTITY,
            NotExecuted::Failed => StatusCode::INTERNAL_SERVER_ERROR,
            _ => StatusCode::SERVICE_UNAVAILABLE,
        },
        CommandError::Unknown(_) => StatusCode::GATEWAY_TIMEOUT,
    }
}

async fn sold(State(handle): State<Handle>, Path(event): Path<String>) -> Result<Json<u64>, Failure> {
    let row = handle.store().get(SOLD, &event).await;
    let row = row.map_err(|error| (StatusCode::SERVICE_UNAVAILABLE, error.to_string()))?;
    Ok(Json(row.map_or(0, |row| row.value)))
}

async fn ready(State(handle): State<Handle>) -> Result<&'static str, Failure> {
    match handle.readiness() {
        Readiness::Ready => Ok("ready"),
        Readiness::NotReady { why } => Err((StatusCode::SERVICE_UNAVAILABLE, why)),
    }
}
