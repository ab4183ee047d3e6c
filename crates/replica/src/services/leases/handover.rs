//! Carries lease timers from one leader to the next, so that repeated elections cannot keep a lease alive.
//!
//! A new leader starts every timer at its full TTL, because it does not know when the lease was last renewed.
//! It then asks the previous leader which leases were not renewed during that whole term, and for how long.
//! The new leader subtracts that idle time from each lease that it has not renewed itself.
//!
//! This never ends a lease early. A leader renews only after it has committed an entry, so the log shows that
//! no other leader renewed anything between the two terms. Idle time counts only up to a leader's last
//! ReadIndex round, so it includes no time after the leader was replaced or lost its majority. It leaves out
//! the [outages](super::outages), and for a session the stalls of the client threads. If the previous leader has
//! crashed or is unreachable, leases keep their full TTL.

use std::sync::Arc;
use std::time::Duration;

use quorate_types::Term;
use tokio::time::{Instant, sleep, timeout};
use tokio_util::sync::CancellationToken;

use super::lease_messages as convert;
use super::lessor::Lessor;
use super::outages::CONFIRM_INTERVAL;
use super::timers::IdleLease;
use crate::consensus::term::{LeaderTerm, LeaderTermChange};
use crate::consensus::transport::wire;
use crate::services::context::JobContext;
use crate::state::blocking::run_blocking;

const RETRY_PAUSE: Duration = Duration::from_millis(100);
const CALL_TIMEOUT: Duration = Duration::from_secs(2);

/// Takes over the previous leader's idle times, and counts idle time for the next leader, during one term.
pub(crate) async fn run(context: JobContext, lessor: Arc<Lessor>, term: Term, term_ended: CancellationToken) {
    let both = async {
        tokio::join!(
            inherit_idle_times(&context, &lessor, term),
            keep_confirming_leadership(&context, &lessor, term)
        )
    };
    tokio::select! {
        _ = both => {}
        () = term_ended.cancelled() => {}
    }
}

/// Periodically confirms leadership with a read barrier, which measures both idle time and outages.
async fn keep_confirming_leadership(context: &JobContext, lessor: &Lessor, term: Term) {
    loop {
        lessor.record_availability();
        sleep(CONFIRM_INTERVAL).await;
        while lessor.needs_confirmations() {
            let began = Instant::now();
            let passed = context.read_barrier.wait(began + CALL_TIMEOUT).await;
            if passed.is_ok_and(|confirmed| confirmed.term == term) {
                lessor.record_confirmed_leadership(began);
                break;
            }
            sleep(RETRY_PAUSE).await;
        }
    }
}

async fn inherit_idle_times(context: &JobContext, lessor: &Lessor, term: Term) {
    let own_term = LeaderTerm {
        term,
        leader: context.me,
    };
    // The last leader change in the log. It names the previous leader if it led to this term.
    let last_term_change = *context.last_term_change.borrow();
    let Some(LeaderTermChange { previous, .. }) = last_term_change.filter(|change| change.next == own_term)
    else {
        return;
    };
    while lessor.has_unrenewed_leases() {
        if let Some(idle) = fetch_idle_leases(context, lessor, previous).await {
            lessor.subtract_idle_times(&idle).await;
            return;
        }
        sleep(RETRY_PAUSE).await;
    }
}

/// Asks the previous leader once for its idle leases. Returns `None` if the caller should try again.
async fn fetch_idle_leases(
    context: &JobContext,
    lessor: &Lessor,
    previous: LeaderTerm,
) -> Option<Vec<IdleLease>> {
    if previous.leader == context.me {
        return run_blocking(|| lessor.idle_leases_in(previous.term));
    }
    let member = {
        let members = context.members.borrow();
        members
            .iter()
            .find(|member| member.node == previous.leader)
            .cloned()
    };
    let Some(member) = member else {
        return Some(Vec::new());
    };
    let peer = context.peers.get(&member).ok()?;
    let mut client = peer.forwarding_client();
    let request = peer.request(wire::IdleLeasesRequest {
        term: previous.term.0,
    });
    match timeout(CALL_TIMEOUT, client.idle_leases(request)).await.ok()? {
        Ok(response) => Some(run_blocking(|| {
            convert::decode_idle_leases(response.into_inner())
        })),
        Err(status) => {
            tracing::debug!(%status, "could not get the lease timers of the previous leader");
            None
        }
    }
}
