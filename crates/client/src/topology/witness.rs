//! Tells a slow leader from a broken path, without a dial. A *witness* is another replica that forwards a probe.

use std::time::Duration;

use futures_util::StreamExt;
use futures_util::stream::FuturesUnordered;
use tokio::time::{Instant, sleep_until};

use super::path_trial::{Path, PathTrials};
use super::state::Link;
use crate::deadline::LenientDeadline;
use crate::timers::{REPORT_TIMEOUT, WITNESS_INTERVAL};

/// Returns the first path on which the leader responds. Gives up after `limit`, but later while a responsive witness
/// waits for the leader too.
pub(super) async fn ask_witnesses(
    trials: &PathTrials<'_>,
    witnesses: &[(Path, Link)],
    limit: Duration,
) -> Option<Path> {
    let probes = witnesses
        .iter()
        .map(|witness| async move { (witness, witness.1.responds().await) });
    let mut probes = FuturesUnordered::from_iter(probes);
    let mut forwarded = FuturesUnordered::new();
    let mut forward_at = Instant::now();
    let mut without_witness = LenientDeadline::after(limit);
    let mut with_witness = LenientDeadline::after(REPORT_TIMEOUT);
    loop {
        tokio::select! {
            biased;
            Some(reached) = forwarded.next() => if let Ok(path) = reached {
                return Some(path);
            },
            Some(((path, link), responds)) = probes.next() => if responds {
                forwarded.push(async move {
                    sleep_until(forward_at).await;
                    trials.probe(link, Default::default()).await.map(|()| path.clone())
                });
                forward_at += WITNESS_INTERVAL;
            },
            () = without_witness.passed(), if forwarded.is_empty() => return None,
            () = with_witness.passed() => return None,
        }
    }
}
