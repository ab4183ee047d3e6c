//! The planner decides which worker gets which work item (a channel, segment or index task), and says why.
//!
//! [`plan`] is a pure function of the replicated state, a time and a [`PlannerState`]. It only returns
//! commands. Each move names the worker that had the assignment when the planner ran, so the state machine
//! rejects a move that is out of date. A new leader starts with an empty [`PlannerState`] and reaches the
//! same placement. When workers are scarce, assignments are placed by priority, and then by how long they
//! have waited.
//!
//! A run reads every worker, the unassigned work items (up to the [`Limits`]) and its own moves in flight. It
//! never scans all assignments; it reads the items of a pool with copies a batch at a time. To balance a pool, it
//! lists the items of each overloaded worker once in a pass, and then examines them in batches.
//!
//! The caller decides when to plan. The planner enforces no memory limit: a worker that is full rejects
//! the assignment, and the next worker is tried.
//!
//! The rules run in this order: `maintenance`, `verdicts`, `targets`, `placement`, `hangs`, `drain`, `updates`, `misplaced`,
//! `trial`, `queues`, `balance`, `standbys`. They share a `context`, and pick workers through `selection` and
//! `admission`. After crashes, `containment` and `apart` pick them.
//!
//! Each rule about faults stays because a scenario needs it. The tests are in `tests/schedules` and `src/histories`.
//!
//! | Rule | Scenario | Test |
//! |---|---|---|
//! | `admission` | A bad release would take good items from the others | `a_broken_worker_gets_one_item_at_growing_intervals..` |
//! | `Workers::doubt_newcomers` | A crashing pod returns under new names | `a_worker_that_keeps_crashing_gets_only_trials..` |
//! | `Workers::overlook_restarts` | A drill would pile the items on the survivor | `random_kills_do_not_leave_the_items_on_one_worker` |
//! | The move budget | A drain would stop many items together | `moves_keep_to_the_budget_under_changing_leaders` |
//! | `queues` | One worker returns first from an outage | `workers_that_return_later_share_the_queue_of_the_first` |
//! | `containment` | An item crashes each worker that runs it | `good_items_run_three_quarters_of_the_time..` |
//! | `apart`, `verdicts` | An item crashes each worker that loads it | `items_that_crash_workers_while_loading..` |
//! | `hangs` | Loads that never end fill a worker | `good_items_wait_for_one_deadline_behind_items_that_hang` |
//! | `deadline` | A build or a drain is slow, and reports no progress | `a_slow_first_build_finishes..`, `a_drain_ends_although..` |
//! | `trial` | A repaired query node would stay unused | `repaired_query_nodes_do_not_take_each_others_trials` |
//! | `takeover` | A promoted standby hangs | `a_promoted_copy_that_hangs_gives_way_to_the_other_standby` |
//! | `probes` | The target of a move is frozen | `a_drain_passes_over_a_frozen_standby` |
//! | `pauses` | The leader itself is paused | `a_pause_of_the_leader_counts_against_no_load_copy_or_stop` |

mod admission;
mod apart;
mod backoff;
mod balance;
mod containment;
mod context;
mod deadline;
mod drain;
mod explain;
#[cfg(test)]
mod fixture;
mod hangs;
mod hash;
#[cfg(test)]
mod histories;
mod idle;
mod limits;
mod maintenance;
mod misplaced;
mod moves;
mod pauses;
mod placement;
mod pools;
mod probes;
mod profile;
mod progress;
mod queues;
mod replica_split;
mod run;
#[cfg(test)]
mod segments_tests;
mod selection;
mod standbys;
mod state;
mod takeover;
mod targets;
mod trial;
mod updates;
mod verdicts;
mod workers;

pub use explain::{AssignmentState, Explanation, explain, explain_rejected_move};
pub use limits::Limits;
pub use pools::PoolPlanner;
pub use run::{Plan, plan};
pub use state::PlannerState;
