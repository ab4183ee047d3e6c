//! The HTTP API. Every replica serves all of it.

use axum::extract::{Path, State};
use axum::http::{HeaderMap, StatusCode};
use axum::routing::get;
use axum::{Json, Router};
use quorate::{CommandError, Handle, NotExecuted, Readiness};

use crate::sales::{BUY, Order, SOLD, SoldOut, Ticket};

type Failure = (StatusCode, String);

pub fn router(handle: Handle) -> Router {
    Router::new()
        .route("/tickets/{event}", get(sold).post(buy))
        .route("/ready", get(ready))
        .with_state(handle)
}

async fn buy(
    State(handle): State<Handle>,
    Path(event): Path<String>,
    headers: HeaderMap,
) -> Result<Json<Ticket>, Failure> {
    let key = headers.get("idempotency-key").map(|key| key.to_str()).transpose();
    let key = key.map_err(|_| (StatusCode::BAD_REQUEST, "the key must be ASCII".to_owned()))?;
    let bought = handle.call_with_key(BUY, key, &Order { event }).await;
    bought
        .map(Json)
        .map_err(|error| (status_of(&error), error.to_string()))
}

fn status_of(error: &CommandError<SoldOut>) -> StatusCode {
    match error {
        CommandError::Rejected(SoldOut) => StatusCode::CONFLICT,
        CommandError::NotExecuted(NotExecuted::KeyReused | NotExecuted::Failed, _) => {
            StatusCode::UNPROCESSABLE_ENTITY
        }
        CommandError::NotExecuted(..) => StatusCode::SERVICE_UNAVAILABLE,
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
