//! Changes the name and command line under which this process appears in `ps`.

use std::ffi::CString;
use std::{fs, io, ptr, slice};

const TITLE: &[u8] = b"quorate run";
/// The position of `arg_start` in /proc/self/stat, counted from the field after the process name.
const ARG_START_FIELD: usize = 45;

/// Sets the name that `pgrep` and `killall` match.
#[allow(unsafe_code, reason = "the standard library cannot rename the main thread")]
pub(super) fn set_name(name: &str) -> io::Result<()> {
    let name = CString::new(name)?;
    // Safety: the string is terminated and outlives the call.
    unsafe { libc::prctl(libc::PR_SET_NAME, name.as_ptr()) };
    Ok(())
}

/// Replaces the command line, so that a `pgrep -f NAME` or `pkill -f NAME` in a health check or hook does not
/// match this process. Even `--role` is left out, because its value is often the name of the service.
/// `std::env::args` no longer returns the real arguments afterwards.
#[allow(
    unsafe_code,
    reason = "the kernel reads the command line from the process's memory"
)]
pub(super) fn hide_arguments() -> io::Result<()> {
    let stat = fs::read_to_string("/proc/self/stat")?;
    let after_name = stat.rsplit_once(") ").map_or("", |(_, fields)| fields);
    let mut fields = after_name
        .split(' ')
        .skip(ARG_START_FIELD)
        .map(str::parse::<usize>);
    let (start, length) = match (fields.next(), fields.next()) {
        (Some(Ok(start)), Some(Ok(end))) if start != 0 && end > start + TITLE.len() => (start, end - start),
        _ => return Err(io::Error::other("invalid arg_start or arg_end in /proc")),
    };
    // Safety: the kernel reports this range of the stack, which is writable and which nothing borrows.
    let arguments =
        unsafe { slice::from_raw_parts_mut(ptr::with_exposed_provenance_mut::<u8>(start), length) };
    arguments.fill(0);
    arguments[..TITLE.len()].copy_from_slice(TITLE);
    Ok(())
}
