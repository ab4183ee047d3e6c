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
