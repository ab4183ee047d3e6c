//! The methods with which a program builds its own coordinator on a replica.

use std::collections::HashMap;
use std::convert::Infallible;
use std::sync::Arc;
use std::time::Duration;

use futures_util::FutureExt;
use serde::Serialize;
use serde::de::DeserializeOwned;
use tokio_util::task::AbortOnDropHandle;
use tonic::body::Body;
use tonic::server::NamedService;
use tower::Service;

use crate::command::caller::Handle;
use crate::command::definition::{Command, CommandError};
use crate::command::leader::erase_types;
use crate::coordinator::{Builder, Coordinator};
use crate::health::closures::BUDGET_MAX;
use crate::leader_guard::LeaderGuard;
use crate::leader_task::{self, TaskError};
use crate::service::handler::UserService;
use crate::store::handle::KeyStore;
use crate::store::table::Table;
use crate::store::transaction::Transaction;
use crate::store::view::View;

/// The packages of the services that a replica serves itself.
const RESERVED_PACKAGES: [&str; 6] = [
    "quorate.",
    "etcdserverpb.",
    "v3lockpb.",
    "v3electionpb.",
    "grpc.health.",
    "grpc.reflection.",
];

/// The state of the view behind [`Builder::check_table`].
#[derive(Default)]
struct TableCheck;

impl Coordinator {
    /// Returns the handle for commands, reads and readiness.
    #[must_use]
    pub fn handle(&self) -> Handle {
        self.0.handle.clone()
    }

    /// Returns the handle to the program's tables.
    #[must_use]
    pub fn store(&self) -> KeyStore {
        self.0.context.store.clone()
    }

    /// Runs `task` whenever this replica leads and its views have caught up, and drops the task's future when
    /// leadership is lost. Returns when the replica stops; drop the returned future to stop sooner.
    ///
    /// A task that returns `Ok` is done for this term. One that fails, panics, or returns after a failed
    /// [`LeaderGuard::confirm`] is started again after a pause, which doubles from 100 ms to 30 s. From the fifth
    /// failure in a row on, the replica also transfers its leadership, unless the task has failed on the others too.
    /// It does the same if the task's runtime is blocked for five seconds outside transactions.
    pub async fn lead<F>(&self, task: impl FnMut(LeaderGuard) -> F)
    where
        F: Future<Output = Result<(), TaskError>>,
    {
        self.lead_as(leader_task::name_of::<F>(), task).await;
    }

    async fn lead_as<F>(&self, name: &'static str, task: impl FnMut(LeaderGuard) -> F)
    where
        F: Future<Output = Result<(), TaskError>>,
    {
        let watchdog = leader_task::detect_stalls(self.0.context.clone(), tokio::runtime::Handle::current());
        let _watchdog = AbortOnDropHandle::new(self.0.runtime.spawn(watchdog));
        leader_task::lead(&self.0.context, name, task).await;
    }

    /// Like [`Self::lead`], for a task that returns no error.
    pub async fn while_leader<W, F>(&self, mut task: W)
    where
        W: FnMut(LeaderGuard) -> F,
        F: Future<Output = ()>,
    {
        self.lead_as(leader_task::name_of::<F>(), move |guard| task(guard).map(Ok))
            .await;
    }
}

impl Builder {
    /// Adds the handler of `command`. It runs on the leader as the closure of [`LeaderGuard::transact`] does, on the runtime
    /// that calls [`Self::start`]. So it may run several times, and must neither block nor have effects outside `tx`.
    ///
    /// # Panics
    ///
    /// If another command has the same name.
    pub fn command<R, T, E>(
        mut self,
        command: Command<R, T, E>,
        handler: impl Fn(&mut Transaction<'_>, &R) -> Result<T, CommandError<E>> + Send + Sync + 'static,
    ) -> Self
    where
        R: Serialize + DeserializeOwned + Send + 'static,
        T: Serialize + DeserializeOwned,
        E: Serialize + DeserializeOwned,
    {
        let handler = erase_types(command.allows_unknown_fields, handler);
        let earlier = self.0.application.commands.insert(command.name, handler);
        assert!(earlier.is_none(), "two commands are named {}", command.name);
        self
    }

    /// Sets how long the result of [`Handle::call_with_key`] is kept, by the wall clock. The default is ten minutes, and
    /// the minimum is one. Use the same value on every replica.
    ///
    /// Keys may take three quarters of the quota that rows and history leave. Beyond that, a call with a new key
    /// fails with [`NotExecuted::ResourceExhausted`](crate::NotExecuted::ResourceExhausted).
    pub fn command_key_retention(mut self, retention: Duration) -> Self {
        self.0.application.key_retention = Some(retention);
        self
    }

    /// Keeps `view` current on this replica. Leader tasks and calls start only when it has caught up.
    ///
    /// [`Self::start`] panics if another running replica has the same view.
    pub fn view<S: Default + Send + Sync + 'static>(mut self, view: &View<S>) -> Self {
        view.register();
        let view = if self.0.views_have_threads {
            view.clone()
        } else {
            view.clone().without_thread()
        };
        self.0
            .application
            .views
            .push(Arc::new(move |store| view.start(store)));
        self
    }

    /// Checks that this build can decode the rows of `table`, as a view of it does. While this replica has a row
    /// that it cannot decode, it runs no leader code.
    pub fn check_table<T: 'static>(self, table: Table<T>) -> Self {
        self.view(&View::of(table, |_: &mut TableCheck, _| {}))
    }

    /// Declares the highest version of the program's data that this build supports. The default is 0. See
    /// [`KeyStore::raise_data_version`].
    pub fn data_version(mut self, version: u32) -> Self {
        self.0.application.data_version = version;
        self
    }

    /// Adds metrics to `/metrics`. `encode` returns them in the OpenMetrics text format. It is called once a second,
    /// on the runtime that calls [`Self::start`].
    pub fn metrics(mut self, encode: impl Fn() -> String + Send + Sync + 'static) -> Self {
        self.0.application.metrics.push(Arc::new(encode));
        self
    }

    /// Adds the services in an encoded `FileDescriptorSet` to gRPC reflection, and names their methods in the metrics.
    ///
    /// # Panics
    ///
    /// If the set is malformed, or lacks a file that it imports.
    pub fn descriptors(mut self, encoded: &'static [u8]) -> Self {
        quorate_server::check_descriptors(encoded)
            .expect("the descriptor set must be valid, and include its imports");
        self.0.application.descriptors.push(encoded);
        self
    }

    /// Limits the total size of the requests that the handlers of leader services are working on. A call beyond it
    /// fails with `RESOURCE_EXHAUSTED`. Idle streams do not count. By default there is no limit.
    pub fn request_bytes_in_flight_max(mut self, bytes: usize) -> Self {
        self.0.application.request_bytes_max = Some(bytes);
        self
    }

    /// Puts each call of your services into its caller's trace. `set_parent` gets the call's new span `request`, and
    /// those of its headers `traceparent`, `tracestate` and `baggage` that it has. An OpenTelemetry propagator reads
    /// that map.
    ///
    /// The call's phases are children of that span, with the target `quorate::phases` and the level `debug`.
    pub fn trace_parent(
        mut self,
        set_parent: impl Fn(&tracing::Span, &HashMap<String, String>) + Send + Sync + 'static,
    ) -> Self {
        self.0.application.set_trace_parent = Some(Arc::new(set_parent));
        self
    }

    /// Limits the time of one run of a transaction's closure. The default is ten seconds, or no limit while this
    /// replica is the only voter. `Duration::MAX` turns the limit off.
    ///
    /// Past the budget, the closure's reads and its transaction fail with [`StoreError::OverBudget`](crate::StoreError::OverBudget).
    /// If the closure still runs at twice the budget, the replica transfers its leadership, and fails `/livez` until
    /// the closure returns.
    ///
    /// # Panics
    ///
    /// If the budget is zero.
    pub fn transaction_budget(mut self, budget: Duration) -> Self {
        assert!(
            !budget.is_zero(),
            "a transaction budget of zero fails every transaction; Duration::MAX turns the limit off"
        );
        self.0.application.transaction_budget = Some(budget.min(BUDGET_MAX));
        self
    }

    /// Runs `task` as [`Coordinator::lead`] does, on the runtime that calls [`Self::start`].
    pub fn leader_task<F>(mut self, task: impl Fn(LeaderGuard) -> F + Send + Sync + 'static) -> Self
    where
        F: Future<Output = Result<(), TaskError>> + Send + 'static,
    {
        self.0.application.tasks.push((
            leader_task::name_of::<F>(),
            Arc::new(move |guard| task(guard).boxed()),
        ));
        self
    }

    /// Serves a server that tonic has generated on the client port, with that port's TLS. In a closed cluster,
    /// and while authentication is on, a call needs a login. Any login is admitted, including the built-in worker's.
    ///
    /// Followers redirect to the leader. There the handlers run on the runtime that calls [`Self::start`], and
    /// get their [`Call`](crate::Call) from the request. Handlers and streams are dropped when the term ends.
    ///
    /// # Panics
    ///
    /// If the service is in one of the protobuf packages that the replica serves itself.
    pub fn leader_service<S>(mut self, service: S) -> Self
    where
        S: Service<http::Request<Body>, Response = http::Response<Body>, Error = Infallible>
            + NamedService
            + Clone
            + Send
            + Sync
            + 'static,
        S::Future: Send + 'static,
    {
        let is_reserved = RESERVED_PACKAGES
            .iter()
            .any(|package| S::NAME.starts_with(package));
        assert!(
            !is_reserved,
            "the package of {} is reserved; choose another",
            S::NAME
        );
        self.0
            .application
            .services
            .insert(S::NAME, UserService::new(service));
        self
    }

    /// Like [`Self::leader_service`], but **anyone who reaches the client port can call it,** without a login.
    ///
    /// # Panics
    ///
    /// As [`Self::leader_service`] does.
    pub fn public_leader_service<S>(mut self, service: S) -> Self
    where
        S: Service<http::Request<Body>, Response = http::Response<Body>, Error = Infallible>
            + NamedService
            + Clone
            + Send
            + Sync
            + 'static,
        S::Future: Send + 'static,
    {
        self.0.application.public_services.insert(S::NAME);
        self.leader_service(service)
    }
}
