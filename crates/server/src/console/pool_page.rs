//! The console's page of one pool: its workers, a page of its items, and the history of one item.
//!
//! A search may have to read every item of the pool. So a replica runs one at a time, on a thread of its own.

use std::collections::BTreeMap;
use std::sync::Arc;

use axum::http::StatusCode;
use hyper::body::Bytes;
use quorate_api::v1;
use quorate_api::v1::pool_item::State;
use quorate_coordinator::{POOL_WORKER_KIND, PoolView};
use quorate_machine::StateImage;
use quorate_replica::{Replica, run_blocking};
use serde_json::{Value, json};
use tokio::sync::Mutex;
use tonic::Status;

use crate::environment::{Environment, PoolListings};

const ITEMS_MAX: usize = 50;
const WORKERS_MAX: usize = 200;
const STATE_PREFIX: &str = "STATE_";

pub(crate) struct PoolPages {
    pub(super) replica: Replica,
    pub(super) listings: Arc<dyn PoolListings>,
    pub(super) environment: Arc<Environment>,
    pub(super) searching: Mutex<()>,
}

impl PoolPages {
    /// The `parameters` are `pool`, and optionally `search`, `states` with commas, the `token` of a page, and the key of
    /// an `item`.
    pub(crate) async fn document(
        &self,
        is_viewer: bool,
        parameters: BTreeMap<String, String>,
    ) -> Result<Bytes, (StatusCode, String)> {
        if !is_viewer
            && self
                .environment
                .hides_names(self.replica.stale_image().ok().as_ref())
        {
            return Err((StatusCode::FORBIDDEN, "log in to see a pool".to_owned()));
        }
        let _searching = self.searching.lock().await;
        let image = self.replica.stale_image();
        let image = image.map_err(|why| (StatusCode::SERVICE_UNAVAILABLE, why.to_string()))?;
        let document = run_blocking(|| self.build(&image, &parameters));
        let document = document.map_err(|status| (StatusCode::BAD_REQUEST, status.message().to_owned()))?;
        Ok(document.to_string().into())
    }

    fn build(&self, image: &StateImage, parameters: &BTreeMap<String, String>) -> Result<Value, Status> {
        let parameter = |name: &str| parameters.get(name).cloned().unwrap_or_default();
        let Some(pool) = image.pool(&parameter("pool")) else {
            return Ok(Value::Null);
        };
        let of_pool = v1::ExplainPoolItemsRequest {
            pool: parameter("pool"),
            ..Default::default()
        };
        let search = v1::ExplainPoolItemsRequest {
            search: parameter("search"),
            states: parse_states(&parameter("states"))?,
            ..of_pool.clone()
        };
        let (items, next_token) = self.search(image, search, parameter("token"))?;
        let key = parameter("item");
        let selected = match key.is_empty() {
            true => None,
            false => self
                .listings
                .items(image, &v1::ExplainPoolItemsRequest { key, ..of_pool })?
                .items
                .pop(),
        };
        Ok(json!({
            "items": Vec::from_iter(items.iter().map(item)),
            "next_token": next_token,
            "item": selected.as_ref().map(item),
            "workers": self.workers(&pool),
        }))
    }

    /// Reads pages until it has enough items. Returns them, and the token of the rest.
    fn search(
        &self,
        image: &StateImage,
        mut request: v1::ExplainPoolItemsRequest,
        mut token: String,
    ) -> Result<(Vec<v1::ExplainedPoolItem>, String), Status> {
        let mut items = Vec::new();
        loop {
            let rows = (ITEMS_MAX - items.len()) as u32;
            request.page = Some(v1::Page { rows, token });
            let page = self.listings.items(image, &request)?;
            items.extend(page.items);
            token = page.next_token;
            if token.is_empty() || items.len() == ITEMS_MAX {
                return Ok((items, token));
            }
        }
    }

    /// Those with an error come first, so that a long list cannot hide them.
    fn workers(&self, pool: &PoolView) -> Value {
        let sessions = pool
            .worker_names()
            .filter_map(|name| pool.session_of(POOL_WORKER_KIND, &name));
        let mut workers =
            Vec::from_iter(sessions.map(|session| (session.id.0, self.listings.worker(pool, session))));
        workers.sort_by_key(|(_, worker)| (!worker.sick, worker.error.is_empty()));
        let rows = workers.iter().take(WORKERS_MAX).map(|(session, worker)| {
            json!({
                "session": session,
                "name": worker.name,
                "address": worker.address,
                "zone": worker.zone,
                "labels": BTreeMap::from_iter(&worker.labels),
                "items": worker.items,
                "weight": worker.weight,
                "capacity": worker.capacity,
                "draining": worker.draining,
                "sick": worker.sick,
                "error": worker.error,
            })
        });
        json!({ "total": workers.len(), "rows": Vec::from_iter(rows) })
    }
}

fn parse_states(names: &str) -> Result<Vec<i32>, Status> {
    let parse = |name: &str| {
        let state = State::from_str_name(&format!("{STATE_PREFIX}{}", name.to_ascii_uppercase()));
        state.map(i32::from).ok_or_else(|| {
            Status::invalid_argument("a state is waiting, loading, ready, stopping or set_aside")
        })
    };
    names.split_terminator(',').map(parse).collect()
}

fn item(item: &v1::ExplainedPoolItem) -> Value {
    let run = |run: &v1::EndedRun| {
        json!({
            "worker": run.worker,
            "ended_ms_ago": run.ended_ms_ago,
            "ready_for_ms": run.ready_for_ms,
            "cause": run.cause,
        })
    };
    let history = item.history.as_ref().map(
        |history| json!({ "age_ms": history.age_ms, "runs": Vec::from_iter(history.runs.iter().map(run)) }),
    );
    json!({
        "key": item.key,
        "state": item.state().as_str_name().trim_start_matches(STATE_PREFIX).to_ascii_lowercase(),
        "state_age_ms": item.state_age_ms,
        "owner": item.owner,
        "target": item.target,
        "reason": item.reason,
        "failures": item.failures,
        "crashes": item.crashes,
        "error": item.error,
        "history": history,
    })
}
