//! Reads seeds as the Go and Python clients do. `tests/seeds.txt` has the examples of all three.

use std::net::Ipv6Addr;

const DEFAULT_HOST: &str = "127.0.0.1";
const DEFAULT_PORT: u16 = 2379;

pub(super) fn ask_for_plaintext(seeds: &[String]) -> bool {
    seeds
        .iter()
        .any(|seed| seed.to_ascii_lowercase().contains("http://"))
}

/// Returns each replica as `host:port`. A seed may itself be a list.
pub(super) fn parse(seeds: &[String], has_tls: bool) -> Result<Vec<String>, String> {
    let is_separator = |c: char| c == ',' || c == ';' || c.is_whitespace();
    let addresses = seeds
        .iter()
        .flat_map(|seed| seed.split(is_separator))
        .filter(|entry| !entry.is_empty())
        .map(|entry| address(entry, has_tls).map_err(|why| format!("{entry:?} {why}")))
        .collect::<Result<Vec<_>, _>>()?;
    if addresses.is_empty() {
        return Err("none given; list at least one replica".to_owned());
    }
    Ok(addresses)
}

fn address(entry: &str, has_tls: bool) -> Result<String, &'static str> {
    const MALFORMED: &str = "is not HOST, HOST:PORT or [IPV6]:PORT";
    let entry = entry.strip_suffix('/').unwrap_or(entry);
    let address = match entry.split_once("://") {
        None => entry,
        Some((scheme, _)) if has_tls && !scheme.eq_ignore_ascii_case("https") => {
            return Err("needs https:// or no scheme, because the client has TLS");
        }
        Some((scheme, _)) if !has_tls && !scheme.eq_ignore_ascii_case("http") => {
            return Err("needs http:// or no scheme, because the client has no TLS");
        }
        Some((_, address)) if address.contains('/') => return Err(MALFORMED),
        Some((_, address)) => address,
    };
    let (host, port) = match address.rsplit_once(':') {
        // An address such as `::1:2379` may end in a port, and is rejected below.
        Some((host, port)) if is_ipv6(address) && !(is_ipv6(host) && is_number(port)) => {
            return Ok(format!("[{address}]:{DEFAULT_PORT}"));
        }
        Some((host, port)) if !address.ends_with(']') => {
            let port = port.parse().ok().filter(|_| is_number(port));
            (host, port.ok_or(MALFORMED)?)
        }
        _ => (address, DEFAULT_PORT),
    };
    if host.contains(':') && !(host.starts_with('[') && host.ends_with(']')) {
        return Err(MALFORMED);
    }
    let host = if host.is_empty() { DEFAULT_HOST } else { host };
    Ok(format!("{host}:{port}"))
}

fn is_ipv6(text: &str) -> bool {
    let without_zone = text.split_once('%').map_or(text, |(address, _)| address);
    without_zone.parse::<Ipv6Addr>().is_ok()
}

fn is_number(text: &str) -> bool {
    text.bytes().all(|byte| byte.is_ascii_digit())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn seeds_are_read_as_in_the_other_clients() {
        let lines = include_str!("../../tests/seeds.txt").lines();
        let examples = Vec::from_iter(lines.filter(|line| line.contains('|')));
        assert!(!examples.is_empty());
        for example in examples {
            let cells = Vec::from_iter(example.split('|'));
            let addresses = parse(&[cells[1].replace("\\n", "\n")], cells[0] == "tls");
            let got = addresses.map_or("invalid".to_owned(), |addresses| addresses.join(" "));
            assert_eq!(got, cells[2], "{example}");
        }
    }
}
