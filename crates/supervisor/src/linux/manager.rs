//! Runs one supervisor process for each active/standby service in a configuration file.

use std::collections::BTreeMap;
use std::ffi::OsString;
use std::os::unix::process::CommandExt;
use std::process::Command;
use std::time::Duration;
use std::{env, io};

use rustix::process::Signal;
use tokio::signal::unix::{self, SignalKind};
use tokio::time::{Instant, sleep_until};

use super::process::{Children, ExitStatus, ProcessGroup, set_new_process_group};
use super::signals::{Signals, is_terminating};
use super::title;
use crate::settings::{Error, Restart, Settings, SettingsLoader};

const RESTART_DELAY: Duration = Duration::from_secs(2);

/// Re-executes this program with `--role` for each role, forwards signals, and reloads the file on SIGHUP.
/// Returns the highest exit code once all supervisors have ended. Fails if the file is invalid at the start.
/// Must be polled on the main thread.
pub async fn run_roles(load: SettingsLoader<Vec<Settings>>) -> Result<u8, Error> {
    let failed = |error: io::Error| Error::Setup(format!("cannot supervise processes: {error}"));
    let mut signals = Signals::install_for_reload().map_err(failed)?;
    let mut exits = unix::signal(SignalKind::child()).map_err(failed)?;
    let mut manager = Manager {
        arguments: env::args_os().skip(1).collect(),
        children: Children::new().map_err(failed)?,
        wanted: BTreeMap::new(),
        running: BTreeMap::new(),
        highest_exit_code: 0,
    };
    manager.set_wanted_roles(load().map_err(Error::Setup)?);
    if let Err(error) = title::hide_arguments() {
        tracing::warn!("cannot hide the command line from `pgrep -f`: {error}");
    }
    let mut is_exiting = false;
    loop {
        manager.collect_exits();
        let next_start = manager.start_due();
        if manager.wanted.is_empty() && manager.running.is_empty() {
            return Ok(manager.highest_exit_code);
        }
        let signal = tokio::select! {
            signal = signals.next() => signal,
            _ = exits.recv() => continue,
            () = sleep_until(next_start.unwrap_or_else(Instant::now)), if next_start.is_some() => continue,
        };
        if is_terminating(signal) {
            is_exiting = true;
            manager.wanted.clear();
        } else if signal == libc::SIGHUP && !is_exiting {
            match load() {
                Ok(roles) => manager.set_wanted_roles(roles),
                Err(error) => {
                    tracing::error!("keeping the current settings: {error}");
                    continue;
                }
            }
        }
        manager.forward_signal(signal);
    }
}

struct Manager {
    arguments: Vec<OsString>,
    children: Children,
    /// The roles that should run: their restart policy, and the earliest time of their next start.
    wanted: BTreeMap<String, (Restart, Instant)>,
    running: BTreeMap<String, SupervisorProcess>,
    highest_exit_code: u8,
}

struct SupervisorProcess {
    group: ProcessGroup,
    /// Whether its role was removed from the configuration file after the process started.
    is_removed: bool,
}

impl Manager {
    fn set_wanted_roles(&mut self, roles: Vec<Settings>) {
        let entry = |settings: Settings| (settings.service.role, (settings.restart, Instant::now()));
        self.wanted = roles.into_iter().map(entry).collect();
    }

    /// Sends `signal` to every supervisor. After a reload, those of removed roles get SIGTERM instead.
    fn forward_signal(&mut self, signal: i32) {
        for (role, process) in &mut self.running {
            let is_removed = signal == libc::SIGHUP && !self.wanted.contains_key(role);
            process.is_removed |= is_removed;
            if let Some(signal) = Signal::from_named_raw(if is_removed { libc::SIGTERM } else { signal }) {
                process.group.signal_group_leader(signal);
            }
        }
    }

    fn collect_exits(&mut self) {
        self.running.retain(|role, process| {
            let Some(status) = process.group.status() else {
                return true;
            };
            let is_final = |restart| match status {
                ExitStatus::Exited(code) => code == 0 || restart == Restart::Never,
                ExitStatus::Killed(_) => false,
            };
            match self.wanted.get_mut(role) {
                _ if process.is_removed => {}
                Some((restart, next_start)) if !is_final(*restart) => {
                    tracing::warn!(
                        role,
                        "the supervisor {status}, and starts again in {RESTART_DELAY:?}"
                    );
                    *next_start = Instant::now() + RESTART_DELAY;
                }
                _ => {
                    self.wanted.remove(role);
                    self.highest_exit_code = self.highest_exit_code.max(status.code());
                }
            }
            false
        });
        // Reaps the exited supervisors, and the orphans of a supervisor that was killed.
        let _ = self.children.running();
    }

    /// Starts the supervisors that are due, and returns the time of the next pending start.
    fn start_due(&mut self) -> Option<Instant> {
        for (role, (_, next_start)) in &mut self.wanted {
            if self.running.contains_key(role) || *next_start > Instant::now() {
                continue;
            }
            // This path is the running binary, even after an upgrade has replaced the file.
            let mut command = Command::new("/proc/self/exe");
            command
                .arg0("quorate")
                .args(&self.arguments)
                .arg(format!("--role={role}"));
            set_new_process_group(&mut command, Signal::TERM);
            match self.children.spawn(&mut command) {
                Ok(group) => {
                    let is_removed = false;
                    self.running
                        .insert(role.clone(), SupervisorProcess { group, is_removed });
                }
                Err(error) => {
                    tracing::error!(role, "cannot start the supervisor: {error}");
                    *next_start = Instant::now() + RESTART_DELAY;
                }
            }
        }
        let waiting = self
            .wanted
            .iter()
            .filter(|(role, _)| !self.running.contains_key(*role));
        waiting.map(|(_, (_, next_start))| *next_start).min()
    }
}
