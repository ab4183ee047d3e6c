//! What a process inherits from the shell or the container that starts it: signal actions, and job control.

#![allow(unsafe_code, reason = "signal actions have only a C interface")]

use std::ffi::c_int;
use std::{mem, process, ptr};

use libc::{SIG_DFL, SIG_IGN, sighandler_t};

/// Makes SIGINT, SIGTERM and SIGQUIT end this process, until it installs a handler. Call it first in a command.
///
/// Otherwise a container's first process ignores all three, and so does, for SIGINT and SIGQUIT, a command that a script
/// starts with `&`.
pub fn end_on_termination_signals() {
    let default = if process::id() == 1 {
        exit_handler()
    } else {
        SIG_DFL
    };
    for signal in [libc::SIGINT, libc::SIGTERM, libc::SIGQUIT] {
        // An embedding program may have its own handler.
        if matches!(action(signal), SIG_DFL | SIG_IGN) {
            // Safety: the handler makes only async-signal-safe calls.
            unsafe { libc::signal(signal, default) };
        }
    }
}

/// Exits with the code that a shell reports for this signal. Process 1 cannot be killed by it.
#[inline(never)] // Its address is compared.
extern "C" fn exit_unless_replaced(signal: c_int) {
    // Tokio's handler also calls the one that it has replaced.
    if action(signal) == exit_handler() {
        // Safety: the call uses no memory, and does not return.
        unsafe { libc::_exit(128 + signal) }
    }
}

fn exit_handler() -> sighandler_t {
    exit_unless_replaced as *const () as sighandler_t
}

/// Whether SIGHUP is ignored, as under `nohup`.
pub(crate) fn is_hangup_ignored() -> bool {
    action(libc::SIGHUP) == SIG_IGN
}

fn action(signal: c_int) -> sighandler_t {
    // Safety: zeros are a valid `sigaction`, and without a new action the call only writes to it.
    unsafe {
        let mut current: libc::sigaction = mem::zeroed();
        libc::sigaction(signal, ptr::null(), &raw mut current);
        current.sa_sigaction
    }
}

/// Whether standard input is the terminal of a shell that runs this process in the background.
#[must_use]
pub fn is_in_background() -> bool {
    // Safety: the calls use no memory. Unlike rustix, they accept a group outside this PID namespace.
    let (foreground, own) = unsafe { (libc::tcgetpgrp(libc::STDIN_FILENO), libc::getpgrp()) };
    foreground != -1 && foreground != own
}

/// Makes a read of the terminal from the background fail with `EIO`, instead of stopping this process.
pub fn fail_background_reads() {
    // Safety: no handler is installed.
    unsafe { libc::signal(libc::SIGTTIN, SIG_IGN) };
}
