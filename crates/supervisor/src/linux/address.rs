//! Adds and removes the virtual IP addresses (VIPs) of an active/standby service through netlink.

use std::ffi::CString;
use std::net::IpAddr;
use std::time::Duration;
use std::{fs, io};

use netlink_bindings::rt_addr::{IfaCacheinfo, IfaFlags, Ifaddrmsg, Request};
use netlink_socket2::NetlinkSocket;

use super::link;
use crate::settings::{Service, Vip};

/// The longest lifetime that any supervisor gives an address: a second more than the longest lease TTL.
const VIP_LIFETIME_MAX: Duration = Duration::from_secs(31);

struct InterfaceAddress {
    address: Vip,
    is_global: bool,
    is_secondary: bool,
    /// Whether its lifetime exceeds `VIP_LIFETIME_MAX`, so that it cannot be the VIP of any service.
    is_long_lived: bool,
}

/// Checks that the interface can carry the addresses, and that none of them is configured on it already. Nothing
/// distinguishes an address that keepalived left behind from one of the host's own, and a removal cannot be undone.
pub(super) fn validate(service: &Service) -> Result<(), String> {
    if service.vips.is_empty() {
        return Ok(());
    }
    let name = &service.interface;
    let mut interface =
        Interface::open(name).map_err(|error| format!("cannot use the interface {name:?}: {error}"))?;
    let mut assigned = interface
        .list()
        .map_err(|error| format!("cannot list the addresses of {name}: {error}"))?;
    for vip in &service.vips {
        if vip.ip.is_ipv6() && ipv6_setting(name, "disable_ipv6") != Some(false) {
            return Err(format!("cannot use {vip}: IPv6 is disabled on {name}"));
        }
    }
    assigned.retain(|item| item.is_long_lived && is_vip(service, item));
    if assigned.is_empty() {
        return Ok(());
    }
    Err(own_address_error(&assigned, name))
}

/// The advice gives each address the short lifetime of a VIP. It keeps serving until the supervisor takes it over.
fn own_address_error(found: &[InterfaceAddress], interface: &str) -> String {
    let command = |item: &InterfaceAddress| {
        format!(
            "ip address change {}/{} dev {interface} valid_lft 30 preferred_lft 30",
            item.address.ip, item.address.prefix
        )
    };
    format!(
        "{} is already configured on {interface}, so it seems to be this host's own; choose an unused address for \
         --vip. Only if keepalived left it behind, stop keepalived, run `{}`, and start again",
        found[0].address.ip,
        found.iter().map(command).collect::<Vec<_>>().join("; ")
    )
}

/// Whether an address that appeared after the start seems to be the host's own, as when the network is configured
/// late: it is the host's only long-lived address of its family or in its network, or the primary one there.
fn is_hosts_own_address(ip: IpAddr, service: &Service, assigned: &[InterfaceAddress]) -> bool {
    let is_comparable = |item: &&InterfaceAddress| {
        item.is_global && item.is_long_lived && item.address.ip.is_ipv4() == ip.is_ipv4()
    };
    let (found, others): (Vec<&InterfaceAddress>, Vec<&InterfaceAddress>) = assigned
        .iter()
        .filter(is_comparable)
        .partition(|existing| existing.address.ip == ip);
    found.iter().any(|found| {
        let depends_on_it = |other: &&InterfaceAddress| {
            other.is_secondary
                && other.address.prefix == found.address.prefix
                && is_in_network(other.address.ip, found.address)
                && !is_vip(service, other)
        };
        let has_network = found.address.prefix < if ip.is_ipv4() { 32 } else { 128 };
        let is_alone = has_network && !others.iter().any(|other| is_in_network(ip, other.address));
        others.is_empty() || is_alone || !found.is_secondary && others.iter().any(depends_on_it)
    })
}

/// Adds the addresses, or extends their lifetime. The kernel removes them some time after the lifetime ends.
/// Returns an address that had been missing, if any.
pub(super) fn add(service: &Service, lifetime: Duration) -> Result<Option<Vip>, String> {
    if service.vips.is_empty() {
        return Ok(None);
    }
    let seconds = u32::try_from(lifetime.as_secs() + 1).unwrap_or(u32::MAX);
    let added = Interface::open(&service.interface).and_then(|mut interface| {
        interface.protect_secondaries(service);
        let assigned = interface.list()?;
        for &vip in &service.vips {
            // Only the host's own addresses provide a lasting route: another service's VIP may move away.
            let provides_route = |other: &InterfaceAddress| {
                other.is_long_lived && !is_vip(service, other) && is_in_network(other.address.ip, vip)
            };
            interface.add(
                vip,
                seconds,
                vip.ip.is_ipv6() && assigned.iter().any(provides_route),
            )?;
        }
        let is_missing = |vip: &Vip| assigned.iter().all(|existing| existing.address.ip != vip.ip);
        Ok(service.vips.iter().copied().find(is_missing))
    });
    added.map_err(|error| describe("add an address to", service, &error))
}

/// Removes the addresses, whatever prefix length they have. An absent address is not an error.
pub(super) fn remove(service: &Service) -> Result<(), String> {
    if service.vips.is_empty() {
        return Ok(());
    }
    let removed = Interface::open(&service.interface).and_then(|mut interface| {
        interface.protect_secondaries(service);
        service.vips.iter().try_for_each(|&vip| interface.remove(vip))?;
        let mut remaining = interface.list()?;
        remaining.retain(|item| is_vip(service, item));
        remaining
            .iter()
            .try_for_each(|item| interface.remove(item.address))
    });
    match removed {
        Err(error) if error.raw_os_error() != Some(libc::ENODEV) => {
            Err(describe("remove an address from", service, &error))
        }
        _ => Ok(()),
    }
}

/// On a standby host, removes any VIP that another program has added. Returns whether any was found.
pub(super) fn remove_stray_vips(service: &Service) -> Result<bool, String> {
    let assigned = Interface::open(&service.interface).and_then(|mut interface| interface.list());
    let assigned = assigned.map_err(|error| describe("list the addresses of", service, &error))?;
    if !assigned.iter().any(|existing| is_vip(service, existing)) {
        return Ok(false);
    }
    if service
        .vips
        .iter()
        .any(|vip| is_hosts_own_address(vip.ip, service, &assigned))
    {
        validate(service)?;
    }
    remove(service).map(|()| true)
}

fn is_vip(service: &Service, assigned: &InterfaceAddress) -> bool {
    service.vips.iter().any(|vip| vip.ip == assigned.address.ip)
}

fn describe(action: &str, service: &Service, error: &io::Error) -> String {
    let advice = match error.raw_os_error() {
        Some(libc::EPERM) => "; --vip needs the capability CAP_NET_ADMIN",
        _ => "",
    };
    format!("cannot {action} {}: {error}{advice}", service.interface)
}

fn is_in_network(ip: IpAddr, network: Vip) -> bool {
    let common_bits = match (ip, network.ip) {
        (IpAddr::V4(a), IpAddr::V4(b)) => (a.to_bits() ^ b.to_bits()).leading_zeros(),
        (IpAddr::V6(a), IpAddr::V6(b)) => (a.to_bits() ^ b.to_bits()).leading_zeros(),
        _ => return false,
    };
    common_bits >= u32::from(network.prefix)
}

/// Reads a boolean sysctl under `net.ipv6.conf`, or `None` without IPv6.
pub(super) fn ipv6_setting(interface: &str, name: &str) -> Option<bool> {
    let value = fs::read_to_string(format!("/proc/sys/net/ipv6/conf/{interface}/{name}")).ok()?;
    Some(value.trim() != "0")
}

#[allow(unsafe_code, reason = "the standard library cannot look up an interface")]
pub(super) fn interface_index(name: &str) -> io::Result<u32> {
    let name = CString::new(name)?;
    // Safety: the string is terminated and outlives the call.
    match unsafe { libc::if_nametoindex(name.as_ptr()) } {
        0 => Err(io::Error::last_os_error()),
        index => Ok(index),
    }
}

struct Interface {
    index: u32,
    netlink: NetlinkSocket,
}

impl Interface {
    fn open(name: &str) -> io::Result<Self> {
        Ok(Self {
            index: interface_index(name)?,
            netlink: NetlinkSocket::new(),
        })
    }

    /// By default, removing the first IPv4 address of a network removes the later ones too, and so does its
    /// expiry. This enables `promote_secondaries`, which keeps the later addresses.
    fn protect_secondaries(&self, service: &Service) {
        if service.vips.iter().any(|vip| vip.ip.is_ipv4()) {
            // A failure must not keep the addresses from moving.
            let _ = link::promote_secondaries(&service.interface, self.index);
        }
    }

    fn header(&self, vip: Vip) -> Ifaddrmsg {
        let family = if vip.ip.is_ipv4() {
            libc::AF_INET
        } else {
            libc::AF_INET6
        };
        Ifaddrmsg {
            ifa_family: family as u8,
            ifa_prefixlen: vip.prefix,
            ifa_index: self.index,
            ..Ifaddrmsg::new()
        }
    }

    fn list(&mut self) -> io::Result<Vec<InterfaceAddress>> {
        let request = Request::new().op_getaddr_dump(&Ifaddrmsg::new());
        let mut replies = self.netlink.request(&request)?;
        let mut assigned = Vec::new();
        while let Some(reply) = replies.recv() {
            let (header, attributes) = reply?;
            if header.ifa_index == self.index
                && let Ok(ip) = attributes.get_local().or_else(|_| attributes.get_address())
            {
                let seconds = attributes.get_cacheinfo().map_or(u32::MAX, |info| info.ifa_valid);
                assigned.push(InterfaceAddress {
                    address: Vip {
                        ip,
                        prefix: header.ifa_prefixlen,
                    },
                    is_global: header.ifa_scope == libc::RT_SCOPE_UNIVERSE,
                    is_secondary: u32::from(header.ifa_flags) & IfaFlags::Secondary as u32 != 0,
                    is_long_lived: Duration::from_secs(seconds.into()) > VIP_LIFETIME_MAX,
                });
            }
        }
        Ok(assigned)
    }

    fn add(&mut self, vip: Vip, seconds: u32, host_already_has_route: bool) -> io::Result<()> {
        let mut lifetimes = IfaCacheinfo {
            ifa_prefered: seconds,
            ifa_valid: seconds,
            ..IfaCacheinfo::new()
        };
        let mut flags = 0;
        if vip.ip.is_ipv6() {
            // Duplicate address detection would take a second.
            flags |= IfaFlags::Nodad as u32;
            // A deprecated address is not chosen as the source of outgoing connections, such as our own to the cluster.
            lifetimes.ifa_prefered = 0;
        }
        if host_already_has_route {
            // The host's own route to the network must not inherit the VIP's short lifetime.
            flags |= IfaFlags::Noprefixroute as u32;
        }
        let mut request = Request::new()
            .set_create()
            .set_replace()
            .op_newaddr_do(&self.header(vip));
        request
            .encode()
            .push_local(vip.ip)
            .push_address(vip.ip)
            .push_cacheinfo(lifetimes)
            .push_flags(flags);
        self.netlink.request(&request)?.recv_ack()?;
        Ok(())
    }

    fn remove(&mut self, vip: Vip) -> io::Result<()> {
        let mut request = Request::new().op_deladdr_do(&self.header(vip));
        request.encode().push_local(vip.ip).push_address(vip.ip);
        let removed = self.netlink.request(&request)?.recv_ack();
        match removed.map_err(io::Error::from) {
            Err(error) if error.raw_os_error() == Some(libc::EADDRNOTAVAIL) => Ok(()),
            removed => removed,
        }
    }
}
