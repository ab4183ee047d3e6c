//! Network faults, expressed as `iptables` arguments.

use std::net::Ipv4Addr;

/// An endpoint of the network.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Place {
    /// A replica's host, counted from 0.
    Host(usize),
    /// The namespace of the test and its clients.
    Test,
}

impl Place {
    pub(super) fn address(self) -> Ipv4Addr {
        match self {
            // Beyond 200 hosts, far more than any group has, the addresses wrap around and collide.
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
    from: Place,
    to: Place,
    ports: Ports,
    verdict: Verdict,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Verdict {
    Lose,
    /// Drops this percentage of packets.
    LoseSome(u8),
    Refuse,
}

impl Rule {
    /// Drops packets silently.
    #[must_use]
    pub fn lose(from: Place, to: Place, ports: Ports) -> Self {
        Self {
            from,
            to,
            ports,
            verdict: Verdict::Lose,
        }
    }

    /// Drops `percent` percent of the packets at random.
    #[must_use]
    pub fn lose_some(from: Place, to: Place, percent: u8) -> Self {
        Self {
            from,
            to,
            ports: Ports::All,
            verdict: Verdict::LoseSome(percent.min(99)),
        }
    }

    /// Responds to packets with a TCP reset. Connections break, and new ones are refused as if the port were
    /// closed.
    #[must_use]
    pub fn refuse(from: Place, to: Place, ports: Ports) -> Self {
        Self {
            from,
            to,
            ports,
            verdict: Verdict::Refuse,
        }
    }

    pub(super) fn receiver(&self) -> Place {
        self.to
    }

    pub(super) fn arguments(&self) -> Vec<String> {
        let mut arguments: Vec<String> = ["-A", "INPUT"].map(str::to_owned).into();
        arguments.extend(["-s".to_owned(), self.from.address().to_string()]);
        match (self.ports, self.verdict) {
            (Ports::All, Verdict::Lose | Verdict::LoseSome(_)) => {}
            // Only TCP has resets.
            (Ports::All, Verdict::Refuse) => arguments.extend(["-p", "tcp"].map(str::to_owned)),
            (Ports::To(port), _) => {
                arguments.extend(["-p", "tcp", "--dport", &port.to_string()].map(str::to_owned))
            }
            (Ports::From(port), _) => {
                arguments.extend(["-p", "tcp", "--sport", &port.to_string()].map(str::to_owned));
            }
        }
        if let Verdict::LoseSome(percent) = self.verdict {
            let some = ["-m", "statistic", "--mode", "random", "--probability"].map(str::to_owned);
            arguments.extend(some);
            arguments.push(format!("0.{percent:02}"));
        }
        let verdict: &[&str] = match self.verdict {
            Verdict::Lose | Verdict::LoseSome(_) => &["-j", "DROP"],
            Verdict::Refuse => &["-j", "REJECT", "--reject-with", "tcp-reset"],
        };
        arguments.extend(verdict.iter().map(|word| (*word).to_owned()));
        arguments
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn rules_become_iptables_arguments() {
        let (a, b, test) = (Place::Host(0), Place::Host(1), Place::Test);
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
