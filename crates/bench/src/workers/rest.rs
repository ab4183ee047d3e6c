//! When a cluster and its workers are at rest.
//!
//! Promises: it is measured, not guessed: nothing is left to be given out, nothing changes, and nobody computes more than
//! before. Left out on purpose: what is done then.

use std::time::Duration;

use tokio::time::{Instant, sleep};

use super::metrics;
use crate::crowd::Crowd;
use crate::error::BenchError;
use crate::quorate::Group;
use crate::surroundings::busy;

/// Everything is done when nothing has changed for so long.
const REST: Duration = Duration::from_secs(2);
/// Until then, for each thousand segments, and at least.
const REST_PATIENCE_PER_1000: Duration = Duration::from_secs(5);
const REST_PATIENCE: Duration = Duration::from_secs(300);
/// The processor time at rest is measured for so long,
const CALM_TIME: Duration = Duration::from_secs(5);
/// and compared with that of so long.
const LOOK_TIME: Duration = Duration::from_secs(1);
/// It is calm again with half as much more, and this, of a core: a second is not like the next.
const MORE: f64 = 1.5;
const MORE_CORES: f64 = 0.05;

/// What replicas and workers compute while nobody asks anything of them, in cores.
#[derive(Debug, Clone, Copy)]
pub(super) struct Calm(f64);

impl Calm {
    /// Measures it. They have to be at rest.
    pub(super) async fn of(group: &Group, crowd: &Crowd) -> Self {
        Self(cores(group, crowd, CALM_TIME).await)
    }

    /// Waits until they compute no more than that again: those who lost a leader have come back, and a replica that was
    /// started again has read what there is.
    pub(super) async fn returns(
        self,
        group: &Group,
        crowd: &Crowd,
        patience: Duration,
    ) -> Result<(), BenchError> {
        let begun = Instant::now();
        loop {
            let taken = cores(group, crowd, LOOK_TIME).await;
            if taken <= self.0 * MORE + MORE_CORES {
                return Ok(());
            }
            if begun.elapsed() > patience {
                return Err(BenchError::Unsettled {
                    system: "the cluster with its workers".to_owned(),
                    after_s: patience.as_secs(),
                    why: format!("{taken:.2} cores are busy, compared with {:.2} when idle", self.0),
                });
            }
        }
    }
}

async fn cores(group: &Group, crowd: &Crowd, time: Duration) -> f64 {
    let pids: Vec<u32> = group.pids().chain(crowd.pids()).collect();
    busy(&pids, time).await.iter().sum()
}

/// Waits until all work is given out, and nothing changes any more.
pub(super) async fn all_given_out(group: &Group, segments: u64) -> Result<(), BenchError> {
    let thousands = u32::try_from(segments / 1_000).unwrap_or(u32::MAX);
    let patience = REST_PATIENCE.max(REST_PATIENCE_PER_1000.saturating_mul(thousands));
    let (begun, mut last, mut since) = (Instant::now(), 0.0, Instant::now());
    while since.elapsed() < REST {
        let metrics = metrics(group).await?;
        let (free, revision) = (metrics.sum("quorate_free_works"), metrics.sum("quorate_revision"));
        if free > 0.0 || revision > last {
            (last, since) = (revision, Instant::now());
        }
        if begun.elapsed() > patience {
            return Err(BenchError::Unsettled {
                system: "the workers".to_owned(),
                after_s: patience.as_secs(),
                why: format!("{free} assignments have no worker, and the latest revision is {revision}"),
            });
        }
        sleep(REST / 4).await;
    }
    Ok(())
}
