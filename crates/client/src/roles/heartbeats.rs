//! The background task that sends the heartbeats with which a candidate wins and keeps an elected role.
//!
//! A *grant* is one candidate's tenure of the role, with a fencing token and a deadline. Each heartbeat is
//! sent on time even if earlier ones have no response, so a stuck one delays nothing.

use std::sync::Arc;
use std::time::Duration;

use futures_util::future::BoxFuture;
use futures_util::stream::FuturesUnordered;
use futures_util::{FutureExt, StreamExt};
use quorate_api::v1;
use tokio::sync::watch;
use tokio::time::{Instant, sleep_until};

use super::state::{HeartbeatAck, RoleState, Settings};
use crate::call::{CallOptions, Caller, SideEffect, Target};
use crate::error::Error;

const HOLDER_BEATS_PER_TTL: u32 = 6;
const STANDBY_BEATS_PER_TTL: u32 = 3;
/// How often a candidate asks for a vacant role while the cluster reserves it for a better candidate.
const VACANT_RETRY_INTERVAL: Duration = Duration::from_millis(100);
/// The timeout of the long poll `Roles.Wait`; longer than the server keeps that call open.
const WAIT_TIMEOUT: Duration = Duration::from_secs(10);

/// A heartbeat's sequence, when it was first sent, and its result.
type HeartbeatResult = (u64, Instant, Result<v1::RoleHeartbeatResponse, Error>);

/// The data that a candidate shares with its task. To change both `state` and `settings`, lock `state` first.
#[derive(Debug)]
pub(super) struct CandidateShared {
    pub(super) state: watch::Sender<RoleState>,
    pub(super) settings: watch::Sender<Settings>,
    pub(super) last_error: watch::Sender<Option<String>>,
}

impl CandidateShared {
    /// Changes the state and the settings in one step, and notifies only of real changes.
    pub(super) fn update(&self, next: impl FnOnce(RoleState, &mut Settings) -> RoleState) {
        self.state.send_if_modified(|state| {
            let before = *state;
            self.settings.send_if_modified(|settings| {
                let settings_before = *settings;
                *state = next(before, settings);
                *settings != settings_before
            });
            *state != before
        });
    }
}

pub(super) async fn send(
    caller: &Caller,
    request: &v1::RoleHeartbeatRequest,
    timeout: Duration,
) -> Result<v1::RoleHeartbeatResponse, Error> {
    let options = CallOptions::new(
        "/quorate.v1.Roles/Heartbeat",
        Target::Leader,
        SideEffect::None,
        timeout,
    );
    let response = caller.call::<v1::RoleHeartbeatResponse>(options, request).await;
    response.map(tonic::Response::into_inner)
}

/// Sends heartbeats after `request`, which registered the candidate. Never returns.
pub(super) async fn run(caller: Caller, mut request: v1::RoleHeartbeatRequest, shared: Arc<CandidateShared>) {
    caller.topology.on_campaign();
    let ttl = Duration::from_millis(request.ttl_ms);
    let mut settings = shared.settings.subscribe();
    let mut in_flight = FuturesUnordered::<BoxFuture<'static, HeartbeatResult>>::new();
    // Holds at most one long poll.
    let mut polls = FuturesUnordered::<BoxFuture<'static, bool>>::new();
    let (mut next_beat_at, mut last_confirmed) = (Instant::now(), request.sequence);
    loop {
        let state = *shared.state.borrow();
        let live_grant = match state {
            RoleState::Active(grant) | RoleState::Stopping(grant) => Some(grant),
            RoleState::Standby | RoleState::Lost(_) => None,
        };
        let deadline = live_grant.map_or(next_beat_at, |grant| Instant::from_std(grant.deadline));
        // A lost grant is not renewed, so that it expires even if the application never releases it.
        let is_lost = matches!(state, RoleState::Lost(_));
        tokio::select! {
            biased;
            () = sleep_until(deadline), if live_grant.is_some() => shared.update(|state, _| state.to_lost()),
            _ = settings.changed() => next_beat_at = Instant::now(),
            Some((sequence, sent_at, result)) = in_flight.next() => {
                if sequence <= last_confirmed {
                    continue;
                }
                shared.last_error.send_replace(result.as_ref().err().map(Error::to_string));
                let Ok(response) = result else { continue };
                last_confirmed = sequence;
                let ack = HeartbeatAck { response, sent_at: sent_at.into_std(), ttl };
                shared.update(|state, settings| state.on_ack(ack, Instant::now().into_std(), settings));
                if response.holds {
                    next_beat_at = next_beat_at.min(sent_at + ttl / HOLDER_BEATS_PER_TTL);
                } else if response.token == 0 && request.eligible {
                    // A fencing token of 0 means that the role is vacant.
                    next_beat_at = next_beat_at.min(sent_at + VACANT_RETRY_INTERVAL);
                }
                if polls.is_empty() {
                    polls.push(long_poll(caller.clone(), &request.role, response));
                }
            }
            Some(poll_succeeded) = polls.next() => if poll_succeeded {
                next_beat_at = Instant::now();
            },
            () = sleep_until(next_beat_at), if !is_lost => {
                let Settings { eligible, priority, preempt_after_ms, released_token } =
                    *settings.borrow_and_update();
                (request.eligible, request.released_token) = (eligible, released_token);
                (request.priority, request.preempt_after_ms) = (priority, preempt_after_ms);
                request.sequence += 1;
                let (caller, request, sent_at) = (caller.clone(), request.clone(), Instant::now());
                let sending = async move { (request.sequence, sent_at, send(&caller, &request, ttl).await) };
                in_flight.push(sending.boxed());
                let beats_per_ttl = live_grant.map_or(STANDBY_BEATS_PER_TTL, |_| HOLDER_BEATS_PER_TTL);
                next_beat_at = sent_at + ttl / beats_per_ttl;
            }
        }
    }
}

/// Long-polls until the grant differs from `known`. Returns false on an error; heartbeats report errors.
fn long_poll(caller: Caller, role: &str, known: v1::RoleHeartbeatResponse) -> BoxFuture<'static, bool> {
    let request = v1::WaitRoleRequest {
        role: role.to_owned(),
        token: known.token,
        stop_requested: known.stop_requested,
    };
    let options = CallOptions::new(
        "/quorate.v1.Roles/Wait",
        Target::Leader,
        SideEffect::None,
        WAIT_TIMEOUT,
    );
    Box::pin(async move {
        caller
            .call::<v1::WaitRoleResponse>(options, &request)
            .await
            .is_ok()
    })
}
