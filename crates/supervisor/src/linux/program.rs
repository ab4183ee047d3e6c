//! Runs one program under a watchdog process without an election, and suspends or kills it at given times.

use std::ffi::OsString;
use std::io;
use std::ops::Range;
use std::time::{Duration, Instant};

use tokio::sync::watch;

use super::channel::{StopReason, SupervisorCommand, WatchdogEvent};
use super::clock::{BootTime, ClockAnchor, Timer};
use super::process::{Children, ExitStatus};
use super::signals::{Signals, is_terminating};
use super::suspension::Suspension;
use super::watchdog_handle::WatchdogHandle;
use super::{cleanup, command};
use crate::settings::{Error, Service};

const NO_DEADLINE: Duration = Duration::from_secs(100 * 365 * 86_400);
const KILLED: ExitStatus = ExitStatus::Killed(libc::SIGKILL as u8);

/// Runs the program, passes signals on to it, and returns its exit code once all its descendants are dead
/// too. Must be polled on the main thread.
///
/// This process and a watchdog each suspend the program at the start of the most recent value of
/// `suspensions`, and kill it at the end. No start may be more than `lead_max` after the reading of the clock
/// that it was computed from.
///
/// If either process dies, the survivor kills the program. Fails with [`Error::Setup`] if the program was not
/// started, and [`Error::Failed`] if some of its processes may still run.
pub async fn run_program(
    program: &[OsString],
    mut suspensions: watch::Receiver<Option<Range<Instant>>>,
    lead_max: Duration,
) -> Result<u8, Error> {
    let name = program.first().cloned().unwrap_or_default();
    let not_started = |error: io::Error| Error::Setup(format!("cannot start {}: {error}", name.display()));
    if !command::is_executable(&name) {
        return Err(not_started(io::Error::other("there is no such executable file")));
    }
    command::log_withheld_variables();
    let service = Service {
        program: program.to_vec(),
        ..Service::default()
    };
    let mut signals = Signals::install().map_err(not_started)?;
    let mut timer = Timer::new().map_err(not_started)?;
    let children = Children::new().map_err(not_started)?;
    let (mut anchor, mut next_anchor) = (ClockAnchor::now(), ClockAnchor::now());
    let watchdog = WatchdogHandle::start(&service, &children, &[]).await;
    let mut watchdog = watchdog.map_err(not_started)?;
    let mut suspension = Suspension::new(watchdog.pid());
    let never = BootTime::now() + NO_DEADLINE;
    let mut deadline = never;
    let token = 0; // A program without an election gets no fencing token, so the value is unused.
    watchdog
        .channel
        .send(&SupervisorCommand::Start { token, deadline });
    let mut stop_reason = None;
    let reported_end = loop {
        if deadline.has_passed() {
            break None;
        }
        if let Err(error) = suspension.enforce() {
            stop_reason.get_or_insert(StopReason::Failed(error));
            break None;
        }
        tokio::select! {
            biased;
            event = watchdog.channel.receive::<WatchdogEvent>() => match event {
                Some(WatchdogEvent::Stopping(reported)) => stop_reason = Some(reported),
                Some(WatchdogEvent::Stopped { program, result }) => break Some((program, result)),
                Some(_) => {}
                None => {
                    stop_reason.get_or_insert(StopReason::Failed("the watchdog died".to_owned()));
                    break None;
                }
            },
            Ok(()) = suspensions.changed() => {
                let next = suspensions.borrow_and_update().clone();
                // An anchor from before a system sleep would keep the program suspended. A newer one is safe
                // for the times that were computed after it.
                if next.as_ref().is_some_and(|next| next.start >= next_anchor.instant() + lead_max) {
                    anchor = std::mem::replace(&mut next_anchor, ClockAnchor::now());
                }
                suspension.begins = next.as_ref().map(|next| anchor.to_boot_time(next.start));
                deadline = next.map_or(never, |next| anchor.to_boot_time(next.end));
                watchdog.channel.send(&SupervisorCommand::Reset { suspend_at: suspension.begins, deadline });
            }
            signal = signals.next() => {
                if is_terminating(signal) && suspension.has_begun() {
                    let reason = "it was told to stop while it was suspended";
                    stop_reason.get_or_insert(StopReason::Failed(reason.to_owned()));
                    break None;
                }
                watchdog.channel.send(&SupervisorCommand::Forward { signal });
            }
            () = timer.sleep_until(suspension.next_check(deadline)) => {}
        }
    };
    let (status, stopped) = match reported_end {
        Some(end) => end,
        None => (
            Some(KILLED),
            cleanup::wait_and_run_standby_hook(&service, &children, None).await,
        ),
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
