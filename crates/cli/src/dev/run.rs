//! Starts the local cluster and its load, runs the user's commands, and cleans up.
//!
//! However the command ends, it stops the processes, then removes the temporary directory, then restores the
//! terminal.

use std::net::TcpListener;
use std::time::Duration;

use quorate_client::Client;
use quorate_config::address::CLIENT_PORT;
use quorate_local::{Balancer, Cluster, ClusterConfig, LocalError};
use quorate_types::NodeId;
use quorate_types::format_error_chain;
use quorate_types::text::shell_word;
use tokio::sync::{mpsc, watch};
use tokio::task::JoinSet;
use tokio::time::{MissedTickBehavior, interval, timeout};

use super::arguments::Arguments;
use super::cluster_dir::{ClusterDir, ClusterDirError};
use super::command::{Command, HELP, ReplicaRef};
use super::event::{Action, Event, Stage, Style};
use super::input::UserInput;
use super::monotonic_time::MonotonicTime;
use super::poll::{self, EventSender, emit};
use super::process_control::ProcessControl;
use super::screen::{EMPTY_HINT, NO_LOAD};
use super::state::{self, Settings, State};
use super::ui::{self, Ui};
use super::workload::{catalog, reads, rows, workers, writes};
use crate::exit::Failure;
use crate::signals::Signals;

const READY_TIMEOUT: Duration = Duration::from_secs(90);
const TRANSFER_TIMEOUT: Duration = Duration::from_secs(10);
const REPLICA_SHUTDOWN_TIMEOUT: Duration = Duration::from_secs(15);
const SESSION_CLOSE_TIMEOUT: Duration = Duration::from_millis(1_500);
const REFRESH_INTERVAL: Duration = Duration::from_millis(100);
const QUEUED_EVENTS_MAX: usize = 1_024;
const BATCH_EVENTS_MAX: usize = 256;

pub(super) async fn run(arguments: &Arguments) -> Result<(), Failure> {
    // Handle signals before creating anything that needs cleanup.
    let mut signals = Signals::new()?;
    let port = client_port(arguments.port, CLIENT_PORT)?;
    let mut dir = match &arguments.dir {
        Some(path) => ClusterDir::open(path, arguments.replicas).map_err(dir_failure)?,
        None => ClusterDir::temporary().map_err(dir_failure)?,
    };
    if arguments.keep {
        dir.keep();
    }
    let mut ui = Ui::new(arguments.plain)
        .map_err(|error| Failure::Failed(format!("cannot use the terminal: {error}")))?;
    let mut state = State::new(Settings {
        started_at: MonotonicTime::now(),
        profile: arguments.profile.to_string(),
        directory: dir.path().display().to_string(),
        workers: arguments.worker_count(),
        has_load: !arguments.empty,
        is_debug_build: cfg!(debug_assertions),
    });
    let result = run_cluster(arguments, port, &dir, &mut ui, &mut state, &mut signals).await;
    let kept = (!dir.is_temporary()).then(|| dir.path().display().to_string());
    let removed = dir.close().map_err(dir_failure);
    let last_lines: Vec<String> = match &kept {
        Some(path) => vec![format!(
            "data and logs are kept; resume with: quorate dev --dir {}",
            shell_word(path)
        )],
        None => Vec::new(),
    };
    ui.close(if result.is_ok() { &last_lines } else { &[] });
    result.and(removed)
}

/// Chooses the balancer's client port. `None` means a random port.
fn client_port(requested: Option<u16>, default: u16) -> Result<Option<u16>, Failure> {
    let probe = |port| TcpListener::bind(("127.0.0.1", port)).map(|_| port);
    match requested {
        None => Ok(probe(default).ok()),
        Some(0) => Ok(None),
        Some(port) => probe(port).map(Some).map_err(|error| {
            Failure::Failed(format!(
                "cannot listen on port {port}: {error}; choose another --port"
            ))
        }),
    }
}

async fn run_cluster(
    arguments: &Arguments,
    port: Option<u16>,
    dir: &ClusterDir,
    ui: &mut Ui,
    state: &mut State,
    signals: &mut Signals,
) -> Result<(), Failure> {
    let replicas = arguments.replicas;
    let replica_count = if replicas == 1 {
        "1 replica".to_owned()
    } else {
        format!("{replicas} replicas")
    };
    set_stage(
        ui,
        state,
        Stage::Starting(format!("starting {replica_count} in {}", dir.path().display())),
    );
    let program = std::env::current_exe()
        .map_err(|error| Failure::Failed(format!("cannot find this program's executable: {error}")))?;
    let config = ClusterConfig::new(program, dir.path())
        .replicas(replicas)
        .profile(&arguments.profile.to_string());
    let cluster = Cluster::start(config)
        .await
        .map_err(|error| local_failure(&error))?;
    let result = Balancer::start(&cluster, port)
        .await
        .and_then(|balancer| Runner::new(&cluster, balancer, arguments.worker_count(), ui, state))
        .map_err(|error| local_failure(&error));
    let result = match result {
        Ok(runner) => runner.run(signals, !dir.is_temporary()).await,
        Err(failure) => Err(failure),
    };
    stop(cluster, dir.is_temporary(), signals).await;
    result
}

/// Stops the replicas: gracefully, unless their data is about to be deleted.
async fn stop(cluster: Cluster, is_data_discarded: bool, signals: &mut Signals) {
    if is_data_discarded {
        kill(&cluster);
        cluster.stop(REPLICA_SHUTDOWN_TIMEOUT).await;
        return;
    }
    let graceful = cluster.stop(REPLICA_SHUTDOWN_TIMEOUT);
    tokio::select! {
        () = graceful => {}
        // On a second signal, stop waiting. Dropping the cluster kills the remaining processes.
        _ = signals.next() => {}
    }
}

fn kill(cluster: &Cluster) {
    for process in cluster.processes() {
        // This fails if the process has already exited.
        let _ = process.kill();
    }
}

/// Drives a running cluster: its pollers, its load and the user's commands.
struct Runner<'a> {
    cluster: &'a Cluster,
    balancer: Balancer,
    client: Client,
    load_client: Client,
    ui: &'a mut Ui,
    state: &'a mut State,
    processes: ProcessControl,
    events: EventSender,
    event_receiver: mpsc::Receiver<(MonotonicTime, Event)>,
    tasks: JoinSet<()>,
    workers: JoinSet<()>,
    worker_count: usize,
    control: watch::Sender<workers::WorkerControl>,
}

impl<'a> Runner<'a> {
    fn new(
        cluster: &'a Cluster,
        balancer: Balancer,
        worker_count: usize,
        ui: &'a mut Ui,
        state: &'a mut State,
    ) -> Result<Self, LocalError> {
        let (events, event_receiver) = mpsc::channel(QUEUED_EVENTS_MAX);
        Ok(Self {
            client: cluster.client()?,
            // The load has its own client, as an application would.
            load_client: cluster.client()?,
            cluster,
            balancer,
            ui,
            state,
            processes: ProcessControl::default(),
            events,
            event_receiver,
            tasks: JoinSet::new(),
            workers: JoinSet::new(),
            worker_count,
            control: watch::Sender::new(workers::WorkerControl {
                is_shutting_down: false,
                kill_counts: vec![0; worker_count],
            }),
        })
    }

    /// Runs until the user quits or a signal arrives. If `graceful`, the workers then close their sessions.
    async fn run(mut self, signals: &mut Signals, graceful: bool) -> Result<(), Failure> {
        self.announce_replicas();
        let nodes: Vec<NodeId> = self
            .cluster
            .processes()
            .iter()
            .map(|process| process.node())
            .collect();
        poll::start(&mut self.tasks, &self.client, nodes.into_iter(), &self.events);
        let result = Box::pin(self.event_loop(signals)).await;
        set_stage(self.ui, self.state, Stage::Stopping);
        if graceful && self.state.leader.is_some() {
            self.control
                .send_modify(|control| control.is_shutting_down = true);
            let closed = async { while self.workers.join_next().await.is_some() {} };
            // Sessions that could not be closed expire by themselves.
            let _ = timeout(SESSION_CLOSE_TIMEOUT, closed).await;
        }
        self.workers.shutdown().await;
        self.tasks.shutdown().await;
        self.client.close().await;
        self.load_client.close().await;
        result
    }

    /// Records the replicas in the state, and reports their addresses.
    fn announce_replicas(&mut self) {
        let replicas = self.cluster.processes().iter().map(|process| state::ReplicaInfo {
            node: process.node().0,
            name: process.name().to_owned(),
            client_address: process.client_address(),
            log_path: process.log_path().display().to_string(),
        });
        self.state.set_replicas(replicas);
        self.state.console_address = self.balancer.console_address().to_owned();
        for process in self.cluster.processes() {
            let text = format!(
                "replica {}: clients {}, console http://{}/, log {}",
                process.name(),
                process.client_address(),
                process.http_address(),
                process.log_path().display()
            );
            self.add_message(Style::Dim, text);
        }
        self.processes.poll(self.cluster, self.state);
        set_stage(
            self.ui,
            self.state,
            Stage::Starting("waiting for a leader".to_owned()),
        );
    }

    fn add_message(&mut self, style: Style, text: String) {
        self.state
            .apply(MonotonicTime::now(), Event::Message(style, text));
    }

    async fn event_loop(&mut self, signals: &mut Signals) -> Result<(), Failure> {
        let mut ticker = interval(REFRESH_INTERVAL);
        ticker.set_missed_tick_behavior(MissedTickBehavior::Delay);
        let mut batch = Vec::new();
        let has_load = self.state.settings.has_load;
        let mut prepare = Box::pin(prepare(
            self.cluster,
            self.client.clone(),
            self.events.clone(),
            has_load,
        ));
        let mut is_ready = false;
        while !self.ui.is_closed() {
            tokio::select! {
                _ = signals.next() => return Ok(()),
                input = self.ui.next_input() => {
                    if self.handle_input(input, is_ready) {
                        return Ok(());
                    }
                    ui::refresh(self.ui, self.state);
                }
                received = self.event_receiver.recv_many(&mut batch, BATCH_EVENTS_MAX) => {
                    debug_assert!(received > 0, "this task keeps a sender");
                    for (at, event) in batch.drain(..) {
                        self.state.apply(at, event);
                    }
                    self.ui.print_messages(self.state);
                }
                prepared = &mut prepare, if !is_ready => {
                    match prepared? {
                        Some(catalog_summary) => self.start_load(catalog_summary),
                        None => self.add_message(Style::Dim, NO_LOAD.to_owned()),
                    }
                    self.announce_running();
                    is_ready = true;
                }
                _ = ticker.tick() => {
                    self.processes.poll(self.cluster, self.state);
                    ui::refresh(self.ui, self.state);
                }
                Some(Err(error)) = self.tasks.join_next() => return Err(task_failure(&error)),
                Some(Err(error)) = self.workers.join_next() => return Err(task_failure(&error)),
            }
        }
        // Standard output was closed.
        Ok(())
    }

    /// Starts the workers and the load, once the cluster is ready and has its catalog.
    fn start_load(&mut self, catalog_summary: String) {
        self.add_message(Style::Dim, catalog_summary);
        self.add_message(Style::Dim, format!("simulated load is on; {EMPTY_HINT}"));
        for number in 0..self.worker_count {
            let control = self.control.subscribe();
            self.workers.spawn(workers::run(
                self.load_client.clone(),
                number,
                self.events.clone(),
                control,
            ));
        }
        self.tasks
            .spawn(writes::run(self.load_client.clone(), self.events.clone()));
        self.tasks
            .spawn(reads::run(self.load_client.clone(), self.events.clone()));
        if self.worker_count > 0 {
            self.tasks
                .spawn(rows::run(self.load_client.clone(), self.events.clone()));
        }
    }

    fn announce_running(&mut self) {
        let seeds = self.cluster.seeds().join(",");
        let (clients, console) = (self.balancer.client_address(), self.balancer.console_address());
        let text = format!("any running replica: clients {clients}, console http://{console}/");
        self.add_message(Style::Plain, text);
        self.add_message(Style::Plain, format!("etcd endpoints {seeds}"));
        self.add_message(Style::Plain, format!("seeds {seeds}"));
        self.add_message(
            Style::Plain,
            format!("in another terminal: quorate status --seeds {seeds}"),
        );
        set_stage(self.ui, self.state, Stage::Running);
        self.add_message(Style::Good, "running; try: kill leader".to_owned());
    }

    /// Returns true if the user wants to quit.
    fn handle_input(&mut self, input: UserInput, is_ready: bool) -> bool {
        let command = match input {
            UserInput::Command(command) => command,
            UserInput::Invalid(help) => {
                self.add_message(Style::Bad, help);
                return false;
            }
            UserInput::Resized => return false,
        };
        match command {
            Command::Quit => return true,
            Command::Select(index) => self.state.select(index),
            Command::MoveSelection(by) => self.state.move_selection(by),
            Command::Help => self.add_message(Style::Plain, HELP.to_owned()),
            Command::Status => {
                self.ui.print_messages(self.state);
                self.ui.report(self.state);
            }
            Command::Replica(..) | Command::Transfer(_) if !is_ready => {
                self.add_message(Style::Bad, "not yet: the cluster is still starting".to_owned());
            }
            Command::KillWorker => match self.state.workers.busiest() {
                Some(number) => self.kill_worker(number),
                None => self.add_message(Style::Bad, "no worker has an assignment".to_owned()),
            },
            Command::Replica(Action::Kill, ReplicaRef::Named(name))
                if self.state.workers.find_by_name(&name).is_some() =>
            {
                let number = self.state.workers.find_by_name(&name);
                number.into_iter().for_each(|number| self.kill_worker(number));
            }
            Command::Replica(action, target) => match self.state.index_of(&target) {
                Ok(index) => self.processes.act(self.cluster, self.state, action, index),
                Err(why) => self.add_message(Style::Bad, why),
            },
            Command::Transfer(target) => self.transfer(target),
        }
        false
    }

    fn kill_worker(&mut self, number: usize) {
        let name = workers::worker_name(number);
        self.add_message(Style::Bold, format!("kill -9 worker {name}"));
        self.control.send_modify(|control| {
            if let Some(kills) = control.kill_counts.get_mut(number) {
                *kills += 1;
            }
        });
    }

    fn transfer(&mut self, target: Option<ReplicaRef>) {
        let leader = self.state.index_of(&ReplicaRef::Leader);
        let to = match target.map(|target| (self.state.index_of(&target), target)) {
            None => None,
            // The transfer key was pressed on the leader itself, so let the cluster choose the target.
            Some((index, ReplicaRef::Selected)) if index == leader => None,
            Some((Ok(index), _)) => self.cluster.processes().get(index),
            Some((Err(why), _)) => return self.add_message(Style::Bad, why),
        };
        let replica = match leader {
            Ok(leader) => leader,
            Err(why) => return self.add_message(Style::Bad, why),
        };
        self.state.apply(
            MonotonicTime::now(),
            Event::Action {
                replica,
                action: Action::Transfer,
            },
        );
        let (to, client, events) = (
            to.map(|process| process.node()),
            self.client.clone(),
            self.events.clone(),
        );
        self.tasks.spawn(async move {
            let response = client
                .with_deadline(TRANSFER_TIMEOUT)
                .cluster()
                .transfer_leadership(to)
                .await;
            if let Err(error) = response {
                // Ignore the result: sending the event fails only during shutdown.
                emit(
                    &events,
                    Event::Message(Style::Bad, format!("the leadership transfer failed: {error}")),
                )
                .await;
            }
        });
    }
}

/// Waits until the cluster is ready. If it gets load, creates the demo catalog, and returns a summary of it.
async fn prepare(
    cluster: &Cluster,
    client: Client,
    events: EventSender,
    has_load: bool,
) -> Result<Option<String>, Failure> {
    cluster
        .ready(READY_TIMEOUT)
        .await
        .map_err(|error| local_failure(&error))?;
    if !has_load {
        return Ok(None);
    }
    emit(
        &events,
        Event::Stage(Stage::Starting("creating the demo catalog".to_owned())),
    )
    .await;
    let client = client.with_deadline(READY_TIMEOUT);
    let created = catalog::create(&client).await;
    created
        .map(Some)
        .map_err(|error| Failure::Failed(format!("cannot create the demo catalog: {error}")))
}

fn set_stage(ui: &mut Ui, state: &mut State, stage: Stage) {
    state.apply(MonotonicTime::now(), Event::Stage(stage));
    ui::refresh(ui, state);
}

fn task_failure(error: &tokio::task::JoinError) -> Failure {
    Failure::Failed(format!("internal error; please report this bug: {error}"))
}

fn dir_failure(error: ClusterDirError) -> Failure {
    match error {
        ClusterDirError::HasOtherFiles(_) | ClusterDirError::ReplicaCountMismatch { .. } => {
            Failure::Usage(error.to_string())
        }
        ClusterDirError::InUse(_) | ClusterDirError::Io { .. } => Failure::Failed(error.to_string()),
    }
}

fn local_failure(error: &LocalError) -> Failure {
    match error {
        LocalError::NotReady { .. } => Failure::Unavailable(format_error_chain(error)),
        _ => Failure::Failed(format_error_chain(error)),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn default_port_is_used_only_if_it_is_free() {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let busy = listener.local_addr().unwrap().port();
        // Binding port 0 always succeeds, so it stands for a free default.
        assert_eq!(client_port(None, 0), Ok(Some(0)));
        assert_eq!(client_port(None, busy), Ok(None));
        assert_eq!(client_port(Some(0), 0), Ok(None));
        assert!(client_port(Some(busy), 0).is_err());
    }
}
