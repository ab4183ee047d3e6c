//! Campaigns for the elected role of an active/standby service: registers this host as a candidate, waits
//! until the cluster grants it the role, and releases the role. The candidate with the role is its holder.

use std::cell::RefCell;
use std::convert::Infallible;
use std::future::pending;
use std::rc::Rc;
use std::time::Duration;

use futures_util::FutureExt;
use futures_util::future::LocalBoxFuture;
use quorate_client::{Candidate, Client, Grant, RoleState};
use tokio::sync::watch;
use tokio::time::{Instant, sleep, timeout};

use super::known_cluster::{KnownCluster, STALE_DNS_MAX};
use crate::settings::{ClientFactory, Error, Settings};

/// How often a standby retries its registration, or looks for failing heartbeats.
const RETRY_INTERVAL: Duration = Duration::from_millis(500);
/// A client is bound to one cluster id. After this long without a heartbeat, the cluster may have been
/// restored with a new id, so the supervisor reconnects.
const RECONNECT_AFTER: Duration = Duration::from_secs(10);
/// The timeout of the read that tells whether an operator requested the hand-over of the role.
const READ_TIMEOUT: Duration = Duration::from_secs(1);

/// The candidate's priority, and its delay before preempting a holder of lower priority.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Precedence {
    pub(super) priority: u32,
    pub(super) preempt_after: Option<Duration>,
}

/// `None` if the registration should be tried again.
type Registration = Result<Option<(Candidate, Client)>, Error>;

pub(super) struct Election<'a> {
    settings: &'a Settings,
    connect: &'a ClientFactory,
    precedence: Precedence,
    /// Outlives a cancelled wait. The cluster may have accepted it, so a new one would list this host twice.
    registering: Option<LocalBoxFuture<'a, Registration>>,
    registered: Option<(Candidate, Client)>,
    failing_since: Option<Instant>,
    known_cluster: Rc<RefCell<KnownCluster>>,
}

fn member_addresses(client: &Client) -> Vec<String> {
    client
        .members()
        .into_iter()
        .map(|member| member.client_address)
        .collect()
}

impl<'a> Election<'a> {
    pub(super) fn new(settings: &'a Settings, connect: &'a ClientFactory) -> Self {
        Self {
            settings,
            connect,
            precedence: Precedence {
                priority: settings.priority,
                preempt_after: settings.preempt_after,
            },
            registering: None,
            registered: None,
            failing_since: None,
            known_cluster: Rc::default(),
        }
    }

    fn candidate(&self) -> Option<&Candidate> {
        self.registered.as_ref().map(|(candidate, _)| candidate)
    }

    pub(super) fn set_precedence(&mut self, precedence: Precedence) {
        if std::mem::replace(&mut self.precedence, precedence) != precedence {
            self.send_precedence("changed the priority or the preemption");
        }
    }

    fn send_precedence(&self, event: &str) {
        let Some(candidate) = self.candidate() else {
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
            let Some((candidate, _)) = &self.registered else {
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
                (Some(_), Some(since)) if since.elapsed() >= RECONNECT_AFTER => {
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

    /// Starts an attempt to register, or continues the one that a cancelled call has started.
    async fn register(&mut self) -> Result<(), Error> {
        let registering = self.registering.get_or_insert_with(|| {
            let known_cluster = Rc::clone(&self.known_cluster);
            try_register(self.settings, self.connect, self.precedence, known_cluster).boxed_local()
        });
        let registration = registering.await;
        self.registering = None;
        self.registered = registration?;
        // The precedence may have changed since the attempt began.
        self.send_precedence("registered as a candidate");
        Ok(())
    }

    /// Releases the role, which confirms that the service has stopped. The candidate is not eligible until
    /// the next [`Self::wait_for_grant`].
    pub(super) fn release(&self, token: u64) {
        if let Some(candidate) = self.candidate() {
            candidate.set_eligible(false);
            candidate.release(token);
        }
    }

    /// Does not confirm that the service has stopped, so a successor must wait until the lease expires.
    pub(super) fn stop_renewing(&mut self) {
        if let Some((_, client)) = self.registered.take() {
            self.known_cluster.borrow_mut().set(member_addresses(&client));
        }
        self.failing_since = None;
    }

    /// Stays ineligible, and releases any grant that was already in flight. No service may be running.
    pub(super) async fn decline_grants(&self) -> Infallible {
        if let Some(candidate) = self.candidate() {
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
        let Some((_, client)) = &self.registered else {
            return false;
        };
        let roles = client.roles();
        let Ok(Ok(Some(role))) = timeout(READ_TIMEOUT, roles.get(&self.settings.service.role)).await else {
            return false;
        };
        let mut standbys = role.candidates.iter().filter(|candidate| !candidate.holds);
        let successor = standbys.find(|standby| standby.name == role.successor);
        successor.is_some_and(|successor| successor.priority <= priority)
    }

    /// Leaves the election. No service may be running.
    pub(super) async fn resign(&mut self) {
        if let Some((candidate, client)) = self.registered.take() {
            if let Err(error) = candidate.resign().await {
                tracing::warn!("cannot leave the election, so the candidate will expire: {error}");
            }
            client.close().await;
        }
    }
}

/// The new candidate is not eligible, so dropping this future leaves no grant behind.
async fn try_register(
    settings: &Settings,
    connect: &ClientFactory,
    precedence: Precedence,
    known_cluster: Rc<RefCell<KnownCluster>>,
) -> Registration {
    let Settings { service, ttl, .. } = settings;
    let client = connect().map_err(Error::Setup)?;
    let mut campaign = client
        .roles()
        .campaign(service.role.as_str(), service.candidate.as_str())
        .priority(precedence.priority)
        .ttl(*ttl)
        .eligible(false);
    if let Some(delay) = precedence.preempt_after {
        campaign = campaign.preempt_after(delay);
    }
    let is_known = || {
        known_cluster
            .borrow_mut()
            .accepts(&member_addresses(&client), Instant::now())
    };
    let started = match client.ready().await {
        Ok(leader) if !is_known() => {
            tracing::warn!(
                leader = leader.address,
                "a seed leads to a cluster with other members; using it only if that lasts {STALE_DNS_MAX:?}"
            );
            sleep(RETRY_INTERVAL).await;
            return Ok(None);
        }
        Ok(_) => campaign.start().await,
        Err(error) => Err(error),
    };
    match started {
        Ok(candidate) => Ok(Some((candidate, client))),
        Err(error @ quorate_client::Error::Unavailable { .. }) => {
            tracing::warn!("waiting for the cluster: {error}");
            sleep(RETRY_INTERVAL).await;
            Ok(None)
        }
        Err(error) => Err(Error::Cluster(Box::new(error))),
    }
}
