//! Compares state digests with the other replicas, and stops this one if it has diverged.
//!
//! Replicas that applied the same entries must have the same state; a bug or bad memory could break that
//! silently. If a majority agrees on another digest at the same index, this replica stops. If no majority
//! agrees, it logs an error and continues.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use quorate_types::{Index, Member, NodeId};
use tokio::sync::watch;
use tokio::time::{sleep, timeout};
use tokio_util::sync::CancellationToken;

use super::transport::peers::Peers;
use super::transport::wire;
use crate::base::fault::{Fault, Faults};
use crate::state::digests::{Digest, Digests};

const COMPARE_INTERVAL: Duration = Duration::from_secs(10);
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(1);

#[derive(Debug, PartialEq, Eq)]
enum Comparison {
    Agreed,
    /// A majority has another digest.
    WeDiverged,
    /// Some replica has another digest, but no majority agrees on one that differs from ours.
    Inconclusive,
}

/// Compares the digests of `others` with `ours`, in a cluster of `members` replicas.
fn evaluate(ours: Digest, others: &[Digest], members: usize) -> Comparison {
    let mut counts: BTreeMap<Digest, usize> = BTreeMap::new();
    for digest in others {
        *counts.entry(*digest).or_default() += 1;
    }
    counts.remove(&ours);
    match counts.values().max() {
        None => Comparison::Agreed,
        Some(most) if *most > members / 2 => Comparison::WeDiverged,
        Some(_) => Comparison::Inconclusive,
    }
}

pub(crate) async fn compare(
    me: NodeId,
    digests: Arc<Digests>,
    members: watch::Receiver<Vec<Member>>,
    peers: Arc<Peers>,
    faults: Faults,
    stop: CancellationToken,
) {
    let mut agreed_index = None;
    loop {
        tokio::select! {
            () = sleep(COMPARE_INTERVAL) => {}
            () = stop.cancelled() => return,
        }
        let Some((index, ours)) = digests.latest().filter(|latest| agreed_index != Some(latest.0)) else {
            continue;
        };
        let members = members.borrow().clone();
        let mut others = Vec::new();
        for member in members.iter().filter(|member| member.node != me) {
            if let Some(digest) = fetch_digest(&peers, member, index).await {
                others.push(digest);
            }
        }
        match evaluate(ours, &others, members.len()) {
            // Once all peers have responded, this index need not be compared again.
            Comparison::Agreed if others.len() + 1 == members.len() => agreed_index = Some(index),
            Comparison::Agreed => {}
            Comparison::WeDiverged => faults.raise(Fault::Diverged { index }),
            Comparison::Inconclusive => tracing::error!(
                index = index.0,
                "replica states differ and no majority agrees; compare the digests in `quorate status`"
            ),
        }
    }
}

async fn fetch_digest(peers: &Peers, member: &Member, index: Index) -> Option<Digest> {
    let peer = peers.get(member).ok()?;
    let mut client = peer.priority_client();
    let call = client.digest(peer.request(wire::DigestRequest { index: index.0 }));
    let response = timeout(RESPONSE_TIMEOUT, call).await.ok()?.ok()?;
    Some(Digest::from_be_bytes(
        response.into_inner().digest.as_ref().try_into().ok()?,
    ))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_replica_has_diverged_only_if_a_majority_agrees_against_it() {
        let (a, b, c) = (1, 2, 3);
        let cases: &[(&str, &[Digest], usize, Comparison)] = &[
            ("no peer responds", &[], 3, Comparison::Agreed),
            ("all agree", &[a, a], 3, Comparison::Agreed),
            ("one peer differs", &[a, b], 3, Comparison::Inconclusive),
            (
                "one peer differs, the other is silent",
                &[b],
                3,
                Comparison::Inconclusive,
            ),
            ("both peers outvote us", &[b, b], 3, Comparison::WeDiverged),
            ("all differ", &[b, c], 3, Comparison::Inconclusive),
            (
                "two of five differ, which is no majority",
                &[b, b, a, a],
                5,
                Comparison::Inconclusive,
            ),
            (
                "three of five agree on another digest",
                &[b, b, b, a],
                5,
                Comparison::WeDiverged,
            ),
        ];
        for (name, others, members, want) in cases {
            assert_eq!(evaluate(a, others, *members), *want, "{name}");
        }
    }
}
