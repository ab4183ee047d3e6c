//! Promotes the standbys of an owner that seems to have crashed, long before its session can end.
//!
//! A false alarm must cost nothing. So only a worker that responds on a stream from before the break gets items, and the
//! owner keeps its session and all other items.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use futures_util::StreamExt;
use futures_util::stream::FuturesUnordered;
use quorate_coordinator::{LeaseId, PoolChange, WorkCommand};
use quorate_replica::Replica;
use quorate_types::limits::RECLAIMED_PER_COMMAND_MAX;
use tokio::time::{Instant, sleep, timeout_at};

use crate::session::probes::probe;
use crate::session::registry::StreamRegistry;

/// A live owner resumes within this time, and a load balancer that stops has closed its other connections.
const SHORT_GRACE: Duration = Duration::from_millis(50);
/// After this time the ordinary grace decides.
const PROBE_TIMEOUT: Duration = Duration::from_secs(1);

/// The caller drops this when the owner returns. The return value only serves to exit early with `?`.
pub(super) async fn promote_standbys(
    replica: &Replica,
    registry: &StreamRegistry,
    owner: LeaseId,
) -> Option<()> {
    let pool = || replica.read_stale().ok()?.image.pool_of_session(owner);
    let peers = pool()?.standby_peers(owner).into_iter();
    let streams: BTreeMap<_, _> = peers
        .filter_map(|peer| Some((peer.id, registry.prober(peer.id)?)))
        .collect();
    if streams.is_empty() {
        return None;
    }
    sleep(SHORT_GRACE).await;
    let probes = FuturesUnordered::new();
    for (id, stream) in &streams {
        probes.push(probe(*id, stream));
    }
    let (mut responses, mut responded) = (probes.ready_chunks(streams.len()), BTreeSet::new());
    let deadline = Instant::now() + PROBE_TIMEOUT;
    loop {
        responded.extend(
            timeout_at(deadline, responses.next())
                .await
                .ok()??
                .into_iter()
                .flatten(),
        );
        responded.retain(|id| !streams[id].is_closed());
        let pool = pool()?;
        for moves in pool
            .promotions(owner, &responded)
            .chunks(RECLAIMED_PER_COMMAND_MAX)
        {
            if registry.has_stream(owner) {
                return None;
            }
            if registry.log.admits_worker_line() {
                tracing::info!(
                    pool = pool.name(),
                    session = owner.0,
                    items = moves.len(),
                    "promoting the standbys of a disconnected worker"
                );
            }
            let change = PoolChange::Work(WorkCommand::Promote {
                moves: moves.to_vec(),
            });
            replica
                .propose(&change.in_pool(pool.name()).into(), None, deadline)
                .await
                .ok()?;
        }
    }
}
