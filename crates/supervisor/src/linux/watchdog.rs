//! The watchdog process. When its parent, the supervisor, wins the election for an active/standby service,
//! the watchdog starts the service: its virtual IP addresses, `--on-active` hook and program. It stops the
//! service before the supervisor's lease expires, even if the supervisor dies or hangs. It does not log while
//! the service runs, because a write to standard error can block.

use std::env;
use std::io::{self, Write};
use std::os::fd::{FromRawFd, OwnedFd, RawFd};
use std::process::{Command, ExitCode};
use std::time::Duration;

use rustix::process::{Signal, getpid, kill_process};
use tokio::runtime::Builder;
use tokio::signal::unix::{self, SignalKind};

use super::announce::Announcer;
use super::cgroup::Cgroup;
use super::channel::{Channel, StopReason, SupervisorCommand, WATCHDOG_NAME, WatchdogEvent};
use super::clock::{BootTime, Timer};
use super::process::{self, Children, ExitStatus, KillPipe, ProcessGroup};
use super::signals::Signals;
use super::suspension::Suspension;
use super::{address, cleanup, command, title};
use crate::settings::Service;

/// The announcement of a virtual IP address (gratuitous ARP) can be lost, so it is repeated at intervals that
/// double from the minimum to the maximum.
const ANNOUNCE_INTERVAL_MIN: Duration = Duration::from_millis(50);
const ANNOUNCE_INTERVAL_MAX: Duration = Duration::from_secs(30);

/// Runs the watchdog if the supervisor started this process as one. Call it first in `main`.
#[must_use]
pub fn run_if_watchdog() -> Option<ExitCode> {
    if env::args_os().next()? != WATCHDOG_NAME {
        return None;
    }
    match run() {
        Ok(()) => Some(ExitCode::SUCCESS),
        Err(error) => {
            let _ = writeln!(io::stderr(), "{WATCHDOG_NAME}: {error}");
            Some(ExitCode::FAILURE)
        }
    }
}

fn run() -> io::Result<()> {
    title::set_name(WATCHDOG_NAME)?;
    // The first descriptor is the socket to the supervisor. The others stay open until exit: they are locks
    // that keep a second supervisor from managing the same addresses and `--on-standby` hook.
    let mut inherited = inherited_fds()?.into_iter();
    let socket = inherited
        .next()
        .ok_or_else(|| io::Error::other("only `quorate run` can start this"))?;
    let runtime = Builder::new_current_thread().enable_all().build()?;
    runtime.block_on(async {
        // Ignore signals, because a service manager may signal every process of the unit.
        Signals::install()?;
        match Watchdog::wait_for_start(Channel::new(socket.into())?).await? {
            Some(watchdog) => {
                let children = watchdog.children.clone();
                tokio::select! {
                    ended = watchdog.run() => ended,
                    never = children.reap() => match never {},
                }
            }
            None => Ok(()),
        }
    })
}

#[allow(unsafe_code, reason = "inherited descriptors arrive as numbers")]
fn inherited_fds() -> io::Result<Vec<OwnedFd>> {
    let take_ownership = |argument: String| -> io::Result<OwnedFd> {
        let fd: RawFd = argument.parse().map_err(io::Error::other)?;
        process::fcntl(fd, libc::F_SETFD, libc::FD_CLOEXEC)?;
        // Safety: the descriptor is open, and the supervisor passes each one once.
        Ok(unsafe { OwnedFd::from_raw_fd(fd) })
    };
    env::args().skip(1).map(take_ownership).collect()
}

struct Watchdog {
    service: Service,
    channel: Channel,
    children: Children,
    child_exits: unix::Signal,
    timer: Timer,
    announcer: Option<Announcer>,
    fencing_token: u64,
    deadline: BootTime,
    suspension: Suspension,
    /// The process group of the `--on-active` hook while it runs, and then of the program.
    group: Option<ProcessGroup>,
    /// A pipe whose closing kills the program's process group. Set once the program runs.
    kill_pipe: Option<KillPipe>,
    cgroup: Option<Cgroup>,
    /// While the addresses are assigned: the time of the next announcement, and the interval before it.
    announcement: Option<(BootTime, Duration)>,
    stop_reason: Option<StopReason>,
    stop_signal: Signal,
    is_supervisor_gone: bool,
}

impl Watchdog {
    /// Returns `None` if the supervisor exits without winning the election.
    async fn wait_for_start(mut channel: Channel) -> io::Result<Option<Self>> {
        let Some(service) = channel.receive::<Service>().await else {
            return Ok(None);
        };
        let children = Children::new()?;
        let child_exits = unix::signal(SignalKind::child())?;
        let timer = Timer::new()?;
        let announcer = Announcer::open(&service).map_err(io::Error::other)?;
        let cgroup = (!service.program.is_empty()).then(|| Cgroup::create(&children));
        let (mut cgroup, cgroup_error) = match cgroup.transpose() {
            Ok(cgroup) => (cgroup, None),
            Err(error) => (None, Some(error.to_string())),
        };
        // `Cgroup::create` moves this process into the cgroup before the election is won, because the move
        // would delay a failover. Leave the cgroup again if there is a hook, whose processes stay outside.
        if let (Some(cgroup), Some(_)) = (&mut cgroup, &service.on_active) {
            cgroup.leave()?;
        }
        channel.send(&WatchdogEvent::Ready { cgroup_error });
        let Some(SupervisorCommand::Start { token, deadline }) = channel.receive().await else {
            return Ok(None);
        };
        Ok(Some(Self {
            service,
            channel,
            children,
            child_exits,
            timer,
            announcer,
            fencing_token: token,
            deadline,
            suspension: Suspension::new(getpid()),
            group: None,
            kill_pipe: None,
            cgroup,
            announcement: None,
            stop_reason: None,
            stop_signal: Signal::TERM,
            is_supervisor_gone: false,
        }))
    }

    async fn run(mut self) -> io::Result<()> {
        let reason = match self.start().await {
            Ok(()) => {
                self.channel.send(&WatchdogEvent::Started);
                self.wait_for_exit(None)
                    .await
                    .map_or_else(|reason| reason, StopReason::Exited)
            }
            Err(reason) => reason,
        };
        self.channel.send(&WatchdogEvent::Stopping(reason.clone()));
        if self.group.is_none() {
            // No program was started, so any child is a daemon of `--on-active`. `--on-standby` stops it.
            let _ = self.children.exclude_current_children_from_kill();
        } else if !matches!(reason, StopReason::Exited(_)) {
            self.stop_gracefully().await;
        }
        if let Some(cgroup) = &mut self.cgroup {
            cgroup.kill();
        }
        let fenced = cleanup::kill_and_remove_vips(&self.service, &self.children);
        self.channel.send(&WatchdogEvent::Fenced);
        let finished =
            cleanup::wait_and_run_standby_hook(&self.service, &self.children, Some(self.fencing_token)).await;
        let result = fenced.and(finished);
        self.channel.send(&WatchdogEvent::Stopped {
            program: self.program_group().and_then(ProcessGroup::status),
            result: result.clone(),
        });
        match result {
            Err(error) if self.is_supervisor_gone => Err(io::Error::other(error)),
            _ => Ok(()),
        }
    }

    /// The program's process group, or `None` while only the hook runs.
    fn program_group(&self) -> Option<&ProcessGroup> {
        self.kill_pipe.as_ref().and(self.group.as_ref())
    }

    /// When the stop begins, unless the lease is renewed.
    fn stop_time(&self) -> BootTime {
        self.deadline - self.service.stop_margin
    }

    fn kill_time(&self) -> BootTime {
        self.deadline - self.service.kill_margin()
    }

    fn may_run(&self) -> Result<(), StopReason> {
        match &self.stop_reason {
            Some(reason) => Err(reason.clone()),
            None if self.stop_time().has_passed() => Err(StopReason::Expired),
            None => Ok(()),
        }
    }

    async fn start(&mut self) -> Result<(), StopReason> {
        self.may_run()?;
        if let Some(announcer) = &self.announcer {
            address::add(&self.service, self.deadline.remaining()).map_err(StopReason::Failed)?;
            announcer
                .announce(&self.service)
                .map_err(failed("announce the address"))?;
            self.announcement = Some((BootTime::now() + ANNOUNCE_INTERVAL_MIN, ANNOUNCE_INTERVAL_MIN));
        }
        if let Some(script) = &self.service.on_active {
            let hook = command::shell(&self.service, script, Some(self.fencing_token));
            self.spawn(hook, "run --on-active")?;
            let limit = BootTime::now() + self.service.hook_timeout;
            match self.wait_for_exit(Some(limit)).await? {
                ExitStatus::SUCCESS => self.group = None,
                status => return Err(StopReason::Failed(format!("--on-active {status}"))),
            }
            self.children
                .exclude_current_children_from_kill()
                .map_err(failed("list processes"))?;
        }
        if let Some(mut program) = command::program(&self.service, self.fencing_token) {
            let kill_pipe = process::kill_group_on_close(&mut program).map_err(failed("create a pipe"))?;
            if let Some(cgroup) = &mut self.cgroup {
                cgroup.enter().map_err(failed("enter the program's cgroup"))?;
            }
            self.spawn(program, "start the program")?;
            self.kill_pipe = Some(kill_pipe);
            if let Some(cgroup) = &mut self.cgroup {
                cgroup.leave().map_err(failed("leave the program's cgroup"))?;
            }
        }
        Ok(())
    }

    fn spawn(&mut self, mut command: Command, action: &'static str) -> Result<(), StopReason> {
        self.may_run()?;
        self.group = Some(self.children.spawn(&mut command).map_err(failed(action))?);
        Ok(())
    }

    async fn wait_for_exit(&mut self, hook_limit: Option<BootTime>) -> Result<ExitStatus, StopReason> {
        loop {
            self.may_run()?;
            if let Some(status) = self.group.as_ref().and_then(ProcessGroup::status) {
                return Ok(status);
            }
            if hook_limit.is_some_and(BootTime::has_passed) {
                let timeout = self.service.hook_timeout;
                return Err(StopReason::Failed(format!(
                    "--on-active did not finish in {timeout:?}"
                )));
            }
            self.suspension.enforce().map_err(StopReason::Failed)?;
            let wake = self.suspension.next_check(self.stop_time());
            self.handle_next_event(hook_limit.map_or(wake, |limit| limit.min(wake)))
                .await;
        }
    }

    async fn stop_gracefully(&mut self) {
        let timeout = BootTime::now() + self.service.stop_timeout;
        let mut is_group_signalled = false;
        let mut signalled = Vec::new();
        loop {
            let limit = timeout.min(self.kill_time());
            let (Some(group), Ok(running)) = (&self.group, self.children.running()) else {
                return;
            };
            if running.is_empty() || limit.has_passed() {
                return;
            }
            // A stopped process handles a signal only after SIGCONT.
            let signals = [self.stop_signal, Signal::CONT];
            if !is_group_signalled {
                for signal in signals {
                    group.signal(signal);
                }
                is_group_signalled = true;
            }
            for child in running {
                if !group.contains(child) && !signalled.contains(&child) {
                    signalled.push(child);
                    for signal in signals {
                        let _ = kill_process(child, signal);
                    }
                }
            }
            self.handle_next_event(limit).await;
        }
    }

    /// Returns at `limit` if no event occurs.
    async fn handle_next_event(&mut self, limit: BootTime) {
        let wake = self.announcement.map_or(limit, |(time, _)| time.min(limit));
        tokio::select! {
            biased;
            command = self.channel.receive(), if !self.is_supervisor_gone => self.handle_command(command),
            _ = self.child_exits.recv() => {}
            () = self.timer.sleep_until(wake) => {}
        }
        if self.stop_time().has_passed() {
            self.announcement = None;
        }
        if let (Some(announcer), Some((time, interval))) = (&self.announcer, self.announcement)
            && time.has_passed()
        {
            // A failure is ignored, because the announcement is repeated.
            let _ = announcer.announce(&self.service);
            let interval = (interval * 2).min(ANNOUNCE_INTERVAL_MAX);
            self.announcement = Some((BootTime::now() + interval, interval));
        }
    }

    /// Extends the lifetime of the addresses, and restores any that another program has removed.
    fn renew_addresses(&mut self) -> Result<(), String> {
        // If no announcement is scheduled, the addresses were never added or `stop_time` has passed.
        let was_assigned = self.announcement.is_some();
        let missing = address::add(&self.service, self.deadline.remaining())?;
        match missing.filter(|_| was_assigned) {
            // The kernel also removed the address's routes and rules, which only the hook can restore.
            Some(vip) if self.service.on_active.is_some() => {
                return Err(format!(
                    "another program removed {vip} from {}",
                    self.service.interface
                ));
            }
            Some(_) => self.announcement = Some((BootTime::now(), ANNOUNCE_INTERVAL_MIN)),
            None => {}
        }
        Ok(())
    }

    fn handle_command(&mut self, command: Option<SupervisorCommand>) {
        match command {
            Some(SupervisorCommand::Extend { deadline }) => {
                self.deadline = self.deadline.max(deadline);
                self.channel.send(&WatchdogEvent::Extended { deadline });
                if !self.kill_time().has_passed()
                    && let Err(error) = self.renew_addresses()
                {
                    self.stop_reason.get_or_insert(StopReason::Failed(error));
                }
            }
            Some(SupervisorCommand::Reset { suspend_at, deadline }) => {
                (self.suspension.begins, self.deadline) = (suspend_at, deadline)
            }
            Some(SupervisorCommand::Forward { signal }) => {
                if let (Some(program), Some(signal)) = (self.program_group(), Signal::from_named_raw(signal))
                {
                    program.signal_group_leader(signal);
                }
            }
            Some(SupervisorCommand::Stop { signal }) => {
                self.stop_signal = Signal::from_named_raw(signal).unwrap_or(Signal::TERM);
                self.stop_reason.get_or_insert(StopReason::Requested);
            }
            // A working supervisor never sends a second `Start`, so it is treated like a closed channel.
            Some(SupervisorCommand::Start { .. }) | None => {
                self.is_supervisor_gone = true;
                self.stop_reason.get_or_insert(StopReason::Requested);
            }
        }
    }
}

fn failed(action: &'static str) -> impl Fn(io::Error) -> StopReason {
    move |error| StopReason::Failed(format!("cannot {action}: {error}"))
}
