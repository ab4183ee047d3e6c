//! Parses addresses and lists of them.
//!
//! A host keeps its spelling, including letter case: addresses are stored in the membership and compared as
//! strings.

use std::net::Ipv6Addr;

use quorate_types::check_address;
use quorate_types::text::truncate;

use crate::value::boolean;

/// etcd's client port.
pub const CLIENT_PORT: u16 = 2379;
/// etcd's peer port.
pub const PEER_PORT: u16 = 2380;
/// The port of probes, metrics and the console.
pub(crate) const HTTP_PORT: u16 = 9091;
const OPERATOR_PORT: u16 = 2381;
pub(crate) const LOOPBACK: &str = "127.0.0.1";

/// `[SCHEME://]HOST[:PORTS]`, split into its parts.
#[derive(Debug)]
pub(crate) struct Address<'a> {
    /// Whether the scheme is `https`; `None` without a scheme.
    pub(crate) tls: Option<bool>,
    /// May be empty. An IPv6 address is in brackets.
    pub(crate) host: String,
    pub(crate) ports: Option<&'a str>,
}

impl<'a> Address<'a> {
    pub(crate) fn split(text: &'a str) -> Result<Self, String> {
        let (tls, rest) = match text.split_once("://") {
            None => (None, text),
            Some((scheme, rest)) if scheme.eq_ignore_ascii_case("http") => (Some(false), rest),
            Some((scheme, rest)) if scheme.eq_ignore_ascii_case("https") => (Some(true), rest),
            Some((scheme, _)) => {
                let scheme = truncate(scheme, 20);
                return Err(format!(
                    "the scheme {scheme:?} is not supported; use http://, https:// or none"
                ));
            }
        };
        let (host, ports) = host_and_ports(rest.strip_suffix('/').unwrap_or(rest))?;
        Ok(Self { tls, host, ports })
    }

    fn port(&self, default: u16) -> Result<u16, String> {
        let port = self.ports.map_or(Ok(default), str::parse);
        port.map_err(|_| "the port is not a number from 0 to 65535".to_owned())
    }
}

fn host_and_ports(text: &str) -> Result<(String, Option<&str>), String> {
    let is_ipv6 = |host: &str| {
        let without_zone = host.split_once('%').map_or(host, |(address, _)| address);
        without_zone.parse::<Ipv6Addr>().is_ok()
    };
    if let Some(rest) = text.strip_prefix('[') {
        return match rest.split_once(']') {
            Some((host, ports)) if is_ipv6(host) && (ports.is_empty() || ports.starts_with(':')) => {
                Ok((format!("[{host}]"), ports.strip_prefix(':')))
            }
            _ => Err("brackets must enclose an IPv6 address, as in [::1]:2379".to_owned()),
        };
    }
    let may_end_in_port = text.rsplit_once(':').is_some_and(|(host, port)| {
        is_ipv6(host) && port.bytes().all(|byte| byte.is_ascii_digit() || byte == b'/')
    });
    if may_end_in_port {
        return Err(
            "it is unclear where the IPv6 address ends; put it in brackets, as in [::1]:2379".to_owned(),
        );
    }
    if is_ipv6(text) {
        return Ok((format!("[{text}]"), None));
    }
    let (host, ports) = text
        .split_once(':')
        .map_or((text, None), |(host, ports)| (host, Some(ports)));
    if let Some(found) = host.chars().find(|&c| !c.is_alphanumeric() && !"-._".contains(c)) {
        return Err(format!("a host cannot contain {found:?}"));
    }
    if ports.is_none() && host.parse::<u16>().is_ok_and(|port| port > 0) {
        return Err(format!("{host} is a port without a host"));
    }
    Ok((host.to_owned(), ports))
}

/// Splits a list at commas, semicolons and white space. A trailing comma is ignored.
///
/// Any other empty entry is an error: it is usually an unset variable, and skipping it would shrink the
/// cluster.
pub(crate) fn split_list(text: &str) -> Result<Vec<&str>, String> {
    let text = text.trim();
    if text.is_empty() {
        return Err("the list is empty".to_owned());
    }
    let parts = text.strip_suffix([',', ';']).unwrap_or(text).split([',', ';']);
    if parts.clone().any(|part| part.trim().is_empty()) {
        return Err("the list has an empty entry".to_owned());
    }
    Ok(parts.flat_map(str::split_whitespace).collect())
}

/// The client address of a replica.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Endpoint {
    /// `host:port`.
    pub address: String,
    /// Whether the scheme is `https`; `None` without a scheme.
    pub tls: Option<bool>,
}

/// Parses a list of client addresses.
pub fn endpoints(text: &str) -> Result<Vec<Endpoint>, String> {
    let endpoint = |entry| {
        let parts = Address::split(entry)?;
        let host = if parts.host.is_empty() {
            LOOPBACK
        } else {
            &parts.host
        };
        let address = format!("{host}:{}", parts.port(CLIENT_PORT)?);
        check_address(&address).map_err(|error| error.to_string())?;
        let tls = parts.tls;
        Ok(Endpoint { address, tls })
    };
    split_list(text)?.into_iter().map(endpoint).collect()
}

/// Parses a bind address, which must not have a port.
pub(crate) fn bind_host(text: &str) -> Result<String, String> {
    if text.parse::<Ipv6Addr>().is_ok() {
        return Ok(format!("[{text}]"));
    }
    match Address::split(text)? {
        Address { ports: Some(_), .. } => {
            Err("expected a host without a port; ports come from the list of replicas".to_owned())
        }
        Address { host, .. } if host.is_empty() => Err("expected a host such as 0.0.0.0 or ::".to_owned()),
        Address { host, .. } => Ok(host),
    }
}

/// Parses the address of the HTTP port into `host:port`. The host may be empty.
pub fn http_address(text: &str) -> Result<String, String> {
    if let Ok(port) = text.parse::<u16>() {
        return Ok(format!(":{port}"));
    }
    let parts = Address::split(text)?;
    if parts.tls == Some(true) {
        return Err("the HTTP port does not support TLS; use http://".to_owned());
    }
    Ok(format!("{}:{}", parts.host, parts.port(HTTP_PORT)?))
}

/// Parses the local address for operators: `PORT`, `:PORT`, `HOST` or `HOST:PORT`.
pub(crate) fn operator_address(text: &str) -> Result<String, String> {
    if let Ok(port) = text.parse::<u16>() {
        return Ok(format!(":{port}"));
    }
    // `true` would be taken for a host name.
    if text.is_empty() || boolean(text).is_ok() {
        return Err(format!(
            "expected an address such as {LOOPBACK}:{OPERATOR_PORT}, or off"
        ));
    }
    let parts = Address::split(text)?;
    Ok(format!("{}:{}", parts.host, parts.port(OPERATOR_PORT)?))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn check(parse: impl Fn(&str) -> Result<String, String>, cases: &[(&str, Result<&str, &str>)]) {
        for &(text, want) in cases {
            match (parse(text), want) {
                (Err(why), Err(want)) => assert!(why.contains(want), "{text:?}: {why}"),
                (got, want) => assert_eq!(got.as_deref().map_err(String::as_str), want, "{text:?}"),
            }
        }
    }

    #[test]
    fn client_endpoints_are_normalized_or_rejected() {
        let parse = |text: &str| {
            let addresses = endpoints(text)?.into_iter().map(|endpoint| endpoint.address);
            Ok(addresses.collect::<Vec<_>>().join(" "))
        };
        check(
            parse,
            &[
                ("Host:1", Ok("Host:1")),
                ("host", Ok("host:2379")),
                (":7", Ok("127.0.0.1:7")),
                ("http://10.0.0.1:2379", Ok("10.0.0.1:2379")),
                ("HTTPS://host/", Ok("host:2379")),
                ("a:1, b:2,", Ok("a:1 b:2")),
                ("a b\nc;d\r\n", Ok("a:2379 b:2379 c:2379 d:2379")),
                ("::1", Ok("[::1]:2379")),
                ("fd00::2379", Ok("[fd00::2379]:2379")),
                ("http://[fe80::1%2]:7", Ok("[fe80::1%2]:7")),
                ("::1:2379", Err("put it in brackets")),
                ("[::1", Err("brackets must enclose")),
                ("[host]:1", Err("brackets must enclose")),
                ("2379", Err("a port without a host")),
                ("unix://socket", Err("the scheme \"unix\" is not supported")),
                ("http://me@host", Err("cannot contain '@'")),
                ("\"a:1\"", Err("cannot contain '\"'")),
                ("http://host:2379/v3", Err("the port is not a number")),
                ("host:65536", Err("the port is not a number")),
                ("a,,b", Err("an empty entry")),
                (",a", Err("an empty entry")),
                (" ", Err("the list is empty")),
            ],
        );
        let schemes = endpoints("a,http://b,https://c").unwrap();
        let schemes: Vec<_> = schemes.iter().map(|endpoint| endpoint.tls).collect();
        assert_eq!(schemes, [None, Some(false), Some(true)]);
    }

    #[test]
    fn bind_hosts_and_http_addresses_are_normalized_or_rejected() {
        check(
            bind_host,
            &[
                ("0.0.0.0", Ok("0.0.0.0")),
                ("http://0.0.0.0", Ok("0.0.0.0")),
                ("::", Ok("[::]")),
                ("[::]", Ok("[::]")),
                ("fd00::1:2", Ok("[fd00::1:2]")),
                ("0.0.0.0:2379", Err("without a port")),
                ("a,b", Err("cannot contain ','")),
                ("", Err("expected a host")),
            ],
        );
        check(
            http_address,
            &[
                ("0.0.0.0:9091", Ok("0.0.0.0:9091")),
                ("http://127.0.0.1:0/", Ok("127.0.0.1:0")),
                ("localhost", Ok("localhost:9091")),
                ("8080", Ok(":8080")),
                (":8080", Ok(":8080")),
                ("::", Ok("[::]:9091")),
                ("https://host", Err("does not support TLS")),
                ("host:http", Err("the port is not a number")),
            ],
        );
    }
}
