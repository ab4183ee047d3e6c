//! A member of the Raft group as the membership entry records it.

use std::fmt;

use crate::id::{Incarnation, NodeId};
use crate::limits::{ADDRESS_BYTES_MAX, MEMBER_NAME_BYTES_MAX};

/// A member's identity and addresses. Host names are resolved at each dial.
#[derive(Debug, Clone, PartialEq, Eq, Hash, Default)]
pub struct Member {
    /// Its id in the Raft group.
    pub node: NodeId,
    /// The operator's name for it; in a StatefulSet the pod's name.
    pub name: MemberName,
    /// The random id of its data directory. A replica with another directory must not use this node id.
    /// After a restore it is [`Incarnation::UNKNOWN`] until the member first runs.
    pub incarnation: Incarnation,
    /// `host:port` of the peer protocol (gRPC).
    pub peer_address: String,
    /// `host:port` of the raw TCP connections by which peers detect its failure.
    pub liveness_address: String,
    /// `host:port` for clients (gRPC).
    pub client_address: String,
}

impl fmt::Display for Member {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(
            f,
            "{} (node {}, peers at {})",
            self.name, self.node, self.peer_address
        )
    }
}

/// A member's name: 1 to 63 of `a-z A-Z 0-9 - . _`, starting with a letter or a digit, as host names do.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Hash, Default)]
pub struct MemberName(String);

impl MemberName {
    /// Checks a name.
    pub fn new(name: impl Into<String>) -> Result<Self, NameError> {
        let name = name.into();
        let first = name.bytes().next().ok_or(NameError::Empty)?;
        if name.len() > MEMBER_NAME_BYTES_MAX {
            return Err(NameError::TooLong { bytes: name.len() });
        }
        if !first.is_ascii_alphanumeric() {
            return Err(NameError::Character {
                found: name.chars().next().unwrap_or_default(),
            });
        }
        let allowed = |c: &char| c.is_ascii_alphanumeric() || matches!(c, '-' | '.' | '_');
        match name.chars().find(|c| !allowed(c)) {
            Some(found) => Err(NameError::Character { found }),
            None => Ok(Self(name)),
        }
    }

    /// The name as text.
    #[must_use]
    pub fn as_str(&self) -> &str {
        &self.0
    }
}

impl fmt::Display for MemberName {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.0)
    }
}

/// Why a string is not a valid member name.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum NameError {
    /// It has no characters.
    Empty,
    /// It is longer than [`MEMBER_NAME_BYTES_MAX`].
    TooLong {
        /// Its length.
        bytes: usize,
    },
    /// It contains a character that host names cannot have, or starts with punctuation.
    Character {
        /// The first such character.
        found: char,
    },
}

impl fmt::Display for NameError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Empty => f.write_str("a replica's name is empty"),
            Self::TooLong { bytes } => {
                write!(
                    f,
                    "a replica's name has {bytes} bytes; at most {MEMBER_NAME_BYTES_MAX} are allowed"
                )
            }
            Self::Character { found } => write!(
                f,
                "a replica's name has {found:?}; use letters, digits, '-', '.' and '_', starting with a letter or a digit"
            ),
        }
    }
}

impl std::error::Error for NameError {}

/// Why a string is not a `host:port` address.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct AddressError {
    address: String,
    why: &'static str,
}

impl fmt::Display for AddressError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let truncated: String = self.address.chars().take(80).collect();
        write!(
            f,
            "{truncated:?} is not an address: {}; write host:port",
            self.why
        )
    }
}

impl std::error::Error for AddressError {}

/// Checks the syntax of `host:port` without resolving it. IPv6 hosts need brackets.
///
/// The state machine calls this, so the set of accepted addresses must not change.
pub fn check_address(address: &str) -> Result<(), AddressError> {
    let invalid = |why| {
        Err(AddressError {
            address: address.to_owned(),
            why,
        })
    };
    if address.len() > ADDRESS_BYTES_MAX {
        return invalid("it is longer than 260 bytes");
    }
    if address.contains("://") {
        return invalid("it is a URL");
    }
    let Some((host, port)) = address.rsplit_once(':') else {
        return invalid("it has no port");
    };
    let bracketed = host.starts_with('[') && host.ends_with(']');
    if host.is_empty() || host == "[]" {
        return invalid("it has no host");
    }
    if host.contains(':') && !bracketed {
        return invalid("an IPv6 host needs brackets");
    }
    if host
        .chars()
        .any(|c| c.is_whitespace() || c.is_control() || c == '/')
    {
        return invalid("its host contains an invalid character");
    }
    match port.parse::<u16>() {
        Ok(_) if port.bytes().all(|b| b.is_ascii_digit()) => Ok(()),
        _ => invalid("its port is not a number from 0 to 65535"),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn member_names_are_validated() {
        let long = "a".repeat(64);
        let cases: &[(&str, Result<(), NameError>)] = &[
            ("quorate-0", Ok(())),
            ("a", Ok(())),
            ("0.a_b-c", Ok(())),
            ("", Err(NameError::Empty)),
            (&long, Err(NameError::TooLong { bytes: 64 })),
            ("-a", Err(NameError::Character { found: '-' })),
            ("a b", Err(NameError::Character { found: ' ' })),
            ("naïve", Err(NameError::Character { found: 'ï' })),
        ];
        for (name, want) in cases {
            assert_eq!(MemberName::new(*name).map(|_| ()), *want, "{name:?}");
        }
    }

    #[test]
    fn addresses_must_be_host_and_port() {
        let long = format!("{}:1", "a".repeat(300));
        let cases: &[(&str, bool)] = &[
            ("localhost:2380", true),
            ("10.0.0.1:0", true),
            ("[::1]:2380", true),
            ("quorate-0.quorate.default.svc:2380", true),
            ("", false),
            ("localhost", false),
            (":2380", false),
            ("[]:2380", false),
            ("::1:2380", false),
            ("host:65536", false),
            ("host:+80", false),
            ("host:", false),
            ("http://host:80", false),
            ("ho st:80", false),
            (&long, false),
        ];
        for (address, want) in cases {
            assert_eq!(check_address(address).is_ok(), *want, "{address:?}");
        }
        let error = check_address("http://host:2379").expect_err("a URL");
        assert!(error.to_string().contains("it is a URL"), "{error}");
    }
}
