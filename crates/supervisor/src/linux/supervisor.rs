//! The main loop of `quorate run`. The supervisor alternates between standby, in which it campaigns for the
//! elected role of a service, and active, in which it holds the role and its watchdog runs the service.

use std::io;
use std::os::unix::net::UnixDatagram;
use std::rc::Rc;

use futures_util::FutureExt;
use futures_util::future::{LocalBoxFuture, join};
use tokio::time::{Instant, sleep_until};
use tracing::{Instrument, Span};

use super::backoff::Backoff;
use super::channel::{StopReason, WatchdogEvent};
use super::clock::{ClockAnchor, Timer};
use super::connection::Connection;
use super::election::{Election, Precedence};
use super::holder::{self, RoleGrant, ServiceOutcome, SupervisorContext};
use super::host::{HostEvent, HostMonitor};
use super::notifier::{CandidateState, Notifier};
use super::probe::HttpProbe;
use super::process::{Children, ExitStatus};
use super::signals::Signals;
use super::watchdog_handle::WatchdogHandle;
use super::{address, cleanup, lock, preflight, title};
use crate::settings::{ClientFactory, Error, Restart, Settings, SettingsLoader};

/// Campaigns for the role and runs the service while holding it. Returns the exit code for this process.
/// With `reload`, SIGHUP loads new settings.
///
/// The future owns all child processes and the signal handlers. Poll it on the main thread of a runtime that
/// has no other thread: if the supervisor then hangs, its lease renewals stop too. Fails if the settings do
/// not work on this host, the cluster rejects the candidate, or the last stop was not clean.
pub fn run(
    settings: Settings,
    connect: ClientFactory,
    reload: Option<SettingsLoader<Settings>>,
) -> LocalBoxFuture<'static, Result<u8, Error>> {
    // Name the role in each log line, because the roles of a configuration file may share one log.
    let span = match reload {
        Some(_) => tracing::info_span!("role", name = %settings.service.role),
        None => Span::none(),
    };
    async move {
        let signals = match reload {
            Some(_) => Signals::install_for_reload(),
            None => Signals::install(),
        };
        let signals = signals.map_err(setup_error("install signal handlers"))?;
        super::command::log_withheld_variables();
        // Checks the connection settings before anything is changed.
        let connection = Connection::new(connect)?;
        let children = Children::new().map_err(setup_error("supervise processes through /proc"))?;
        if reload.is_some() || has_scripts(&settings) {
            let hidden = title::set_name("quorate").and_then(|()| title::hide_arguments());
            hidden.unwrap_or_else(|error| {
                tracing::warn!("cannot hide the command line from `pgrep -f`: {error}")
            });
        }
        let (notifier, notifying) = Notifier::new(&children);
        let host = HostMonitor::new(settings, reload, signals, notifier, &children);
        tokio::select! {
            (ended, ()) = join(supervise(host, &children, &connection), notifying) => ended,
            never = children.reap() => match never {},
        }
    }
    .instrument(span)
    .boxed_local()
}

fn has_scripts(settings: &Settings) -> bool {
    let hooks = [
        &settings.service.on_active,
        &settings.service.on_standby,
        &settings.on_change,
    ];
    !settings.checks.is_empty() || hooks.iter().any(|hook| hook.is_some())
}

/// Runs a supervisor, and another one after each reload that changes the service.
async fn supervise(mut host: HostMonitor, children: &Children, connection: &Connection) -> Result<u8, Error> {
    loop {
        let settings = Rc::clone(&host.settings);
        let mut supervisor = tokio::select! {
            started = Supervisor::start(&settings, children, connection) => started?,
            () = host.signals.wait_for_termination() => return Ok(0),
        };
        let ended = supervisor.run(&mut host).await;
        host.notify(CandidateState::Stopped, None);
        supervisor.context.election.resign().await;
        if ended.is_err() || !host.restart() {
            return ended;
        }
    }
}

fn setup_error(action: &'static str) -> impl Fn(io::Error) -> Error {
    move |error| Error::Setup(format!("cannot {action}: {error}"))
}

struct Supervisor<'a> {
    context: SupervisorContext<'a>,
    locks: Vec<UnixDatagram>,
    backoff: Backoff,
    /// Set from a manual transfer of the role to another candidate until the next grant. It disables
    /// preemption, which would undo the transfer.
    was_transferred: bool,
    has_logged_cgroup_error: bool,
}

enum AttemptOutcome {
    ServiceStopped(ServiceOutcome),
    WatchdogFailed(String),
    Terminated,
}

impl<'a> Supervisor<'a> {
    /// Checks the host, and stops any service that an earlier run left behind.
    async fn start(
        settings: &'a Settings,
        children: &'a Children,
        connection: &'a Connection,
    ) -> Result<Self, Error> {
        let service = &settings.service;
        preflight::validate(settings).map_err(Error::Setup)?;
        let locks = lock::acquire(service, settings.ttl + service.stop_margin).await;
        let locks = locks.map_err(Error::Failed)?;
        let probe = HttpProbe::start(settings.probe).await;
        let probe = probe.map_err(|error| Error::Failed(format!("cannot listen on --probe: {error}")))?;
        address::remove(service).map_err(Error::Setup)?;
        cleanup::run_standby_hook(service, children, None)
            .await
            .map_err(|error| {
                Error::Failed(format!(
                    "{error} at startup; it must succeed when the service is already stopped"
                ))
            })?;
        preflight::log_warnings(settings);
        Ok(Self {
            context: SupervisorContext {
                settings,
                children,
                election: Election::new(settings, connection),
                timer: Timer::new().map_err(setup_error("create a timer"))?,
                probe,
            },
            locks,
            backoff: Backoff::default(),
            was_transferred: false,
            has_logged_cgroup_error: false,
        })
    }

    async fn run(&mut self, host: &mut HostMonitor) -> Result<u8, Error> {
        let (service, children) = (&self.context.settings.service, self.context.children);
        loop {
            let (is_failure, mut stopped) = match self.attempt(host).await? {
                AttemptOutcome::Terminated => return Ok(0),
                AttemptOutcome::WatchdogFailed(error) => {
                    tracing::warn!("the watchdog failed: {error}");
                    (true, Ok(()))
                }
                AttemptOutcome::ServiceStopped(outcome) => {
                    if let Some(result) = exit_result(&outcome, host.settings.restart) {
                        return result;
                    }
                    self.backoff
                        .record_health(outcome.startup_duration, outcome.healthy_for);
                    if matches!(outcome.stop_reason, StopReason::Unhealthy(_)) {
                        self.backoff.record_failed_check();
                    }
                    let is_failure = matches!(
                        outcome.stop_reason,
                        StopReason::Exited(_) | StopReason::Failed(_) | StopReason::Unhealthy(_)
                    );
                    (is_failure, outcome.stopped)
                }
            };
            while let Err(error) = stopped {
                tracing::error!("the service may still be running, so the stop is not confirmed: {error}");
                if !self.back_off(host).await {
                    return Err(Error::Failed(error));
                }
                let removed = address::remove(service);
                stopped = removed.and(cleanup::run_standby_hook(service, children, None).await);
            }
            if is_failure && !self.back_off(host).await {
                return Ok(0);
            }
        }
    }

    async fn attempt(&mut self, host: &mut HostMonitor) -> Result<AttemptOutcome, Error> {
        let (settings, children) = (self.context.settings, self.context.children);
        let started = tokio::select! {
            started = WatchdogHandle::start(&settings.service, children, &self.locks) => started,
            never = self.context.election.decline_grants() => match never {},
        };
        let mut watchdog = match started {
            Ok(watchdog) => watchdog,
            Err(error) => return Ok(AttemptOutcome::WatchdogFailed(error.to_string())),
        };
        if let Some(error) = watchdog
            .cgroup_error
            .as_ref()
            .filter(|_| !self.has_logged_cgroup_error)
        {
            self.has_logged_cgroup_error = true;
            tracing::warn!(
                "the program gets no cgroup ({error}), so a process that leaves its process group survives if the supervisor \
                 and the watchdog are both killed"
            );
        }
        let attempt = match self.stand_by(host, &mut watchdog).await? {
            Ok(role_grant) => {
                let token = role_grant.grant.token;
                let outcome = holder::run_as_holder(&mut self.context, host, &mut watchdog, role_grant).await;
                self.end_grant(host, token, &outcome).await;
                AttemptOutcome::ServiceStopped(outcome)
            }
            Err(attempt) => attempt,
        };
        tokio::select! {
            () = watchdog.close() => Ok(attempt),
            never = self.context.election.decline_grants() => match never {},
        }
    }

    /// Campaigns whenever the host is healthy, until the role is granted or the attempt ends otherwise.
    async fn stand_by(
        &mut self,
        host: &mut HostMonitor,
        watchdog: &mut WatchdogHandle,
    ) -> Result<Result<RoleGrant, AttemptOutcome>, Error> {
        let anchor = ClockAnchor::now();
        host.poll_network(None);
        loop {
            let is_eligible = host.is_eligible();
            if is_eligible {
                host.notify(CandidateState::Standby, None);
            } else if host.fault().is_some() {
                host.notify(CandidateState::Fault, None);
            }
            let demoted_until = self.update_precedence(host);
            tokio::select! {
                biased;
                event = host.next_event(None) => if let HostEvent::Terminate(_) = event {
                    return Ok(Err(AttemptOutcome::Terminated));
                },
                _ = watchdog.channel.receive::<WatchdogEvent>() => {
                    return Ok(Err(AttemptOutcome::WatchdogFailed("it died".to_owned())));
                }
                granted = self.context.election.wait_for_grant(is_eligible) => {
                    let (grant, states) = granted?;
                    let preempt_after = host.settings.preempt_after.filter(|_| !self.was_transferred);
                    let start_period_max = self.backoff.start_period_max(preempt_after);
                    return Ok(Ok(RoleGrant { grant, states, anchor, start_period_max }));
                }
                () = sleep_until(demoted_until.unwrap_or_else(Instant::now)), if demoted_until.is_some() => {}
            }
        }
    }

    /// Sets a standby's priority and preemption delay. After a failure the priority is 0 for a while; returns
    /// when that demotion ends.
    fn update_precedence(&mut self, host: &HostMonitor) -> Option<Instant> {
        let preempt_after = host.settings.preempt_after;
        let demoted_until = self.backoff.demoted_until(preempt_after);
        self.context.election.set_precedence(Precedence {
            priority: demoted_until.map_or(host.priority(), |_| 0),
            preempt_after: preempt_after
                .filter(|_| !self.was_transferred)
                .map(|delay| self.backoff.preempt_delay(delay)),
        });
        demoted_until
    }

    /// Releases the role if the service has stopped. Otherwise lets the lease expire.
    async fn end_grant(&mut self, host: &HostMonitor, token: u64, outcome: &ServiceOutcome) {
        let election = &self.context.election;
        self.was_transferred = outcome.stop_reason == StopReason::Requested
            && !outcome.is_exit_requested
            && host.settings.preempt_after.is_some()
            && election.is_manual_transfer(outcome.lowest_priority).await;
        if self.was_transferred {
            tracing::info!(
                "after this transfer, the candidate does not preempt until it holds the role again or restarts"
            );
            self.update_precedence(host);
        }
        if outcome.stopped.is_ok() {
            self.context.election.release(token);
            tracing::info!(token, "released the role");
        } else {
            self.context.election.stop_renewing();
        }
    }

    /// Stays out of the election for the backoff delay. Returns false if the supervisor should exit.
    async fn back_off(&mut self, host: &mut HostMonitor) -> bool {
        let delay = self.backoff.record_failure(host.settings.backoff_max);
        let end = Instant::now() + delay;
        tracing::info!(?delay, "backing off");
        host.notify(CandidateState::Fault, None);
        loop {
            tokio::select! {
                biased;
                event = host.next_event(None) => if let HostEvent::Terminate(_) = event {
                    return false;
                },
                () = sleep_until(end) => return true,
                never = self.context.election.decline_grants() => match never {},
            }
        }
    }
}

/// The supervisor's result if it exits after this outcome, or `None` if it campaigns again.
fn exit_result(outcome: &ServiceOutcome, restart: Restart) -> Option<Result<u8, Error>> {
    let code = match (&outcome.stop_reason, restart) {
        _ if outcome.is_exit_requested => Ok(outcome.program.map_or(0, ExitStatus::code)),
        (StopReason::Exited(ExitStatus::SUCCESS), Restart::OnFailure) => Ok(0),
        (StopReason::Exited(status), Restart::Never) => Ok(status.code()),
        (StopReason::Failed(error) | StopReason::Unhealthy(error), Restart::Never) => Err(error.clone()),
        _ => return None,
    };
    Some(outcome.stopped.clone().and(code).map_err(Error::Failed))
}
