//! The leader's job that keeps the [`Lessor`] up to date with the state, and proposes its expiries.

use std::sync::Arc;
use std::time::Duration;

use quorate_coordinator::{CoordinatorCommand, Lease};
use quorate_kv::KvCommand;
use quorate_machine::{Command, StateImage};
use quorate_types::{Revision, Term};
use tokio::time::{Instant, sleep_until};
use tokio_util::sync::CancellationToken;

use super::fenced::is_fenced;
use super::lessor::Lessor;
use super::timers::LeaseKey;
use crate::base::expiry::{Expired, Expiry};
use crate::base::unavailable::Unavailable;
use crate::services::context::JobContext;
use crate::state::blocking::run_blocking;
use crate::state::watch::WatchCancelled;

const PROPOSE_TIMEOUT: Duration = Duration::from_secs(5);
const RETRY_PAUSE: Duration = Duration::from_millis(50);
const KEYS_NAMED_MAX: usize = 3;

/// Starts the timers from the current state, and returns the revision of that state.
pub(crate) fn start_timers(context: &JobContext, lessor: &Lessor, term: Term) -> Revision {
    // The image is dropped in here too, because it may by then be the last owner of much replaced state.
    run_blocking(|| {
        let image = context.applied_state.image();
        lessor.start_term(term, &image);
        // An outage can begin before the first confirmation.
        lessor.record_availability();
        image.revision()
    })
}

/// Proposes expiries, and tracks new and ended leases, for one term. `start_revision` identifies the state
/// that the timers were started from. A watch from a later revision would miss the sessions opened in
/// between.
pub(crate) async fn run(
    context: JobContext,
    lessor: Arc<Lessor>,
    term: Term,
    start_revision: Revision,
    term_ended: CancellationToken,
) {
    let mut watcher = context.watches.watch_without_limit(start_revision.next());
    let mut kv_leases = context.applied_state.subscribe_kv_leases();
    // Pick up the leases granted since the timers started.
    lessor.sync_leases(&context.applied_state.image().kv_leases());
    loop {
        let due = lessor.next_due();
        tokio::select! {
            next = watcher.next() => match next {
                Ok(change_set) => track_sessions(&context, &lessor, &change_set.changes),
                Err(WatchCancelled::Stopped) => return,
                // The watch fell too far behind. Restart the timers from the current state.
                Err(WatchCancelled::Compacted { .. }) => {
                    watcher = context.watches.watch_without_limit(start_timers(&context, &lessor, term).next());
                }
            },
            () = async { sleep_until(due.unwrap_or_else(Instant::now)).await }, if due.is_some() => {
                // The proposer must not keep an expiry for a later term: another leader may renew the lease.
                term_ended.run_until_cancelled(expire(&context, &lessor)).await;
            }
            Ok(()) = kv_leases.changed() => lessor.sync_leases(&context.applied_state.image().kv_leases()),
            () = lessor.wake.notified() => {}
            () = term_ended.cancelled() => return,
        }
    }
}

fn track_sessions(context: &JobContext, lessor: &Lessor, changes: &[quorate_state::Change]) {
    for change in changes {
        match Lease::changed_by(change) {
            Some(lease) if change.after.is_none() => lessor.on_session_ended(lease.id),
            // The lease may have ended already. A later change set then reports that.
            Some(lease) if context.applied_state.image().lease(lease.id).is_some() => {
                lessor.on_session_opened(lease)
            }
            _ => {}
        }
    }
}

async fn expire(context: &JobContext, lessor: &Lessor) {
    let mut unresponsive: Vec<_> = context
        .members
        .borrow()
        .iter()
        .map(|member| member.node)
        .collect();
    unresponsive.retain(|node| context.peer_table.is_silent(*node));
    let due = lessor.take_due(&unresponsive);
    let (mut sessions, mut grants) = (Vec::new(), Vec::new());
    for lease in &due {
        match lease {
            LeaseKey::Session(id) => sessions.push(*id),
            LeaseKey::Kv(grant) => grants.push(*grant),
        }
    }
    if !sessions.is_empty() {
        let leases: Vec<_> = sessions.iter().copied().map(LeaseKey::Session).collect();
        let expiry = Command::Coordinator(CoordinatorCommand::ExpireLeases { ids: sessions });
        propose(context, lessor, expiry, &leases).await;
    }
    if !grants.is_empty() {
        let leases: Vec<_> = grants.iter().copied().map(LeaseKey::Kv).collect();
        let orphans = lessor.orphans_among(&grants);
        let expiry = Command::Kv(KvCommand::ExpireLeases { grants });
        if propose(context, lessor, expiry, &leases).await {
            lessor.counters.count_revoked(orphans.len());
        }
    }
}

/// Proposes `expiry`, and returns whether it was executed.
async fn propose(context: &JobContext, lessor: &Lessor, expiry: Command, leases: &[LeaseKey]) -> bool {
    // No image may outlive the proposal: this thread would then free all that the expiry deleted.
    let reports = {
        let image = context.applied_state.image();
        Arc::from_iter(leases.iter().filter_map(|lease| describe(&image, lessor, *lease)))
    };
    let deadline = Instant::now() + PROPOSE_TIMEOUT;
    // A large fleet's reports can fill the ordinary queue for seconds.
    let proposer = match expiry {
        Command::Coordinator(_) => context.proposer.ahead_of_clients(),
        _ => context.proposer.clone(),
    };
    match proposer.propose(&expiry, None, deadline).await {
        // An expiry is never rejected, because unknown leases are skipped.
        Ok(_) => {
            lessor.on_expired(leases);
            let _ = context.expiries.send(reports);
            true
        }
        Err(Unavailable::OutcomeUnknown) => {
            tracing::warn!("the outcome of a lease expiry is unknown");
            lessor.repeat_expiry(leases);
            tokio::time::sleep(RETRY_PAUSE).await;
            false
        }
        Err(error) => {
            tracing::debug!(%error, "a lease expiry was not executed");
            lessor.cancel_expiry(leases);
            tokio::time::sleep(RETRY_PAUSE).await;
            false
        }
    }
}

/// Returns `None` for a lease without keys.
fn describe(image: &StateImage, lessor: &Lessor, lease: LeaseKey) -> Option<Expiry> {
    let what = match lease {
        LeaseKey::Session(id) => Expired::Session {
            id: id.0,
            worker: image.any_session(id)?.worker.name,
            pool: image.pool_of_session(id).map(|pool| pool.name().to_owned()),
        },
        LeaseKey::Kv(grant) => {
            let keys = image.kv_lease_keys(grant.lease).take(KEYS_NAMED_MAX);
            let first_keys =
                Some(Vec::from_iter(keys.map(|key| key.to_vec()))).filter(|keys| !keys.is_empty())?;
            Expired::Lease {
                id: grant.lease,
                first_keys,
            }
        }
    };
    let (since_renewal, is_ttl_over) = lessor.age(lease)?;
    let reason = match lease {
        _ if is_ttl_over => "its TTL ran out",
        LeaseKey::Kv(grant) if is_fenced(grant.lease) => {
            "its fenced program fell silent while a standby waited"
        }
        _ => "its holder's connection closed, and the holder did not return within the grace period",
    };
    Some(Expiry {
        what,
        reason,
        since_renewal,
    })
}
