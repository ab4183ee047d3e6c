//! The test fixture for locks and elections.

use std::sync::Arc;

use quorate_replica::machine::Command;
use tokio::task::JoinHandle;
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;

use super::TestNode;
use crate::auth::Guard;
use crate::contest::WaitQueues;
use crate::kv::Kv;
use crate::lease::Lease;
use crate::lease::policy::LeasePolicy;
use crate::watch::Watch;

/// The wait queues on an in-memory node, with the task that distributes changes.
pub(crate) struct Fixture {
    pub(crate) node: TestNode,
    pub(crate) queues: Arc<WaitQueues<TestNode>>,
    pub(crate) shutdown: CancellationToken,
    pub(crate) tasks: TaskTracker,
    work: JoinHandle<()>,
}

impl Drop for Fixture {
    fn drop(&mut self) {
        self.work.abort();
    }
}

impl Fixture {
    /// A fixture in which these leases are granted.
    pub(crate) fn with_leases(leases: &[i64]) -> Self {
        let (node, shutdown, tasks) = (TestNode::new(), CancellationToken::new(), TaskTracker::new());
        node.apply_all(leases.iter().map(|lease| lease_grant(*lease)));
        let guard = Guard::new();
        let watch = Arc::new(Watch::new(node.clone(), guard.clone(), shutdown.clone()));
        let work = tokio::spawn(watch.background_task());
        let policy = LeasePolicy::default();
        let lease = Lease::new(node.clone(), guard.clone(), shutdown.clone(), &policy);
        let kv = Kv::new(node.clone(), guard);
        let queues = WaitQueues::new(kv, Arc::new(lease), watch, shutdown.clone(), tasks.clone());
        Self {
            queues: Arc::new(queues),
            node,
            shutdown,
            tasks,
            work,
        }
    }

    /// Whether a key exists.
    pub(crate) fn has(&self, key: &str) -> bool {
        let range = quorate_replica::machine::KvRange {
            key: super::bytes(key),
            ..Default::default()
        };
        self.node.image().kv_range(&range).expect("a read").count == 1
    }

    /// Waits until a key exists, or until it does not.
    pub(crate) async fn wait_for_key(&self, key: &str, exists: bool) {
        let mut revisions = crate::node::Node::kv_revisions(&self.node).await;
        let seen = revisions.wait_for(|_| self.has(key) == exists).await;
        seen.expect("the node is alive");
    }
}

fn lease_grant(lease: i64) -> Command {
    Command::GrantKvLease { lease, ttl_s: 60 }
}
