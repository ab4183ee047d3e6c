//! Starts one simulated worker.

use std::sync::Arc;
use std::time::Duration;

use quorate_client::{Client, Error, Place, Shard, Taken, ViewedSegment, Worker, WorkerBuilder, v1};
use quorate_host::entropy;
use tokio::time::sleep;

use crate::consume::Consumers;
use crate::event::{Activity, Event};
use crate::memory::MemoryTracker;
use crate::simulation::{SimulatedOutcome, SimulationConfig};

const UNLOAD_DURATION: Duration = Duration::from_millis(2);
const SEGMENT_TO_INDEX_RATIO: u64 = 8;
const FAILURE_MESSAGE: &str = "a simulated failure";

/// The identity of a simulated worker, displayed as `prefix-number`.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct WorkerName {
    /// The kind of worker.
    pub kind: v1::WorkerKind,
    /// The prefix of the name.
    pub prefix: String,
    /// The worker's number among those of its kind, starting at 1.
    pub number: usize,
}

impl WorkerName {
    /// The default name for a worker of this kind: `proxy-1`, `query-1`, `data-1` or `index-1`.
    #[must_use]
    pub fn with_default_prefix(kind: v1::WorkerKind, number: usize) -> Self {
        let prefix = match kind {
            v1::WorkerKind::Unspecified => "worker",
            v1::WorkerKind::Proxy => "proxy",
            v1::WorkerKind::QueryNode => "query",
            v1::WorkerKind::DataNode => "data",
            v1::WorkerKind::IndexNode => "index",
        };
        Self {
            kind,
            prefix: prefix.to_owned(),
            number,
        }
    }
}

impl std::fmt::Display for WorkerName {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "{}-{}", self.prefix, self.number)
    }
}

/// Starts a worker that reports what it does to `on_event`. Its number places it in one of three zones.
/// `configure` can change the zone and the worker's other settings.
pub async fn start(
    client: &Client,
    name: &WorkerName,
    simulation: SimulationConfig,
    on_event: impl Fn(Event<'_>) + Send + Sync + 'static,
    configure: impl FnOnce(WorkerBuilder) -> WorkerBuilder,
) -> Result<Worker, Error> {
    let memory = Arc::new(MemoryTracker::new(simulation.memory_bytes));
    let on_event = Arc::new(on_event);
    let (assign_memory, revoke_memory) = (Arc::clone(&memory), memory);
    let consumers = Arc::new(Consumers::default());
    let (assign_consumers, revoke_consumers, data_client) =
        (Arc::clone(&consumers), consumers, client.clone());
    let (assign_events, lead_events, revoke_events) =
        (Arc::clone(&on_event), Arc::clone(&on_event), on_event);
    // Nothing listens at this address, because traffic between workers is not simulated.
    let worker = Worker::builder(
        client,
        name.kind,
        name.to_string(),
        format!("{name}.simulated:19530"),
    )
    // The cluster rejects the reports of a replaced session, and nothing else is written.
    .allow_overlap()
    .zone(format!("zone-{}", (name.number + 2) % 3 + 1))
    .capacity("memory_mb", simulation.memory_bytes >> 20)
    .on_assign(move |assignment, fence| {
        let (memory, on_event) = (Arc::clone(&assign_memory), Arc::clone(&assign_events));
        let (consumers, data_client) = (Arc::clone(&assign_consumers), data_client.clone());
        async move {
            if assignment.work.unwrap_or_default().kind() == v1::WorkKind::IndexTask {
                on_event((Activity::Accepted, &assignment));
            }
            // The token is only shown, so a cluster that has none yet is no failure.
            let token = match assignment.channel {
                Some(_) => fence.token(&data_client, &assignment).await.unwrap_or(None),
                None => None,
            };
            let result = run_assignment(&assignment, &simulation, &memory).await;
            let activity = match &result {
                Ok(Taken::Held) => token.map_or(Activity::Accepted, Activity::AcceptedWithToken),
                Ok(Taken::Built(_)) => Activity::Built,
                Err(_) => Activity::Failed,
            };
            if result == Ok(Taken::Held) {
                consumers.start(&data_client, fence, &assignment, &on_event);
            }
            on_event((activity, &assignment));
            Ok(result?)
        }
    })
    .on_lead(move |shard, _| {
        let on_event = Arc::clone(&lead_events);
        async move {
            let result = lead_shard(&shard, &simulation).await;
            let activity = if result.is_ok() {
                Activity::Accepted
            } else {
                Activity::Failed
            };
            on_event((activity, shard.assignment()));
            result.map_err(Into::into)
        }
    })
    .on_revoke(move |assignment| {
        let (memory, on_event) = (Arc::clone(&revoke_memory), Arc::clone(&revoke_events));
        revoke_consumers.stop(&assignment);
        async move {
            sleep(UNLOAD_DURATION).await;
            memory.release(&assignment);
            on_event((Activity::Released, &assignment));
        }
    });
    configure(worker).start().await
}

/// Simulates a shard leader loading the segments that no other worker serves.
async fn lead_shard(shard: &Shard, simulation: &SimulationConfig) -> Result<(), String> {
    let segment_map = shard.view();
    let is_local = |segment: &ViewedSegment<'_>| matches!(segment.place, Place::Growing | Place::Leader);
    let local_segments = segment_map.segments().filter(is_local);
    let rows = local_segments.map(|segment| segment.rows).sum();
    drop(segment_map);
    let outcome = SimulatedOutcome::compute(
        v1::WorkKind::QueryChannel,
        rows,
        simulation,
        entropy::random_fraction(),
    );
    sleep(outcome.duration).await;
    if outcome.fails {
        Err(FAILURE_MESSAGE.to_owned())
    } else {
        Ok(())
    }
}

async fn run_assignment(
    assignment: &v1::Assignment,
    simulation: &SimulationConfig,
    memory: &MemoryTracker,
) -> Result<Taken, String> {
    memory.reserve(assignment)?;
    let work = assignment.work.unwrap_or_default();
    let rows = assignment.segment.as_ref().map_or(0, |segment| segment.rows);
    let outcome = SimulatedOutcome::compute(work.kind(), rows, simulation, entropy::random_fraction());
    sleep(outcome.duration).await;
    if outcome.fails {
        memory.release(assignment);
        return Err(FAILURE_MESSAGE.to_owned());
    }
    if work.kind() != v1::WorkKind::IndexTask {
        return Ok(Taken::Held);
    }
    let bytes = assignment.segment.as_ref().map_or(0, |segment| segment.bytes) / SEGMENT_TO_INDEX_RATIO;
    let file = format!(
        "index/{}/{}/{}/{}",
        work.collection_id, work.segment_id, work.index_id, assignment.generation
    );
    let files = vec![file];
    Ok(Taken::Built(v1::BuiltIndex { files, bytes }))
}
