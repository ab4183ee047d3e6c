//! [`Candidate`] and its builder. The candidate that wins an elected role is a service's active instance.

use std::sync::Arc;
use std::time::Duration;

use quorate_api::v1;
use quorate_host::entropy;
use quorate_types::limits::ROLE_PREEMPT_AFTER_MS_MAX;
use tokio::sync::{oneshot, watch};

use super::heartbeats::{self, CandidateShared};
use super::state::{RoleState, Settings};
use crate::error::Error;
use crate::handle::Handle;
use crate::topology::wait_until_closed;

/// The TTL of a candidate that sets none.
pub const ROLE_TTL_DEFAULT: Duration = Duration::from_secs(3);
const PRIORITY_DEFAULT: u32 = 100;

/// The settings of a candidate that has not started yet.
#[derive(Debug, Clone)]
pub struct Campaign {
    handle: Handle,
    request: v1::RoleHeartbeatRequest,
}

/// A candidate for a role. It sends heartbeats in the background, across leader changes.
///
/// Dropping it is like a crash: the successor waits for the lease to expire. [`Self::resign`] avoids that.
#[derive(Debug)]
pub struct Candidate {
    campaign: Campaign,
    shared: Arc<CandidateShared>,
    /// Dropping it ends the task.
    stop: oneshot::Sender<()>,
}

impl Campaign {
    pub(super) fn new(handle: Handle, role: String, name: String) -> Self {
        let request = v1::RoleHeartbeatRequest {
            role,
            name,
            priority: PRIORITY_DEFAULT,
            ttl_ms: millis(ROLE_TTL_DEFAULT),
            eligible: true,
            sequence: 1,
            ..Default::default()
        };
        Self { handle, request }
    }

    /// Sets the priority; the default is 100. The candidate with the highest priority gets a vacant role.
    #[must_use]
    pub fn priority(mut self, priority: u32) -> Self {
        self.request.priority = priority;
        self
    }

    /// Sets how long a [`Grant`](crate::Grant) lasts without a renewal, from 1 to 30 seconds.
    #[must_use]
    pub fn ttl(mut self, ttl: Duration) -> Self {
        self.request.ttl_ms = millis(ttl);
        self
    }

    /// Lets this candidate preempt a holder of lower priority, once the holder has had the role for `hold`
    /// and this candidate has been eligible for as long. `hold` is at most a day. Off by default.
    #[must_use]
    pub fn preempt_after(mut self, hold: Duration) -> Self {
        self.request.preempt_after_ms = Some(millis(hold));
        self
    }

    /// Sets whether the candidate starts eligible, which is the default.
    #[must_use]
    pub fn eligible(mut self, eligible: bool) -> Self {
        self.request.eligible = eligible;
        self
    }

    /// Registers the candidate, without waiting for the role. Fails with [`Error::Unavailable`], after which it
    /// is safe to try again. Fails with [`Error::Refused`] if a setting is invalid, a limit is reached or the
    /// cluster has not been upgraded to support roles.
    pub async fn start(mut self) -> Result<Candidate, Error> {
        self.request.candidate_id = entropy::random_u128().to_be_bytes().to_vec();
        let core = self.handle.core();
        heartbeats::send(&core.caller, &self.request, self.handle.call_timeout()).await?;
        let shared = Arc::new(CandidateShared {
            state: watch::Sender::new(RoleState::Standby),
            settings: watch::Sender::new(Settings {
                eligible: self.request.eligible,
                priority: self.request.priority,
                preempt_after_ms: self.request.preempt_after_ms,
                released_token: 0,
            }),
            last_error: watch::Sender::new(None),
        });
        let (stop, stopped) = oneshot::channel();
        let running = heartbeats::run(core.caller.clone(), self.request.clone(), Arc::clone(&shared));
        let (mut views, ended) = (core.topology.watch_view(), Arc::clone(&shared));
        core.spawn(async move {
            tokio::select! {
                biased;
                _ = stopped => {}
                () = wait_until_closed(&mut views) => {
                    ended.last_error.send_replace(Some("the client was closed".to_owned()));
                }
                () = running => {}
            }
            ended.update(|state, _| state.to_lost());
        });
        Ok(Candidate {
            campaign: self,
            shared,
            stop,
        })
    }
}

impl Candidate {
    /// Subscribes to the state. It changes with every confirmed renewal.
    #[must_use]
    pub fn state(&self) -> watch::Receiver<RoleState> {
        self.shared.state.subscribe()
    }

    /// Sets whether the role may be granted to this candidate. A holder keeps the role until it releases it.
    /// To give the role up, become ineligible before [`Self::release`], or it may be granted again at once.
    pub fn set_eligible(&self, eligible: bool) {
        self.shared.update(|state, settings| {
            settings.eligible = eligible;
            state
        });
    }

    /// Changes the [priority](Campaign::priority). A holder keeps the role unless it is preempted.
    pub fn set_priority(&self, priority: u32) {
        self.shared.update(|state, settings| {
            settings.priority = priority;
            state
        });
    }

    /// Changes the [delay before preempting](Campaign::preempt_after), which is capped at one day. `None`
    /// never preempts.
    pub fn set_preempt_after(&self, hold: Option<Duration>) {
        self.shared.update(|state, settings| {
            settings.preempt_after_ms = hold.map(|hold| millis(hold).min(ROLE_PREEMPT_AFTER_MS_MAX));
            state
        });
    }

    /// Confirms that all work under `token` has stopped, so that a successor may start at once. The candidate
    /// becomes a standby. Does nothing unless `token` is the current grant's fencing token.
    pub fn release(&self, token: u64) {
        self.shared.update(|state, settings| match state.grant() {
            Some(grant) if grant.token == token => {
                settings.released_token = token;
                RoleState::Standby
            }
            _ => state,
        });
    }

    /// Returns why heartbeats are failing, or `None` if the last one succeeded.
    #[must_use]
    pub fn last_error(&self) -> Option<String> {
        self.shared.last_error.borrow().clone()
    }

    /// Confirms that all work has stopped, and withdraws the candidate. Fails with [`Error::Unavailable`] after
    /// one TTL. The cluster then expires the candidate.
    pub async fn resign(self) -> Result<(), Error> {
        self.shared.update(|_, settings| {
            settings.eligible = false;
            RoleState::Standby
        });
        drop(self.stop);
        let Campaign { handle, mut request } = self.campaign;
        request.resign = true;
        let ttl = Duration::from_millis(request.ttl_ms);
        heartbeats::send(&handle.core().caller, &request, ttl).await?;
        Ok(())
    }
}

fn millis(duration: Duration) -> u64 {
    u64::try_from(duration.as_millis()).unwrap_or(u64::MAX)
}
