//! Tells the local network that a virtual IP address has moved to this host: by gratuitous ARP for IPv4, and
//! by an unsolicited neighbour advertisement for IPv6.

use std::io;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};

use socket2::{Domain, SockAddr, SockAddrStorage, Socket, Type};

use super::address::{interface_index, ipv6_setting};
use crate::settings::Service;

type Mac = [u8; 6];

const BROADCAST_MAC: Mac = [0xff; 6];
const ALL_NODES_MAC: Mac = [0x33, 0x33, 0, 0, 0, 1];
const ALL_NODES: Ipv6Addr = Ipv6Addr::new(0xff02, 0, 0, 0, 0, 0, 0, 1);
const ICMPV6: u8 = 58;

/// A packet socket that only sends. It is kept open, because closing one blocks for many milliseconds.
#[derive(Debug)]
pub(super) struct Announcer(Socket);

impl Announcer {
    pub(super) fn open(service: &Service) -> Result<Option<Self>, String> {
        if service.vips.is_empty() {
            return Ok(None);
        }
        let socket = Socket::new(Domain::PACKET, Type::DGRAM.nonblocking(), None).map_err(|error| {
            format!("cannot open a packet socket: {error}; --vip needs the capabilities CAP_NET_ADMIN and CAP_NET_RAW")
        })?;
        Ok(Some(Self(socket)))
    }

    pub(super) fn announce(&self, service: &Service) -> io::Result<()> {
        let index = interface_index(&service.interface)?;
        // Tunnels have no neighbour caches.
        let Some(mac) = self.ethernet_address(index)? else {
            return Ok(());
        };
        for vip in &service.vips {
            let (packet, protocol, to) = match vip.ip {
                IpAddr::V4(ip) => (gratuitous_arp(mac, ip), libc::ETH_P_ARP, BROADCAST_MAC),
                IpAddr::V6(ip) => {
                    let is_router = ipv6_setting(&service.interface, "forwarding") == Some(true);
                    (
                        neighbour_advertisement(mac, ip, is_router),
                        libc::ETH_P_IPV6,
                        ALL_NODES_MAC,
                    )
                }
            };
            self.0
                .send_to(&packet, &link_address(index, protocol as u16, to))?;
        }
        Ok(())
    }

    #[allow(unsafe_code, reason = "socket2 has no type for link-layer addresses")]
    fn ethernet_address(&self, index: u32) -> io::Result<Option<Mac>> {
        self.0.bind(&link_address(index, 0, Mac::default()))?;
        let mut storage = self.0.local_addr()?.as_storage();
        // Safety: the address of a packet socket is a `sockaddr_ll`.
        let link = unsafe { storage.view_as::<libc::sockaddr_ll>() };
        let [mac @ .., _, _] = link.sll_addr;
        Ok((link.sll_hatype == libc::ARPHRD_ETHER).then_some(mac))
    }
}

#[allow(unsafe_code, reason = "socket2 has no type for link-layer addresses")]
fn link_address(index: u32, protocol: u16, mac: Mac) -> SockAddr {
    let mut storage = SockAddrStorage::zeroed();
    // Safety: `sockaddr_ll` is a socket address, and all zeros are a valid one.
    let link = unsafe { storage.view_as::<libc::sockaddr_ll>() };
    link.sll_family = libc::AF_PACKET as u16;
    link.sll_protocol = protocol.to_be();
    link.sll_ifindex = index.cast_signed();
    link.sll_halen = 6;
    link.sll_addr[..6].copy_from_slice(&mac);
    // Safety: the family and the length are those of `sockaddr_ll`.
    unsafe { SockAddr::new(storage, size_of::<libc::sockaddr_ll>() as libc::socklen_t) }
}

/// An ARP announcement (RFC 5227): a request whose sender and target are both the address.
fn gratuitous_arp(mac: Mac, ip: Ipv4Addr) -> Vec<u8> {
    // Hardware type Ethernet, protocol IPv4, their address lengths, and the operation "request".
    let header = [0, 1, 0x08, 0, 6, 4, 0, 1];
    [&header[..], &mac, &ip.octets(), &Mac::default(), &ip.octets()].concat()
}

/// An IPv6 packet with an unsolicited neighbour advertisement (RFC 4861).
fn neighbour_advertisement(mac: Mac, ip: Ipv6Addr, is_router: bool) -> Vec<u8> {
    const ADVERTISEMENT: u8 = 136;
    const ROUTER: u8 = 0x80;
    const OVERRIDE: u8 = 0x20;
    const TARGET_MAC_OPTION: [u8; 2] = [2, 1];
    const HOP_LIMIT: u8 = 255;

    let flags = if is_router { OVERRIDE | ROUTER } else { OVERRIDE };
    let head = [ADVERTISEMENT, 0, 0, 0, flags, 0, 0, 0];
    let mut message = [&head[..], &ip.octets(), &TARGET_MAC_OPTION, &mac].concat();
    let length = message.len() as u8;
    let addresses = [ip.octets(), ALL_NODES.octets()].concat();
    let sum = checksum(&[&addresses[..], &[0, length, 0, ICMPV6], &message].concat());
    message[2..4].copy_from_slice(&sum.to_be_bytes());
    [
        &[0x60, 0, 0, 0, 0, length, ICMPV6, HOP_LIMIT][..],
        &addresses,
        &message,
    ]
    .concat()
}

/// The Internet checksum (RFC 1071) of an even number of bytes.
fn checksum(bytes: &[u8]) -> u16 {
    let words = bytes
        .as_chunks::<2>()
        .0
        .iter()
        .map(|word| u16::from_be_bytes(*word));
    !words.fold(0_u16, |sum, word| {
        let (sum, carry) = sum.overflowing_add(word);
        sum + u16::from(carry)
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_checksum_matches_the_example_of_rfc_1071() {
        assert_eq!(
            checksum(&[0x00, 0x01, 0xf2, 0x03, 0xf4, 0xf5, 0xf6, 0xf7]),
            !0xddf2
        );
    }
}
