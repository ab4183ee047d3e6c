//! Keeps a candidate that reconnects out of an unrelated cluster, where it would become a second holder.
//!
//! A restored cluster has a new id but the same addresses. A cluster with other addresses may be another
//! installation, at a freed IP address that a seed still resolves to.

use std::time::Duration;

use tokio::time::Instant;

/// How long DNS may still return a freed address. Kubernetes caches a record for 30 s.
pub(super) const STALE_DNS_MAX: Duration = Duration::from_secs(60);

pub(super) struct KnownCluster {
    addresses: Vec<String>,
    foreign_since: Option<Instant>,
}

impl KnownCluster {
    pub(super) fn new(addresses: Vec<String>) -> Self {
        Self {
            addresses,
            foreign_since: None,
        }
    }

    /// Whether to register at a cluster whose members have these addresses.
    pub(super) fn accepts(&mut self, addresses: &[String], now: Instant) -> bool {
        let known = addresses
            .iter()
            .filter(|address| self.addresses.contains(address));
        self.addresses.is_empty()
            || known.count() * 2 > addresses.len()
            || now - *self.foreign_since.get_or_insert(now) >= STALE_DNS_MAX
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_cluster_with_other_addresses_is_accepted_only_after_dns_has_caught_up() {
        let members = |letters: &str| Vec::from_iter(letters.chars().map(String::from));
        let now = Instant::now();
        assert!(KnownCluster::new(Vec::new()).accepts(&members("abc"), now));
        let mut known = KnownCluster::new(members("abc"));
        for (letters, want) in [
            ("abc", true),
            ("a", true),
            ("abd", true),
            ("ayz", false),
            ("x", false),
        ] {
            assert_eq!(known.accepts(&members(letters), now), want, "{letters}");
        }
        assert!(known.accepts(&members("x"), now + STALE_DNS_MAX));
    }
}
