//! The state and the settings of a network interface.

use std::io::{self, ErrorKind};
use std::os::fd::AsRawFd;
use std::os::unix::net::UnixDatagram;
use std::{fs, mem};

use socket2::{Domain, Socket, Type};

/// Netlink attributes of the kernel's headers, which the libc crate lacks.
const IFLA_INET_CONF: u16 = 1;
const IPV4_DEVCONF_PROMOTE_SECONDARIES: u16 = 20;

/// Whether the interface is up and has a carrier. Avoids /sys/class/net, which may show another namespace.
#[allow(unsafe_code, reason = "the standard library cannot read an interface's flags")]
pub(super) fn is_running(name: &str) -> io::Result<bool> {
    let socket = UnixDatagram::unbound()?;
    // Safety: all zeros are a valid `ifreq`.
    let mut request: libc::ifreq = unsafe { mem::zeroed() };
    if name.len() >= request.ifr_name.len() {
        return Err(ErrorKind::InvalidInput.into());
    }
    for (to, from) in request.ifr_name.iter_mut().zip(name.bytes()) {
        *to = from as libc::c_char;
    }
    // Safety: the request outlives the call, which fills in its flags.
    match unsafe { libc::ioctl(socket.as_raw_fd(), libc::SIOCGIFFLAGS as _, &raw mut request) } {
        -1 => Err(io::Error::last_os_error()),
        // Safety: see above.
        _ => Ok(libc::c_int::from(unsafe { request.ifr_ifru.ifru_flags }) & libc::IFF_RUNNING != 0),
    }
}

/// Turns on the interface's `promote_secondaries` by netlink, because /proc/sys is read-only in a container.
pub(super) fn promote_secondaries(name: &str, index: u32) -> io::Result<()> {
    let setting = fs::read_to_string(format!("/proc/sys/net/ipv4/conf/{name}/promote_secondaries"));
    if setting.is_ok_and(|value| value.trim() == "1") {
        return Ok(());
    }
    let kinds = [
        IPV4_DEVCONF_PROMOTE_SECONDARIES,
        IFLA_INET_CONF,
        libc::AF_INET as u16,
        libc::IFLA_AF_SPEC,
    ];
    // Each attribute is nested in the next.
    let attributes = kinds.iter().fold(1_u32.to_ne_bytes().to_vec(), |payload, kind| {
        let length = payload.len() as u16 + 4;
        [&length.to_ne_bytes()[..], &kind.to_ne_bytes(), &payload].concat()
    });
    let interface = [0, index, 0, 0].map(u32::to_ne_bytes).concat();
    let length = size_of::<libc::nlmsghdr>() + interface.len() + attributes.len();
    let message = [
        &(length as u32).to_ne_bytes()[..],
        &libc::RTM_SETLINK.to_ne_bytes(),
        &(libc::NLM_F_REQUEST as u16).to_ne_bytes(),
        &[0; 8],
        &interface,
        &attributes,
    ];
    // The kernel handles the request before `send` returns.
    let socket = Socket::new(Domain::from(libc::AF_NETLINK), Type::DGRAM, None)?;
    socket.send(&message.concat()).map(drop)
}
