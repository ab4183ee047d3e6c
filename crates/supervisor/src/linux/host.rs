//! Monitors the supervisor's host, whether or not it holds the elected role: signals, the configuration file,
//! the network interface and the host's health checks.

use std::net::{SocketAddr, TcpListener};
use std::rc::Rc;
use std::time::Duration;

use tokio::time::{Instant, sleep_until};

use super::channel::StopReason;
use super::check::{Checks, Health};
use super::notifier::{CandidateState, Notifier};
use super::process::Children;
use super::signals::{Signals, is_terminating};
use super::{address, link, preflight};
use crate::settings::{Service, Settings, SettingsLoader};

const NETWORK_POLL_INTERVAL: Duration = Duration::from_millis(500);

#[derive(Debug, Clone, Copy)]
pub(super) enum HostEvent {
    /// Stop the service with this signal, and end the supervisor.
    Terminate(i32),
    Forward(i32),
    /// The settings or the health may have changed.
    Changed,
}

pub(super) struct HostMonitor {
    pub(super) settings: Rc<Settings>,
    pub(super) signals: Signals,
    reload: Option<SettingsLoader<Settings>>,
    /// Reloaded settings that take effect once the service has stopped.
    pending_settings: Option<Settings>,
    is_exiting: bool,
    notifier: Notifier,
    checks: Checks,
    network_error: Option<String>,
    next_poll: Instant,
}

impl HostMonitor {
    pub(super) fn new(
        settings: Settings,
        reload: Option<SettingsLoader<Settings>>,
        signals: Signals,
        notifier: Notifier,
        children: &Children,
    ) -> Self {
        let mut host = Self {
            settings: Rc::new(settings),
            signals,
            reload,
            pending_settings: None,
            is_exiting: false,
            notifier,
            checks: Checks::new(children),
            network_error: None,
            next_poll: Instant::now(),
        };
        host.update_checks();
        host
    }

    fn update_checks(&mut self) {
        let checks = self.settings.checks.iter().filter(|check| check.is_host_check);
        self.checks.set(checks.cloned());
    }

    pub(super) fn fault(&self) -> Option<StopReason> {
        match (&self.network_error, self.checks.health()) {
            (Some(error), _) => Some(StopReason::Network(error.clone())),
            (None, Health::Failing(error)) => Some(StopReason::Failed(error)),
            (None, _) => None,
        }
    }

    pub(super) fn is_eligible(&self) -> bool {
        self.network_error.is_none() && self.checks.health() == Health::Passing
    }

    /// The configured election priority, minus the weight (priority penalty) of each failing check.
    pub(super) fn priority(&self) -> u32 {
        self.settings.priority.saturating_sub(self.checks.penalty())
    }

    pub(super) fn notify(&mut self, state: CandidateState, fencing_token: Option<u64>) {
        self.notifier.notify(&self.settings, state, fencing_token);
    }

    /// Waits for an event. `fencing_token` is set if this host holds the role. Cancel-safe.
    pub(super) async fn next_event(&mut self, fencing_token: Option<u64>) -> HostEvent {
        loop {
            let service = &self.settings.service;
            tokio::select! {
                biased;
                signal = self.signals.next() => return self.on_signal(signal),
                () = sleep_until(self.next_poll), if !service.vips.is_empty() => {
                    if self.poll_network(fencing_token) {
                        return HostEvent::Changed;
                    }
                }
                () = self.checks.changed(service, fencing_token) => return HostEvent::Changed,
            }
        }
    }

    /// Returns whether the network's state has changed.
    pub(super) fn poll_network(&mut self, fencing_token: Option<u64>) -> bool {
        self.next_poll = Instant::now() + NETWORK_POLL_INTERVAL;
        let error = check_network(&self.settings.service, fencing_token.is_some()).err();
        if error == self.network_error {
            return false;
        }
        match &error {
            Some(error) => tracing::warn!("not eligible for the role: {error}"),
            None => tracing::info!("the interface works"),
        }
        self.network_error = error;
        true
    }

    fn on_signal(&mut self, signal: i32) -> HostEvent {
        if is_terminating(signal) {
            self.is_exiting = true;
            return HostEvent::Terminate(signal);
        }
        let Some(reload) = self.reload.as_ref().filter(|_| signal == libc::SIGHUP) else {
            return HostEvent::Forward(signal);
        };
        let reloaded = reload().and_then(|settings| self.apply_reloaded(settings));
        reloaded.unwrap_or_else(|error| {
            tracing::error!("keeping the current settings: {error}");
            HostEvent::Changed
        })
    }

    fn apply_reloaded(&mut self, settings: Settings) -> Result<HostEvent, String> {
        let old = &self.settings;
        let is_same_service =
            (&old.service, old.ttl, old.probe) == (&settings.service, settings.ttl, settings.probe);
        if is_same_service && self.pending_settings.is_none() {
            self.settings = Rc::new(settings);
            self.update_checks();
            tracing::info!("reloaded the settings");
            return Ok(HostEvent::Changed);
        }
        preflight::validate(&settings)?;
        // The current probe may be what occupies an unchanged port.
        let is_new_port = |probe: &SocketAddr| old.probe.is_none_or(|old| old.port() != probe.port());
        if let Some(probe) = settings.probe.filter(is_new_port) {
            TcpListener::bind(probe).map_err(|error| format!("cannot listen on --probe: {error}"))?;
        }
        tracing::info!("restarting, because the settings of the service have changed");
        self.pending_settings = Some(settings);
        Ok(HostEvent::Terminate(libc::SIGTERM))
    }

    /// Applies the pending settings after the service has stopped. Returns false if the process should exit.
    pub(super) fn restart(&mut self) -> bool {
        let Some(settings) = self.pending_settings.take().filter(|_| !self.is_exiting) else {
            return false;
        };
        self.settings = Rc::new(settings);
        self.update_checks();
        true
    }
}

/// Checks that the interface is up. Also removes the virtual IP addresses unless this host holds the role.
fn check_network(service: &Service, is_holder: bool) -> Result<(), String> {
    if service.vips.is_empty() {
        return Ok(());
    }
    let name = &service.interface;
    if !is_holder && address::remove_stray_vips(service)? {
        tracing::warn!("removed an address of the role that another program had added to {name}");
    }
    match link::is_running(name) {
        Ok(true) => Ok(()),
        Ok(false) => Err(format!("{name} is down or has no carrier")),
        Err(error) => Err(format!("cannot read the state of {name}: {error}")),
    }
}
