//! Deliberate bugs, which verify that the tests would find real ones.
//!
//! Only tests enable the `sabotage` feature. Without it, [`planted_bug!`](crate::planted_bug!) and
//! [`if_bugs_are_planted!`](crate::if_bugs_are_planted!) expand to nothing, so released binaries have none of them.
//! With it, one bug at a time is active: the one that the environment variable `QUORATE_SABOTAGE` names, or
//! the one that a test selects for its own thread. The tests that find them are in
//! `tests/simulation/sabotage.rs`.

/// Runs faulty code if the named bug is active: `planted_bug!(NoReadBarrier => return Ok(old));`.
#[cfg(feature = "sabotage")]
#[macro_export]
macro_rules! planted_bug {
    ($bug:ident => $($wrong:tt)*) => {
        if $crate::sabotage::is_active($crate::sabotage::Bug::$bug) {
            $($wrong)*
        }
    };
}

/// Expands to nothing, because the `sabotage` feature is off.
#[cfg(not(feature = "sabotage"))]
#[macro_export]
macro_rules! planted_bug {
    ($bug:ident => $($wrong:tt)*) => {};
}

/// Declares items that exist only with the `sabotage` feature.
#[cfg(feature = "sabotage")]
#[macro_export]
macro_rules! if_bugs_are_planted {
    ($($item:item)*) => { $($item)* };
}

/// Expands to nothing, because the `sabotage` feature is off.
#[cfg(not(feature = "sabotage"))]
#[macro_export]
macro_rules! if_bugs_are_planted {
    ($($item:item)*) => {};
}

/// The environment variable that selects the active bug of a process.
pub const BUG_ENV: &str = "QUORATE_SABOTAGE";
/// Whether the `sabotage` feature is on.
pub const IS_BUILT_IN: bool = cfg!(feature = "sabotage");

macro_rules! bugs {
    ($($bug:ident = $name:literal: $description:literal;)*) => {
        /// A bug that can be injected.
        #[derive(Debug, Clone, Copy, PartialEq, Eq)]
        pub enum Bug {
            $(#[doc = $description] $bug,)*
        }

        impl Bug {
            /// All bugs.
            pub const ALL: &[Self] = &[$(Self::$bug,)*];

            /// The bug's name in the environment variable.
            #[must_use]
            pub fn name(self) -> &'static str {
                match self {
                    $(Self::$bug => $name,)*
                }
            }

            /// A one-line description of the bug.
            #[must_use]
            pub fn description(self) -> &'static str {
                match self {
                    $(Self::$bug => $description,)*
                }
            }
        }
    };
}

bugs! {
    NoReadBarrier = "no-read-barrier": "reads skip the leadership check";
    AckBeforeFsync = "ack-before-fsync": "writes to the log are acknowledged before they are on disk";
    VoteNotPersisted = "vote-not-persisted": "votes are not saved";
    ApplyTwice = "apply-twice": "after a restart, commands are executed twice";
    StaleLeaderExpires = "stale-leader-expires": "a leader keeps the lease timers of its earlier term";
    TermNotChecked = "term-not-checked": "a leader's write is appended in any term of its replica";
    RangeNotChecked = "range-not-checked": "a transaction checks the rows that it read, but not for new ones";
    WatchGap = "watch-gap": "a resumed watch starts at the current revision";
    SnapshotOmitsResults = "snapshot-omits-results": "snapshots omit the cached results for retries";
    NoCrashQuorum = "no-crash-quorum": "one report of the leader's crash, not a majority, starts an election";
    LeaseBypassTrusted = "lease-bypass-trusted":
        "a voter drops the leader lease on the candidate's claim alone";
    EpochNotChecked = "epoch-not-checked": "worker reports are accepted from any epoch";
    DeletedOwnerWrites = "deleted-owner-writes": "an item that must stop takes the writes of former owners";
    FormerReportKept = "former-report-kept": "an item's report outlasts its owner";
    TimestampsNotReserved = "timestamps-not-reserved":
        "timestamps are issued without a reservation in the log";
    OwnVoteNotChecked = "own-vote-not-checked":
        "a follower reads without checking that it voted for the leader";
    ReportedVoteIgnored = "reported-vote-ignored":
        "any vote that a follower reports confirms the leader's reads";
    UncastVoteAdopted = "uncast-vote-adopted": "a replica adopts a vote for itself that it has never cast";
    TornTailAccepted = "torn-tail-accepted": "damage at the end of the log is taken for an unfinished write";
    RepairWithoutMajority = "repair-without-majority":
        "a damaged replica sets its files aside before the others have committed without it";
    TornWriteDroppedEarly = "torn-write-dropped-early":
        "a replica drops a torn write without asking the other voters";
    LogTimeFollowsWallClock = "log-time-follows-wall-clock": "log entries are stamped with the wall clock";
    WorkBlamedForWorker = "work-blamed-for-worker": "a sick worker's failures use up the attempts of its work";
    ZonesStayMixed = "zones-stay-mixed": "a query node keeps its replica in another replica's zone";
    CopyAccepted = "copy-accepted":
        "a replica starts Raft without checking whether its data directory is a copy";
    DegradedLeaderStays = "degraded-leader-stays": "replicas do not probe each other, so a slow leader stays";
    WrongConnectionKept = "wrong-connection-kept": "a replica keeps a connection at which another node responds";
}

#[cfg(feature = "sabotage")]
pub use active_bug::{is_active, with_bug};

#[cfg(feature = "sabotage")]
mod active_bug {
    use std::cell::Cell;
    use std::sync::OnceLock;

    use super::{BUG_ENV, Bug};

    thread_local! {
        static THREAD: Cell<Option<Bug>> = const { Cell::new(None) };
    }

    /// Whether this bug is active.
    #[must_use]
    pub fn is_active(bug: Bug) -> bool {
        static PROCESS: OnceLock<Option<Bug>> = OnceLock::new();
        let process_bug = || {
            *PROCESS.get_or_init(|| {
                let name = std::env::var(BUG_ENV).ok().filter(|name| !name.is_empty())?;
                let bug = Bug::ALL.iter().find(|bug| bug.name() == name);
                Some(*bug.unwrap_or_else(|| panic!("{BUG_ENV} is {name:?}, which is not a known bug")))
            })
        };
        THREAD.get().or_else(process_bug) == Some(bug)
    }

    /// Calls `test` with this bug active on the current thread only.
    pub fn with_bug<T>(bug: Bug, test: impl FnOnce() -> T) -> T {
        struct Restore(Option<Bug>);
        impl Drop for Restore {
            fn drop(&mut self) {
                THREAD.set(self.0);
            }
        }
        let _restore = Restore(THREAD.replace(Some(bug)));
        test()
    }
}

#[cfg(all(test, feature = "sabotage"))]
mod tests {
    use super::*;

    fn is_sabotaged() -> bool {
        planted_bug!(WatchGap => return true;);
        false
    }

    #[test]
    fn a_bug_is_active_only_during_the_call() {
        assert!(!is_sabotaged());
        assert!(with_bug(Bug::WatchGap, is_sabotaged));
        assert!(!with_bug(Bug::ApplyTwice, is_sabotaged));
        assert!(std::panic::catch_unwind(|| with_bug(Bug::WatchGap, || panic!("a test fails"))).is_err());
        assert!(!is_sabotaged(), "the bug is inactive again after a panic");
    }
}
