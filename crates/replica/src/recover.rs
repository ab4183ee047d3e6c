//! Recovers from a permanent loss of quorum: turns a surviving replica into a new cluster of one.
//!
//! Every entry of the survivor's log is kept, because one that is not known to be committed may have been
//! acknowledged. The operator has to choose the survivor with the longest log. The old data is kept beside
//! the new data, and after a crash the directory holds either the old or the new data in full.
//!
//! The cluster gets a new id, so the old members can neither vote in it nor send it entries. The directory
//! keeps its incarnation (its random id): a new member replays the log from the first entry, and would reject
//! the same node with another incarnation.
//!
//! To Raft, this is a membership change by the leader of a later term. It is committed without the other
//! members, which is safe only because the operator has decided that they are gone.
//!
//! The mark of the recovery, which raises the revisions, precedes that change. A replica that has not applied
//! its membership knows that it is behind, and so serves neither etcd's watches nor its local reads before the mark.

pub(crate) mod fork;

use std::path::{Path, PathBuf};

use quorate_format::raft::{Membership, RaftMetadata};
use quorate_host::{Clock, SystemClock, entropy};
use quorate_machine::Command;
use quorate_state::fencing::restored_term;
use quorate_store::{
    Entry, EntryKind, Identity, LogState, MembershipRecord, OfflineDirectory, OpenError, SalvageReport,
    Snapshot, Store, StoreError, Vote,
};
use quorate_types::{ClusterId, Index, Member, MemberName, Position, Term};

use crate::backup::write_durably;
use crate::base::config::MemberConfig;

/// A surviving replica's data directory, locked and ready to be recovered into a new cluster of one.
#[derive(Debug)]
pub struct Recovery {
    directory: OfflineDirectory,
    identity: Identity,
    last: Position,
    members: Vec<Member>,
    keeps_history: bool,
}

/// The result of a recovery.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Recovered {
    /// The id of the new cluster.
    pub cluster: ClusterId,
    /// Its only member.
    pub member: Member,
    /// Where the previous contents of the directory are kept.
    pub kept: Option<PathBuf>,
}

/// Why a recovery failed. The directory is unchanged unless the error says otherwise.
#[derive(Debug, thiserror::Error)]
pub enum RecoverError {
    /// The directory has no data, is in use, or is damaged.
    #[error("nothing can be recovered, and nothing was changed")]
    Open(#[from] OpenError),
    /// The replica never joined a cluster, or received no log entries.
    #[error(
        "{path} holds no log entries: its replica has received nothing from its cluster; use another \
         replica's directory",
        path = path.display()
    )]
    Empty {
        /// The directory.
        path: PathBuf,
    },
    /// The directory belongs to another replica.
    #[error("{path} is the directory of replica {found}, not of {wanted}; correct the name or the directory", path = path.display())]
    OtherName {
        /// The directory.
        path: PathBuf,
        /// The replica that it belongs to.
        found: MemberName,
        /// The replica that was requested.
        wanted: MemberName,
    },
    /// The replica's addresses are unknown.
    #[error(
        "the directory does not record the addresses of replica {name}; give them as a replica list with \
         one entry"
    )]
    NoAddress {
        /// The replica.
        name: MemberName,
    },
    /// The new data could not be moved into place.
    #[error(transparent)]
    Place(OpenError),
    /// The new data could not be written.
    #[error("the recovered data cannot be written; the existing data is unchanged")]
    Store(#[from] StoreError),
}

impl Recovery {
    /// Locks, reads and verifies the data directory of replica `name`, without changing it. Blocks the
    /// calling thread.
    pub fn open(data_dir: &Path, name: &MemberName) -> Result<Self, RecoverError> {
        Self::of(OfflineDirectory::open(data_dir)?, data_dir, name)
    }

    /// Like [`Self::open`], but accepts a damaged directory. It keeps the newest intact snapshot and the
    /// entries that follow it, up to the first one that cannot be read. Fails if that is nothing.
    pub fn salvage(data_dir: &Path, name: &MemberName) -> Result<Self, RecoverError> {
        Self::of(OfflineDirectory::salvage(data_dir)?, data_dir, name)
    }

    /// Returns what could not be read, if the directory is damaged or was copied while its replica was writing.
    #[must_use]
    pub fn salvage_report(&self) -> Option<&SalvageReport> {
        self.directory.salvage_report()
    }

    fn of(directory: OfflineDirectory, data_dir: &Path, name: &MemberName) -> Result<Self, RecoverError> {
        let contents = directory.contents();
        let path = || data_dir.to_owned();
        let (Some(identity), Some(last)) = (contents.identity.clone(), contents.log.last) else {
            return Err(RecoverError::Empty { path: path() });
        };
        if identity.name != *name {
            return Err(RecoverError::OtherName {
                path: path(),
                found: identity.name,
                wanted: name.clone(),
            });
        }
        Ok(Self {
            identity,
            last,
            members: applied_members(&contents.memberships, contents.snapshot.as_ref()),
            directory,
            keeps_history: false,
        })
    }

    /// Sets whether the new cluster keeps the revisions and the history. By default it raises them and compacts, so
    /// that a watcher that has seen lost writes reads the state again.
    #[must_use]
    pub fn keep_history(mut self, keep: bool) -> Self {
        self.keeps_history = keep;
        self
    }

    /// Returns the identity of the directory before the recovery.
    #[must_use]
    pub fn identity(&self) -> &Identity {
        &self.identity
    }

    /// Returns the members of the old cluster, if they are known.
    #[must_use]
    pub fn members(&self) -> &[Member] {
        &self.members
    }

    /// Returns the state of the log.
    #[must_use]
    pub fn log(&self) -> LogState {
        self.directory.contents().log
    }

    /// Returns the position of the last log entry.
    #[must_use]
    pub fn last(&self) -> Position {
        self.last
    }

    /// Creates the new cluster. Its only member gets the configured addresses `listed`, or keeps its old
    /// ones. Every entry in the log is kept, including uncommitted ones. Some steps block the calling thread.
    /// Fails with [`RecoverError`] if the addresses are unknown or the new data cannot be written.
    pub async fn run(self, listed: Option<&MemberConfig>) -> Result<Recovered, RecoverError> {
        self.run_with(listed, &[]).await
    }

    /// Like [`Self::run`]; the new cluster applies `commands` first.
    async fn run_with(
        self,
        listed: Option<&MemberConfig>,
        commands: &[Command],
    ) -> Result<Recovered, RecoverError> {
        let state = self.log();
        let identity = Identity {
            cluster: ClusterId(entropy::random_u128()),
            ..self.identity
        };
        let known = self.members.into_iter().find(|known| known.node == identity.node);
        let member = sole_member(&identity, listed, known)?;
        let (vote, start) = new_leader_vote_and_start(state.vote, self.last, &member);
        let mark = Command::MarkRestored {
            unix_ms: SystemClock.unix_ms(),
            keep_history: self.keeps_history,
        };
        let entries = first_entries(start, &mark, &member, commands);
        // Stage the new contents with the new identity. `finish` below moves them into place.
        let new = self.directory.stage_copy(&identity)?;
        let store = new.open().await?;
        let written = async {
            write_durably(|done| store.save_vote(vote, done)).await?;
            // Save the membership too, in case the directory is recovered again before a replica runs.
            if let Some(entry) = entries.iter().find(|entry| entry.kind == EntryKind::Membership) {
                store
                    .save_membership(entry.position, entry.payload.clone())
                    .await?;
            }
            write_durably(|done| store.append(entries, done)).await
        };
        let written = written.await;
        store.close().await;
        written?;
        let kept = new.finish().map_err(RecoverError::Place)?;
        Ok(Recovered {
            cluster: identity.cluster,
            member,
            kept,
        })
    }
}

/// The latest members that a directory has applied, from its membership history or its snapshot, if any.
pub(crate) fn applied_members(history: &[MembershipRecord], snapshot: Option<&Snapshot>) -> Vec<Member> {
    applied_membership(history, snapshot).map_or_else(Vec::new, |membership| membership.members)
}

pub(crate) fn applied_membership(
    history: &[MembershipRecord],
    snapshot: Option<&Snapshot>,
) -> Option<Membership> {
    let recorded = history
        .last()
        .map(|record| (Some(record.position.index), &record.membership));
    let installed = snapshot.map(|snapshot| {
        let meta = &snapshot.meta;
        (
            meta.membership_position.map(|position| position.index),
            &meta.membership,
        )
    });
    let latest = installed
        .into_iter()
        .chain(recorded)
        .max_by_key(|(index, _)| *index);
    latest.and_then(|(_, membership)| Membership::decode(membership).ok())
}

/// The only member, with the addresses in `listed`, or else its old ones.
fn sole_member(
    identity: &Identity,
    listed: Option<&MemberConfig>,
    known: Option<Member>,
) -> Result<Member, RecoverError> {
    let known = known.unwrap_or_default();
    let member = match listed {
        Some(listed) => Member {
            peer_address: listed.peer_address.clone(),
            liveness_address: listed.liveness_address.clone(),
            client_address: listed.client_address.clone(),
            ..known
        },
        None if known.peer_address.is_empty() => {
            let name = identity.name.clone();
            return Err(RecoverError::NoAddress { name });
        }
        None => known,
    };
    Ok(Member {
        node: identity.node,
        name: identity.name.clone(),
        incarnation: identity.incarnation,
        ..member
    })
}

/// The vote of a leader in a later term than the old cluster has reached, and the position of its first entry.
fn new_leader_vote_and_start(vote: Option<Vote>, last: Position, member: &Member) -> (Vote, Position) {
    let seen = vote.map_or(Term(0), |vote| vote.term).max(last.term);
    let vote = Vote {
        term: restored_term(seen, SystemClock.unix_ms()),
        node: member.node,
        committed: true,
    };
    let start = Position {
        term: vote.term,
        leader: member.node,
        index: Index(last.index.0 + 1),
    };
    (vote, start)
}

/// The entries from `start` on: `mark`, the membership of `member` alone, and `commands`.
fn first_entries(start: Position, mark: &Command, member: &Member, commands: &[Command]) -> Vec<Entry> {
    // Timestamp 0 does not change the state machine's clock, which never goes back.
    let encode = |command: &Command| (EntryKind::Command, command.encode(0, None));
    let membership = Membership::of_voters([member.clone()]).encode();
    let payloads = [encode(mark), (EntryKind::Membership, membership)]
        .into_iter()
        .chain(commands.iter().map(encode));
    let entries = payloads
        .zip(start.index.0..)
        .map(|((kind, payload), index)| Entry {
            position: Position {
                index: Index(index),
                ..start
            },
            kind,
            payload,
        });
    entries.collect()
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]

    use quorate_store::{DiskOptions, DiskStore};
    use quorate_types::{Incarnation, NodeId};

    use super::*;

    fn identity() -> Identity {
        Identity {
            cluster: ClusterId(1),
            node: NodeId(2),
            incarnation: Incarnation(3),
            name: MemberName::new("b").expect("a good name"),
        }
    }

    fn known(address: &str) -> Member {
        Member {
            node: NodeId(2),
            incarnation: Incarnation(9),
            peer_address: address.to_owned(),
            ..Member::default()
        }
    }

    #[test]
    fn the_member_has_the_listed_addresses_or_its_old_ones() {
        let listed = MemberConfig {
            name: MemberName::new("b").expect("a good name"),
            peer_address: "new:1".to_owned(),
            liveness_address: "new:2".to_owned(),
            client_address: "new:3".to_owned(),
        };
        let cases = [
            ("no new address", None, Some(known("old:1")), Some("old:1")),
            ("new address", Some(&listed), Some(known("old:1")), Some("new:1")),
            ("no old address", Some(&listed), None, Some("new:1")),
            ("no address at all", None, None, None),
        ];
        for (case, listed, known, want) in cases {
            let got = sole_member(&identity(), listed, known);
            let Some(want) = want else {
                assert!(matches!(got, Err(RecoverError::NoAddress { .. })), "{case}");
                continue;
            };
            let got = got.expect(case);
            assert_eq!(got.peer_address, want, "{case}");
            assert_eq!((got.node, got.incarnation), (NodeId(2), Incarnation(3)), "{case}");
        }
    }

    #[test]
    fn the_recovery_term_is_later_than_the_last_vote_and_entry() {
        let vote = |term| Vote {
            term: Term(BASE + term),
            node: NodeId(1),
            committed: false,
        };
        // Ahead of the wall clock.
        const BASE: u64 = 7_000_000_000_000;
        let last = Position {
            term: Term(BASE + 5),
            leader: NodeId(3),
            index: Index(40),
        };
        for (case, seen, want) in [
            ("no vote", None, 6),
            ("an older vote", Some(vote(4)), 6),
            ("a newer vote", Some(vote(8)), 9),
        ] {
            let (vote, start) = new_leader_vote_and_start(seen, last, &known("x"));
            assert_eq!((vote.term, vote.node), (Term(BASE + want), NodeId(2)), "{case}");
            assert!(Some(vote) > seen && start > last, "{case}");
            assert_eq!((start.term, start.index), (vote.term, Index(41)), "{case}");
        }
    }

    fn at(index: u64) -> Position {
        Position {
            term: Term(2),
            leader: NodeId(1),
            index: Index(index),
        }
    }

    /// The directory of a follower of node 1 with three entries, of which one is known to be committed.
    async fn survivor(path: &Path) {
        let store = DiskStore::open(path, DiskOptions::default()).await.unwrap();
        let incarnation = store.facts().incarnation;
        let identity = Identity {
            incarnation,
            ..identity()
        };
        store.save_identity(identity).await.unwrap();
        let membership = Membership {
            configs: vec![[NodeId(1), NodeId(2)].into()],
            members: vec![known("old:1")],
        };
        store.save_membership(at(0), membership.encode()).await.unwrap();
        let entry = |index| Entry {
            position: at(index),
            kind: EntryKind::Command,
            payload: vec![7; 10].into(),
        };
        let vote = Vote {
            term: Term(4),
            node: NodeId(3),
            committed: false,
        };
        write_durably(|done| store.append((0..3).map(entry).collect(), done))
            .await
            .unwrap();
        store.save_committed(Some(at(0)));
        write_durably(|done| store.save_vote(vote, done)).await.unwrap();
        store.close().await;
    }

    fn name() -> MemberName {
        identity().name
    }

    #[tokio::test]
    async fn recovery_keeps_all_entries_and_the_old_directory() {
        let dir = tempfile::tempdir().unwrap();
        survivor(dir.path()).await;
        let recovery = Recovery::open(dir.path(), &name()).unwrap();
        assert_eq!(recovery.last(), at(2));
        assert_eq!(recovery.log().committed, Some(at(0)));
        assert_eq!(recovery.members().len(), 1);
        let incarnation = recovery.identity().incarnation;
        let began_ms = SystemClock.unix_ms();
        let recovered = recovery.run(None).await.unwrap();
        assert_ne!(recovered.cluster, ClusterId(1));
        assert_eq!(recovered.member.peer_address, "old:1");

        let store = DiskStore::open(dir.path(), DiskOptions::default()).await.unwrap();
        let identity = store.facts().identity.unwrap();
        assert_eq!(
            (identity.cluster, identity.incarnation),
            (recovered.cluster, incarnation)
        );
        assert_eq!(
            recovered.member.incarnation, incarnation,
            "the member keeps its incarnation"
        );
        let entries = store.read(0, 9, 1 << 20).await.unwrap();
        assert_eq!(entries.len(), 5);
        let mark = Command::decode(&entries[3].payload).unwrap().0;
        assert!(
            matches!(mark, Command::MarkRestored { unix_ms, keep_history: false } if unix_ms >= began_ms)
        );
        assert_eq!(entries[4].kind, EntryKind::Membership);
        assert!(entries[4].position.term.0 >= began_ms);
        let membership = Membership::decode(&entries[4].payload).unwrap();
        assert_eq!(membership.members, [recovered.member]);
        store.close().await;

        let kept = DiskStore::open(&recovered.kept.unwrap(), DiskOptions::default())
            .await
            .unwrap();
        assert_eq!(kept.log_state().last, Some(at(2)));
        assert_eq!(kept.facts().identity.unwrap().cluster, ClusterId(1));
        kept.close().await;
        // A recovered directory can be recovered again.
        let again = Recovery::open(dir.path(), &name()).unwrap();
        assert_eq!(again.last().index, Index(4));
        assert_ne!(again.run(None).await.unwrap().cluster, recovered.cluster);
    }

    #[tokio::test]
    async fn a_failed_recovery_reports_why_and_changes_nothing() {
        let dir = tempfile::tempdir().unwrap();
        let path_of = |name: &str| dir.path().join(name);
        let open_error = |path: &Path, name: &str| {
            let opened = Recovery::open(path, &MemberName::new(name).unwrap());
            quorate_types::format_error_chain(&opened.expect_err("refused"))
        };
        assert!(open_error(&path_of("none"), "b").contains("holds no replica data"));
        assert!(!path_of("none").exists(), "no directory is created");
        std::fs::create_dir(path_of("empty")).unwrap();
        assert!(open_error(&path_of("empty"), "b").contains("holds no replica data"));
        assert_eq!(std::fs::read_dir(path_of("empty")).unwrap().count(), 0);
        std::fs::write(path_of("file"), b"mine").unwrap();
        assert!(open_error(&path_of("file"), "b").contains("is not a directory"));

        let fresh = DiskStore::open(&path_of("fresh"), DiskOptions::default())
            .await
            .unwrap();
        assert!(open_error(&path_of("fresh"), "b").contains("is in use by process"));
        fresh.close().await;
        assert!(open_error(&path_of("fresh"), "b").contains("holds no log entries"));

        survivor(&path_of("b")).await;
        assert!(open_error(&path_of("b"), "a").contains("is the directory of replica b, not of a"));
        let log = std::fs::read_dir(path_of("b").join("log"))
            .unwrap()
            .next()
            .unwrap()
            .unwrap();
        let mut bytes = std::fs::read(log.path()).unwrap();
        bytes[100] ^= 1;
        std::fs::write(log.path(), &bytes).unwrap();
        let damaged = open_error(&path_of("b"), "b");
        assert!(
            damaged.contains("nothing was changed") && damaged.contains("the log is damaged"),
            "{damaged}"
        );
        assert_eq!(std::fs::read(log.path()).unwrap(), bytes);
        assert!(!path_of("b").join("next.tmp").exists());
    }
}
