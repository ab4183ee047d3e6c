//! Runs one program under a watchdog process until it exits or a deadline passes, without an election.

use std::ffi::OsString;
use std::io;
use std::time::{Duration, Instant};

use tokio::sync::watch;

use super::channel::{StopReason, SupervisorCommand, WatchdogEvent};
use super::clock::{BootTime, ClockAnchor, Timer};
use super::process::{Children, ExitStatus};
use super::signals::Signals;
use super::watchdog_handle::WatchdogHandle;
use super::{cleanup, command};
use crate::settings::{Error, Service};

const NO_DEADLINE: Duration = Duration::from_secs(100 * 365 * 86_400);
const KILLED: ExitStatus = ExitStatus::Killed(libc::SIGKILL as u8);

/// Runs the program, passes signals on to it, and returns its exit code once all its descendants are dead
/// too. Must be polled on the main thread.
///
/// This process and a watchdog each kill the program when the most recent value of `deadlines` passes. If
/// either process dies, the survivor kills the program. Fails with [`Error::Setup`] if the program was not
/// started, and [`Error::Failed`] if some of its processes may still run.
pub async fn run_program(
    program: &[OsString],
    mut deadlines: watch::Receiver<Option<Instant>>,
) -> Result<u8, Error> {
    let name = program.first().cloned().unwrap_or_default();
    let not_started = |error: io::Error| Error::Setup(format!("cannot start {}: {error}", name.display()));
    if !command::is_executable(&name) {
        return Err(not_started(io::Error::other("there is no such executable file")));
    }
    let service = Service {
        program: program.to_vec(),
        ..Service::default()
    };
    let mut signals = Signals::install().map_err(not_started)?;
    let mut timer = Timer::new().map_err(not_started)?;
    let children = Children::new().map_err(not_started)?;
    let anchor = ClockAnchor::now();
    let watchdog = WatchdogHandle::start(&service, &children, &[]).await;
    let mut watchdog = watchdog.map_err(not_started)?;
    let never = BootTime::now() + NO_DEADLINE;
    let mut deadline = never;
    let token = 0; // A program without an election gets no fencing token, so the value is unused.
    watchdog
        .channel
        .send(&SupervisorCommand::Start { token, deadline });
    let mut stop_reason = None;
    let (status, stopped) = loop {
        tokio::select! {
            // After a pause of this process (SIGSTOP), the watchdog's events must be read before the timer.
            biased;
            event = watchdog.channel.receive::<WatchdogEvent>() => match event {
                Some(WatchdogEvent::Stopping(reported)) => stop_reason = Some(reported),
                Some(WatchdogEvent::Stopped { program, result }) => break (program, result),
                Some(_) => {}
                None => {
                    stop_reason.get_or_insert(StopReason::Failed("the watchdog died".to_owned()));
                    break (Some(KILLED), cleanup::wait_and_run_standby_hook(&service, &children, None).await);
                }
            },
            () = timer.sleep_until(deadline) => {
                stop_reason.get_or_insert(StopReason::Expired);
                break (Some(KILLED), cleanup::wait_and_run_standby_hook(&service, &children, None).await);
            }
            Ok(()) = deadlines.changed() => {
                deadline = deadlines.borrow_and_update().map_or(never, |time| anchor.to_boot_time(time));
                watchdog.channel.send(&SupervisorCommand::Reset { deadline });
            }
            signal = signals.next() => watchdog.channel.send(&SupervisorCommand::Forward { signal }),
        }
    };
    watchdog.close().await;
    let status = match (stop_reason, status) {
        (Some(StopReason::Failed(error)), None) => return Err(Error::Setup(error)),
        (Some(StopReason::Exited(status)), _) => {
            tracing::info!("the program {status}");
            status
        }
        (Some(StopReason::Failed(error)), _) => {
            tracing::error!("killed the program: {error}");
            KILLED
        }
        _ => {
            tracing::error!("killed the program at its deadline");
            KILLED
        }
    };
    stopped.map_err(|error| Error::Failed(format!("the program {status}, but {error}")))?;
    Ok(status.code())
}
