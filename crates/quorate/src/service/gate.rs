//! Admits a call to the program's service: on the leader, after a login, and once the views are current.

use std::convert::Infallible;
use std::sync::Arc;

use http::{Request, Response};
use quorate_coordinator_api::{Authorizer, call_deadline, redirect, unauthorized, unavailable};
use quorate_replica::Unavailable;
use tokio::runtime::Handle;
use tokio::time::{Instant, timeout_at};
use tonic::Status;
use tonic::body::Body;
use tonic::metadata::MetadataMap;
use tonic::service::{AxumBody, Routes};

use super::call::{Call, CallState};
use super::handler::{self, UserService};
use super::responses::{Slot, SlotLocks};
use crate::leader_guard::{LeaderContext, LeaderGuard};
use crate::store::snapshot::Snapshot;

#[derive(Clone)]
pub(crate) struct Gate {
    context: LeaderContext,
    authorizer: Arc<dyn Authorizer>,
    program: Handle,
    slots: SlotLocks,
}

enum Admission {
    Run(LeaderGuard, Option<Slot>),
    Replay(Vec<u8>),
}

impl Gate {
    pub(crate) fn new(context: LeaderContext, authorizer: Arc<dyn Authorizer>, program: Handle) -> Self {
        Self {
            context,
            authorizer,
            program,
            slots: SlotLocks::default(),
        }
    }

    pub(crate) fn add_service(&self, routes: Routes, name: &str, service: UserService) -> Routes {
        let gate = self.clone();
        let gated = tower::service_fn(move |request: Request<AxumBody>| {
            let served = Box::pin(gate.clone().serve(service.clone(), request.map(Body::new)));
            async { Ok::<_, Infallible>(served.await.unwrap_or_else(handler::error_response)) }
        });
        routes
            .into_axum_router()
            .route_service(&format!("/{name}/{{*rest}}"), gated)
            .into()
    }

    async fn serve(self, service: UserService, request: Request<Body>) -> Result<Response<Body>, Status> {
        let (mut head, body) = request.into_parts();
        let metadata = MetadataMap::from_headers(head.headers.clone());
        let deadline = call_deadline(&metadata);
        let admitted = timeout_at(deadline, self.admit(&head, &metadata, deadline));
        let admitted = self.context.store.stopped.run_until_cancelled(admitted).await;
        let admitted = admitted.ok_or_else(|| unavailable(Unavailable::Stopped))?;
        match admitted.map_err(|_| unavailable(Unavailable::TimedOut))?? {
            Admission::Replay(message) => Ok(handler::replay(&message)),
            Admission::Run(leader, slot) => {
                let state = CallState::new(slot);
                head.extensions.insert(Call {
                    leader: leader.clone(),
                    state: Arc::downgrade(&state),
                });
                handler::run(&self.program, service, Request::from_parts(head, body), leader).await
            }
        }
    }

    async fn admit(
        &self,
        head: &http::request::Parts,
        metadata: &MetadataMap,
        deadline: Instant,
    ) -> Result<Admission, Status> {
        self.leader_or_redirect().await?;
        self.authorizer
            .require_login(metadata, deadline)
            .await
            .map_err(unauthorized)?;
        let slot = match head.headers.get("quorate-request-id") {
            Some(id) => Some(self.slots.lock(id, head.uri.path()).await?),
            None => None,
        };
        loop {
            // The term comes first. If it ends before the read, the handler cannot commit.
            let leader = self.leader_or_redirect().await?;
            let snapshot = Snapshot(
                self.context
                    .store
                    .replica
                    .read(deadline)
                    .await
                    .map_err(unavailable)?,
            );
            if let Some(slot) = &slot
                && let Some(message) = slot.stored_response(&snapshot)?
            {
                return Ok(Admission::Replay(message));
            }
            drop(snapshot);
            if leader.wait_for_views().await.is_ok() && leader.is_valid() {
                return Ok(Admission::Run(leader, slot));
            }
        }
    }

    /// Holds the call during an election.
    async fn leader_or_redirect(&self) -> Result<LeaderGuard, Status> {
        let mut leadership = self.context.store.replica.leadership();
        let settled = leadership.wait_for(|state| state.serving || (state.leader.is_some() && !state.is_me));
        let state = settled.await.map_err(|_| unavailable(Unavailable::Stopped))?;
        redirect(&state).map_or_else(|| Ok(self.context.guard(state.term)), Err)
    }
}
