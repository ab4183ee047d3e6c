//! Starts what the embedding program has added to a replica: views, leader tasks and services.

use std::collections::BTreeMap;
use std::sync::Arc;

use quorate_coordinator_api::Authorizer;
use quorate_host::BoxFuture;
use tokio::runtime::Handle;
use tokio::sync::watch;
use tonic::service::Routes;

use crate::leader_guard::{LeaderContext, LeaderGuard};
use crate::leader_task::{self, TaskError};
use crate::service::gate::Gate;
use crate::service::handler::UserService;
use crate::service::responses;
use crate::store::handle::KeyStore;

#[derive(Clone, Default)]
pub(crate) struct Application {
    pub(crate) views: Vec<Arc<dyn Fn(&KeyStore) -> watch::Receiver<u64> + Send + Sync>>,
    pub(crate) tasks:
        Vec<Arc<dyn Fn(LeaderGuard) -> BoxFuture<'static, Result<(), TaskError>> + Send + Sync>>,
    /// By their gRPC names.
    pub(crate) services: BTreeMap<&'static str, UserService>,
}

impl Application {
    /// Everything that this starts ends with the replica. Tasks and handlers run on `program`.
    pub(crate) fn start(
        self,
        store: KeyStore,
        authorizer: Arc<dyn Authorizer>,
        program: &Handle,
        mut routes: Routes,
    ) -> (LeaderContext, Routes) {
        let views = self.views.iter().map(|start| start(&store)).collect();
        let context = LeaderContext {
            store: store.clone(),
            views,
            pipeline: Arc::default(),
        };
        if !self.tasks.is_empty() || !self.services.is_empty() {
            tokio::spawn(leader_task::resign_when_stalled(context.clone(), program.clone()));
        }
        if !self.services.is_empty() {
            tokio::spawn(
                store
                    .stopped
                    .clone()
                    .run_until_cancelled_owned(responses::expire_slots(store)),
            );
        }
        for task in self.tasks {
            let context = context.clone();
            program.spawn(async move { leader_task::lead(&context, move |guard| task(guard)).await });
        }
        let gate = Gate::new(context.clone(), authorizer, program.clone());
        for (name, service) in self.services {
            routes = gate.add_service(routes, name, service);
        }
        (context, routes)
    }
}
