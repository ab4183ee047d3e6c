//! Scripted replicas: real gRPC servers of `quorate.v1` that share one in-memory `Model` as their state.
//!
//! Each replica has its own view of the leader, and can be scripted to mishandle its next requests.

use std::collections::VecDeque;
use std::pin::Pin;
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Duration;

use futures_util::{Stream, StreamExt, stream};
use quorate_api::encode_status;
use quorate_api::v1::{self, Reason};
use quorate_host::{Network, incoming};
use tokio::sync::watch;
use tokio::time::{sleep, timeout};
use tokio_stream::wrappers::WatchStream;
use tonic::metadata::MetadataMap;
use tonic::transport::Server;
use tonic::{Request, Response, Status, Streaming};

use crate::model::{Model, WriteOp, WriteResult, address, hint, not_leader, rejected};

/// How a replica mishandles one request.
#[derive(Debug, Clone)]
pub(crate) enum Fault {
    /// Returns this error without executing the request.
    Fail(Status),
    /// Executes the request, and returns this error instead of the result.
    ExecuteThenFail(Status),
    ExecuteThenHang,
    /// Neither executes the request nor responds.
    Hang,
}

#[derive(Clone)]
pub(crate) struct Replica {
    node: u64,
    model: Arc<Mutex<Model>>,
    topology: watch::Sender<v1::Topology>,
    faults: Arc<Mutex<VecDeque<Fault>>>,
    skips_repeats: watch::Sender<bool>,
    /// Topology changes arrive a second late, except on high-priority (`hurried`) streams.
    slow_topology: watch::Sender<bool>,
    stream_rejections: Arc<Mutex<VecDeque<Status>>>,
    drops_keepalives: watch::Sender<bool>,
    session_open_delay: watch::Sender<Duration>,
    watch_count: Arc<Mutex<usize>>,
}

impl Replica {
    pub(crate) fn new(node: u64, nodes: u64, model: Arc<Mutex<Model>>) -> Self {
        let members = (1..=nodes).map(|node| v1::MemberInfo {
            node_id: node,
            client_address: address(node),
            voter: true,
            ..Default::default()
        });
        let topology = v1::Topology {
            cluster_id: vec![9; 16],
            node_id: node,
            term: 1,
            leader: None,
            members: members.collect(),
        };
        Self {
            node,
            model,
            topology: watch::Sender::new(topology),
            faults: Arc::default(),
            skips_repeats: watch::Sender::new(false),
            slow_topology: watch::Sender::new(false),
            stream_rejections: Arc::default(),
            drops_keepalives: watch::Sender::new(false),
            session_open_delay: watch::Sender::default(),
            watch_count: Arc::default(),
        }
    }

    /// Serves at its address until the network kills it.
    pub(crate) async fn serve(&self, network: &dyn Network, address: &str) -> tokio::task::JoinHandle<()> {
        let listener = network.listen(address).await.expect("an address");
        let server = Server::builder()
            .add_service(v1::root_server::RootServer::new(self.clone()))
            .add_service(v1::stale_root_server::StaleRootServer::new(self.clone()))
            .add_service(v1::clients_server::ClientsServer::new(self.clone()))
            .add_service(v1::ids_server::IdsServer::new(self.clone()))
            .add_service(v1::cluster_server::ClusterServer::new(self.clone()))
            .add_service(v1::sessions_server::SessionsServer::new(self.clone()))
            .add_service(v1::watch_server::WatchServer::new(self.clone()))
            .add_service(v1::writes_server::WritesServer::new(self.clone()))
            .add_service(v1::paths_server::PathsServer::new(self.clone()))
            .serve_with_incoming(incoming(listener));
        tokio::spawn(async move { server.await.expect("served") })
    }

    /// Makes the replica report that `leader` leads in `term`.
    pub(crate) fn set_leader(&self, term: u64, leader: Option<u64>) {
        self.topology.send_modify(|topology| {
            topology.term = term;
            topology.leader = leader.map(|node| hint(node, term));
        });
    }

    /// Queues one fault for each of the next requests.
    pub(crate) fn inject(&self, faults: impl IntoIterator<Item = Fault>) {
        self.faults.lock().unwrap().extend(faults);
    }

    pub(crate) fn clear_faults(&self) {
        self.faults.lock().unwrap().clear();
    }

    pub(crate) fn faults_left(&self) -> usize {
        self.faults.lock().unwrap().len()
    }

    /// Waits until requests have used up all queued faults.
    pub(crate) async fn wait_for_faults(&self) {
        while self.faults_left() > 0 {
            sleep(Duration::from_millis(1)).await;
        }
    }

    pub(crate) fn ignore_keepalives(&self, drops_keepalives: bool) {
        self.drops_keepalives.send_replace(drops_keepalives);
    }

    pub(crate) fn delay_session_opening(&self, delay: Duration) {
        self.session_open_delay.send_replace(delay);
    }

    pub(crate) fn reject_next_stream(&self, status: Status) {
        self.stream_rejections.lock().unwrap().push_back(status);
    }

    pub(crate) fn stop_repeating_reports(&self, skips_repeats: bool) {
        self.skips_repeats.send_replace(skips_repeats);
    }

    pub(crate) fn delay_topology_reports(&self, slow_topology: bool) {
        self.slow_topology.send_replace(slow_topology);
    }

    pub(crate) fn watch_count(&self) -> usize {
        *self.watch_count.lock().unwrap()
    }

    pub(crate) fn model(&self) -> MutexGuard<'_, Model> {
        self.model.lock().unwrap()
    }

    async fn hold_if_forwarded(&self, metadata: &MetadataMap) {
        let target = metadata.get("quorate-forward");
        if target.is_some_and(|node| *node != self.node.to_string()) {
            let mut held = self.model().holds_forwarded_calls.subscribe();
            held.wait_for(|is_held| !is_held).await.expect("the model lives");
        }
    }

    /// Holds a request while no leader is known, and then admits or redirects it.
    async fn admit(&self) -> Result<(), Status> {
        let mut topology = self.topology.subscribe();
        let known = topology.wait_for(|topology| topology.leader.is_some());
        let leader = match timeout(Duration::from_secs(1), known).await {
            Ok(Ok(topology)) => topology.leader.clone(),
            _ => None,
        };
        match leader {
            Some(leader) if leader.node_id == self.node => Ok(()),
            leader => Err(not_leader(leader)),
        }
    }

    /// Serves one request by calling `act`, subject to the next injected fault.
    pub(crate) async fn run<T>(
        &self,
        act: impl FnOnce(&mut Model) -> Result<T, Status>,
    ) -> Result<Response<T>, Status> {
        let fault = self.faults.lock().unwrap().pop_front();
        match fault {
            Some(Fault::Fail(status)) => return Err(status),
            Some(Fault::Hang) => return std::future::pending().await,
            _ => self.admit().await?,
        }
        let result = act(&mut self.model());
        match fault {
            Some(Fault::ExecuteThenFail(status)) => Err(status),
            Some(Fault::ExecuteThenHang) => std::future::pending().await,
            _ => result.map(Response::new),
        }
    }

    pub(crate) async fn write(&self, id: Option<v1::RequestId>, op: WriteOp) -> Result<WriteResult, Status> {
        let result = self.run(|model| model.execute(id, &op)).await?.into_inner();
        match result {
            WriteResult::Rejected(reason) => Err(rejected(reason)),
            result => Ok(result),
        }
    }
}

/// Counts a session stream as open until it is dropped.
struct StreamGuard(Replica);

impl StreamGuard {
    fn new(replica: &Replica) -> Self {
        replica.model().open_streams += 1;
        replica.model().streams_opened += 1;
        Self(replica.clone())
    }
}

impl Drop for StreamGuard {
    fn drop(&mut self) {
        let mut model = self.0.model();
        model.open_streams -= 1;
        model.times_without_stream += u32::from(model.open_streams == 0);
    }
}

type Messages<T> = Pin<Box<dyn Stream<Item = Result<T, Status>> + Send>>;

#[tonic::async_trait]
impl v1::clients_server::Clients for Replica {
    async fn register(
        &self,
        request: Request<v1::RegisterRequest>,
    ) -> Result<Response<v1::RegisterResponse>, Status> {
        self.admit().await?;
        let mut model = self.model();
        model.register(&request.into_inner().client_id);
        let answers_max = model.result_cache_size;
        Ok(Response::new(v1::RegisterResponse {
            answers_max,
            idle_ms: 3_600_000,
        }))
    }
}

#[tonic::async_trait]
impl v1::paths_server::Paths for Replica {
    async fn probe(
        &self,
        request: Request<v1::ProbePathRequest>,
    ) -> Result<Response<v1::ProbePathResponse>, Status> {
        self.model().probes += 1;
        self.hold_if_forwarded(request.metadata()).await;
        Ok(Response::new(v1::ProbePathResponse::default()))
    }
}

#[tonic::async_trait]
impl v1::ids_server::Ids for Replica {
    async fn alloc_id(
        &self,
        request: Request<v1::AllocIdRequest>,
    ) -> Result<Response<v1::AllocIdResponse>, Status> {
        let request = request.into_inner();
        match self.write(request.request, WriteOp::Ids(request.count)).await? {
            WriteResult::Ids(ids) => Ok(Response::new(ids)),
            _ => Err(Status::internal("another write had this request id")),
        }
    }
}

#[tonic::async_trait]
impl v1::cluster_server::Cluster for Replica {
    type WatchTopologyStream = Messages<v1::Topology>;

    async fn watch_topology(
        &self,
        request: Request<v1::WatchTopologyRequest>,
    ) -> Result<Response<Self::WatchTopologyStream>, Status> {
        self.hold_if_forwarded(request.metadata()).await;
        let is_low_priority = !request.get_ref().hurried;
        let topology = self.topology.subscribe();
        // The topology report is repeated every five seconds, the longest interval that the API allows.
        let every = Duration::from_secs(5);
        let (skips_repeats, slow_topology) = (self.skips_repeats.subscribe(), self.slow_topology.subscribe());
        let repeated = stream::unfold((topology, true), move |(mut topology, first)| {
            let (skips_repeats, slow_topology) = (skips_repeats.clone(), slow_topology.clone());
            async move {
                while !first && timeout(every, topology.changed()).await.is_err() && *skips_repeats.borrow() {
                }
                if !first && is_low_priority && *slow_topology.borrow() {
                    sleep(Duration::from_secs(1)).await;
                }
                let now = topology.borrow_and_update().clone();
                Some((Ok(now), (topology, false)))
            }
        });
        let mut response = Response::new(repeated.boxed());
        response.metadata_mut().insert("quorate-connection-id", 1.into());
        Ok(response)
    }

    async fn status(&self, _: Request<v1::StatusRequest>) -> Result<Response<v1::StatusResponse>, Status> {
        let topology = Some(self.topology.borrow().clone());
        let name = format!("q{}", self.node);
        Ok(Response::new(v1::StatusResponse {
            topology,
            name,
            ..Default::default()
        }))
    }

    async fn transfer_leadership(
        &self,
        request: Request<v1::TransferLeadershipRequest>,
    ) -> Result<Response<v1::TransferLeadershipResponse>, Status> {
        let to = request.into_inner().to;
        let term = self.topology.borrow().term + 1;
        self.run(|_| Ok(())).await?;
        Ok(Response::new(v1::TransferLeadershipResponse {
            leader: Some(hint(to, term)),
        }))
    }
}

#[tonic::async_trait]
impl v1::sessions_server::Sessions for Replica {
    type AttachStream = Messages<v1::AttachResponse>;

    async fn attach(
        &self,
        request: Request<Streaming<v1::AttachRequest>>,
    ) -> Result<Response<Self::AttachStream>, Status> {
        use v1::attach_request::Kind as RequestKind;
        use v1::attach_response::Kind as ResponseKind;
        let mut requests = request.into_inner();
        let Some(v1::AttachRequest {
            kind: Some(RequestKind::Open(open)),
        }) = requests.message().await?
        else {
            return Err(Status::invalid_argument("the first message must be Open"));
        };
        let delay = *self.session_open_delay.borrow();
        sleep(delay).await;
        let opened = self
            .run(|model| {
                let (mut session_id, mut epoch) = (open.session_id, open.epoch);
                let resumed = session_id != 0;
                if !resumed {
                    model.sessions_opened += 1;
                    (session_id, epoch) = (model.sessions_opened, model.sessions_opened + 100);
                    model.sessions.insert(session_id, epoch);
                } else if model.sessions.get(&session_id) != Some(&epoch) {
                    return Err(rejected(Reason::SessionFenced));
                }
                Ok(v1::SessionOpened {
                    session_id,
                    epoch,
                    ttl_ms: open.ttl_ms,
                    resumed,
                    resume_within_ms: model.resume_within_ms,
                })
            })
            .await?
            .into_inner();
        let (id, ttl_ms, resume_within_ms) = (opened.session_id, opened.ttl_ms, opened.resume_within_ms);
        let respond = |kind| Ok(v1::AttachResponse { kind: Some(kind) });
        let closed = |why: v1::session_closed::Why, leader| {
            ResponseKind::Closed(v1::SessionClosed {
                why: why.into(),
                leader,
            })
        };
        let first = stream::once(async move { respond(ResponseKind::Opened(opened)) });
        let stream_guard = StreamGuard::new(self);
        let topologies = WatchStream::from_changes(self.topology.subscribe());
        enum Input {
            Request(Result<v1::AttachRequest, Status>),
            Topology(v1::Topology),
        }
        let inputs = stream::select(requests.map(Input::Request), topologies.map(Input::Topology));
        let responses = inputs.scan(false, move |has_ended, input| {
            if *has_ended {
                return std::future::ready(None);
            }
            let StreamGuard(replica) = &stream_guard;
            let response = match input {
                Input::Request(Ok(v1::AttachRequest {
                    kind: Some(RequestKind::KeepAlive(_)),
                })) => {
                    (!*replica.drops_keepalives.borrow()).then_some(ResponseKind::KeptAlive(v1::KeptAlive {
                        ttl_ms,
                        resume_within_ms,
                    }))
                }
                Input::Request(Ok(v1::AttachRequest {
                    kind: Some(RequestKind::Close(_)),
                })) => {
                    replica.model().sessions.remove(&id);
                    *has_ended = true;
                    Some(closed(v1::session_closed::Why::Closed, None))
                }
                Input::Topology(now) if now.leader.as_ref().is_some_and(|l| l.node_id != replica.node) => {
                    *has_ended = true;
                    Some(closed(v1::session_closed::Why::LeaderChanged, now.leader))
                }
                Input::Topology(_) => None,
                Input::Request(_) => {
                    *has_ended = true;
                    None
                }
            };
            std::future::ready(Some(response))
        });
        let responses = responses.filter_map(move |kind| std::future::ready(kind.map(respond)));
        Ok(Response::new(Box::pin(first.chain(responses))))
    }

    async fn list_sessions(
        &self,
        _: Request<v1::ListSessionsRequest>,
    ) -> Result<Response<v1::ListSessionsResponse>, Status> {
        self.run(|model| {
            let sessions = model.sessions.iter().map(|(id, epoch)| v1::Session {
                session_id: *id,
                epoch: *epoch,
                ..Default::default()
            });
            Ok(v1::ListSessionsResponse {
                sessions: sessions.collect(),
                ..Default::default()
            })
        })
        .await
    }
}

#[tonic::async_trait]
impl v1::watch_server::Watch for Replica {
    type WatchStream = Messages<v1::WatchResponse>;

    async fn watch(&self, request: Request<v1::WatchRequest>) -> Result<Response<Self::WatchStream>, Status> {
        *self.watch_count.lock().unwrap() += 1;
        let request = request.into_inner();
        let model = self.model();
        let from = request.from_revision;
        if request.with_state || from >= model.compacted_below {
            let history: Vec<_> = model
                .history
                .iter()
                .filter(|m| m.revision >= from)
                .cloned()
                .collect();
            let messages = stream::iter(history.into_iter().map(Ok)).chain(stream::pending());
            return Ok(Response::new(Box::pin(messages)));
        }
        let compacted_below = model.compacted_below;
        let cancelled = Some(v1::WatchCancelled {
            compacted_below,
            why: "compacted".to_owned(),
        });
        let message = v1::WatchResponse {
            cancelled,
            ..Default::default()
        };
        Ok(Response::new(Box::pin(stream::iter([Ok(message)]))))
    }
}

#[tonic::async_trait]
impl v1::writes_server::Writes for Replica {
    type WriteStream = Messages<v1::WriteResponse>;

    async fn write(
        &self,
        request: Request<Streaming<v1::WriteRequest>>,
    ) -> Result<Response<Self::WriteStream>, Status> {
        use v1::write_request::Write;
        use v1::write_response::Answer;
        self.admit().await?;
        if let Some(status) = self.stream_rejections.lock().unwrap().pop_front() {
            return Err(status);
        }
        let replica = self.clone();
        let responses = request.into_inner().then(move |request| {
            let replica = replica.clone();
            async move {
                let request = request?;
                let result = match request.write {
                    Some(Write::AllocId(w)) => {
                        Replica::write(&replica, w.request, WriteOp::Ids(w.count)).await
                    }
                    Some(Write::CreateDatabase(w)) => {
                        Replica::write(&replica, w.request, WriteOp::Database(w.name)).await
                    }
                    _ => Err(Status::unimplemented("not in this model")),
                };
                let answer = match result {
                    Ok(WriteResult::Ids(ids)) => Answer::AllocId(ids),
                    Ok(WriteResult::Database(database)) => Answer::CreateDatabase(database),
                    Ok(WriteResult::Rejected(_)) => Answer::Error(vec![]),
                    Err(status) => Answer::Error(encode_status(&status)),
                };
                Ok(v1::WriteResponse {
                    tag: request.tag,
                    answer: Some(answer),
                })
            }
        });
        Ok(Response::new(Box::pin(responses)))
    }
}
