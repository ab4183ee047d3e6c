//! Runs one program under a watchdog process until it exits or a deadline passes, without an election.

use std::ffi::OsString;
use std::io;
use std::time::{Duration, Instant};

use tokio::sync::watch;

use super::channel::{Cause, Order, Report};
use super::clock::{Anchor, BootTime, Timer};
use super::process::{Children, Status};
use super::signals::Signals;
use super::watchdog_handle::WatchdogHandle;
use super::{cleanup, command};
use crate::settings::{Error, Service};

const NO_DEADLINE: Duration = Duration::from_secs(100 * 365 * 86_400);
const KILLED: Status = Status::Killed(libc::SIGKILL as u8);

/// Runs the program, passes signals on to it, and returns its exit code once all its descendants are dead too. Must be
/// polled on the main thread.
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
    let anchor = Anchor::now();
    let watchdog = WatchdogHandle::start(&service, &children, &[]).await;
    let mut watchdog = watchdog.map_err(not_started)?;
    let never = BootTime::now() + NO_DEADLINE;
    let mut deadline = never;
    watchdog.channel.send(&Order::Start { token: 0, deadline });
    let mut cause = None;
    let (status, stopped) = loop {
        tokio::select! {
            // If this process was paused (for example by SIGSTOP), the watchdog's reports must be read before
            // the timer.
            biased;
            report = watchdog.channel.receive::<Report>() => match report {
                Some(Report::Stopping(reported)) => cause = Some(reported),
                Some(Report::Stopped { program, result }) => break (program, result),
                Some(_) => {}
                None => {
                    cause.get_or_insert(Cause::Failed("the watchdog died".to_owned()));
                    break (Some(KILLED), cleanup::finish(&service, &children, None).await);
                }
            },
            () = timer.sleep_until(deadline) => {
                cause.get_or_insert(Cause::Expired);
                break (Some(KILLED), cleanup::finish(&service, &children, None).await);
            }
            Ok(()) = deadlines.changed() => {
                deadline = deadlines.borrow_and_update().map_or(never, |deadline| anchor.convert(deadline));
                watchdog.channel.send(&Order::Reset { deadline });
            }
            signal = signals.next() => watchdog.channel.send(&Order::Forward { signal }),
        }
    };
    watchdog.close().await;
    let status = match (cause, status) {
        (Some(Cause::Failed(error)), None) => return Err(Error::Setup(error)),
        (Some(Cause::Exited(status)), _) => {
            tracing::info!("the program {status}");
            status
        }
        (Some(Cause::Failed(error)), _) => {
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
