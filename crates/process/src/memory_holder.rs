//! A second process that shares this one's memory, so that peers notice a crash at once.
//!
//! Linux frees a killed process's memory before it closes its sockets, unless another process shares that memory.
//! The holder has no files, ignores signals, and ends shortly after its parent.

#![allow(unsafe_code, reason = "`clone` has only a C interface")]

use std::ffi::{c_int, c_long, c_uint, c_ulong, c_void};
use std::mem::MaybeUninit;
use std::os::fd::AsRawFd;
use std::sync::OnceLock;
use std::{io, ptr};

use rustix::event::{PollFd, PollFlags, Timespec, poll};
use rustix::fd::BorrowedFd;
use rustix::process::{PidfdFlags, getpid, pidfd_open};

const STACK_BYTES: usize = 64 << 10;
/// Freeing the memory at once would take processor time from the election.
const LINGER: Timespec = Timespec {
    tv_sec: 0,
    tv_nsec: 100_000_000,
};

static HOLDER: OnceLock<libc::pid_t> = OnceLock::new();

/// Starts the holder. After an error, as before Linux 5.9 or under a system call filter, nothing has changed.
pub(crate) fn start() -> io::Result<()> {
    if !close_range(c_uint::MAX, c_uint::MAX) {
        return Err(io::Error::last_os_error());
    }
    let parent = pidfd_open(getpid(), PidfdFlags::empty())?;
    let argument = ptr::without_provenance_mut(parent.as_raw_fd() as usize);
    let stack = Box::leak(Box::<[u128]>::new_uninit_slice(STACK_BYTES / size_of::<u128>()));
    let (mut all, mut before) = (MaybeUninit::uninit(), MaybeUninit::uninit());
    // Safety: the stack is aligned and never freed. The holder inherits the full signal mask, so no handler runs in it.
    // It has no exit signal, so a program's own `wait` does not see it.
    let (pid, error) = unsafe {
        libc::sigfillset(all.as_mut_ptr());
        libc::pthread_sigmask(libc::SIG_SETMASK, all.as_ptr(), before.as_mut_ptr());
        let pid = libc::clone(
            hold,
            stack.as_mut_ptr_range().end.cast(),
            libc::CLONE_VM,
            argument,
        );
        let error = io::Error::last_os_error();
        libc::pthread_sigmask(libc::SIG_SETMASK, before.as_ptr(), ptr::null_mut());
        (pid, error)
    };
    if pid < 0 {
        return Err(error);
    }
    if HOLDER.set(pid).is_ok() {
        // Safety: `stop` does not unwind.
        unsafe { libc::atexit(stop) };
    }
    Ok(())
}

/// Ends this process without its exit handlers, because [`stop`] would end the holder before the sockets close.
pub(crate) fn exit_if_started(code: c_int) {
    if HOLDER.get().is_some() {
        // Safety: the call uses no memory, and does not return.
        unsafe { libc::_exit(code) }
    }
}

/// The holder shares the thread-local storage of the thread that started it, so it only makes system calls.
extern "C" fn hold(argument: *mut c_void) -> c_int {
    let parent = argument.addr() as c_uint;
    // Safety: the strings are static, and these calls change only this process.
    unsafe {
        libc::chdir(c"/".as_ptr());
        // A holder that was stopped with its process group must still end.
        libc::prctl(libc::PR_SET_PDEATHSIG, libc::SIGCONT as c_ulong);
        // `pkill quorate` must not match it.
        libc::prctl(libc::PR_SET_NAME, c"memory-holder".as_ptr());
    }
    if (parent == 0 || close_range(0, parent - 1)) && close_range(parent + 1, c_uint::MAX) {
        // Safety: this process never closes its copy of the descriptor.
        let parent = unsafe { BorrowedFd::borrow_raw(parent.cast_signed()) };
        _ = rustix::io::retry_on_intr(|| poll(&mut [PollFd::new(&parent, PollFlags::IN)], None));
        _ = poll(&mut [], Some(&LINGER));
    }
    0
}

/// An orderly exit leaves no process behind, so that a script can overwrite the binary at once.
extern "C" fn stop() {
    let Some(&pid) = HOLDER.get() else { return };
    // Safety: the calls use no memory. The first shows that the id is still that of our child.
    unsafe {
        if libc::waitpid(pid, ptr::null_mut(), libc::__WCLONE | libc::WNOHANG) == 0
            && libc::kill(pid, libc::SIGKILL) == 0
        {
            libc::waitpid(pid, ptr::null_mut(), libc::__WCLONE);
        }
    }
}

fn close_range(first: c_uint, last: c_uint) -> bool {
    // Safety: only the holder passes a range with open descriptors, and it has its own copies of them.
    unsafe { libc::syscall(libc::SYS_close_range, first, last, 0 as c_long) == 0 }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]

    use std::process::Command;

    use rustix::process::{Pid, WaitOptions, set_child_subreaper, waitpid};

    use super::*;
    use crate::{log, setup};

    const IS_CHILD: &str = "MEMORY_HOLDER_TEST_CHILD";

    /// Runs itself again, as the process that panics.
    #[test]
    fn the_holder_outlives_a_panic() {
        if std::env::var_os(IS_CHILD).is_some() {
            start().unwrap();
            setup::exit_on_panic(log::start_non_blocking("off", false).unwrap(), || true);
            panic!("holder={}=", HOLDER.get().unwrap());
        }
        set_child_subreaper(Some(getpid())).unwrap();
        let child = Command::new(std::env::current_exe().unwrap())
            .args(["--nocapture", "the_holder_outlives_a_panic"])
            .env(IS_CHILD, "1")
            .output()
            .unwrap();
        let stderr = String::from_utf8(child.stderr).unwrap();
        assert_eq!(child.status.code(), Some(4), "{stderr}");
        let holder = stderr
            .split("holder=")
            .nth(1)
            .and_then(|rest| rest.split('=').next());
        let holder = Pid::from_raw(holder.unwrap().parse().unwrap());
        // This process has adopted the holder, unless the child has killed it and waited for it.
        let (_, status) = waitpid(holder, WaitOptions::empty()).unwrap().unwrap();
        assert_eq!(status.exit_status(), Some(0));
    }
}
