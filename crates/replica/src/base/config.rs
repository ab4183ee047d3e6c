//! The configuration that a replica is started with.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use quorate_host::{Clock, Listener, Network};
use quorate_types::limits::CLUSTER_SIZES;
use quorate_types::{AddressError, MemberName, check_address};

use super::profile::Profile;

/// The identity, initial members and settings of a replica.
#[derive(Debug, Clone)]
pub struct ReplicaConfig {
    /// This replica's name; one of `listed`.
    pub name: MemberName,
    /// The replicas that form the cluster: one, three or five. Each must have the same list, in any order. A
    /// replica that joins a running cluster lists itself and some of the members.
    pub listed: Vec<MemberConfig>,
    /// Never form a cluster, only join one. The list may then have any length.
    pub joins: bool,
    /// Follow etcd's rules for members: join only after `member add`, publish a changed name or client
    /// address, and allow two or four initial members. A restart with `joins` may list only this replica.
    pub etcd_membership: bool,
    /// The domain of the headless Service, if the replicas are the pods of a StatefulSet: `NAME-N` is at
    /// `NAME-N.DOMAIN`.
    pub peers_dns: Option<String>,
    /// The preset of heartbeat and election timeouts.
    pub profile: Profile,
    /// The shortest silence after which a follower suspects the leader. With `None`, the profile decides.
    pub leader_silence_min: Option<Duration>,
    /// The leadership returns to a healthy voter with a higher priority.
    pub leader_priority: i32,
    /// The names and values of the settings that must be equal on all replicas. The status warns of a difference.
    pub shared_settings: BTreeMap<String, String>,
    /// How often snapshots are taken.
    pub snapshot: SnapshotEvery,
    /// A session whose stream broke expires after this time, unless its worker resumes it.
    pub session_grace: Duration,
    /// How much history of etcd keys to keep. With `None`, all of it is kept until a client compacts.
    pub compaction: Option<AutoCompaction>,
    /// While this replica leads, an etcd lease whose holder's connection broke expires after this time. With
    /// `None`, it expires after its TTL, as in etcd.
    pub orphan_grace: Option<Duration>,
    /// This replica rejects client writes once etcd keys and their history use this much memory.
    pub kv_quota_bytes: u64,
    /// The version reported in the status.
    pub version: String,
}

/// How often to take snapshots, and how much of the log to keep for lagging followers.
///
/// Whatever the number of entries, the log is also purged after every 64 MiB.
///
/// Keep `keep` small: a new leader bisects the retained entries for a lagging follower that did not vote for it.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct SnapshotEvery {
    /// The number of log entries between snapshots. If the last snapshot is larger than 1 MiB, the next one
    /// also waits until the log has grown by that snapshot's size, or by 100,000 to 200,000 entries.
    pub entries: u64,
    /// The number of entries to keep in the log that the snapshot already covers.
    pub keep: u64,
}

impl Default for SnapshotEvery {
    fn default() -> Self {
        Self {
            entries: 20_000,
            keep: 2_000,
        }
    }
}

/// How much history of etcd keys to keep. The leader compacts the rest automatically.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum AutoCompaction {
    /// Keeps the revisions that were overwritten or deleted within a time window, and slightly more.
    Periodic {
        /// The length of the window; at least one second.
        retention: Duration,
    },
    /// Keeps a number of the newest revisions.
    Revisions {
        /// The number of revisions to keep.
        keep: u64,
    },
}

/// One entry in the configured list of replicas.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub struct MemberConfig {
    /// The replica's name.
    pub name: MemberName,
    /// `host:port` at which other replicas reach it for Raft traffic.
    pub peer_address: String,
    /// `host:port` for liveness links, the connections by which other replicas detect that it crashed. If it
    /// equals `peer_address`, both share one port.
    pub liveness_address: String,
    /// `host:port` for clients. When a replica starts, this may be empty for the others; they report it when
    /// the cluster forms.
    pub client_address: String,
}

/// The bound sockets. The process must open the liveness listener first and close it last, because peers take
/// a closed listener to mean that the process has died.
pub struct Listeners {
    /// Accepts liveness links.
    pub liveness: Listener,
    /// Accepts connections of the peer protocol.
    pub peer: Listener,
}

/// The network and clock of the host, real or simulated.
#[derive(Clone)]
pub struct NetworkAndClock {
    /// Opens outgoing connections.
    pub network: Arc<dyn Network>,
    /// The wall clock.
    pub clock: Arc<dyn Clock>,
}

/// Why a list of replicas is invalid.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum ConfigError {
    /// The list does not have one, three or five replicas.
    #[error(
        "{0} replicas are listed; list 1, 3 or 5 (an even number adds a replica, but no fault tolerance)"
    )]
    GroupSize(usize),
    /// A joining replica lists no other replica.
    #[error(
        "a joining replica needs a member to contact; list this replica and at least one member of the \
         cluster"
    )]
    NobodyToJoin,
    /// A name is listed twice.
    #[error("the replica {0} is listed twice; names must differ")]
    NameTwice(MemberName),
    /// The replica itself is not listed.
    #[error("this replica's name, {0}, is not in the list of replicas; add it or fix the name")]
    NotListed(MemberName),
    /// An address is malformed.
    #[error("an address of replica {name} is malformed")]
    Address {
        /// The replica that the address belongs to.
        name: MemberName,
        /// What is wrong.
        #[source]
        cause: AddressError,
    },
    /// An address is listed twice.
    #[error("the address {0} is listed twice; every listener needs its own address")]
    AddressTwice(String),
}

impl ReplicaConfig {
    /// The configuration of an initial member, with no session grace period, auto-compaction or quota.
    pub fn new(name: MemberName, listed: Vec<MemberConfig>) -> Self {
        Self {
            name,
            listed,
            joins: false,
            etcd_membership: false,
            peers_dns: None,
            profile: Profile::default(),
            leader_silence_min: None,
            leader_priority: 0,
            shared_settings: BTreeMap::new(),
            snapshot: SnapshotEvery::default(),
            session_grace: Duration::ZERO,
            compaction: None,
            orphan_grace: None,
            kv_quota_bytes: u64::MAX,
            version: String::new(),
        }
    }

    /// Validates the list and sorts it by name, which is the order of node ids.
    pub fn checked(self) -> Result<Self, ConfigError> {
        self.check(false)
    }

    /// Like [`Self::checked`], but the client addresses of other replicas may be empty.
    pub fn checked_for_start(self) -> Result<Self, ConfigError> {
        self.check(true)
    }

    fn check(mut self, is_starting: bool) -> Result<Self, ConfigError> {
        if self.joins && self.listed.len() < 2 && !self.etcd_membership {
            return Err(ConfigError::NobodyToJoin);
        }
        let is_allowed_even = self.etcd_membership && [2, 4].contains(&self.listed.len());
        if !self.joins && !is_allowed_even && !CLUSTER_SIZES.contains(&self.listed.len()) {
            return Err(ConfigError::GroupSize(self.listed.len()));
        }
        self.listed.sort_unstable();
        if let Some(twice) = self.listed.windows(2).find(|pair| pair[0].name == pair[1].name) {
            return Err(ConfigError::NameTwice(twice[0].name.clone()));
        }
        if !self.listed.iter().any(|listed| listed.name == self.name) {
            return Err(ConfigError::NotListed(self.name));
        }
        let mut seen = BTreeSet::new();
        for listed in &self.listed {
            let mut addresses = vec![&listed.peer_address, &listed.liveness_address];
            addresses.dedup();
            if !(is_starting && listed.client_address.is_empty() && listed.name != self.name) {
                addresses.push(&listed.client_address);
            }
            for address in addresses {
                check_address(address).map_err(|cause| ConfigError::Address {
                    name: listed.name.clone(),
                    cause,
                })?;
                if !seen.insert(address) {
                    return Err(ConfigError::AddressTwice(address.clone()));
                }
            }
        }
        Ok(self)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn name(name: &str) -> MemberName {
        MemberName::new(name).expect("a good name")
    }

    fn listed(replica: &str) -> MemberConfig {
        MemberConfig {
            name: name(replica),
            peer_address: format!("{replica}:2380"),
            liveness_address: format!("{replica}:2382"),
            client_address: format!("{replica}:2379"),
        }
    }

    fn config(me: &str, names: &[&str]) -> ReplicaConfig {
        ReplicaConfig::new(name(me), names.iter().map(|replica| listed(replica)).collect())
    }

    #[test]
    fn valid_lists_are_accepted_and_sorted() {
        for names in [&["a"][..], &["c", "a", "b"], &["a", "b", "c", "d", "e"]] {
            let checked = config("a", names).checked().expect("a good list");
            assert!(checked.listed.is_sorted());
        }
        let joins = ReplicaConfig {
            joins: true,
            ..config("d", &["a", "b", "c", "d"])
        };
        assert!(joins.checked().is_ok());
    }

    #[test]
    fn only_a_starting_replica_may_omit_the_client_addresses_of_its_peers() {
        let mut three = config("a", &["a", "b", "c"]);
        three.listed[1].liveness_address = "b:2380".to_owned();
        assert!(three.clone().checked().is_ok());
        three.listed[1].client_address.clear();
        assert!(three.clone().checked_for_start().is_ok());
        assert!(three.clone().checked().is_err());
        three.listed[0].client_address.clear();
        assert!(three.checked_for_start().is_err());
    }

    #[test]
    fn invalid_lists_are_rejected() {
        let mut same_port = config("a", &["a", "b", "c"]);
        same_port.listed[1].liveness_address = "a:2380".to_owned();
        let mut no_port = config("a", &["a", "b", "c"]);
        no_port.listed[2].client_address = "c".to_owned();
        let cause = check_address("c").expect_err("no port");
        let cases = [
            (config("a", &[]), ConfigError::GroupSize(0)),
            (config("a", &["a", "b"]), ConfigError::GroupSize(2)),
            (
                ReplicaConfig {
                    joins: true,
                    ..config("a", &["a"])
                },
                ConfigError::NobodyToJoin,
            ),
            (
                ReplicaConfig {
                    joins: true,
                    ..config("x", &["a", "b"])
                },
                ConfigError::NotListed(name("x")),
            ),
            (config("a", &["a", "b", "b"]), ConfigError::NameTwice(name("b"))),
            (config("x", &["a", "b", "c"]), ConfigError::NotListed(name("x"))),
            (same_port, ConfigError::AddressTwice("a:2380".to_owned())),
            (
                no_port,
                ConfigError::Address {
                    name: name("c"),
                    cause,
                },
            ),
        ];
        for (config, want) in cases {
            assert_eq!(config.checked().map(|_| ()), Err(want));
        }
    }
}
