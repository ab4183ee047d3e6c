//! The faults that are injected at the leader, and how the client's write outage is measured for each.

use std::fmt;
use std::str::FromStr;

/// What happens to the leader in each round.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum LeaderFault {
    /// The process dies immediately.
    Sigkill,
    /// The process shuts down gracefully, as in a rolling restart.
    Sigterm,
    /// The process and its sockets remain, but it does not respond.
    Sigstop,
    /// Leadership is transferred on request. No process stops.
    Transfer,
    /// No fault. Measures the outages that the machine itself causes, as a baseline.
    None,
}

/// How the outage of a round is measured.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum OutageRule {
    /// From the fault to the first acknowledgement of a write that was sent after it. The old leader cannot
    /// acknowledge such a write.
    FaultToAck,
    /// The longest time between two consecutive acknowledgements. Used when the old leader may still respond
    /// after the fault.
    LongestAckInterval,
}

impl LeaderFault {
    /// All faults, in the order in which they are documented.
    pub const ALL: [Self; 5] = [
        Self::Sigkill,
        Self::Sigterm,
        Self::Sigstop,
        Self::Transfer,
        Self::None,
    ];

    /// The name used on the command line and in reports.
    #[must_use]
    pub fn name(self) -> &'static str {
        match self {
            Self::Sigkill => "kill",
            Self::Sigterm => "term",
            Self::Sigstop => "stop",
            Self::Transfer => "transfer",
            Self::None => "none",
        }
    }

    pub(crate) fn ends_a_process(self) -> bool {
        matches!(self, Self::Sigkill | Self::Sigterm)
    }

    pub(crate) fn outage_rule(self) -> OutageRule {
        match self {
            Self::Sigkill | Self::Sigstop => OutageRule::FaultToAck,
            Self::Sigterm | Self::Transfer | Self::None => OutageRule::LongestAckInterval,
        }
    }
}

impl fmt::Display for LeaderFault {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.name())
    }
}

/// The error for an unknown fault name.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("{0:?} is not a fault; use kill, term, stop, transfer or none")]
pub struct UnknownFault(String);

impl FromStr for LeaderFault {
    type Err = UnknownFault;

    fn from_str(name: &str) -> Result<Self, UnknownFault> {
        let found = Self::ALL.into_iter().find(|fault| fault.name() == name);
        found.ok_or_else(|| UnknownFault(name.to_owned()))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn fault_names_round_trip() {
        for fault in LeaderFault::ALL {
            assert_eq!(fault.to_string().parse(), Ok(fault));
        }
        let error = "crash".parse::<LeaderFault>().expect_err("no such fault");
        assert_eq!(
            error.to_string(),
            "\"crash\" is not a fault; use kill, term, stop, transfer or none"
        );
    }
}
