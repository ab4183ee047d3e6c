//! Admits a call to the program's service: on the leader, after a login, and once the views are current.

use std::convert::Infallible;
use std::future::pending;
use std::sync::Arc;

use http::{Request, Response};
use quorate_coordinator_api::{Authorizer, call_deadline, redirect, revocable, unauthorized, unavailable};
use quorate_etcd::Right;
use quorate_host::request::Phase;
use quorate_host::{BoxFuture, Connection};
use quorate_replica::Unavailable;
use quorate_server::FromProgram;
use quorate_types::Term;
use tokio::runtime::Handle;
use tokio::time::{Instant, timeout_at};
use tonic::body::Body;
use tonic::metadata::MetadataMap;
use tonic::service::{AxumBody, Routes};
use tonic::{Code, Status};
use tracing::{Instrument, Span};

use super::call::{Call, CallState};
use super::caller::Caller;
use super::handler::{self, UserService};
use super::request_bytes;
use super::responses::{Committed, Slot, SlotLocks};
use super::span::{self, SetTraceParent};
use crate::auth::{EtcdAuthorizer, auth_error};
use crate::health::problem::{Kind, Problem};
use crate::leader_guard::{LeaderContext, LeaderGuard};
use crate::store::error::StoreError;
use crate::store::snapshot::Snapshot;

#[derive(Clone)]
pub(crate) struct Gate {
    context: Arc<LeaderContext>,
    authorizer: Arc<EtcdAuthorizer>,
    request_bytes_max: usize,
    program: Handle,
    slots: SlotLocks,
    set_trace_parent: Option<SetTraceParent>,
    /// Whether a caller without a token is admitted.
    is_public: bool,
}

type Served = BoxFuture<'static, Result<Response<Body>, Status>>;

enum Admission {
    Run {
        leader: Box<LeaderGuard>,
        caller: Caller,
        slot: Option<Slot>,
        stored_value: Option<Vec<u8>>,
    },
    Replay(Vec<u8>),
}

impl Gate {
    pub(crate) fn new(
        context: Arc<LeaderContext>,
        authorizer: Arc<EtcdAuthorizer>,
        program: Handle,
        request_bytes_max: usize,
        set_trace_parent: Option<SetTraceParent>,
    ) -> Self {
        Self {
            context,
            authorizer,
            request_bytes_max,
            program,
            slots: SlotLocks::default(),
            set_trace_parent,
            is_public: false,
        }
    }

    pub(crate) fn public(self) -> Self {
        Self {
            is_public: true,
            ..self
        }
    }

    pub(crate) fn add_service(&self, routes: Routes, name: &'static str, service: UserService) -> Routes {
        self.add_route(routes, name, move |gate, request| {
            Box::pin(gate.serve(service.clone(), request))
        })
    }

    /// Only the processes of the replicas can call this service.
    pub(crate) fn add_commands(&self, routes: Routes, name: &'static str, service: UserService) -> Routes {
        self.add_route(routes, name, move |gate, request| {
            Box::pin(gate.serve_command(service.clone(), request))
        })
    }

    fn add_route(
        &self,
        routes: Routes,
        name: &'static str,
        serve: impl Fn(Self, Request<Body>) -> Served + Clone + Send + Sync + 'static,
    ) -> Routes {
        let gate = self.clone();
        let gated = tower::service_fn(move |request: Request<AxumBody>| {
            let (health, uri) = (Arc::clone(&gate.context.store.health), request.uri().clone());
            let span = span::of_request(&request, gate.set_trace_parent.as_ref());
            let served = serve(gate.clone(), request.map(Body::new)).instrument(span);
            async move {
                let response = served.await.unwrap_or_else(handler::error_response);
                if let Some(status) = Status::from_header_map(response.headers())
                    && status.code() == Code::Internal
                {
                    let cause = format!("{}: {}", uri.path(), status.message());
                    health.record(Problem::new(Kind::CallFailure, name, "", &cause));
                }
                Ok::<_, Infallible>(response)
            }
        });
        routes
            .into_axum_router()
            .route_service(&format!("/{name}/{{*rest}}"), gated)
            .into()
    }

    async fn serve(self, service: UserService, request: Request<Body>) -> Result<Response<Body>, Status> {
        let admission = Phase::Admission.begin();
        let (mut head, body) = request.into_parts();
        let metadata = MetadataMap::from_headers(head.headers.clone());
        let deadline = call_deadline(&metadata);
        let admitted = timeout_at(deadline, self.admit(&head, &metadata, deadline));
        let admitted = self.context.store.stopped.run_until_cancelled(admitted).await;
        let admitted = admitted.ok_or_else(|| unavailable(Unavailable::Stopped))?;
        match admitted.map_err(|_| unavailable(Unavailable::TimedOut))?? {
            Admission::Replay(message) => Ok(handler::replay(&message)),
            Admission::Run {
                leader,
                caller,
                slot,
                stored_value,
            } => {
                let (mut leader, slot) = (*leader, slot.map(Arc::new));
                let mark = slot.clone().map(|slot| Arc::new(slot.into_mark()));
                leader.call_mark = mark.as_ref().map(Arc::downgrade).unwrap_or_default();
                let health = Arc::clone(&self.context.store.health);
                let body = match &slot {
                    Some(slot) => slot.fail_if_blocking(body),
                    None => body,
                };
                let (body, _reservation) = request_bytes::limit(body, health, self.request_bytes_max);
                // The handler may have admitted the caller for any of its roles.
                let rights = Vec::from_iter(caller.roles.iter().cloned().map(Right::Role));
                let rights = move || rights.clone();
                let is_anonymous = self.is_public && caller.user.is_none();
                let revocation = || match is_anonymous {
                    true => Box::pin(pending()),
                    false => self.authorizer.tokens.revocation(&metadata, rights.clone()),
                };
                // A handler can read requests in a task of its own, while its client reads no responses.
                let body = revocable::request(body, revocation());
                Span::current().record("user", caller.user.as_deref());
                head.extensions.insert(caller);
                let state = CallState::new(slot.clone(), stored_value);
                head.extensions.insert(Call {
                    leader: leader.clone(),
                    deadline: metadata.contains_key("grpc-timeout").then_some(deadline),
                    state: Arc::downgrade(&state),
                });
                let request = Request::from_parts(head, body);
                let response =
                    handler::run(&self.program, service, request, leader.clone(), admission).await?;
                // After an error, a client reports that the outcome of its earlier attempts is unknown.
                if let Some(slot) = &slot
                    && !response.headers().contains_key(Status::GRPC_STATUS)
                {
                    Box::pin(Phase::Commit.around(slot.fence_earlier_attempts(&leader))).await?;
                }
                Ok(match handler::is_stream(&response) {
                    true => response.map(|body| revocable::response(body, revocation())),
                    false => response,
                })
            }
        }
    }

    /// A command needs no login. Nor does it need a confirmed read, because its commit checks all that it reads.
    async fn serve_command(
        self,
        service: UserService,
        request: Request<Body>,
    ) -> Result<Response<Body>, Status> {
        let admission = Phase::Admission.begin();
        let (mut head, body) = request.into_parts();
        if head.extensions.get::<FromProgram>().is_none() {
            return Err(Status::permission_denied(
                "only the program itself can call its commands",
            ));
        }
        let deadline = call_deadline(&MetadataMap::from_headers(std::mem::take(&mut head.headers)));
        let term = timeout_at(deadline, self.term_or_redirect());
        let Some(Ok(Ok(term))) = self.context.store.stopped.run_until_cancelled(term).await else {
            return Err(Status::unavailable(
                "the replica that got the command does not lead",
            ));
        };
        let leader = self.context.guard(term, head.uri.path());
        let health = Arc::clone(&self.context.store.health);
        let (body, _reservation) = request_bytes::limit(body, health, self.request_bytes_max);
        head.extensions.insert((leader.clone(), deadline));
        handler::run(
            &self.program,
            service,
            Request::from_parts(head, body),
            leader,
            admission,
        )
        .await
    }

    async fn admit(
        &self,
        head: &http::request::Parts,
        metadata: &MetadataMap,
        deadline: Instant,
    ) -> Result<Admission, Status> {
        self.term_or_redirect().await?;
        if self.needs_login(metadata) {
            let checked = self.authorizer.require_login(metadata, deadline);
            checked.await.map_err(unauthorized)?;
        }
        let slot = match head.headers.get("quorate-request-id") {
            Some(id) => Some(
                self.slots
                    .lock(id, head.headers.get("quorate-resend"), head.uri.path())
                    .await?,
            ),
            None => None,
        };
        loop {
            // The term comes first. If it ends before the read, the handler cannot commit.
            let leader = self
                .context
                .guard(self.term_or_redirect().await?, head.uri.path());
            let snapshot = Snapshot(
                self.context
                    .store
                    .replica
                    .read(deadline)
                    .await
                    .map_err(unavailable)?,
            );
            let stored_value = match slot.as_ref().map_or(Ok(None), |slot| slot.committed(&snapshot))? {
                Some(Committed::Response(message)) => return Ok(Admission::Replay(message)),
                Some(Committed::Value(value)) => Some(value),
                None => None,
            };
            let caller = self.caller(head, metadata, &snapshot)?;
            drop(snapshot);
            let has_views = Phase::Views.around(leader.wait_for_views()).await.is_ok();
            match leader.store().permission(Some(leader.term())).await {
                Ok(()) if has_views && leader.is_valid() => {
                    return Ok(Admission::Run {
                        leader: Box::new(leader),
                        caller,
                        slot,
                        stored_value,
                    });
                }
                Ok(()) | Err(StoreError::NotLeader) => {}
                // No replica can run the call, so the client does not resend it.
                Err(cause) => return Err(Status::unavailable(cause.to_string())),
            }
        }
    }

    fn caller(
        &self,
        head: &http::request::Parts,
        metadata: &MetadataMap,
        snapshot: &Snapshot,
    ) -> Result<Caller, Status> {
        let user = self.authorizer.tokens.user(&snapshot.0, metadata);
        let (user, roles) = match user {
            Ok(user) => user.unzip(),
            Err(_) if !self.needs_login(metadata) => (None, None),
            Err(denied) => return Err(unauthorized(auth_error(denied))),
        };
        Ok(Caller {
            roles: roles.unwrap_or_default(),
            address: head.extensions.get().and_then(Connection::remote),
            user,
        })
    }

    /// An invalid token is an error also for a public service, so that its client logs in again.
    fn needs_login(&self, metadata: &MetadataMap) -> bool {
        !self.is_public || self.authorizer.tokens.has_sent_token(metadata)
    }

    /// Holds the call during an election.
    async fn term_or_redirect(&self) -> Result<Term, Status> {
        let mut leadership = self.context.store.replica.leadership();
        let settled = leadership.wait_for(|state| state.serving || (state.leader.is_some() && !state.is_me));
        let state = settled.await.map_err(|_| unavailable(Unavailable::Stopped))?;
        redirect(&state).map_or(Ok(state.term), Err)
    }
}
