//! A virtual network with one namespace for each replica, all on one bridge, whose links can be cut.
//!
//! The bridge and the test's clients have a namespace of their own, so the machine's network is not touched.
//! Each host has one address and all ports to itself. Namespace names are unique to this process. Dropping a
//! [`Network`] removes its namespaces, and creating one removes those that a killed test left behind.
//!
//! Faults are packet filter rules in the receiver's namespace. A cut drops packets silently, like a broken
//! cable, and closes no connection. A rejection responds with a TCP reset, as a firewall may. Delay comes
//! from limiting bandwidth with [`Network::narrow`], because many kernels lack the module for a fixed delay.
//!
//! This module needs root, `ip` (iproute2), `iptables` and `nsenter`. [`unavailable`] reports what is
//! missing.

mod command;
mod group;
mod rule;
mod sweep;
mod whole;

use std::fs::File;
use std::net::Ipv4Addr;
use std::path::PathBuf;
use std::sync::atomic::{AtomicU32, Ordering};
use std::sync::{Mutex, MutexGuard, PoisonError};

use crate::error::KitError;
use command::{ip, run};
pub use group::{CLIENT_PORT, Group, LIVENESS_PORT, PEER_PORT, Plan};
pub use rule::{Place, Ports, Rule};
pub use whole::Whole;

/// The number of networks that this process has created.
static NETWORKS: AtomicU32 = AtomicU32::new(0);

/// A set of network namespaces connected by a bridge.
#[derive(Debug)]
pub struct Network {
    /// The prefix of the namespaces' names.
    prefix: String,
    hosts: usize,
    /// The hosts whose bandwidth is limited.
    narrow: Mutex<Vec<usize>>,
}

/// The longest time that a packet may queue at a bandwidth-limited link. Excess packets are dropped.
const QUEUE_LATENCY_MAX: &str = "1s";

/// Returns why this machine cannot create a [`Network`], or `None` if it can.
#[must_use]
pub fn unavailable() -> Option<String> {
    let try_all = || {
        let network = Network::new(2)?;
        network.apply(&[Rule::refuse(Place::Host(0), Place::Host(1), Ports::To(1))])?;
        network.heal()?;
        network.inside(async || ())
    };
    try_all().err().map(|error| error.to_string())
}

impl Network {
    /// Creates a network of `hosts` hosts, which can all reach each other and the test.
    ///
    /// # Errors
    /// [`KitError::Command`] when the system does not allow it.
    pub fn new(hosts: usize) -> Result<Self, KitError> {
        sweep::stale();
        let number = NETWORKS.fetch_add(1, Ordering::Relaxed);
        let prefix = format!("{}{}-{number}", sweep::PREFIX, std::process::id());
        // Created first, so that dropping it cleans up if a later step fails.
        let network = Self {
            prefix,
            hosts,
            narrow: Mutex::default(),
        };
        let hub = network.namespace(Place::Test);
        ip(&["netns", "add", &hub])?;
        ip(&["-n", &hub, "link", "set", "lo", "up"])?;
        ip(&["-n", &hub, "link", "add", "br0", "type", "bridge"])?;
        let address = format!("{}/24", network.address(Place::Test));
        ip(&["-n", &hub, "addr", "add", &address, "dev", "br0"])?;
        ip(&["-n", &hub, "link", "set", "br0", "up"])?;
        for host in 0..hosts {
            let name = network.namespace(Place::Host(host));
            let (port, address) = (
                format!("p{host}"),
                format!("{}/24", network.address(Place::Host(host))),
            );
            ip(&["netns", "add", &name])?;
            ip(&[
                "-n", &hub, "link", "add", &port, "type", "veth", "peer", "name", "eth0", "netns", &name,
            ])?;
            ip(&["-n", &hub, "link", "set", &port, "master", "br0", "up"])?;
            ip(&["-n", &name, "addr", "add", &address, "dev", "eth0"])?;
            ip(&["-n", &name, "link", "set", "lo", "up"])?;
            ip(&["-n", &name, "link", "set", "eth0", "up"])?;
        }
        Ok(network)
    }

    /// Returns the address of a host or of the test. Networks are isolated, so all use the same addresses.
    #[must_use]
    pub fn address(&self, place: Place) -> Ipv4Addr {
        place.address()
    }

    fn namespace(&self, place: Place) -> String {
        match place {
            Place::Test => format!("{}-hub", self.prefix),
            Place::Host(host) => format!("{}-{host}", self.prefix),
        }
    }

    fn path(&self, place: Place) -> PathBuf {
        PathBuf::from("/run/netns").join(self.namespace(place))
    }

    /// Adds these rules to the active ones.
    ///
    /// # Errors
    /// [`KitError::Command`] when the packet filter refuses them.
    pub fn apply(&self, rules: &[Rule]) -> Result<(), KitError> {
        for rule in rules {
            self.filter(rule.receiver(), &rule.arguments())?;
        }
        Ok(())
    }

    /// Changes a host's address.
    pub(crate) fn readdress(&self, place: Place, old: Ipv4Addr, new: Ipv4Addr) -> Result<(), KitError> {
        let name = self.namespace(place);
        ip(&["-n", &name, "addr", "del", &format!("{old}/24"), "dev", "eth0"])?;
        ip(&["-n", &name, "addr", "add", &format!("{new}/24"), "dev", "eth0"])
    }

    /// Drops all packets between `a` and `b`, in both directions.
    ///
    /// # Errors
    /// See [`Network::apply`].
    pub fn cut(&self, a: Place, b: Place) -> Result<(), KitError> {
        self.apply(&[Rule::lose(a, b, Ports::All), Rule::lose(b, a, Ports::All)])
    }

    /// Drops the packets from `from` to `to`. The other direction keeps working.
    ///
    /// # Errors
    /// See [`Network::apply`].
    pub fn cut_one_way(&self, from: Place, to: Place) -> Result<(), KitError> {
        self.apply(&[Rule::lose(from, to, Ports::All)])
    }

    /// Cuts a host off from all other hosts. The test can still reach it, to check its responses.
    ///
    /// # Errors
    /// See [`Network::apply`].
    pub fn isolate(&self, host: usize) -> Result<(), KitError> {
        for other in (0..self.hosts).filter(|other| *other != host) {
            self.cut(Place::Host(host), Place::Host(other))?;
        }
        Ok(())
    }

    /// Limits a host's bandwidth in both directions. Excess traffic queues for up to a second, and is dropped
    /// beyond that.
    ///
    /// # Errors
    /// [`KitError::Command`] when this kernel or its tools have no such thing.
    pub fn narrow(&self, host: usize, kbit_per_s: u32) -> Result<(), KitError> {
        let rate = format!("{kbit_per_s}kbit");
        // Recorded first, so that `heal` also undoes a partly applied limit.
        self.narrow_hosts().push(host);
        for (place, device) in self.ends(host) {
            let name = self.namespace(place);
            let queue = [
                "root",
                "tbf",
                "rate",
                &rate,
                "burst",
                "8kb",
                "latency",
                QUEUE_LATENCY_MAX,
            ];
            let replace = ["-n", &name, "qdisc", "replace", "dev", &device];
            run("tc", &[&replace[..], &queue].concat())?;
        }
        Ok(())
    }

    /// The two ends of a host's link.
    fn ends(&self, host: usize) -> [(Place, String); 2] {
        [
            (Place::Host(host), "eth0".to_owned()),
            (Place::Test, format!("p{host}")),
        ]
    }

    fn narrow_hosts(&self) -> MutexGuard<'_, Vec<usize>> {
        self.narrow.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Removes all rules and bandwidth limits.
    ///
    /// # Errors
    /// See [`Network::apply`].
    pub fn heal(&self) -> Result<(), KitError> {
        let narrow = std::mem::take(&mut *self.narrow_hosts());
        for (place, device) in narrow.into_iter().flat_map(|host| self.ends(host)) {
            let name = self.namespace(place);
            run(
                "tc",
                &["-n", &name, "qdisc", "replace", "dev", &device, "root", "pfifo"],
            )?;
        }
        for place in self.places() {
            self.filter(place, &["-F".to_owned(), "INPUT".to_owned()])?;
        }
        Ok(())
    }

    /// Runs `test` in the bridge's namespace. Its sockets, and those of the tasks it spawns, are opened
    /// there.
    ///
    /// # Errors
    /// [`KitError::Namespace`] when it cannot be entered.
    ///
    /// # Panics
    /// When the test does.
    pub fn inside<T: Send>(&self, test: impl AsyncFnOnce() -> T + Send) -> Result<T, KitError> {
        let path = self.path(Place::Test);
        let enter = || {
            enter_namespace(&File::open(&path)?)?;
            // This thread creates the runtime's workers, so they inherit the namespace.
            tokio::runtime::Builder::new_multi_thread()
                .worker_threads(2)
                .enable_all()
                .build()
        };
        let within = || match enter() {
            Ok(runtime) => Ok(runtime.block_on(test())),
            Err(cause) => Err(KitError::Namespace {
                name: self.namespace(Place::Test),
                cause,
            }),
        };
        // Use a separate thread, because a thread that has changed its namespace must not be reused.
        std::thread::scope(|scope| match scope.spawn(within).join() {
            Ok(result) => result,
            Err(panic) => std::panic::resume_unwind(panic),
        })
    }

    fn places(&self) -> impl Iterator<Item = Place> {
        (0..self.hosts).map(Place::Host).chain([Place::Test])
    }

    fn filter(&self, place: Place, arguments: &[String]) -> Result<(), KitError> {
        let net = format!("--net={}", self.path(place).display());
        let mut all = vec![net.as_str(), "iptables", "-w"];
        all.extend(arguments.iter().map(String::as_str));
        run("nsenter", &all)
    }
}

impl Drop for Network {
    fn drop(&mut self) {
        for place in self.places() {
            // This fails if the namespace was never created. After other failures, the next test removes it.
            let _ = ip(&["netns", "del", &self.namespace(place)]);
        }
    }
}

#[cfg(target_os = "linux")]
fn enter_namespace(namespace: &File) -> std::io::Result<()> {
    use std::os::fd::AsFd;

    use rustix::thread::{LinkNameSpaceType, move_into_link_name_space};

    Ok(move_into_link_name_space(
        namespace.as_fd(),
        Some(LinkNameSpaceType::Network),
    )?)
}

#[cfg(not(target_os = "linux"))]
fn enter_namespace(_namespace: &File) -> std::io::Result<()> {
    Err(std::io::Error::new(
        std::io::ErrorKind::Unsupported,
        "network namespaces need Linux",
    ))
}
