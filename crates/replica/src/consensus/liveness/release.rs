//! The releases with which this one forms a cluster.

use std::fmt;

/// The major and minor version. Patch releases change nothing between replicas.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Release {
    pub(crate) major: u16,
    pub(crate) minor: u16,
}

impl Release {
    pub(crate) const CURRENT: Self = Self {
        major: number(env!("CARGO_PKG_VERSION_MAJOR")),
        minor: number(env!("CARGO_PKG_VERSION_MINOR")),
    };
    /// The oldest release that a peer may run.
    pub(crate) const PREVIOUS: Self = Self { major: 0, minor: 10 };
}

impl fmt::Display for Release {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}.{}.0", self.major, self.minor)
    }
}

const fn number(text: &str) -> u16 {
    match u16::from_str_radix(text, 10) {
        Ok(number) => number,
        Err(_) => panic!("a part of the version does not fit the hello"),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_previous_release_directly_precedes_this_one() {
        let Release { major, minor } = Release::PREVIOUS;
        let current = (Release::CURRENT.major, Release::CURRENT.minor);
        assert!(
            [(major, minor + 1), (major + 1, 0)].contains(&current),
            "update `PREVIOUS`"
        );
    }
}
