//! Finds the URL of a member's console, for a browser that has lost its own replica.

use std::net::{IpAddr, SocketAddr};

/// `None` if the member serves no console, or serves it only to a host that the browser is unlikely to be on.
pub(super) fn console_url(listener: &str, client_address: &str) -> Option<String> {
    let listener: SocketAddr = listener.parse().ok()?;
    let (host, _) = client_address.rsplit_once(':')?;
    if listener.ip().is_unspecified() {
        return Some(format!("http://{host}:{}/", listener.port()));
    }
    let ip = host.trim_matches(['[', ']']).parse::<IpAddr>();
    let is_local_cluster = host == "localhost" || ip.is_ok_and(|ip| ip.is_loopback());
    (is_local_cluster || !listener.ip().is_loopback()).then(|| format!("http://{listener}/"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_url_names_an_address_that_a_browser_can_dial() {
        for (listener, client_address, want) in [
            ("0.0.0.0:9091", "a.example:2379", Some("http://a.example:9091/")),
            ("[::]:9092", "[fd00::1]:2379", Some("http://[fd00::1]:9092/")),
            ("192.0.2.7:9091", "a.example:2379", Some("http://192.0.2.7:9091/")),
            ("127.0.0.1:9091", "127.0.0.1:2379", Some("http://127.0.0.1:9091/")),
            ("127.0.0.1:9091", "a.example:2379", None),
            ("", "a.example:2379", None),
        ] {
            assert_eq!(console_url(listener, client_address).as_deref(), want);
        }
    }
}
