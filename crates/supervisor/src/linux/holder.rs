//! The supervisor's loop while this host holds the elected role of an active/standby service. A separate
//! watchdog process runs the service, and stops it before the deadline of the role's lease.

use std::time::{Duration, Instant};

use quorate_client::{Grant, RoleState};
use tokio::sync::watch;
use tokio::time::sleep;

use super::address;
use super::channel::{StopReason, SupervisorCommand, WatchdogEvent};
use super::check::{Checks, Health};
use super::cleanup::{self, KILL_TIMEOUT};
use super::clock::{BootTime, ClockAnchor, Timer};
use super::election::{Election, Precedence};
use super::host::{HostEvent, HostMonitor};
use super::notifier::CandidateState;
use super::probe::HttpProbe;
use super::process::{Children, ExitStatus};
use super::watchdog_handle::WatchdogHandle;
use crate::settings::{Check, Settings};

/// The state that the supervisor reuses each time it wins the role.
pub(super) struct SupervisorContext<'a> {
    /// The initial settings. Read reloadable settings from [`HostMonitor::settings`] instead.
    pub(super) settings: &'a Settings,
    pub(super) children: &'a Children,
    pub(super) election: Election<'a>,
    pub(super) timer: Timer,
    pub(super) probe: HttpProbe,
}

pub(super) struct RoleGrant {
    pub(super) grant: Grant,
    pub(super) states: watch::Receiver<RoleState>,
    /// Converts deadlines to `BootTime`. It was created before the grant was requested.
    pub(super) anchor: ClockAnchor,
    /// Caps the time after the start during which failed health checks are ignored.
    pub(super) start_period_max: Option<Duration>,
}

#[derive(Debug)]
pub(super) struct ServiceOutcome {
    pub(super) stop_reason: StopReason,
    pub(super) is_exit_requested: bool,
    /// `None` if the service never became healthy.
    pub(super) startup_duration: Option<Duration>,
    pub(super) healthy_for: Duration,
    pub(super) lowest_priority: u32,
    pub(super) program: Option<ExitStatus>,
    /// Whether the service has certainly stopped. Only then may the role be released.
    pub(super) stopped: Result<(), String>,
}

/// Has the watchdog run the service until there is a reason to stop, and returns after the stop.
pub(super) async fn run_as_holder(
    context: &mut SupervisorContext<'_>,
    host: &mut HostMonitor,
    watchdog: &mut WatchdogHandle,
    role_grant: RoleGrant,
) -> ServiceOutcome {
    let SupervisorContext {
        settings,
        children,
        election,
        timer,
        probe,
    } = context;
    let RoleGrant {
        grant,
        mut states,
        anchor,
        start_period_max,
    } = role_grant;
    let (token, deadline) = (grant.token, anchor.to_boot_time(grant.deadline));
    watchdog
        .channel
        .send(&SupervisorCommand::Start { token, deadline });
    tracing::info!(token, "acquired the role");
    let mut holder = Holder {
        settings,
        children,
        watchdog,
        fencing_token: token,
        deadline,
        fenced_at: None,
        checks: Checks::new(children),
        start_period_max,
        started_at: None,
        startup_duration: None,
        healthy_since: None,
        healthy_for: Duration::ZERO,
        lowest_priority: u32::MAX,
        stop_reason: None,
        is_exit_requested: false,
    };
    loop {
        holder.reconcile(host, election);
        probe.set_active_until(
            holder
                .healthy_since
                .map(|_| holder.deadline - settings.service.stop_margin),
        );
        let watchdog_timeout_at = holder.watchdog_timeout_at();
        tokio::select! {
            // After a pause of this process (SIGSTOP), the watchdog's events must be read before the timer.
            biased;
            event = holder.watchdog.channel.receive::<WatchdogEvent>() => match event {
                Some(WatchdogEvent::Stopped { program, result }) => {
                    holder.warn_of_slow_hook();
                    return holder.outcome(program, result);
                }
                Some(event) => holder.on_watchdog_event(event),
                None => return holder.stop_without_watchdog(probe, "the watchdog died").await,
            },
            () = timer.sleep_until(watchdog_timeout_at) => {
                if !holder.watchdog.channel.has_unread_bytes() {
                    return holder.stop_without_watchdog(probe, "the watchdog does not respond").await;
                }
                sleep(Duration::from_millis(1)).await;
            }
            Ok(()) = states.changed() => {
                let state = *states.borrow_and_update();
                holder.on_role_state(state, anchor);
            }
            event = host.next_event(Some(token)) => holder.on_host_event(event),
            () = holder.checks.changed(&settings.service, Some(token)) => {}
        }
    }
}

struct Holder<'a> {
    settings: &'a Settings,
    children: &'a Children,
    watchdog: &'a mut WatchdogHandle,
    fencing_token: u64,
    /// The last deadline that the watchdog acknowledged.
    deadline: BootTime,
    /// When the watchdog reported that it had killed the service and removed its addresses.
    fenced_at: Option<BootTime>,
    /// The checks that run only on the holder, from the start of the service until its stop begins.
    checks: Checks,
    start_period_max: Option<Duration>,
    started_at: Option<Instant>,
    startup_duration: Option<Duration>,
    /// Set while the service is healthy and not stopping.
    healthy_since: Option<Instant>,
    healthy_for: Duration,
    lowest_priority: u32,
    stop_reason: Option<StopReason>,
    is_exit_requested: bool,
}

impl Holder<'_> {
    /// The time by which a working watchdog would have stopped the service. The supervisor then takes over.
    fn watchdog_timeout_at(&self) -> BootTime {
        let service = &self.settings.service;
        match self.fenced_at {
            None => self.deadline - service.takeover_margin(),
            Some(time) => time + KILL_TIMEOUT + service.hook_timeout + self.settings.ttl,
        }
    }

    fn send(&mut self, command: SupervisorCommand) {
        // After it has killed the service, the watchdog reads no more commands.
        if self.fenced_at.is_none() {
            self.watchdog.channel.send(&command);
        }
    }

    fn on_watchdog_event(&mut self, event: WatchdogEvent) {
        match event {
            WatchdogEvent::Extended { deadline } => self.deadline = self.deadline.max(deadline),
            WatchdogEvent::Started => self.started_at = Some(Instant::now()),
            WatchdogEvent::Stopping(reason) => self.record_stop(reason),
            WatchdogEvent::Fenced => self.fenced_at = Some(BootTime::now()),
            WatchdogEvent::Ready { .. } | WatchdogEvent::Stopped { .. } => {}
        }
    }

    fn on_role_state(&mut self, state: RoleState, anchor: ClockAnchor) {
        match state {
            RoleState::Active(grant) | RoleState::Stopping(grant) if grant.token == self.fencing_token => {
                let deadline = anchor.to_boot_time(grant.deadline);
                self.send(SupervisorCommand::Extend { deadline });
                if matches!(state, RoleState::Stopping(_)) {
                    self.stop(StopReason::Requested, libc::SIGTERM);
                }
            }
            _ => self.stop(StopReason::Expired, libc::SIGTERM),
        }
    }

    fn on_host_event(&mut self, event: HostEvent) {
        match event {
            HostEvent::Terminate(signal) => {
                self.is_exit_requested = true;
                self.stop(StopReason::Requested, signal);
            }
            HostEvent::Forward(signal) => self.send(SupervisorCommand::Forward { signal }),
            HostEvent::Changed => {}
        }
    }

    fn reconcile(&mut self, host: &mut HostMonitor, election: &mut Election<'_>) {
        if self.stop_reason.is_some() {
            return;
        }
        self.lowest_priority = self.lowest_priority.min(host.priority());
        election.set_precedence(Precedence {
            priority: host.priority(),
            preempt_after: host.settings.preempt_after,
        });
        if let Some(reason) = host.fault() {
            return self.stop(reason, libc::SIGTERM);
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
            Health::Failing(error) => self.stop(StopReason::Unhealthy(error), libc::SIGTERM),
            Health::Passing if self.healthy_since.is_none() => {
                self.healthy_since = Some(Instant::now());
                self.startup_duration = Some(started_at.elapsed());
                tracing::info!("active");
                host.notify(CandidateState::Active, Some(self.fencing_token));
            }
            Health::Passing | Health::Unknown => {}
        }
    }

    fn stop(&mut self, reason: StopReason, signal: i32) {
        if self.stop_reason.is_none() {
            self.send(SupervisorCommand::Stop { signal });
            self.record_stop(reason);
        }
    }

    fn record_stop(&mut self, reason: StopReason) {
        if self.stop_reason.is_some() {
            return;
        }
        self.checks.set([]);
        self.healthy_for = self
            .healthy_since
            .take()
            .map_or(Duration::ZERO, |since| since.elapsed());
        match &reason {
            StopReason::Requested if self.is_exit_requested => tracing::info!("stopping on a signal"),
            StopReason::Requested => tracing::info!("stopping to hand over the role"),
            StopReason::Expired => tracing::warn!("stopping: the role was not renewed in time"),
            StopReason::Exited(status) => tracing::warn!("stopping: the program {status}"),
            StopReason::Failed(error) | StopReason::Unhealthy(error) | StopReason::Network(error) => {
                tracing::warn!("stopping: {error}");
            }
        }
        self.stop_reason = Some(reason);
    }

    /// The hook is not killed when its time is over, because the service would then run on.
    fn warn_of_slow_hook(&self) {
        let service = &self.settings.service;
        let is_late = self
            .fenced_at
            .is_some_and(|time| (time + service.standby_time).has_passed());
        if service.on_standby.is_some() && is_late {
            tracing::warn!(
                "--on-standby took longer than {:?}, so in a partition the successor would start before it ends; raise \
                 --standby-time",
                service.standby_time
            );
        }
    }

    /// Kills the watchdog and then the service. This process inherits the dead watchdog's children.
    async fn stop_without_watchdog(mut self, probe: &HttpProbe, error: &str) -> ServiceOutcome {
        let service = &self.settings.service;
        probe.set_active_until(None);
        self.watchdog.kill();
        let fenced = cleanup::kill_and_remove_vips(service, self.children);
        let finished =
            cleanup::wait_and_run_standby_hook(service, self.children, Some(self.fencing_token)).await;
        // A watchdog that was killed in a system call may have added an address after the removal.
        let fenced = fenced.and_then(|()| address::remove(service));
        self.record_stop(StopReason::Failed(error.to_owned()));
        self.outcome(None, fenced.and(finished))
    }

    fn outcome(self, program: Option<ExitStatus>, stopped: Result<(), String>) -> ServiceOutcome {
        ServiceOutcome {
            stop_reason: self.stop_reason.unwrap_or(StopReason::Requested),
            is_exit_requested: self.is_exit_requested,
            startup_duration: self.startup_duration,
            healthy_for: self.healthy_for,
            lowest_priority: self.lowest_priority,
            program,
            stopped,
        }
    }
}
