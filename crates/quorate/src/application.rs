//! Starts what the embedding program has added to a replica: views, leader tasks, services and commands.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use prost::Message;
use quorate_coordinator_api::Reports;
use quorate_host::{BoxFuture, Clock};
use quorate_server::ProgramHooks;
use tokio::runtime::Handle;
use tokio::sync::watch;
use tonic::service::Routes;

use crate::auth::EtcdAuthorizer;
use crate::command::key_quota::KeyQuota;
use crate::command::{self, results};
use crate::health::metrics::{self, UserMetrics};
use crate::health::report::Report;
use crate::health::state::{Health, State};
use crate::leader_guard::{LeaderContext, LeaderGuard};
use crate::leader_task::{self, TaskError};
use crate::service::gate::Gate;
use crate::service::handler::UserService;
use crate::service::responses;
use crate::service::span::SetTraceParent;
use crate::store::handle::KeyStore;
use crate::supervision::{candidacy, handover, stuck_closure};

type Task = Arc<dyn Fn(LeaderGuard) -> BoxFuture<'static, Result<(), TaskError>> + Send + Sync>;

#[derive(Clone, Default)]
pub(crate) struct Application {
    pub(crate) views: Vec<Arc<dyn Fn(&KeyStore) -> watch::Receiver<u64> + Send + Sync>>,
    pub(crate) tasks: Vec<(&'static str, Task)>,
    /// By their gRPC names.
    pub(crate) services: BTreeMap<&'static str, UserService>,
    /// Those of the services that need no login.
    pub(crate) public_services: BTreeSet<&'static str>,
    pub(crate) commands: BTreeMap<&'static str, command::leader::Handler>,
    pub(crate) key_retention: Option<Duration>,
    pub(crate) descriptors: Vec<&'static [u8]>,
    pub(crate) metrics: Vec<UserMetrics>,
    pub(crate) data_version: u32,
    pub(crate) request_bytes_max: Option<usize>,
    pub(crate) transaction_budget: Option<Duration>,
    pub(crate) set_trace_parent: Option<SetTraceParent>,
}

impl Application {
    fn has_leader_code(&self) -> bool {
        self.tasks.len() + self.services.len() + self.commands.len() > 0
    }

    pub(crate) fn uses_tables(&self) -> bool {
        !self.views.is_empty() || self.has_leader_code()
    }

    /// Returns the program's health, and the functions through which the server shows it.
    pub(crate) fn health(&self, requires_client_auth: bool) -> (Arc<Health>, ProgramHooks) {
        let health = Arc::new(Health::new(State {
            supported_version: self.data_version,
            requires_client_auth,
            has_program: self.data_version > 0 || self.uses_tables(),
            ..State::default()
        }));
        let (measured, reported) = (Arc::clone(&health), Arc::clone(&health));
        let probed = Arc::clone(&health);
        let commands = (!self.commands.is_empty()).then_some(command::wire::SERVICE);
        let hooks = ProgramHooks {
            services: self.services.keys().copied().chain(commands).collect(),
            // The gate admits a command only from the processes of the replicas.
            public_services: self.public_services.iter().copied().chain(commands).collect(),
            descriptors: self.descriptors.clone(),
            liveness_failure: Box::new(move || probed.liveness_failure()),
            metrics: Box::new(move |image| metrics::text(&measured, image)),
            report: Box::new(move |image| Report::new(&reported.state.borrow(), image).encode_to_vec()),
        };
        (health, hooks)
    }

    fn supervise(&self, store: &KeyStore, program: &Handle) {
        let (health, stopped) = (Arc::clone(&store.health), || store.stopped.clone());
        store.replica.set_program_warnings(Box::new(move |image| {
            let problems = health.state.borrow().public_problems(image);
            problems.iter().map(ToString::to_string).collect()
        }));
        tokio::spawn(stopped().run_until_cancelled_owned(handover::supervise(store.clone())));
        tokio::spawn(stopped().run_until_cancelled_owned(candidacy::publish(store.clone())));
        tokio::spawn(stopped().run_until_cancelled_owned(stuck_closure::detect(Arc::clone(&store.health))));
        tokio::spawn(stopped().run_until_cancelled_owned(Arc::clone(&store.health.queue).expire_offers()));
        if !self.metrics.is_empty() {
            let sample = metrics::sample(Arc::clone(&store.health), self.metrics.clone());
            program.spawn(stopped().run_until_cancelled_owned(sample));
        }
    }

    /// Everything that this starts ends with the replica. Tasks and handlers run on `program`.
    pub(crate) fn start(
        self,
        store: KeyStore,
        reports: Arc<Reports>,
        authorizer: Arc<EtcdAuthorizer>,
        clock: Arc<dyn Clock>,
        program: &Handle,
        mut routes: Routes,
    ) -> (Arc<LeaderContext>, Routes) {
        let views = self.views.iter().map(|start| start(&store)).collect();
        let context = Arc::new(LeaderContext {
            store: store.clone(),
            views,
            pipeline: Arc::default(),
            reports,
            transaction_budget: self.transaction_budget,
            runtime: Handle::current(),
        });
        self.supervise(&store, program);
        if self.has_leader_code() {
            tokio::spawn(leader_task::detect_stalls(context.clone(), program.clone()));
        }
        if !self.services.is_empty() {
            tokio::spawn(
                store
                    .stopped
                    .clone()
                    .run_until_cancelled_owned(responses::expire_slots(store.clone())),
            );
        }
        for (name, task) in self.tasks {
            let context = context.clone();
            program.spawn(async move { leader_task::lead(&context, name, move |guard| task(guard)).await });
        }
        let request_bytes_max = self.request_bytes_max.unwrap_or(usize::MAX);
        let gate = Gate::new(
            context.clone(),
            authorizer,
            program.clone(),
            request_bytes_max,
            self.set_trace_parent,
        );
        for (name, service) in self.services {
            routes = match self.public_services.contains(name) {
                true => gate.clone().public().add_service(routes, name, service),
                false => gate.add_service(routes, name, service),
            };
        }
        if !self.commands.is_empty() {
            let retention = self.key_retention.unwrap_or(results::RETENTION_DEFAULT);
            let expiry = results::expire(store.clone(), Arc::clone(&clock), retention);
            tokio::spawn(store.stopped.clone().run_until_cancelled_owned(expiry));
            let quota = KeyQuota::new(store.clone());
            program.spawn(
                store
                    .stopped
                    .clone()
                    .run_until_cancelled_owned(Arc::clone(&quota).follow()),
            );
            routes = gate.add_commands(
                routes,
                command::wire::SERVICE,
                command::leader::service(self.commands, clock, quota),
            );
        }
        (context, routes)
    }
}
