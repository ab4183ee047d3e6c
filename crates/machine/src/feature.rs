//! Feature levels, which keep replicas of different releases in agreement.
//!
//! Every replica executes each command, so during a rolling upgrade two releases must reach the same result.
//! Each new behaviour therefore gets a new level. A binary supports all levels up to its own, and uses a
//! behaviour only after the replicated level has been raised, which the leader proposes once every member
//! supports it. The level never falls, because commands applied under it cannot be undone.
//!
//! Levels:
//! - 1: the catalog, sessions, ids and clients.
//! - 2: etcd's keys.
//! - 3: etcd's leases.
//! - 4: etcd's users and roles.
//! - 5: assignments for workers (channels, segments, loading and indexes), and timestamps.
//! - 6: the weight of a segment on a query node depends on its size.
//! - 7: a snapshot stores each version of a repeatedly overwritten row once, not twice.
//! - 8: the result of a transaction holds a bounded amount of rows.
//! - 9: etcd's alarms, and members that are added before they start.
//! - 10: role elections.

use crate::domain::query;
use crate::fault::Fault;
use crate::refusal::Refusal;
use crate::reply::Reply;
use crate::txn::Txn;
use crate::work::chore;
use quorate_types::Index;

/// The level of a new cluster's first entry.
pub const FEATURE_LEVEL_FIRST: u32 = 1;

/// Adds etcd's keys.
pub(crate) const KV: u32 = 2;

/// Adds etcd's leases.
pub(crate) const KV_LEASES: u32 = 3;

/// Adds etcd's users and roles, and commands on behalf of a user.
pub(crate) const KV_AUTH: u32 = 4;

/// Adds assignments for workers.
pub(crate) const WORK: u32 = 5;

/// Makes the weight of a segment depend on its size.
pub(crate) const SEGMENT_SIZES: u32 = 6;

/// Lets a change in a snapshot refer to a row that the snapshot already contains.
pub(crate) const ROWS_ONCE: u32 = 7;

/// Leaves large ranges and previous values out of the result of a transaction.
pub(crate) const BOUNDED_RESULTS: u32 = 8;

/// Adds alarms, pending members, bcrypt hashes and states imported from etcd.
pub const ETCD_OPERATIONS: u32 = 9;

/// Adds role elections.
pub(crate) const ROLES: u32 = 10;

/// The highest level that this binary supports.
pub const FEATURE_LEVEL_MAX: u32 = ROLES;

/// Fails if an entry needs a level that this binary does not support. The replica must then stop, because it
/// cannot reproduce the result of the others.
pub(crate) fn check_known(index: Index, needs: u32, known: u32) -> Result<(), Fault> {
    if needs > known {
        return Err(Fault::FeatureLevel { index, needs, known });
    }
    Ok(())
}

/// Raises the level. Raising it to the current level succeeds, because two leaders may propose the same
/// level.
pub(crate) fn raise(txn: &mut Txn<'_>, level: u32) -> Result<Reply, Refusal> {
    let has = txn.head.feature_level;
    if level < has {
        return Err(Refusal::FeatureLevel { needs: level, has });
    }
    txn.head.feature_level = level;
    if has < WORK && level >= WORK {
        chore::adopt(txn);
        query::create_default(txn);
    }
    Ok(Reply::FeatureLevelRaised { level })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::state::State;

    #[test]
    fn the_level_only_rises() {
        let cases: &[(u32, u32, bool)] = &[
            (1, 1, true),
            (1, 2, true),
            (2, 1, false),
            (3, 9, true),
            (1, 0, false),
        ];
        for &(has, level, want) in cases {
            let mut state = State::empty();
            state.head.feature_level = has;
            let mut txn = Txn::begin(&mut state);
            assert_eq!(raise(&mut txn, level).is_ok(), want, "{has} to {level}");
            assert_eq!(txn.head.feature_level, if want { level } else { has });
        }
    }

    #[test]
    fn an_entry_of_an_unknown_level_stops_the_replica() {
        assert!(check_known(Index(7), 1, 1).is_ok());
        let fault = check_known(Index(7), 2, 1).expect_err("unknown");
        assert_eq!(
            fault.to_string(),
            "entry 7 needs feature level 2, but this build supports up to 1; install the release that the other replicas run"
        );
    }
}
