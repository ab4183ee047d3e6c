//! The reasons for rejecting a request parameter.

use crate::codes::codes;

/// Why a parameter is invalid.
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
    /// A rule without a numeric bound.
    Shape(ShapeRule),
}

codes! {
    /// A parameter rule without a numeric bound.
    ShapeRule {
        Empty = 1 => "is empty",
        Characters = 2 => "may contain only visible ASCII characters, no spaces",
        Address = 3 => "is not host:port",
        SetAndRemoved = 4 => "is both set and removed; do one of them",
        Boolean = 5 => "is neither true nor false",
        Integer = 6 => "is not a whole number in range",
        OnlyWithPartitionKey = 7 => "needs a schema with a partition key",
        Unchanged = 8 => "is the same as the current name",
        Token = 9 => "is not a page token of this listing; start again without one",
        AboveSequence = 10 => "is greater than the request's own sequence",
        NotTogether = 20 => "are not all in the same partition and shard",
        MoreRows = 21 => "have more rows than the inputs",
        NeverGiven = 22 => "was never allocated; allocate ids first",
        NamedTwice = 23 => "are named twice",
        RoleCharacters = 30 => "may contain only letters, digits and the characters ._:/@-",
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
            Self::Shape(rule) => rule.fmt(f),
        }
    }
}
