//! The settings and errors of the supervisor. Candidate hosts compete for an elected role, and the role's
//! holder runs the service for as long as it renews its lease.

use std::ffi::OsString;
use std::fmt;
use std::net::{IpAddr, SocketAddr};
use std::str::FromStr;
use std::time::Duration;

use quorate_client::Client;
use serde::{Deserialize, Serialize};

const STOP_PERIOD_MIN: Duration = Duration::from_millis(600);

/// Creates a client of the cluster. The supervisor needs a new client after a restore from a backup.
pub type ClientFactory = Box<dyn Fn() -> Result<Client, String>>;

/// A callback that loads the settings from the configuration file.
pub type SettingsLoader<T> = Box<dyn Fn() -> Result<T, String>>;

/// Why the supervisor ended.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    /// The settings do not work on this host. Nothing was started.
    #[error("{0}")]
    Setup(String),
    /// A hook, the check or a system call failed.
    #[error("{0}")]
    Failed(String),
    /// The cluster rejected the candidate.
    #[error(transparent)]
    Cluster(Box<quorate_client::Error>),
}

/// The settings of one candidate.
#[derive(Debug, Clone)]
pub struct Settings {
    /// The program, addresses and hooks that are active on the role's holder.
    pub service: Service,
    /// The highest priority wins an election.
    pub priority: u32,
    /// How long the lease on the role lasts after each renewal.
    pub ttl: Duration,
    /// How long to wait before taking the role from a holder of lower priority. `None` disables preemption.
    pub preempt_after: Option<Duration>,
    /// The health checks.
    pub checks: Vec<Check>,
    /// A shell command to run after each change of state. Nothing waits for it.
    pub on_change: Option<String>,
    /// Where to serve the HTTP probe.
    pub probe: Option<SocketAddr>,
    /// When to campaign again after the service ended by itself.
    pub restart: Restart,
    /// The longest delay after a failure.
    pub backoff_max: Duration,
}

/// Everything that runs only on the holder.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Service {
    /// The role's name. It is empty for a program that runs without a role.
    pub role: String,
    /// This candidate's name.
    pub candidate: String,
    /// The program and its arguments, or nothing.
    pub program: Vec<OsString>,
    /// The virtual IP addresses.
    pub vips: Vec<Vip>,
    /// The network interface of `vips`. Unused without them.
    pub interface: String,
    /// A shell command to run before the program starts.
    pub on_active: Option<String>,
    /// A shell command to run after the program has stopped, and at startup.
    pub on_standby: Option<String>,
    /// How long a hook may run.
    pub hook_timeout: Duration,
    /// The time between SIGTERM and SIGKILL. It is cut short if the lease is about to expire.
    pub stop_timeout: Duration,
    /// How long before the lease expires the stop begins when renewals fail.
    pub stop_margin: Duration,
    /// The part of `stop_margin` that is kept for `on_standby`. Zero without that hook.
    pub standby_time: Duration,
}

impl Service {
    /// The part of the stop margin before `on_standby` must start. Even if that hook wants the whole margin, the
    /// watchdog needs some time to react before the supervisor takes over.
    fn stop_period(&self) -> Duration {
        let rest = self.stop_margin.saturating_sub(self.standby_time);
        rest.max(self.stop_margin.min(STOP_PERIOD_MIN))
    }

    /// How long before the lease expires the watchdog kills the program. That is halfway through the stop period,
    /// whose second half allows for scheduling delays.
    #[must_use]
    pub fn kill_margin(&self) -> Duration {
        self.stop_margin - self.stop_period() / 2
    }

    /// How long before the lease expires the supervisor stops the service, if the watchdog has not.
    #[must_use]
    pub fn takeover_margin(&self) -> Duration {
        self.stop_margin - self.stop_period() * 3 / 4
    }
}

/// A health check.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Check {
    /// A shell command that exits with 0 if the service is healthy.
    pub command: String,
    /// The pause between two runs.
    pub interval: Duration,
    /// A run that takes longer has failed.
    pub timeout: Duration,
    /// This many consecutive failures make the service unhealthy.
    pub failures: u32,
    /// Failures are ignored for this long after the service starts, or until the check first passes.
    pub start_period: Duration,
    /// This many consecutive successes make an unhealthy service healthy.
    pub successes: u32,
    /// Whether the check runs on every candidate at all times, and not only while the service runs.
    pub is_host_check: bool,
    /// If set, a failing host check lowers the priority by this much, and the candidate stays eligible.
    pub weight: Option<u32>,
}

/// When a candidate campaigns again after its service ended by itself.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Restart {
    /// Campaigns again unless the program exited with 0.
    OnFailure,
    /// Campaigns again after any exit code.
    Always,
    /// Never: the supervisor exits.
    Never,
}

/// A virtual IP address with the length of its network prefix.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct Vip {
    /// The address.
    pub ip: IpAddr,
    /// The prefix length in bits.
    pub prefix: u8,
}

impl FromStr for Vip {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        let (ip, prefix) = text
            .split_once('/')
            .map_or((text, None), |(ip, prefix)| (ip, Some(prefix)));
        let ip: IpAddr = ip
            .parse()
            .map_err(|_| "expected an address such as 192.0.2.10/24 or 2001:db8::10/64")?;
        let is_special = match ip {
            IpAddr::V4(ip) => ip.is_broadcast(),
            IpAddr::V6(ip) => ip.to_ipv4_mapped().is_some(),
        };
        if is_special || ip.is_unspecified() || ip.is_multicast() || ip.is_loopback() {
            return Err("expected a unicast address that other hosts can reach".to_owned());
        }
        let bits = if ip.is_ipv4() { 32 } else { 128 };
        match prefix.map_or(Ok(bits), str::parse) {
            Ok(prefix) if (1..=bits).contains(&prefix) => Ok(Self { ip, prefix }),
            _ => Err(format!("expected a prefix length from 1 to {bits}")),
        }
    }
}

impl fmt::Display for Vip {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}/{}", self.ip, self.prefix)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_program_is_killed_before_the_time_of_the_stop_hook_begins() {
        // In milliseconds: the stop margin, the hook's time, the kill margin and the takeover margin.
        for (margin, hook, want) in [
            (0, 0, [0, 0]),
            (200, 0, [100, 50]),
            (600, 0, [300, 150]),
            (6_000, 5_000, [5_500, 5_250]),
            (12_000, 12_000, [11_700, 11_550]),
        ] {
            let service = Service {
                stop_margin: Duration::from_millis(margin),
                standby_time: Duration::from_millis(hook),
                ..Service::default()
            };
            let margins = [service.kill_margin(), service.takeover_margin()];
            assert_eq!(margins, want.map(Duration::from_millis), "{margin} {hook}");
        }
    }

    #[test]
    fn a_vip_is_a_unicast_address_with_an_optional_prefix() {
        let cases = [
            ("192.0.2.10/24", Some("192.0.2.10/24")),
            ("192.0.2.10", Some("192.0.2.10/32")),
            ("2001:db8::10/64", Some("2001:db8::10/64")),
            ("2001:db8::10", Some("2001:db8::10/128")),
            ("192.0.2.10/33", None),
            ("192.0.2.10/0", None),
            ("192.0.2.10/", None),
            ("2001:db8::10/129", None),
            ("0.0.0.0", None),
            ("127.0.0.1/8", None),
            ("224.0.0.18", None),
            ("255.255.255.255", None),
            ("::ffff:192.0.2.10", None),
            ("milvus", None),
        ];
        for (text, expected) in cases {
            let parsed = text.parse::<Vip>().ok().map(|vip| vip.to_string());
            assert_eq!(parsed.as_deref(), expected, "{text}");
        }
    }
}
