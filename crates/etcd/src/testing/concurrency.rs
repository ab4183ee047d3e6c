//! The test fixture for locks and elections.

use std::sync::Arc;

use quorate_kv::KvRange;
use tokio::task::JoinHandle;
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;

use super::TestReplica;
use crate::auth::AuthGuard;
use crate::concurrency::WaitQueues;
use crate::kv::Kv;
use crate::lease::Lease;
use crate::lease::policy::LeasePolicy;
use crate::replica_api::ReplicaApi;
use crate::watch::Watch;

/// The queues of lock and election waiters on an in-memory replica, with the task that notifies watchers.
pub(crate) struct LockFixture {
    pub(crate) replica: TestReplica,
    pub(crate) queues: Arc<WaitQueues<TestReplica>>,
    pub(crate) shutdown: CancellationToken,
    pub(crate) tasks: TaskTracker,
    dispatcher_task: JoinHandle<()>,
}

impl Drop for LockFixture {
    fn drop(&mut self) {
        self.dispatcher_task.abort();
    }
}

impl LockFixture {
    pub(crate) fn with_leases(leases: &[i64]) -> Self {
        let (replica, shutdown, tasks) = (TestReplica::new(), CancellationToken::new(), TaskTracker::new());
        replica.grant_leases(leases);
        let guard = AuthGuard::new();
        let watch = Arc::new(Watch::new(replica.clone(), guard.clone(), shutdown.clone()));
        let dispatcher_task = tokio::spawn(watch.background_task());
        let policy = LeasePolicy::default();
        let lease = Lease::new(replica.clone(), guard.clone(), shutdown.clone(), &policy);
        let kv = Kv::new(replica.clone(), guard);
        let queues = WaitQueues::new(kv, Arc::new(lease), watch, shutdown.clone(), tasks.clone());
        Self {
            queues: Arc::new(queues),
            replica,
            shutdown,
            tasks,
            dispatcher_task,
        }
    }

    pub(crate) fn has(&self, key: &str) -> bool {
        let range = KvRange {
            key: super::bytes(key),
            ..Default::default()
        };
        self.replica.image().kv_range(&range).unwrap().count == 1
    }

    pub(crate) async fn wait_for_key(&self, key: &str, exists: bool) {
        let mut revisions = self.replica.kv_revisions().await;
        let seen = revisions.wait_for(|_| self.has(key) == exists).await;
        seen.expect("the replica is alive");
    }
}
