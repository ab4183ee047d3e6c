//! Ids and counters, each its own type so that one cannot be passed for another.

use std::fmt;
use std::str::FromStr;

/// Defines a `u64` newtype for a counter.
macro_rules! counter {
    ($(#[$doc:meta])* $name:ident) => {
        $(#[$doc])*
        #[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
        pub struct $name(pub u64);

        impl $name {
            /// The next value.
            ///
            /// # Panics
            /// When the counter would pass `u64::MAX`, which no cluster reaches.
            #[must_use]
            pub fn next(self) -> Self {
                Self(self.0.checked_add(1).expect("a 64-bit counter does not run out"))
            }
        }

        impl fmt::Display for $name {
            fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                self.0.fmt(f)
            }
        }

        impl From<u64> for $name {
            fn from(value: u64) -> Self {
                Self(value)
            }
        }
    };
}

counter!(
    /// A replica's id in the Raft cluster. An id is never reused for another data directory.
    NodeId
);
counter!(
    /// A revision, as in etcd: the number of changes applied to a keyspace. Rejected commands do not count.
    Revision
);
counter!(
    /// The fencing token of a worker's session. Every later session has a larger epoch.
    Epoch
);
counter!(
    /// Log time in milliseconds since the Unix epoch: the highest proposer timestamp in the log so far. It
    /// never goes back, and does not advance while nothing is proposed.
    LogTime
);

/// The error for a string that is not an id.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct ParseIdError;

impl fmt::Display for ParseIdError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("an id must be 32 hexadecimal digits")
    }
}

impl std::error::Error for ParseIdError {}

/// Defines a random 128-bit id, formatted as 32 hexadecimal digits.
macro_rules! random_id {
    ($(#[$doc:meta])* $name:ident) => {
        $(#[$doc])*
        #[derive(Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
        pub struct $name(pub u128);

        impl $name {
            /// The 16 bytes, big-endian: the form on the wire and on disk.
            #[must_use]
            pub fn to_bytes(self) -> [u8; 16] {
                self.0.to_be_bytes()
            }

            /// From 16 big-endian bytes; `None` for any other length.
            #[must_use]
            pub fn from_bytes(bytes: &[u8]) -> Option<Self> {
                Some(Self(u128::from_be_bytes(bytes.try_into().ok()?)))
            }
        }

        impl fmt::Display for $name {
            fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                write!(f, "{:032x}", self.0)
            }
        }

        impl fmt::Debug for $name {
            fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                write!(f, concat!(stringify!($name), "({:032x})"), self.0)
            }
        }

        impl FromStr for $name {
            type Err = ParseIdError;

            fn from_str(text: &str) -> Result<Self, ParseIdError> {
                if text.len() != 32 || !text.bytes().all(|b| b.is_ascii_hexdigit()) {
                    return Err(ParseIdError);
                }
                u128::from_str_radix(text, 16).map(Self).map_err(|_| ParseIdError)
            }
        }
    };
}

random_id!(
    /// Identifies a cluster. A replica rejects data directories and peers of another cluster.
    ClusterId
);
random_id!(
    /// Identifies one run of a replica's process. It changes at every restart.
    BootId
);
random_id!(
    /// Identifies one data directory. A wiped volume gets a new id, so it cannot vote as its predecessor.
    Incarnation
);
random_id!(
    /// Identifies a client that attaches request ids to its writes.
    ClientId
);

impl Incarnation {
    /// Stands for the directory of a restored member, until that member has reported its incarnation.
    pub const UNKNOWN: Self = Self(0);

    /// Whether a member that is recorded with this incarnation may run on the directory `actual`.
    #[must_use]
    pub fn admits(self, actual: Self) -> bool {
        self == Self::UNKNOWN || self == actual
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn random_ids_round_trip_as_text_and_bytes() {
        for value in [0, 1, u128::MAX, 0x0123_4567_89ab_cdef_0123_4567_89ab_cdef] {
            let id = ClusterId(value);
            assert_eq!(id.to_string().parse(), Ok(id));
            assert_eq!(ClusterId::from_bytes(&id.to_bytes()), Some(id));
        }
    }

    #[test]
    fn malformed_ids_are_rejected() {
        for text in [
            "",
            "0",
            "+0000000000000000000000000000000",
            "g0000000000000000000000000000000",
            &"0".repeat(33),
        ] {
            assert_eq!(text.parse::<BootId>(), Err(ParseIdError), "{text:?}");
        }
        assert_eq!(ClientId::from_bytes(&[0; 15]), None);
    }
}
