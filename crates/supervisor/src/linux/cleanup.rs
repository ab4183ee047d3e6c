//! Forcibly stops a supervised service: kills its processes, removes its virtual IP addresses and runs the
//! `--on-standby` hook. Normally the watchdog process does this. The supervisor does it at startup, and when
//! the watchdog fails.

use std::process::Command;
use std::time::Duration;

use rustix::process::Signal;
use tokio::time::timeout;

use super::process::{Children, ExitStatus};
use super::{address, command};
use crate::settings::Service;

/// How long killed processes may take to disappear. A process that waits for a hung disk never does.
pub(super) const KILL_TIMEOUT: Duration = Duration::from_secs(10);

pub(super) fn kill_and_remove_vips(service: &Service, children: &Children) -> Result<(), String> {
    // An error is ignored here, because `wait_and_run_standby_hook` repeats the kill and reports it.
    let _ = children.kill_all();
    address::remove(service)
}

/// Waits until the processes are gone, and runs the standby hook even if they are not.
pub(super) async fn wait_and_run_standby_hook(
    service: &Service,
    children: &Children,
    fencing_token: Option<u64>,
) -> Result<(), String> {
    let killed = match timeout(KILL_TIMEOUT, children.kill_and_wait()).await {
        Ok(killed) => killed.map_err(|error| format!("cannot list the program's processes: {error}")),
        Err(_) => Err(format!("a process still exists {KILL_TIMEOUT:?} after SIGKILL")),
    };
    let hook = run_standby_hook(service, children, fencing_token).await;
    killed.and(hook)
}

pub(super) async fn run_standby_hook(
    service: &Service,
    children: &Children,
    fencing_token: Option<u64>,
) -> Result<(), String> {
    let Some(script) = &service.on_standby else {
        return Ok(());
    };
    let hook = command::shell(service, script, fencing_token);
    run_hook("--on-standby", hook, service.hook_timeout, children).await
}

pub(super) async fn run_hook(
    name: &str,
    mut command: Command,
    limit: Duration,
    children: &Children,
) -> Result<(), String> {
    let mut hook = children
        .spawn(&mut command)
        .map_err(|error| format!("cannot run {name}: {error}"))?;
    match timeout(limit, hook.exited()).await {
        Ok(ExitStatus::SUCCESS) => Ok(()),
        Ok(status) => Err(format!("{name} {status}")),
        Err(_) => {
            hook.signal(Signal::KILL);
            Err(format!("{name} did not finish in {limit:?}"))
        }
    }
}
