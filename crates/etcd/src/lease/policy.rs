//! The lease policy: optional extensions to etcd's leases.
//!
//! Validation rejects settings under which live clients would lose their leases.

use std::time::Duration;

use quorate_types::limits::KV_LEASE_TTL_S_MAX;

use crate::limits::LEASE_TTL_S_MIN;

/// The lower limit of [`LeasePolicy::orphan_grace`]. etcd's Go client waits 500 ms before it reopens its
/// keepalive stream, and the request then needs time to arrive.
pub const ORPHAN_GRACE_MIN: Duration = Duration::from_millis(800);
/// The upper limit of both `orphan_grace` and `silent_after`.
const ORPHAN_GRACE_MAX: Duration = Duration::from_secs(600);
/// The lower limit of `silent_after`. A network outage this short does not mean that a client has died.
const SILENT_AFTER_MIN: Duration = Duration::from_secs(1);

/// Optional extensions to etcd's leases. With the default policy, leases behave exactly as in etcd.
///
/// Use the same policy on every replica: the current leader's grace period applies.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct LeasePolicy {
    /// Revokes a lease this long after its holder's connection breaks, unless the holder returns. With
    /// `None`, leases expire only by TTL, as in etcd.
    pub orphan_grace: Option<Duration>,
    /// A client that answers no pings for this long counts as disconnected, and its grace period begins.
    pub silent_after: Duration,
    /// The longest TTL to grant, in seconds. The grant response tells the client the reduced TTL. With
    /// `None`, the requested TTL is not capped.
    pub ttl_max_s: Option<u64>,
}

impl Default for LeasePolicy {
    fn default() -> Self {
        Self {
            orphan_grace: None,
            silent_after: Duration::from_secs(10),
            ttl_max_s: None,
        }
    }
}

/// Why a [`LeasePolicy`] is invalid.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum LeasePolicyError {
    /// `orphan_grace` is out of range.
    OrphanGrace(Duration),
    /// `silent_after` is out of range.
    SilentAfter(Duration),
    /// `ttl_max_s` is out of range.
    TtlMax(u64),
}

impl std::fmt::Display for LeasePolicyError {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let (min, max) = (ORPHAN_GRACE_MIN.as_millis(), ORPHAN_GRACE_MAX.as_secs());
        match self {
            Self::OrphanGrace(grace) if *grace < ORPHAN_GRACE_MIN => write!(
                f,
                "lease.orphan_grace: {} ms is too short; set it to off, or to at least {min} ms, because \
                 etcd's Go client waits 500 ms before it reopens its keepalive stream",
                grace.as_millis()
            ),
            Self::OrphanGrace(grace) => write!(
                f,
                "lease.orphan_grace: {} s is too long; set it to off, or to at most {max} s",
                grace.as_secs()
            ),
            Self::SilentAfter(after) => write!(
                f,
                "lease.silent_after: {} ms is out of range; use {} s to {max} s",
                after.as_millis(),
                SILENT_AFTER_MIN.as_secs()
            ),
            Self::TtlMax(ttl_s) => write!(
                f,
                "lease.ttl_max_s: {ttl_s} is out of range; use {LEASE_TTL_S_MIN} to {KV_LEASE_TTL_S_MAX}, \
                 or leave it unset"
            ),
        }
    }
}

impl std::error::Error for LeasePolicyError {}

impl LeasePolicy {
    /// Returns the policy, or an error if one of its values is out of range.
    pub fn checked(self) -> Result<Self, LeasePolicyError> {
        if let Some(grace) = self.orphan_grace
            && !(ORPHAN_GRACE_MIN..=ORPHAN_GRACE_MAX).contains(&grace)
        {
            return Err(LeasePolicyError::OrphanGrace(grace));
        }
        if !(SILENT_AFTER_MIN..=ORPHAN_GRACE_MAX).contains(&self.silent_after) {
            return Err(LeasePolicyError::SilentAfter(self.silent_after));
        }
        match self.ttl_max_s {
            Some(ttl_s) if !(LEASE_TTL_S_MIN..=KV_LEASE_TTL_S_MAX).contains(&ttl_s) => {
                Err(LeasePolicyError::TtlMax(ttl_s))
            }
            _ => Ok(self),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn out_of_range_policies_are_rejected() {
        let ms = Duration::from_millis;
        let off = LeasePolicy::default();
        let grace = |grace| LeasePolicy {
            orphan_grace: Some(ms(grace)),
            ..off
        };
        let silent = |after| LeasePolicy {
            silent_after: ms(after),
            ..off
        };
        let capped = |ttl_s| LeasePolicy {
            ttl_max_s: Some(ttl_s),
            ..off
        };
        let cases = [
            ("the default policy", off, None),
            ("the minimum grace period", grace(800), None),
            (
                "a grace period below the minimum",
                grace(799),
                Some(
                    "lease.orphan_grace: 799 ms is too short; set it to off, or to at least 800 ms, because etcd's Go client waits 500 ms",
                ),
            ),
            (
                "a grace period of zero",
                grace(0),
                Some("lease.orphan_grace: 0 ms is too short"),
            ),
            (
                "a grace period above the maximum",
                grace(600_001),
                Some("lease.orphan_grace: 600 s is too long"),
            ),
            ("the minimum silent_after", silent(1_000), None),
            (
                "silent_after below the minimum",
                silent(999),
                Some("lease.silent_after: 999 ms is out of range; use 1 s to 600 s"),
            ),
            ("the lowest TTL cap", capped(2), None),
            (
                "a TTL cap below the minimum TTL",
                capped(1),
                Some("lease.ttl_max_s: 1 is out of range; use 2 to"),
            ),
            (
                "a TTL cap of zero",
                capped(0),
                Some("lease.ttl_max_s: 0 is out of range"),
            ),
        ];
        for (name, policy, want) in cases {
            let message = policy.checked().err().map(|error| error.to_string());
            match want {
                None => assert_eq!(message, None, "{name}"),
                Some(want) => assert!(message.is_some_and(|message| message.starts_with(want)), "{name}"),
            }
        }
    }
}
