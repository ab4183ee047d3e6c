//! Creates a namespace for each host and one for the bridge and the test, and injects faults between them.

use std::fs::File;
use std::net::Ipv4Addr;
use std::path::PathBuf;
use std::sync::atomic::{AtomicU32, Ordering};
use std::sync::{Mutex, MutexGuard, PoisonError};

use super::cleanup;
use super::command::{ip, run};
use super::rule::{Location, Ports, Rule};
use crate::error::KitError;

static NETWORKS_CREATED: AtomicU32 = AtomicU32::new(0);

/// A set of network namespaces connected by a bridge.
#[derive(Debug)]
pub struct Network {
    prefix: String,
    hosts: usize,
    limited: Mutex<Vec<usize>>,
}

/// The longest time that a packet may queue at a bandwidth-limited link. Excess packets are dropped.
const QUEUE_LATENCY_MAX: &str = "1s";

/// Returns why this machine cannot create a [`Network`], or `None` if it can.
#[must_use]
pub fn unavailable() -> Option<String> {
    let try_all = || {
        let network = Network::new(2)?;
        network.apply(&[Rule::refuse(Location::Host(0), Location::Host(1), Ports::To(1))])?;
        network.heal()?;
        network.inside(async || ())
    };
    try_all().err().map(|error| error.to_string())
}

impl Network {
    /// Creates a network of `hosts` hosts, which can all reach each other and the test.
    pub fn new(hosts: usize) -> Result<Self, KitError> {
        cleanup::remove_stale();
        let number = NETWORKS_CREATED.fetch_add(1, Ordering::Relaxed);
        let prefix = format!("{}{}-{number}", cleanup::PREFIX, std::process::id());
        // Build the value first, so that dropping it cleans up if a later step fails.
        let network = Self {
            prefix,
            hosts,
            limited: Mutex::default(),
        };
        let bridge = network.namespace(Location::Test);
        ip(&["netns", "add", &bridge])?;
        ip(&["-n", &bridge, "link", "set", "lo", "up"])?;
        ip(&["-n", &bridge, "link", "add", "br0", "type", "bridge"])?;
        let address = format!("{}/24", network.address(Location::Test));
        ip(&["-n", &bridge, "addr", "add", &address, "dev", "br0"])?;
        ip(&["-n", &bridge, "link", "set", "br0", "up"])?;
        for host in 0..hosts {
            let name = network.namespace(Location::Host(host));
            let (port, address) = (
                format!("p{host}"),
                format!("{}/24", network.address(Location::Host(host))),
            );
            ip(&["netns", "add", &name])?;
            ip(&[
                "-n", &bridge, "link", "add", &port, "type", "veth", "peer", "name", "eth0", "netns", &name,
            ])?;
            ip(&["-n", &bridge, "link", "set", &port, "master", "br0", "up"])?;
            ip(&["-n", &name, "addr", "add", &address, "dev", "eth0"])?;
            ip(&["-n", &name, "link", "set", "lo", "up"])?;
            ip(&["-n", &name, "link", "set", "eth0", "up"])?;
        }
        Ok(network)
    }

    /// Returns the address of a host or of the test. Networks are isolated, so all use the same addresses.
    #[must_use]
    pub fn address(&self, location: Location) -> Ipv4Addr {
        location.address()
    }

    fn namespace(&self, location: Location) -> String {
        match location {
            Location::Test => format!("{}-hub", self.prefix),
            Location::Host(host) => format!("{}-{host}", self.prefix),
        }
    }

    pub(super) fn path(&self, location: Location) -> PathBuf {
        PathBuf::from("/run/netns").join(self.namespace(location))
    }

    /// Adds these rules to the active ones.
    pub fn apply(&self, rules: &[Rule]) -> Result<(), KitError> {
        for rule in rules {
            self.run_iptables(rule.receiver(), &rule.arguments())?;
        }
        Ok(())
    }

    pub(crate) fn readdress(&self, location: Location, old: Ipv4Addr, new: Ipv4Addr) -> Result<(), KitError> {
        let name = self.namespace(location);
        ip(&["-n", &name, "addr", "del", &format!("{old}/24"), "dev", "eth0"])?;
        ip(&["-n", &name, "addr", "add", &format!("{new}/24"), "dev", "eth0"])
    }

    /// Drops all packets between `a` and `b`, in both directions.
    pub fn cut(&self, a: Location, b: Location) -> Result<(), KitError> {
        self.apply(&[Rule::lose(a, b, Ports::All), Rule::lose(b, a, Ports::All)])
    }

    /// Drops the packets from `from` to `to`. The other direction keeps working.
    pub fn cut_one_way(&self, from: Location, to: Location) -> Result<(), KitError> {
        self.apply(&[Rule::lose(from, to, Ports::All)])
    }

    /// Cuts a host off from all other hosts. The test can still reach it, to check its responses.
    pub fn isolate(&self, host: usize) -> Result<(), KitError> {
        for other in (0..self.hosts).filter(|other| *other != host) {
            self.cut(Location::Host(host), Location::Host(other))?;
        }
        Ok(())
    }

    /// Limits a host's bandwidth in both directions. Excess traffic is dropped after queueing for a second.
    pub fn limit_bandwidth(&self, host: usize, kbit_per_s: u32) -> Result<(), KitError> {
        let rate = format!("{kbit_per_s}kbit");
        // Record the host first, so that `heal` also undoes a partly applied limit.
        self.limited_hosts().push(host);
        for (location, device) in self.link_ends(host) {
            let name = self.namespace(location);
            let replace = ["-n", &name, "qdisc", "replace", "dev", &device, "root", "tbf"];
            let limits = ["rate", &rate, "burst", "8kb", "latency", QUEUE_LATENCY_MAX];
            run("tc", &[&replace[..], &limits].concat())?;
        }
        Ok(())
    }

    fn link_ends(&self, host: usize) -> [(Location, String); 2] {
        [
            (Location::Host(host), "eth0".to_owned()),
            (Location::Test, format!("p{host}")),
        ]
    }

    fn limited_hosts(&self) -> MutexGuard<'_, Vec<usize>> {
        self.limited.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Removes all rules and bandwidth limits.
    pub fn heal(&self) -> Result<(), KitError> {
        let limited = std::mem::take(&mut *self.limited_hosts());
        for (location, device) in limited.into_iter().flat_map(|host| self.link_ends(host)) {
            let name = self.namespace(location);
            run(
                "tc",
                &["-n", &name, "qdisc", "replace", "dev", &device, "root", "pfifo"],
            )?;
        }
        for location in self.locations() {
            self.run_iptables(location, &["-F".to_owned(), "INPUT".to_owned()])?;
        }
        Ok(())
    }

    /// Runs `test` in the bridge's namespace, where it and the tasks that it spawns open their sockets.
    pub fn inside<T: Send>(&self, test: impl AsyncFnOnce() -> T + Send) -> Result<T, KitError> {
        let path = self.path(Location::Test);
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
                name: self.namespace(Location::Test),
                cause,
            }),
        };
        // Use a separate thread, because a thread that has changed its namespace must not be reused.
        std::thread::scope(|scope| match scope.spawn(within).join() {
            Ok(result) => result,
            Err(panic) => std::panic::resume_unwind(panic),
        })
    }

    fn locations(&self) -> impl Iterator<Item = Location> {
        (0..self.hosts).map(Location::Host).chain([Location::Test])
    }

    fn run_iptables(&self, location: Location, arguments: &[String]) -> Result<(), KitError> {
        let net = format!("--net={}", self.path(location).display());
        let mut all = vec![net.as_str(), "iptables", "-w"];
        all.extend(arguments.iter().map(String::as_str));
        run("nsenter", &all)
    }
}

impl Drop for Network {
    fn drop(&mut self) {
        for location in self.locations() {
            // The namespace may not exist. If it stays behind, a later test run's `Network::new` removes it.
            let _ = ip(&["netns", "del", &self.namespace(location)]);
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
