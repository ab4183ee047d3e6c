//! The error for an invalid request parameter, which any command or read can return.

use quorate_types::limits::NAME_BYTES_MAX;

/// The validation rule that a parameter violates.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ParameterRule {
    /// A number out of range.
    Range {
        /// The minimum.
        min: u64,
        /// The maximum.
        max: u64,
    },
    /// A string longer than `max` bytes.
    TooLong {
        /// The maximum length, in bytes.
        max: u64,
    },
    /// A list or map with more than `max` entries.
    TooMany {
        /// The maximum number of entries.
        max: u64,
    },
    /// Any other rule about the parameter's value.
    Value(ValueRule),
}

coded_enum! {
    /// How a value is invalid. Each message follows the parameter's name.
    ValueRule {
        Empty = 1 => "is empty",
        NotVisibleAscii = 2 => "may contain only visible ASCII characters, no spaces",
        NotHostPort = 3 => "is not host:port",
        SetAndRemoved = 4 => "is both set and removed; do one of them",
        NotBoolean = 5 => "is neither true nor false",
        NotInteger = 6 => "is not a whole number in range",
        OnlyWithPartitionKey = 7 => "needs a schema with a partition key",
        Unchanged = 8 => "is the same as the current name",
        BadToken = 9 => "is not a page token of this listing; start again without one",
        /// A client numbers its requests, and sends as `floor` the lowest number that it may still retry.
        AboveOwnSequence = 10 => "is greater than the request's own sequence",
        MixedPartitionOrShard = 20 => "are not all in the same partition and shard",
        CompactionAddsRows = 21 => "have more rows than the inputs",
        IdNotAllocated = 22 => "was never allocated; allocate ids first",
        Duplicate = 23 => "are named twice",
        /// A role is an election among external processes. Its holder has won; the others are its standbys.
        BadRoleName = 30 => "may contain only letters, digits and the characters ._:/@-",
        UnknownRole = 31 => "names no role that has candidates",
        VacantRole = 32 => "names a role that has no holder",
        NoStandby = 33 => "names a role that has no eligible standby",
        NotStandby = 34 => "names no eligible standby of this role",
    }
}

impl std::fmt::Display for ParameterRule {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        match self {
            Self::Range { min, max } => write!(f, "must be from {min} to {max}"),
            Self::TooLong { max } => write!(f, "is longer than {max} bytes"),
            Self::TooMany { max } => write!(f, "has more than {max} entries"),
            Self::Value(rule) => rule.fmt(f),
        }
    }
}

/// The maximum length of a name in a rejection, in bytes. Valid names are never truncated.
pub const REJECTED_NAME_BYTES_MAX: usize = NAME_BYTES_MAX;

/// Truncates a name for use in a rejection.
pub fn truncated(name: &str) -> String {
    name[..name.floor_char_boundary(REJECTED_NAME_BYTES_MAX)].to_owned()
}

/// A request parameter that breaks a rule.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("the parameter {parameter} {rule}")]
pub struct InvalidParameter {
    /// The path of the parameter in the request.
    pub parameter: String,
    /// The rule that it breaks.
    pub rule: ParameterRule,
}

impl InvalidParameter {
    /// Truncates `parameter`, which may include a name that the client chose.
    pub fn new(parameter: impl AsRef<str>, rule: ParameterRule) -> Self {
        let parameter = truncated(parameter.as_ref());
        Self { parameter, rule }
    }

    /// Like [`Self::new`], for a [`ValueRule`].
    pub fn invalid_value(parameter: impl AsRef<str>, rule: ValueRule) -> Self {
        Self::new(parameter, ParameterRule::Value(rule))
    }
}

/// Checks the number of entries of a list or map.
pub fn check_count(parameter: &str, count: usize, max: usize) -> Result<(), InvalidParameter> {
    require(
        count <= max,
        parameter,
        ParameterRule::TooMany { max: max as u64 },
    )
}

/// Checks the length of a string, in bytes.
pub fn check_length(parameter: &str, bytes: usize, max: usize) -> Result<(), InvalidParameter> {
    require(
        bytes <= max,
        parameter,
        ParameterRule::TooLong { max: max as u64 },
    )
}

/// Checks that a number is from `min` to `max`.
pub fn check_range(parameter: &str, number: u64, min: u64, max: u64) -> Result<(), InvalidParameter> {
    require(
        (min..=max).contains(&number),
        parameter,
        ParameterRule::Range { min, max },
    )
}

fn require(is_valid: bool, parameter: &str, rule: ParameterRule) -> Result<(), InvalidParameter> {
    if is_valid {
        Ok(())
    } else {
        Err(InvalidParameter::new(parameter, rule))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn long_names_are_truncated_at_a_character_boundary() {
        assert_eq!(truncated("books"), "books");
        assert_eq!(truncated(&"a".repeat(300)).len(), 255);
        assert_eq!(truncated(&"é".repeat(300)).len(), 254);
    }
}
