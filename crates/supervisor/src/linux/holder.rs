//! The supervisor's loop from winning the election for a role until the role's service has stopped. A
//! separate watchdog process runs the service, and stops it before the deadline of the role's lease.

use std::time::{Duration, Instant};

use quorate_client::{Grant, RoleState};
use tokio::sync::watch;
use tokio::time::sleep;

use super::address;
use super::channel::{Cause, Order, Report};
use super::check::{Checks, Health};
use super::cleanup::{self, KILL_TIMEOUT};
use super::clock::{Anchor, BootTime, Timer};
use super::election::{Election, Rank};
use super::host::{Event, Host};
use super::notifier::State;
use super::probe::Probe;
use super::process::{Children, Status};
use super::watchdog_handle::WatchdogHandle;
use crate::settings::{Check, Settings};

/// The state that the supervisor reuses each time it wins the role.
pub(super) struct Context<'a> {
    /// The initial settings. Read reloadable settings from [`Host::settings`] instead.
    pub(super) settings: &'a Settings,
    pub(super) children: &'a Children,
    pub(super) election: Election<'a>,
    pub(super) timer: Timer,
    pub(super) probe: Probe,
}

/// One grant of the role.
pub(super) struct Tenure {
    pub(super) grant: Grant,
    pub(super) states: watch::Receiver<RoleState>,
    /// Converts deadlines to `BootTime`. It was created before the grant was requested.
    pub(super) anchor: Anchor,
    /// Caps the time after the start during which failed health checks are ignored.
    pub(super) start_period_max: Option<Duration>,
}

#[derive(Debug)]
pub(super) struct Outcome {
    pub(super) cause: Cause,
    /// Whether a signal asked the supervisor to exit.
    pub(super) is_terminated: bool,
    /// How long the service took to become healthy, if it did.
    pub(super) start_time: Option<Duration>,
    pub(super) healthy_for: Duration,
    pub(super) priority_min: u32,
    pub(super) program: Option<Status>,
    /// Whether the service has certainly stopped. Only then may the role be released.
    pub(super) stopped: Result<(), String>,
}

/// Has the watchdog run the service until there is a reason to stop, and returns after the stop.
pub(super) async fn hold(
    context: &mut Context<'_>,
    host: &mut Host,
    watchdog: &mut WatchdogHandle,
    tenure: Tenure,
) -> Outcome {
    let Context {
        settings,
        children,
        election,
        timer,
        probe,
    } = context;
    let Tenure {
        grant,
        mut states,
        anchor,
        start_period_max,
    } = tenure;
    let (token, deadline) = (grant.token, anchor.convert(grant.deadline));
    watchdog.channel.send(&Order::Start { token, deadline });
    tracing::info!(token, "acquired the role");
    let mut holder = Holder {
        settings,
        children,
        watchdog,
        token,
        deadline,
        fenced_at: None,
        checks: Checks::new(children),
        start_period_max,
        started_at: None,
        start_time: None,
        healthy_since: None,
        healthy_for: Duration::ZERO,
        priority_min: u32::MAX,
        cause: None,
        is_terminated: false,
    };
    loop {
        holder.reconcile(host, election);
        probe.set_active_until(
            holder
                .healthy_since
                .map(|_| holder.deadline - settings.service.stop_margin),
        );
        let takeover_time = holder.takeover_time();
        tokio::select! {
            // If this process was paused (for example by SIGSTOP), the watchdog's reports must be read before
            // the timer.
            biased;
            report = holder.watchdog.channel.receive::<Report>() => match report {
                Some(Report::Stopped { program, result }) => return holder.outcome(program, result),
                Some(report) => holder.on_report(report),
                None => return holder.take_over(probe, "the watchdog died").await,
            },
            () = timer.sleep_until(takeover_time) => {
                if !holder.watchdog.channel.has_unread_bytes() {
                    return holder.take_over(probe, "the watchdog does not respond").await;
                }
                sleep(Duration::from_millis(1)).await;
            }
            Ok(()) = states.changed() => {
                let state = *states.borrow_and_update();
                holder.on_state(state, anchor);
            }
            event = host.next_event(Some(token)) => holder.on_event(event),
            () = holder.checks.changed(&settings.service, Some(token)) => {}
        }
    }
}

struct Holder<'a> {
    settings: &'a Settings,
    children: &'a Children,
    watchdog: &'a mut WatchdogHandle,
    token: u64,
    /// The last deadline that the watchdog acknowledged.
    deadline: BootTime,
    /// When the watchdog reported that it had killed the service and removed its addresses.
    fenced_at: Option<BootTime>,
    /// The checks that run only on the holder, from the start of the service until its stop begins.
    checks: Checks,
    start_period_max: Option<Duration>,
    started_at: Option<Instant>,
    start_time: Option<Duration>,
    /// Set while the service is healthy and not stopping.
    healthy_since: Option<Instant>,
    healthy_for: Duration,
    priority_min: u32,
    cause: Option<Cause>,
    is_terminated: bool,
}

impl Holder<'_> {
    /// The time by which a working watchdog would have stopped the service. The supervisor then takes over.
    fn takeover_time(&self) -> BootTime {
        let service = &self.settings.service;
        match self.fenced_at {
            None => self.deadline - service.stop_margin / 4,
            Some(time) => time + KILL_TIMEOUT + service.hook_timeout + self.settings.ttl,
        }
    }

    fn send(&mut self, order: Order) {
        // After it has killed the service, the watchdog reads no more orders.
        if self.fenced_at.is_none() {
            self.watchdog.channel.send(&order);
        }
    }

    fn on_report(&mut self, report: Report) {
        match report {
            Report::Extended { deadline } => self.deadline = self.deadline.max(deadline),
            Report::Started => self.started_at = Some(Instant::now()),
            Report::Stopping(cause) => self.record_stop(cause),
            Report::Fenced => self.fenced_at = Some(BootTime::now()),
            Report::Ready { .. } | Report::Stopped { .. } => {}
        }
    }

    fn on_state(&mut self, state: RoleState, anchor: Anchor) {
        match state {
            RoleState::Active(grant) | RoleState::Stopping(grant) if grant.token == self.token => {
                let deadline = anchor.convert(grant.deadline);
                self.send(Order::Extend { deadline });
                if matches!(state, RoleState::Stopping(_)) {
                    self.stop(Cause::Requested, libc::SIGTERM);
                }
            }
            _ => self.stop(Cause::Expired, libc::SIGTERM),
        }
    }

    fn on_event(&mut self, event: Event) {
        match event {
            Event::Terminate(signal) => {
                self.is_terminated = true;
                self.stop(Cause::Requested, signal);
            }
            Event::Forward(signal) => self.send(Order::Forward { signal }),
            Event::Changed => {}
        }
    }

    fn reconcile(&mut self, host: &mut Host, election: &mut Election<'_>) {
        if self.cause.is_some() {
            return;
        }
        self.priority_min = self.priority_min.min(host.priority());
        election.set_rank(Rank {
            priority: host.priority(),
            preempt_after: host.settings.preempt_after,
        });
        if let Some(cause) = host.fault() {
            return self.stop(cause, libc::SIGTERM);
        }
        let Some(started_at) = self.started_at else {
            return;
        };
        let start_period_max = self.start_period_max.unwrap_or(Duration::MAX);
        let checks = host.settings.checks.iter().filter(|check| !check.is_host_check);
        self.checks.set(checks.map(|check| Check {
            start_period: check.start_period.min(start_period_max),
            ..check.clone()
        }));
        match self.checks.health() {
            Health::Failing(error) => self.stop(Cause::Unhealthy(error), libc::SIGTERM),
            Health::Passing if self.healthy_since.is_none() => {
                self.healthy_since = Some(Instant::now());
                self.start_time = Some(started_at.elapsed());
                tracing::info!("active");
                host.notify(State::Active, Some(self.token));
            }
            Health::Passing | Health::Unknown => {}
        }
    }

    fn stop(&mut self, cause: Cause, signal: i32) {
        if self.cause.is_none() {
            self.send(Order::Stop { signal });
            self.record_stop(cause);
        }
    }

    fn record_stop(&mut self, cause: Cause) {
        if self.cause.is_some() {
            return;
        }
        self.checks.set([]);
        self.healthy_for = self
            .healthy_since
            .take()
            .map_or(Duration::ZERO, |since| since.elapsed());
        match &cause {
            Cause::Requested if self.is_terminated => tracing::info!("stopping on a signal"),
            Cause::Requested => tracing::info!("stopping to hand over the role"),
            Cause::Expired => tracing::warn!("stopping: the role was not renewed in time"),
            Cause::Exited(status) => tracing::warn!("stopping: the program {status}"),
            Cause::Failed(error) | Cause::Unhealthy(error) | Cause::Network(error) => {
                tracing::warn!("stopping: {error}");
            }
        }
        self.cause = Some(cause);
    }

    /// Stops the service in the watchdog's place. This process inherits the watchdog's children when it dies.
    async fn take_over(mut self, probe: &Probe, reason: &str) -> Outcome {
        let service = &self.settings.service;
        probe.set_active_until(None);
        self.watchdog.kill();
        let fenced = cleanup::fence(service, self.children);
        let finished = cleanup::finish(service, self.children, Some(self.token)).await;
        // A watchdog that was killed in a system call may have added an address since.
        let fenced = fenced.and_then(|()| address::remove(service));
        self.record_stop(Cause::Failed(reason.to_owned()));
        self.outcome(None, fenced.and(finished))
    }

    fn outcome(self, program: Option<Status>, stopped: Result<(), String>) -> Outcome {
        Outcome {
            cause: self.cause.unwrap_or(Cause::Requested),
            is_terminated: self.is_terminated,
            start_time: self.start_time,
            healthy_for: self.healthy_for,
            priority_min: self.priority_min,
            program,
            stopped,
        }
    }
}
