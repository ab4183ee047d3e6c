//! Campaigns for the elected role of an active/standby service: registers this host as a candidate, waits
//! until the cluster grants it the role, and releases the role. The candidate with the role is its holder.

use std::convert::Infallible;
use std::future::pending;
use std::time::Duration;

use futures_util::FutureExt;
use futures_util::future::LocalBoxFuture;
use quorate_client::{Candidate, Client, Grant, RoleState};
use tokio::sync::watch;
use tokio::time::{Instant, sleep, timeout};

use super::connection::Connection;
use crate::settings::{Error, Settings};

/// How often a standby retries its registration, or looks for failing heartbeats.
const RETRY_INTERVAL: Duration = Duration::from_millis(500);
/// After this long without a heartbeat, the candidate registers again. That finds a restored cluster, and ends the
/// supervisor if the rejection is final.
const REGISTER_AGAIN_AFTER: Duration = Duration::from_secs(10);
/// The timeout of the read that tells whether an operator requested the hand-over of the role.
const READ_TIMEOUT: Duration = Duration::from_secs(1);

/// The candidate's priority, and its delay before preempting a holder of lower priority.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Precedence {
    pub(super) priority: u32,
    pub(super) preempt_after: Option<Duration>,
}

pub(super) struct Election<'a> {
    settings: &'a Settings,
    connection: &'a Connection,
    precedence: Precedence,
    /// Outlives a cancelled wait. The cluster may have accepted it, so a new one would list this host twice.
    registering: Option<LocalBoxFuture<'a, Result<Candidate, Error>>>,
    candidate: Option<Candidate>,
    failing_since: Option<Instant>,
}

impl<'a> Election<'a> {
    pub(super) fn new(settings: &'a Settings, connection: &'a Connection) -> Self {
        Self {
            settings,
            connection,
            precedence: Precedence {
                priority: settings.priority,
                preempt_after: settings.preempt_after,
            },
            registering: None,
            candidate: None,
            failing_since: None,
        }
    }

    pub(super) fn set_precedence(&mut self, precedence: Precedence) {
        if std::mem::replace(&mut self.precedence, precedence) != precedence {
            self.send_precedence("changed the priority or the preemption");
        }
    }

    fn send_precedence(&self, event: &str) {
        let Some(candidate) = &self.candidate else {
            return;
        };
        candidate.set_preempt_after(self.precedence.preempt_after);
        candidate.set_priority(self.precedence.priority);
        let service = &self.settings.service;
        tracing::info!(
            role = %service.role,
            candidate = %service.candidate,
            priority = self.precedence.priority,
            preempt_after = self.precedence.preempt_after.map(tracing::field::debug),
            "{event}"
        );
    }

    /// Campaigns until the role is granted. An ineligible candidate waits forever. Cancel-safe.
    pub(super) async fn wait_for_grant(
        &mut self,
        is_eligible: bool,
    ) -> Result<(Grant, watch::Receiver<RoleState>), Error> {
        loop {
            let Some(candidate) = &self.candidate else {
                self.register().await?;
                continue;
            };
            candidate.set_eligible(is_eligible);
            match (candidate.last_error(), self.failing_since) {
                (None, _) => self.failing_since = None,
                (Some(error), None) => {
                    tracing::warn!("heartbeats fail: {error}");
                    self.failing_since = Some(Instant::now());
                }
                (Some(_), Some(since)) if since.elapsed() >= REGISTER_AGAIN_AFTER => {
                    self.stop_renewing();
                    continue;
                }
                (Some(_), Some(_)) => {}
            }
            let mut states = candidate.state();
            let state = *states.borrow_and_update();
            match (state, state.grant()) {
                (RoleState::Active(grant), _) if is_eligible => {
                    self.failing_since = None;
                    return Ok((grant, states));
                }
                (_, Some(unused)) => candidate.release(unused.token),
                (_, None) => {}
            }
            tokio::select! {
                Ok(()) = states.changed() => {}
                () = sleep(RETRY_INTERVAL) => {}
            }
        }
    }

    /// Starts to register, or continues what a cancelled call has started.
    async fn register(&mut self) -> Result<(), Error> {
        let registering = self
            .registering
            .get_or_insert_with(|| register(self.settings, self.connection, self.precedence).boxed_local());
        let registration = registering.await;
        self.registering = None;
        self.candidate = Some(registration?);
        // The precedence may have changed since the registration began.
        self.send_precedence("registered as a candidate");
        Ok(())
    }

    /// Releases the role, which confirms that the service has stopped. The candidate is not eligible until
    /// the next [`Self::wait_for_grant`].
    pub(super) fn release(&self, token: u64) {
        if let Some(candidate) = &self.candidate {
            candidate.set_eligible(false);
            candidate.release(token);
        }
    }

    /// Does not confirm that the service has stopped, so a successor must wait until the lease expires.
    pub(super) fn stop_renewing(&mut self) {
        self.candidate = None;
        self.failing_since = None;
    }

    /// Stays ineligible, and releases any grant that was already in flight. No service may be running.
    pub(super) async fn decline_grants(&self) -> Infallible {
        if let Some(candidate) = &self.candidate {
            candidate.set_eligible(false);
            let mut states = candidate.state();
            loop {
                let grant = states.borrow_and_update().grant();
                if let Some(grant) = grant {
                    candidate.release(grant.token);
                }
                if states.changed().await.is_err() {
                    break;
                }
            }
        }
        pending().await
    }

    /// Whether the holder was asked to stop in favour of a candidate that does not outrank `priority`. Only a
    /// manual transfer by an operator does that; preemption needs a higher priority.
    pub(super) async fn is_manual_transfer(&self, priority: u32) -> bool {
        let roles = self.connection.client().roles();
        let Ok(Ok(Some(role))) = timeout(READ_TIMEOUT, roles.get(&self.settings.service.role)).await else {
            return false;
        };
        let mut standbys = role.candidates.iter().filter(|candidate| !candidate.holds);
        let successor = standbys.find(|standby| standby.name == role.successor);
        successor.is_some_and(|successor| successor.priority <= priority)
    }

    /// Leaves the election. No service may be running.
    pub(super) async fn resign(&mut self) {
        if let Some(candidate) = self.candidate.take()
            && let Err(error) = candidate.resign().await
        {
            tracing::warn!("cannot leave the election, so the candidate will expire: {error}");
        }
    }
}

/// The new candidate is not eligible, so dropping this future leaves no grant behind.
async fn register(
    settings: &Settings,
    connection: &Connection,
    precedence: Precedence,
) -> Result<Candidate, Error> {
    loop {
        let client = connection.client();
        tokio::select! {
            biased;
            registration = register_at(&client, settings, precedence) => return registration,
            () = connection.follow_seeds() => {}
        }
    }
}

/// Keeps trying while the cluster is unavailable.
async fn register_at(
    client: &Client,
    settings: &Settings,
    precedence: Precedence,
) -> Result<Candidate, Error> {
    let Settings { service, ttl, .. } = settings;
    let mut campaign = client
        .roles()
        .campaign(service.role.as_str(), service.candidate.as_str())
        .priority(precedence.priority)
        .ttl(*ttl)
        .eligible(false);
    if let Some(delay) = precedence.preempt_after {
        campaign = campaign.preempt_after(delay);
    }
    loop {
        match campaign.clone().start().await {
            Err(error @ quorate_client::Error::Unavailable { .. }) => {
                tracing::warn!("waiting for the cluster: {error}");
                sleep(RETRY_INTERVAL).await;
            }
            started => return started.map_err(|error| Error::Cluster(Box::new(error))),
        }
    }
}
