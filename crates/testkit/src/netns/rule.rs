//! Network faults, expressed as `iptables` arguments.

use std::net::Ipv4Addr;

/// An endpoint of the network.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Location {
    /// A replica's host, counted from 0.
    Host(usize),
    /// The namespace of the test and its clients.
    Test,
}

impl Location {
    pub(super) fn address(self) -> Ipv4Addr {
        match self {
            // Beyond 200 hosts, far more than any cluster has, the addresses wrap around and collide.
            Self::Host(host) => Ipv4Addr::new(10, 77, 0, u8::try_from(host % 200 + 1).unwrap_or(u8::MAX)),
            Self::Test => Ipv4Addr::new(10, 77, 0, 254),
        }
    }
}

/// The packets that a rule matches.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Ports {
    /// All packets of any kind.
    All,
    /// TCP packets to this port of the receiver.
    To(u16),
    /// TCP packets from this port of the sender: the responses to [`Ports::To`].
    From(u16),
}

/// A packet filter rule, which is installed at the receiver.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Rule {
    from: Location,
    to: Location,
    ports: Ports,
    target: Target,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Target {
    Drop,
    DropPercent(u8),
    Reject,
}

impl Rule {
    /// Drops packets silently.
    #[must_use]
    pub fn lose(from: Location, to: Location, ports: Ports) -> Self {
        Self {
            from,
            to,
            ports,
            target: Target::Drop,
        }
    }

    /// Drops `percent` percent of the packets at random.
    #[must_use]
    pub fn lose_some(from: Location, to: Location, percent: u8) -> Self {
        Self {
            from,
            to,
            ports: Ports::All,
            target: Target::DropPercent(percent.min(99)),
        }
    }

    /// Responds with a TCP reset. Connections break, and new ones are refused as if the port were closed.
    #[must_use]
    pub fn refuse(from: Location, to: Location, ports: Ports) -> Self {
        Self {
            from,
            to,
            ports,
            target: Target::Reject,
        }
    }

    pub(super) fn receiver(&self) -> Location {
        self.to
    }

    pub(super) fn arguments(&self) -> Vec<String> {
        let ports = match (self.ports, self.target) {
            (Ports::All, Target::Drop | Target::DropPercent(_)) => String::new(),
            // Only TCP has resets.
            (Ports::All, Target::Reject) => "-p tcp".to_owned(),
            (Ports::To(port), _) => format!("-p tcp --dport {port}"),
            (Ports::From(port), _) => format!("-p tcp --sport {port}"),
        };
        let target = match self.target {
            Target::Drop => "-j DROP".to_owned(),
            Target::DropPercent(percent) => {
                format!("-m statistic --mode random --probability 0.{percent:02} -j DROP")
            }
            Target::Reject => "-j REJECT --reject-with tcp-reset".to_owned(),
        };
        let rule = format!("-A INPUT -s {} {ports} {target}", self.from.address());
        rule.split_whitespace().map(str::to_owned).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn rules_become_iptables_arguments() {
        let (a, b, test) = (Location::Host(0), Location::Host(1), Location::Test);
        let cases = [
            (Rule::lose(a, b, Ports::All), b, "-A INPUT -s 10.77.0.1 -j DROP"),
            (
                Rule::lose(test, a, Ports::To(2379)),
                a,
                "-A INPUT -s 10.77.0.254 -p tcp --dport 2379 -j DROP",
            ),
            (
                Rule::lose(b, a, Ports::From(2382)),
                a,
                "-A INPUT -s 10.77.0.2 -p tcp --sport 2382 -j DROP",
            ),
            (
                Rule::lose_some(b, a, 5),
                a,
                "-A INPUT -s 10.77.0.2 -m statistic --mode random --probability 0.05 -j DROP",
            ),
            (
                Rule::refuse(b, a, Ports::To(2382)),
                a,
                "-A INPUT -s 10.77.0.2 -p tcp --dport 2382 -j REJECT --reject-with tcp-reset",
            ),
            (
                Rule::refuse(b, a, Ports::All),
                a,
                "-A INPUT -s 10.77.0.2 -p tcp -j REJECT --reject-with tcp-reset",
            ),
        ];
        for (rule, at, want) in cases {
            assert_eq!((rule.receiver(), rule.arguments().join(" ").as_str()), (at, want));
        }
    }
}
