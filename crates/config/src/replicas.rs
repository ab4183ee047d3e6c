//! Parses the list of replicas: `NAME=HOST` or `NAME=HOST:CLIENTS/PEERS/LIVENESS` (three port numbers).

use quorate_replica::MemberConfig;
use quorate_types::MemberName;

use crate::address::{Address, CLIENT_PORT, PEER_PORT, split_list};
use crate::value::excerpt;

/// etcd's client and peer ports, and the liveness port, over which replicas detect a crashed peer.
const DEFAULT_PORTS: [u16; 3] = [CLIENT_PORT, PEER_PORT, 2382];
const SYNTAX_HINT: &str = "write NAME=HOST or NAME=HOST:CLIENTS/PEERS/LIVENESS";

/// Parses a `--replicas` list. If `tls` says whether TLS is on, the scheme of each URL must agree with it.
pub fn parse_replicas(text: &str, tls: Option<bool>) -> Result<Vec<MemberConfig>, String> {
    let text = text.split('=').map(str::trim).collect::<Vec<_>>().join("=");
    let parse = |entry| parse(entry, tls).map_err(|why| format!("in {:?}, {why}", excerpt(entry)));
    split_list(&text)?.into_iter().map(parse).collect()
}

/// Lists the first `size` pods of the StatefulSet of `member`. If `member` has a higher ordinal, it is
/// appended and the returned bool is true: it must join the cluster instead of forming it.
pub(crate) fn stateful_set_members(
    member: &str,
    domain: &str,
    size: u64,
) -> Result<(Vec<MemberConfig>, bool), String> {
    let ordinal = |text: &str| {
        text.parse::<u64>()
            .ok()
            .filter(|number| number.to_string() == text)
    };
    let named = member
        .rsplit_once('-')
        .and_then(|(set, number)| Some((set, ordinal(number)?)));
    let Some((set, own)) = named else {
        return Err(format!(
            "this replica's name, {:?}, is not that of a StatefulSet's pod, such as quorate-0; set --name",
            excerpt(member)
        ));
    };
    let domain = domain.trim_matches('.');
    let ordinals = (0..size).chain((own >= size).then_some(own));
    let listed = ordinals.map(|ordinal| parse(&format!("{set}-{ordinal}={set}-{ordinal}.{domain}"), None));
    Ok((listed.collect::<Result<_, _>>()?, own >= size))
}

fn parse(entry: &str, tls: Option<bool>) -> Result<MemberConfig, String> {
    let (name, address) = entry
        .split_once('=')
        .ok_or_else(|| format!("the '=' is missing; {SYNTAX_HINT}"))?;
    let name = MemberName::new(name).map_err(|error| error.to_string())?;
    let address = Address::split(address)?;
    if address.host.is_empty() {
        return Err(format!("the host is missing; {SYNTAX_HINT}"));
    }
    match (address.tls, tls) {
        (Some(true), Some(false)) => return Err("https:// needs tls_cert, tls_key and tls_ca".to_owned()),
        (Some(false), Some(true)) => {
            return Err("the scheme is http:// but TLS is on; write https://".to_owned());
        }
        _ => {}
    }
    let ports = address.ports.map_or(Ok(DEFAULT_PORTS), ports)?;
    let [client_address, peer_address, liveness_address] =
        ports.map(|port| format!("{}:{port}", address.host));
    Ok(MemberConfig {
        name,
        client_address,
        peer_address,
        liveness_address,
    })
}

fn ports(text: &str) -> Result<[u16; 3], String> {
    let port = |port: &str| port.parse::<u16>().ok().filter(|&port| port > 0);
    let ports: Vec<_> = text.split('/').map(port).collect();
    match ports[..] {
        [Some(clients), Some(peers), Some(liveness)] => Ok([clients, peers, liveness]),
        // A single default port, as in etcd's client URLs and --initial-cluster, selects all default ports.
        [Some(port)] if DEFAULT_PORTS[..2].contains(&port) => Ok(DEFAULT_PORTS),
        [Some(port)] => Err(format!(
            "{port} could be the client or the peer port; give all three ports, as in :2379/2380/2382"
        )),
        _ => Err("expected three ports from 1 to 65535, as in :2379/2380/2382".to_owned()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// These strings are stored in the membership, so they must never change.
    #[test]
    fn entries_expand_to_stable_address_strings() {
        let cases = [
            ("a=Host.", "Host.:2379 Host.:2380 Host.:2382"),
            ("a=10.0.0.1:1/02/3", "10.0.0.1:1 10.0.0.1:2 10.0.0.1:3"),
            ("a=[::1]", "[::1]:2379 [::1]:2380 [::1]:2382"),
            ("a=[FD00:0::1]:7/8/9", "[FD00:0::1]:7 [FD00:0::1]:8 [FD00:0::1]:9"),
            ("a=my_host-0", "my_host-0:2379 my_host-0:2380 my_host-0:2382"),
        ];
        for (entry, want) in cases {
            let listed = parse(entry, None).expect(entry);
            let got = [
                listed.client_address,
                listed.peer_address,
                listed.liveness_address,
            ];
            assert_eq!(got.join(" "), want);
        }
    }

    #[test]
    fn ordinary_spellings_equal_the_canonical_one() {
        let want = parse_replicas("a=x,b=10.0.0.2,c=[::1]", None).unwrap();
        assert_eq!(want.len(), 3);
        for text in [
            "a=x, b=10.0.0.2 ,c=[::1],",
            "a = x; b = 10.0.0.2; c = ::1",
            "a=x b=10.0.0.2 c=[::1]",
            "\n  a=x,\r\n  b=10.0.0.2\n  c=[::1]\n",
            "a=x:2379,b=10.0.0.2:2379/2380/2382,c=[::1]:2379",
            "a=http://x:2380,b=HTTP://10.0.0.2:2380/,c=http://[::1]",
        ] {
            assert_eq!(parse_replicas(text, Some(false)).as_ref(), Ok(&want), "{text:?}");
        }
    }

    #[test]
    fn the_scheme_must_agree_with_the_tls_settings() {
        let cases = [
            ("a=https://x", Some(true), true),
            ("a=https://x", None, true),
            ("a=https://x", Some(false), false),
            ("a=http://x", Some(true), false),
            ("a=x", Some(true), true),
        ];
        for (text, tls, want) in cases {
            assert_eq!(parse_replicas(text, tls).is_ok(), want, "{text} {tls:?}");
        }
    }

    #[test]
    fn replicas_are_derived_from_the_pod_name_of_a_stateful_set() {
        let parsed = |member, domain, size| {
            let (listed, join_only) = stateful_set_members(member, domain, size)?;
            let entries = listed
                .iter()
                .map(|listed| format!("{}={}", listed.name, listed.peer_address));
            Ok::<_, String>((entries.collect::<Vec<_>>().join(" "), join_only))
        };
        let three = "q-0=q-0.d.svc:2380 q-1=q-1.d.svc:2380 q-2=q-2.d.svc:2380";
        assert_eq!(parsed("q-1", "d.svc", 3), Ok((three.to_owned(), false)));
        assert_eq!(parsed("q-0", ".d.svc.", 3), Ok((three.to_owned(), false)));
        let four = format!("{three} q-3=q-3.d.svc:2380");
        assert_eq!(parsed("q-3", "d.svc", 3), Ok((four, true)));
        let one = "my-q-0=my-q-0.d:2380".to_owned();
        assert_eq!(parsed("my-q-0", "d", 1), Ok((one, false)));
        let long = "x".repeat(100_000);
        let cases = [
            ("quorate", "d", "is not that of a StatefulSet's pod"),
            ("quorate-01", "d", "is not that of a StatefulSet's pod"),
            (&long, "d", "is not that of a StatefulSet's pod"),
            ("-0", "d", "name"),
            ("q-0", "d,e", "cannot contain ','"),
        ];
        for (member, domain, want) in cases {
            let why = parsed(member, domain, 3).expect_err(want);
            assert!(why.contains(want) && why.len() < 300, "{want}: {why}");
        }
    }

    #[test]
    fn errors_are_one_short_line_with_the_cause() {
        let huge = format!("a={}:1", "x".repeat(1_000_000));
        let cases = [
            ("", "the list is empty"),
            ("a=x,,", "an empty entry"),
            ("10.0.0.1", "the '=' is missing"),
            ("a\u{1b}[2J", "the '=' is missing"),
            ("=host", "name is empty"),
            ("a=", "the host is missing"),
            ("a=:1/2/3", "the host is missing"),
            ("a=x|b=y", "cannot contain '|'"),
            (
                "a=http://host:12380",
                "12380 could be the client or the peer port",
            ),
            ("a=host:1/2/3/4", "three ports"),
            ("a=host:0/1/2", "three ports"),
            ("a=host:1/2/65536", "three ports"),
            ("a=::1:1/2/3", "put it in brackets"),
            (&huge, "three ports"),
        ];
        for (text, want) in cases {
            let why = parse_replicas(text, None).expect_err(want);
            assert!(why.contains(want) && why.len() < 300, "{want}: {why}");
            assert!(!why.chars().any(char::is_control), "{why}");
        }
    }
}
