//! What the program's views, tasks and calls have recorded on this replica.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::AtomicUsize;
use std::time::Duration;

use quorate_machine::StateImage;
use quorate_types::Term;
use tokio::sync::watch;
use tokio::time::Instant;

use super::closures::Closures;
use super::problem::{Kind, Problem};
use super::reserved_keys;
use crate::queue::methods::Methods;
use crate::queue::turns::Queue;

/// How long the status shows a failure after it last happened.
const FAILURE_SHOWN_FOR: Duration = Duration::from_secs(300);
pub(crate) const FAILURE_LOG_INTERVAL: Duration = Duration::from_secs(10);

/// The decoder's message for each row of one table, by the row's revision and whole key.
pub(crate) type UndecodableRows = BTreeMap<(u64, String), String>;

pub(crate) struct Health {
    /// No code of the user runs while this is locked.
    pub(crate) state: watch::Sender<State>,
    pub(crate) request_bytes: AtomicUsize,
    pub(crate) queue: Arc<Queue>,
    pub(crate) methods: Methods,
    pub(crate) closures: Closures,
}

#[derive(Default)]
pub(crate) struct State {
    pub(crate) supported_version: u32,
    pub(crate) requires_client_auth: bool,
    /// False for a plain replica, which has nothing to report.
    pub(crate) has_program: bool,
    pub(crate) views: Vec<ViewHealth>,
    pub(crate) tasks: BTreeMap<u64, TaskHealth>,
    /// The last term in which a task kept failing here, or 0.
    pub(crate) failed_term: u64,
    pub(crate) stalled_runtimes: usize,
    pub(crate) stuck_closure: Option<StuckClosure>,
    /// The term in which this replica can neither run leader code nor hand over.
    pub(crate) stuck: Option<Term>,
    pub(crate) failures: BTreeMap<(Kind, String), Failures>,
    pub(crate) user_metrics: String,
    /// Set if the program has commands.
    pub(crate) command_keys: Option<KeyUsage>,
}

/// What the stored results of commands take of the quota, and may take.
#[derive(Clone, Copy)]
pub(crate) struct KeyUsage {
    pub(crate) bytes: u64,
    pub(crate) limit_bytes: u64,
}

pub(crate) struct StuckClosure {
    pub(crate) problem: Problem,
    pub(crate) has_budget: bool,
}

pub(crate) struct ViewHealth {
    pub(crate) name: &'static str,
    pub(crate) reached: watch::Receiver<u64>,
    /// Why the view cannot be built.
    pub(crate) failure: Option<Problem>,
    /// The prefix and the rows of each of its tables. They are recorded before a reader can miss them.
    pub(crate) undecodable: Vec<(String, UndecodableRows)>,
}

#[derive(Default)]
pub(crate) struct TaskHealth {
    pub(crate) name: &'static str,
    pub(crate) is_running: bool,
    /// Set while the task keeps failing in the current term.
    pub(crate) failure: Option<Problem>,
    /// The last term in which the task succeeded, or ran for long.
    pub(crate) worked_term: u64,
}

pub(crate) struct Failures {
    pub(crate) count: u64,
    last: Option<(Instant, Problem)>,
    next_log: Instant,
}

impl Health {
    pub(crate) fn new(state: State) -> Self {
        Self {
            state: watch::Sender::new(state),
            request_bytes: AtomicUsize::new(0),
            queue: Arc::default(),
            methods: Methods::default(),
            closures: Closures::default(),
        }
    }

    /// Why only a restart may help this replica.
    pub(crate) fn liveness_failure(&self) -> Option<String> {
        let state = self.state.borrow();
        let stuck = state.stuck_closure.as_ref().filter(|stuck| stuck.has_budget)?;
        Some(stuck.problem.to_string())
    }

    /// Counts and logs a failure, and shows it in the status for a while.
    pub(crate) fn record(&self, problem: Problem) {
        let (now, mut must_log) = (Instant::now(), false);
        self.update_quietly(|state| {
            let failures = state.count(&problem);
            failures.show(problem.clone());
            must_log = now >= failures.next_log;
            if must_log {
                failures.next_log = now + FAILURE_LOG_INTERVAL;
            }
        });
        if must_log {
            tracing::warn!("{problem}");
        }
    }

    /// For a change for which no task waits.
    pub(crate) fn update_quietly(&self, change: impl FnOnce(&mut State)) {
        self.state.send_if_modified(|state| {
            change(state);
            false
        });
    }

    /// Waits until a view cannot be built, and returns the cause.
    pub(crate) async fn view_failure(&self) -> String {
        let mut states = self.state.subscribe();
        loop {
            if let Some(problem) = states
                .borrow_and_update()
                .views
                .iter()
                .find_map(|view| view.failure.as_ref())
            {
                return problem.to_string();
            }
            let _ = states.changed().await;
        }
    }
}

impl Failures {
    /// Shows `problem` in the status for a while.
    pub(crate) fn show(&mut self, problem: Problem) {
        self.last = Some((Instant::now(), problem));
    }
}

impl State {
    pub(crate) fn count(&mut self, problem: &Problem) -> &mut Failures {
        let entry = self.failures.entry((problem.kind, problem.source.clone()));
        let failures = entry.or_insert_with(|| Failures {
            count: 0,
            last: None,
            next_log: Instant::now(),
        });
        failures.count += 1;
        failures
    }

    /// Why leader code must not run here.
    pub(crate) fn obstacle(&self, image: &StateImage) -> Option<Problem> {
        self.version_problem(image)
            .or_else(|| self.views.iter().find_map(|view| view.failure.clone()))
            .or_else(|| {
                self.row_problems(image)
                    .find(|problem| problem.kind == Kind::UndecodableRow)
            })
    }

    pub(crate) fn version_problem(&self, image: &StateImage) -> Option<Problem> {
        let supported = self.supported_version;
        let cause = match reserved_keys::data_version(image) {
            Some(version) if version <= supported => return None,
            Some(version) => {
                format!("the cluster has data version {version} and this build supports only {supported}")
            }
            None => "the cluster's data version is not a number".to_owned(),
        };
        Some(Problem::new(Kind::DataVersion, "program", "", &cause))
    }

    /// Why leader code works badly here, although it may run.
    pub(crate) fn impairments(&self) -> impl Iterator<Item = Problem> {
        let cause = "the program's runtime is blocked, or a view is far behind";
        let stall = (self.stalled_runtimes > 0).then(|| Problem::new(Kind::Stall, "program", "", cause));
        let stuck = self.stuck_closure.iter().map(|stuck| stuck.problem.clone());
        let tasks = self.tasks.values().filter_map(|task| task.failure.clone());
        stuck.chain(tasks).chain(stall)
    }

    pub(crate) fn undecodable(&self) -> impl Iterator<Item = &(String, UndecodableRows)> {
        self.views.iter().flat_map(|view| &view.undecodable)
    }

    /// The newest undecodable row of each table.
    fn row_problems(&self, image: &StateImage) -> impl Iterator<Item = Problem> {
        self.undecodable().filter_map(move |(table, rows)| {
            let ((revision, key), why) = rows.last_key_value()?;
            let kind = if *revision <= reserved_keys::skips_up_to(image) {
                Kind::SkippedRow
            } else {
                Kind::UndecodableRow
            };
            Some(Problem::new(kind, table, key, why))
        })
    }

    /// The problems that last until their cause is gone.
    pub(crate) fn conditions(&self, image: &StateImage) -> Vec<Problem> {
        let views = self.views.iter().filter_map(|view| view.failure.clone());
        let version = self.version_problem(image).filter(|_| self.has_program);
        version
            .into_iter()
            .chain(views)
            .chain(self.row_problems(image))
            .chain(self.impairments())
            .collect()
    }

    /// One problem for each kind and source, for the status and the metrics, which need no login.
    pub(crate) fn public_problems(&self, image: &StateImage) -> Vec<Problem> {
        let last = self
            .failures
            .values()
            .filter_map(|failures| failures.last.as_ref());
        let recent = last.filter(|(at, _)| at.elapsed() < FAILURE_SHOWN_FOR);
        let mut problems = self.conditions(image);
        problems.extend(recent.map(|(_, problem)| problem.clone()));
        problems.sort_by_key(|problem| (problem.kind, problem.source.clone()));
        problems.dedup_by_key(|problem| (problem.kind, problem.source.clone()));
        if self.requires_client_auth || image.kv_auth().is_on() {
            return problems.into_iter().map(Problem::without_data).collect();
        }
        problems
    }
}
