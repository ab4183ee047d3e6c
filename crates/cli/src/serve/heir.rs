//! Who inherits the memory and the files of this process, so that its peers notice its death at once.
//!
//! The kernel frees a killed process's memory before it closes its sockets, and it closes them in one go. So the more memory, the later do peers
//! learn of the death; and the more clients, the more are woken and dial anew in the very moment in which the others elect a
//! leader (docs/internals/failover.md). What another process has as well is neither freed nor closed. So one does: it shares this one's
//! memory and files, sleeps, and when this one is killed it closes the connections to peers. The rest waits for the last thread, which may still write
//! to a disk that is slow: the files and listeners, then the connections of clients bit by bit, and last what waits for them.
//!
//! Promises: with an heir, peers see a death at once, whatever the memory, however many clients, and whatever the disk does. Without
//! one (an old kernel, a forbidden call, another system than Linux) everything works as well and a death is noticed later; so it is when all
//! processes of a container are killed in one stroke. Left out on purpose: doing anything with the memory.

use std::io;

#[cfg(all(target_os = "linux", target_pointer_width = "64"))]
pub(super) use linux::Heir;

/// There is none here.
#[cfg(not(all(target_os = "linux", target_pointer_width = "64")))]
pub(super) struct Heir;

#[cfg(not(all(target_os = "linux", target_pointer_width = "64")))]
impl Heir {
    pub(super) fn appoint() -> io::Result<Self> {
        Err(io::ErrorKind::Unsupported.into())
    }
}

#[cfg(all(target_os = "linux", target_pointer_width = "64"))]
#[allow(
    unsafe_code,
    reason = "no safe interface makes a process that shares memory; what the heir may do is said at its function"
)]
mod linux {
    use std::ffi::{c_int, c_long, c_void};
    use std::ptr::{null, null_mut};

    use rustix::process::{Pid, Signal, WaitOptions, getpid, kill_process, waitpid};

    use super::io;

    /// Tells the heir that a thread of this process has ended.
    const ENDED: c_int = libc::SIGUSR1;
    /// Should the kernel not tell (a security module may forbid signals), the heir finds out by itself.
    static LOOK_EVERY: libc::timespec = milliseconds(100);
    /// Numbers below are closed at once: the store's lock and first files, listeners, and clients as long as there are no higher ones. A
    /// file that was opened beside a crowd of clients is closed with them, and until then its file system cannot be unmounted.
    const AT_ONCE: u32 = 64;
    /// More than an election takes: it is not disturbed. Clients need not wait that long, whoever has no answer asks another replica.
    static ELECTION: libc::timespec = milliseconds(20);
    /// Then so many connections are closed,
    const BATCH: u32 = 16;
    /// and so long is the rest before the next ones.
    static REST: libc::timespec = milliseconds(1);
    /// Of the heir, which calls nothing but the kernel.
    const STACK_BYTES: usize = 64 * 1024;

    const fn milliseconds(count: c_long) -> libc::timespec {
        libc::timespec {
            tv_sec: 0,
            tv_nsec: count * 1_000_000,
        }
    }

    /// The process that shares this one's memory and files. Dropped when this one ends in order, it is gone, too.
    pub(in crate::serve) struct Heir(Pid);

    /// What the heir has to know.
    struct Will {
        /// The process that it inherits from.
        parent: c_long,
        /// From this number on there are connections to peers, and what they dial.
        peers: u32,
        /// Can be read when a thread of the parent has ended.
        ended: c_int,
    }

    impl Heir {
        /// Makes one. Call it on the main thread, when the limit of open files is settled.
        pub(in crate::serve) fn appoint() -> io::Result<Self> {
            // Nothing is closed by this. Where the kernel (before 5.9) does not know the call, the heir must not meet that.
            // SAFETY: no descriptor has this number.
            if unsafe { libc::syscall(libc::SYS_close_range, u32::MAX, u32::MAX, 0) } != 0 {
                return Err(io::Error::last_os_error());
            }
            let stack = Box::leak(vec![0_u8; STACK_BYTES].into_boxed_slice());
            // SAFETY: all sets are filled before they are read; the stack and the will are the heir's alone, for ever, and `outlive` keeps to
            // what it promises. The heir takes over that all signals are blocked: it has this process's handlers, which are not meant for it.
            let pid = unsafe {
                let (mut all, mut before, mut told) =
                    (std::mem::zeroed(), std::mem::zeroed(), std::mem::zeroed());
                libc::sigemptyset(&raw mut told);
                libc::sigaddset(&raw mut told, ENDED);
                let ended = libc::signalfd(-1, &raw const told, libc::SFD_CLOEXEC);
                if ended == -1 {
                    return Err(io::Error::last_os_error());
                }
                let will: &mut Will = Box::leak(Box::new(Will {
                    parent: getpid().as_raw_nonzero().get().into(),
                    peers: quorate_host::first_to_end(),
                    ended,
                }));
                libc::sigfillset(&raw mut all);
                libc::pthread_sigmask(libc::SIG_SETMASK, &raw const all, &raw mut before);
                let top = stack.as_mut_ptr_range().end.cast::<c_void>();
                let shared = libc::CLONE_VM | libc::CLONE_FILES;
                let pid = libc::clone(outlive, top, shared | libc::SIGCHLD, (&raw mut *will).cast());
                let error = io::Error::last_os_error();
                libc::pthread_sigmask(libc::SIG_SETMASK, &raw const before, null_mut());
                if pid == -1 {
                    return Err(error);
                }
                pid
            };
            Pid::from_raw(pid)
                .map(Self)
                .ok_or_else(|| io::ErrorKind::Other.into())
        }
    }

    impl Drop for Heir {
        fn drop(&mut self) {
            // It may have been killed by somebody else; then there is nothing to do.
            let _ = kill_process(self.0, Signal::KILL);
            let _ = waitpid(Some(self.0), WaitOptions::empty());
        }
    }

    /// What the heir does. It runs beside this process in the same memory, and as its main thread as far as the C library can tell, so it
    /// touches nothing but its stack and, until it has inherited, makes only calls that cannot fail: an error would be written where the
    /// main thread looks for its own.
    extern "C" fn outlive(will: *mut c_void) -> c_int {
        // SAFETY: see above. The will, the paths and the times outlive the calls, and `told` has room for what is read. Files are closed when
        // nobody is left who uses them.
        unsafe {
            let Will { parent, peers, ended } = *will.cast::<Will>();
            // No file system stays busy for it.
            libc::syscall(libc::SYS_chdir, c"/".as_ptr());
            libc::syscall(libc::SYS_prctl, libc::PR_SET_NAME, c"quorate-heir".as_ptr());
            libc::syscall(libc::SYS_prctl, libc::PR_SET_PDEATHSIG, c_long::from(ENDED));
            // Another parent means that all threads of the first have ended.
            while libc::syscall(libc::SYS_getppid) == parent {
                let mut file = libc::pollfd {
                    fd: ended,
                    events: libc::POLLIN,
                    revents: 0,
                };
                // The kernel notes in it how much was left.
                let mut time = LOOK_EVERY;
                let no_signals = null::<libc::sigset_t>();
                if libc::syscall(
                    libc::SYS_ppoll,
                    &raw mut file,
                    1_u64,
                    &raw mut time,
                    no_signals,
                    0_u64,
                ) == 1
                {
                    let mut told: libc::signalfd_siginfo = std::mem::zeroed();
                    libc::syscall(libc::SYS_read, ended, &raw mut told, size_of_val(&told));
                    // The main thread is first to be missed, and ends with all others. Those that wait for a disk take their time, but never come
                    // back from the kernel to answer anybody.
                    if c_long::from(told.ssi_pid) == parent {
                        libc::syscall(libc::SYS_close_range, peers, u32::MAX, 0);
                    }
                }
            }
            libc::syscall(libc::SYS_close_range, peers, u32::MAX, 0);
            let is_crowded = libc::syscall(libc::SYS_fcntl, AT_ONCE, libc::F_GETFD) != -1;
            for file in 0..AT_ONCE {
                if !(is_crowded && (is_connected(file) || goes_last(file, ended))) {
                    libc::syscall(libc::SYS_close, file);
                }
            }
            rest(&ELECTION);
            let mut closed = 0;
            for file in 0..peers {
                if !goes_last(file, ended) && libc::syscall(libc::SYS_close, file) == 0 {
                    closed += 1;
                    if closed % BATCH == 0 {
                        rest(&REST);
                    }
                }
            }
        }
        0
    }

    /// Whether it is a socket that has another end. Only for the heir.
    unsafe fn is_connected(file: u32) -> bool {
        // SAFETY: there is no room for an address, so none is written.
        unsafe {
            let (mut address, mut bytes): (libc::sockaddr_storage, libc::socklen_t) = std::mem::zeroed();
            libc::syscall(libc::SYS_getpeername, file, &raw mut address, &raw mut bytes) == 0
        }
    }

    /// Whether it is an epoll instance, or `ended`, with which those are found out. To close one takes two microseconds for each file that it still waits for,
    /// a thousand of them in one go. Only for the heir.
    unsafe fn goes_last(file: u32, ended: c_int) -> bool {
        // SAFETY: nothing is changed: none of them waits for `ended`, so it cannot be removed.
        unsafe {
            let nothing = null_mut::<libc::epoll_event>();
            let removed = libc::syscall(libc::SYS_epoll_ctl, file, libc::EPOLL_CTL_DEL, ended, nothing);
            let was_missing = removed == -1 && *libc::__errno_location() == libc::ENOENT;
            was_missing || i64::from(file) == i64::from(ended)
        }
    }

    /// Sleeps. Only for the heir.
    unsafe fn rest(time: &libc::timespec) {
        // SAFETY: the time outlives the call, and nobody wants to know what was left of it.
        unsafe { libc::syscall(libc::SYS_nanosleep, &raw const *time, null::<libc::timespec>()) };
    }
}
