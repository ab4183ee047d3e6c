//! The signals that the supervisor handles, and that its watchdog process ignores.

use std::future::poll_fn;
use std::io;
use std::task::Poll;

use tokio::signal::unix::{Signal, SignalKind, signal};

const TERMINATING: [i32; 3] = [libc::SIGTERM, libc::SIGINT, libc::SIGQUIT];
const FORWARDED: [i32; 3] = [libc::SIGHUP, libc::SIGUSR1, libc::SIGUSR2];

#[derive(Debug)]
pub(super) struct Signals(Vec<(i32, Signal)>);

pub(super) fn is_terminating(signal: i32) -> bool {
    TERMINATING.contains(&signal)
}

#[allow(unsafe_code, reason = "signal actions have only a C interface")]
fn is_hangup_ignored() -> bool {
    // Safety: zeros are a valid `sigaction`, and without a new action the call only writes to it.
    unsafe {
        let mut current: libc::sigaction = std::mem::zeroed();
        libc::sigaction(libc::SIGHUP, std::ptr::null(), &raw mut current);
        current.sa_sigaction == libc::SIG_IGN
    }
}

impl Signals {
    /// Installs the handlers. These signals then no longer end the process, even after the result is dropped.
    ///
    /// A SIGHUP that is ignored, as under `nohup`, stays ignored. The watchdog and the program then inherit that.
    pub(super) fn install() -> io::Result<Self> {
        Self::with_hangup(!is_hangup_ignored())
    }

    /// For a process that reloads its settings on SIGHUP, which must work under `nohup` too.
    pub(super) fn install_for_reload() -> io::Result<Self> {
        Self::with_hangup(true)
    }

    fn with_hangup(handles_hangup: bool) -> io::Result<Self> {
        let numbers = TERMINATING.into_iter().chain(FORWARDED);
        let numbers = numbers.filter(|&number| handles_hangup || number != libc::SIGHUP);
        let streams = numbers.map(|number| Ok((number, signal(SignalKind::from_raw(number))?)));
        streams.collect::<io::Result<_>>().map(Self)
    }

    /// Waits for the next signal and returns its number. Cancel-safe.
    pub(super) async fn next(&mut self) -> i32 {
        self.next_of(|_| true).await
    }

    /// Waits for a terminating signal. The others stay pending. Cancel-safe.
    pub(super) async fn wait_for_termination(&mut self) {
        self.next_of(is_terminating).await;
    }

    async fn next_of(&mut self, is_wanted: fn(i32) -> bool) -> i32 {
        poll_fn(|context| {
            for (number, stream) in &mut self.0 {
                if is_wanted(*number) && stream.poll_recv(context).is_ready() {
                    return Poll::Ready(*number);
                }
            }
            Poll::Pending
        })
        .await
    }
}
