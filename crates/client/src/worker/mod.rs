//! The worker runtime: turns the cluster's assignments into calls of the worker's handlers.

mod builder;
mod handlers;
mod runner;
mod state;

use std::sync::Arc;
use std::time::Duration;

use quorate_api::v1;
use tokio::sync::watch;
use tokio::time::timeout;

use crate::assignments::{AssignmentTracker, SharedAssignments, key};
use crate::error::Error;
use crate::session::Session;

pub use builder::WorkerBuilder;
pub use handlers::{Fence, HandlerError, Taken};
pub use state::WorkerState;

/// A worker that receives assignments from the cluster.
///
/// It manages the session, leader changes and the protocol in `assignment.proto`; you supply the handlers
/// that take and release an assignment. Work continues while there is no leader. If the session is fenced,
/// running handlers are dropped immediately. A fenced worker does not open a new session, because another
/// process with the same name may have replaced it, and the two would keep fencing each other.
///
/// Dropping it without [`Worker::drain`] or [`Worker::close`] stops its handlers and looks like a crash to
/// the cluster.
///
/// # Examples
///
/// ```no_run
/// # async fn example() -> Result<(), Box<dyn std::error::Error>> {
/// use std::time::Duration;
/// use quorate_client::{Client, Worker, v1};
///
/// let client = Client::connect(["quorate-0:2379", "quorate-1:2379"])?;
/// let worker = Worker::builder(&client, v1::WorkerKind::DataNode, "data-1", "10.0.0.7:21124")
///     .zone("zone-1")
///     .capacity("memory_mb", 16_384)
///     .on_assign(|work, fence| async move {
///         let channel = work.channel.ok_or("the collection is gone")?;
///         println!("consuming {} under epoch {}", channel.virtual_channel, fence.epoch);
///         Ok(())
///     })
///     .on_revoke(|work| async move { println!("stopped {work:?}") })
///     .start()
///     .await?;
///
/// // On SIGTERM: hand the assignments over without a gap in service, then end the session.
/// worker.drain(Duration::from_secs(30)).await?;
/// # Ok(())
/// # }
/// ```
///
/// A query node leads shards with `on_lead`. The handler receives a [`Shard`](crate::Shard), whose
/// [`ShardView`](crate::ShardView) lists where each segment is searched. A search that covers all these
/// locations finds each row exactly once, even while segments are flushed, compacted or moved:
///
/// ```no_run
/// # async fn example(client: quorate_client::Client) -> Result<(), Box<dyn std::error::Error>> {
/// use quorate_client::{Place, Worker, v1};
///
/// let worker = Worker::builder(&client, v1::WorkerKind::QueryNode, "query-1", "10.0.0.8:21123")
///     .on_lead(|shard, _| async move {
///         for segment in shard.view().segments() {
///             match segment.place {
///                 Place::Growing | Place::Leader => println!("loading {}", segment.id),
///                 Place::Node(node) => println!("{} is searched at {}", segment.id, node.address),
///                 Place::Nobody => println!("{} is missed until a node has it", segment.id),
///             }
///         }
///         Ok(())
///     })
///     .start()
///     .await?;
/// # Ok(())
/// # }
/// ```
#[derive(Debug)]
pub struct Worker {
    session: Session,
    assignments: Arc<SharedAssignments>,
    states: watch::Receiver<WorkerState>,
}

impl Worker {
    /// Subscribes to the worker's state.
    #[must_use]
    pub fn state(&self) -> watch::Receiver<WorkerState> {
        self.states.clone()
    }

    /// Returns the worker's session.
    #[must_use]
    pub fn session(&self) -> &Session {
        &self.session
    }

    /// Returns the assignments that the worker holds, including the index tasks in progress.
    #[must_use]
    pub fn held(&self) -> Vec<v1::Assignment> {
        self.assignments.inspect(AssignmentTracker::held)
    }

    /// Reports that the worker lost an assignment, and why. The cluster reassigns it, possibly to this
    /// worker. Returns whether the worker held it.
    pub fn lost(&self, work: &v1::Work, why: impl Into<String>) -> bool {
        self.assignments.lost(key(work), why.into())
    }

    /// Drains the worker, waits at most `within` for that to finish, and ends the session. Returns the number
    /// of assignments that remained; they are reassigned without waiting for another worker to take over
    /// first.
    ///
    /// # Errors
    /// See [`Session::close`].
    pub async fn drain(self, within: Duration) -> Result<usize, Error> {
        let mut states = self.states.clone();
        let ended = states.wait_for(|state| state.is_over());
        let drained = async {
            tokio::select! {
                () = self.assignments.drained() => {}
                _ = ended => {}
            }
        };
        // The count below shows whether the drain finished in time.
        let _ = timeout(within, drained).await;
        let remaining = self.assignments.inspect(AssignmentTracker::len);
        self.session.close().await?;
        Ok(remaining)
    }

    /// Ends the session immediately and drops running handlers. The cluster reassigns the work.
    ///
    /// # Errors
    /// See [`Session::close`].
    pub async fn close(self) -> Result<(), Error> {
        self.session.close().await
    }
}
