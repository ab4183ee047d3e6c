//! Hosts that each run a data node, a query node and an index node, as separate simulated processes. The
//! workers take their assignments, occasionally fail one, are drained, closed or killed, and restart under
//! the same name.

use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use futures_util::future::join_all;
use quorate_client::{Client, Error, Fence, HandlerError, Taken, Worker, WorkerState, v1};
use quorate_host::entropy;
use tokio::time::{sleep, timeout};

use super::channel::{ChannelConsumer, Consumers};
use super::{CALL_TIMEOUT, ClientContext, error_line, now, random_ms};
use crate::invariants::exclusive_work_item;
use crate::oracle::Oracle;
use crate::phases;

const KINDS: [v1::WorkerKind; 3] = [
    v1::WorkerKind::DataNode,
    v1::WorkerKind::QueryNode,
    v1::WorkerKind::IndexNode,
];
const TTL: Duration = Duration::from_secs(3);
const DRAIN_TIMEOUT: Duration = Duration::from_secs(2);
const FAIL_ONE_IN: u64 = 30;
/// Returns the time at which the workers stop. They outlive the clients that wait for their results.
fn stop_time() -> Duration {
    phases::load_end() + Duration::from_millis(500)
}

pub(super) async fn run(number: usize, context: &ClientContext) {
    join_all(KINDS.map(|kind| run_worker(kind, number, context))).await;
}

/// Runs one worker, and restarts it whenever its simulated process ends.
async fn run_worker(kind: v1::WorkerKind, number: usize, context: &ClientContext) {
    let name = format!("{kind:?}-{number}");
    let mut previous_fence = None;
    while now() < stop_time() {
        let process = async {
            let client = context.client(CALL_TIMEOUT)?;
            let process = Arc::new(WorkerProcess {
                client: client.clone(),
                oracle: context.oracle.clone(),
                previous_fence,
                fence: OnceLock::new(),
                has_ended: AtomicBool::new(false),
                consumers: Consumers::default(),
            });
            let ended = run_process(kind, &name, context, &process).await;
            client.close().await;
            ended
        };
        match process.await {
            Ok(fence) => previous_fence = Some(fence),
            Err(error) => context.trace(&format!("{name} does not start: {}", error_line(&error))),
        }
    }
}

/// The state that a worker's handlers share.
struct WorkerProcess {
    client: Client,
    oracle: Oracle,
    previous_fence: Option<Fence>,
    /// This session's fencing token (its id and epoch), set by the first assignment.
    fence: OnceLock<Fence>,
    /// Whether the simulated process has ended. Its late callbacks are ignored.
    has_ended: AtomicBool,
    consumers: Consumers,
}

async fn run_process(
    kind: v1::WorkerKind,
    name: &str,
    context: &ClientContext,
    process: &Arc<WorkerProcess>,
) -> Result<Fence, Error> {
    let (for_assign, for_revoke) = (Arc::clone(process), Arc::clone(process));
    let worker = Worker::builder(&process.client, kind, name, format!("{name}:1"))
        .ttl(TTL)
        // A replaced data node then goes on sending the writes that the cluster must reject.
        .allow_overlap()
        .on_assign(move |work, fence| {
            let process = Arc::clone(&for_assign);
            async move { process.on_assign(&work, fence).await }
        })
        .on_revoke(move |work| {
            let process = Arc::clone(&for_revoke);
            async move { process.on_revoke(&work).await }
        })
        .start()
        .await?;
    let fence = Fence {
        session_id: worker.session().id(),
        epoch: worker.session().epoch(),
    };
    context.trace(&format!("{name} runs with {fence:?}"));
    let mut states = worker.state();
    let ends_at = now() + random_ms(1_000, 12_000);
    let ends_at = if ends_at < phases::faults_end() {
        ends_at
    } else {
        stop_time()
    };
    let session_end = states.wait_for(|state| state.is_over());
    let session_end = timeout(ends_at.saturating_sub(now()), session_end).await;
    let how = match session_end {
        Ok(state) => {
            if state.is_ok_and(|state| *state == WorkerState::Fenced) {
                let result = context
                    .oracle
                    .invariants(|checks| checks.sessions.check_fenced(name, now()));
                context.oracle.check(result);
            }
            "lost its session".to_owned()
        }
        Err(_) => match entropy::random_u64() % 4 {
            0 => format!("drained: {:?} items left", worker.drain(DRAIN_TIMEOUT).await.ok()),
            1 => format!("is closed: {}", worker.close().await.is_ok()),
            _ => {
                process.end(fence);
                drop(worker);
                "is killed".to_owned()
            }
        },
    };
    process.end(fence);
    context.trace(&format!("{name} {how}"));
    Ok(fence)
}

impl WorkerProcess {
    /// Ends the simulated process, so that it does nothing more.
    fn end(&self, fence: Fence) {
        self.has_ended.store(true, Ordering::Relaxed);
        self.consumers.end_all();
        self.oracle
            .invariants(|checks| checks.holders.release_all((fence.session_id, fence.epoch.0)));
    }

    fn has_ended(&self) -> bool {
        self.has_ended.load(Ordering::Relaxed)
    }

    async fn on_assign(
        self: Arc<Self>,
        assignment: &v1::Assignment,
        fence: Fence,
    ) -> Result<Taken, HandlerError> {
        let work = assignment.work.unwrap_or_default();
        if self.has_ended() {
            return Err("the process has ended".into());
        }
        let _ = self.fence.set(fence);
        let holder = (fence.session_id, fence.epoch.0);
        // For work that only one worker may hold at a time, the oracle checks that holders never overlap.
        let exclusive = exclusive_work_item(&work);
        if let Some(work) = &exclusive {
            self.oracle.invariants(|checks| checks.holders.take(work, holder));
        }
        sleep(random_ms(1, 60)).await;
        // A failure is a fault too: the backoff of a move that fails twice outlasts the rest of the run.
        let fails = entropy::random_u64().is_multiple_of(FAIL_ONE_IN) && now() < phases::faults_end();
        if work.kind() == v1::WorkKind::DataChannel && !fails {
            self.consumers.begin(ChannelConsumer {
                client: self.client.clone(),
                oracle: self.oracle.clone(),
                fence,
                previous_fence: self.previous_fence,
                collection: work.collection_id,
                shard: work.shard,
            });
            return Ok(Taken::Held);
        }
        if let Some(work) = &exclusive {
            // The assignment failed, or the index build has finished.
            self.oracle
                .invariants(|checks| checks.holders.release(work, holder));
        }
        if fails {
            self.consumers.end(work.collection_id, work.shard);
            return Err("a simulated failure".into());
        }
        Ok(match work.kind() {
            v1::WorkKind::IndexTask => Taken::Built(v1::BuiltIndex {
                files: vec![format!("index/{}/{}", work.segment_id, work.index_id)],
                bytes: 1_000,
            }),
            _ => Taken::Held,
        })
    }

    async fn on_revoke(self: Arc<Self>, assignment: &v1::Assignment) {
        let work = assignment.work.unwrap_or_default();
        if work.kind() == v1::WorkKind::DataChannel {
            self.consumers.end(work.collection_id, work.shard);
        }
        sleep(random_ms(1, 10)).await;
        if let (Some(work), Some(fence)) = (exclusive_work_item(&work), self.fence.get()) {
            let holder = (fence.session_id, fence.epoch.0);
            self.oracle
                .invariants(|checks| checks.holders.release(&work, holder));
        }
    }
}
