//! The metadata of a data directory, and the rules for changing it.

use bytes::Bytes;
use quorate_types::{Incarnation, Position};

use crate::error::StoreError;
use crate::identity::{Identity, IdentityFile};
use crate::limits::{MEMBERSHIP_BYTES_MAX, MEMBERSHIPS_KEPT};

/// A Raft membership configuration and its position in the log.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct MembershipRecord {
    /// The position of the membership entry.
    pub position: Position,
    /// Opaque to the store.
    pub membership: Bytes,
}

/// The metadata of a data directory.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct StoreMetadata {
    /// The directory's unique id, chosen at random at its first opening. A wiped directory gets a new one.
    pub incarnation: Incarnation,
    /// The owning replica. `None` until [`Store::save_identity`](crate::Store::save_identity).
    pub identity: Option<Identity>,
    /// How many times the directory has been opened, including this time.
    pub boots: u64,
    /// The last [`MEMBERSHIPS_KEPT`] memberships, oldest first. The list is lost when damaged metadata is
    /// rebuilt, so safety must not depend on it.
    pub memberships: Vec<MembershipRecord>,
}

impl From<&StoreMetadata> for IdentityFile {
    fn from(metadata: &StoreMetadata) -> Self {
        Self {
            incarnation: metadata.incarnation,
            identity: metadata.identity.clone(),
            boots: metadata.boots,
        }
    }
}

impl StoreMetadata {
    /// Sets the identity, unless the directory has a different one. Returns whether it changed.
    pub(crate) fn set_identity(&mut self, identity: Identity) -> Result<bool, StoreError> {
        if identity.incarnation != self.incarnation {
            return Err(StoreError::OtherDirectory {
                named: identity.incarnation,
                is: self.incarnation,
            });
        }
        match &self.identity {
            Some(existing) if *existing == identity => Ok(false),
            Some(existing) => Err(StoreError::IdentityTaken {
                existing: Box::new(existing.clone()),
                wanted: Box::new(identity),
            }),
            None => {
                self.identity = Some(identity);
                Ok(true)
            }
        }
    }

    /// Adds a membership. Removes those whose log entries were truncated, and the oldest beyond the limit.
    pub(crate) fn add_membership(&mut self, position: Position, membership: Bytes) -> Result<(), StoreError> {
        let bytes = membership.len();
        if bytes > MEMBERSHIP_BYTES_MAX {
            return Err(StoreError::MembershipTooLarge { bytes });
        }
        self.memberships
            .retain(|record| record.position.index < position.index);
        self.memberships.push(MembershipRecord { position, membership });
        let surplus = self.memberships.len().saturating_sub(MEMBERSHIPS_KEPT);
        self.memberships.drain(..surplus);
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]

    use quorate_types::{ClusterId, MemberName, NodeId};

    use super::*;
    use crate::log_view::sample::pos;

    #[test]
    fn identity_is_set_only_once() {
        let identity = |node| Identity {
            cluster: ClusterId(1),
            node: NodeId(node),
            incarnation: Incarnation(2),
            name: MemberName::new("a").unwrap(),
        };
        let mut metadata = StoreMetadata {
            incarnation: Incarnation(2),
            ..StoreMetadata::default()
        };
        let other_directory = Identity {
            incarnation: Incarnation(3),
            ..identity(1)
        };
        assert!(matches!(
            metadata.set_identity(other_directory),
            Err(StoreError::OtherDirectory { .. })
        ));
        assert!(metadata.set_identity(identity(1)).unwrap());
        assert!(!metadata.set_identity(identity(1)).unwrap());
        assert!(metadata.set_identity(identity(2)).is_err());
        assert_eq!(metadata.identity, Some(identity(1)));
    }

    #[test]
    fn membership_history_drops_truncated_and_oldest_records() {
        let mut metadata = StoreMetadata::default();
        for index in 0..40 {
            metadata.add_membership(pos(1, index), Bytes::new()).unwrap();
        }
        metadata.add_membership(pos(2, 38), Bytes::new()).unwrap();
        let indexes: Vec<u64> = metadata.memberships.iter().map(|f| f.position.index.0).collect();
        assert_eq!(indexes, (8..=38).collect::<Vec<_>>());
        let large = Bytes::from(vec![0; MEMBERSHIP_BYTES_MAX + 1]);
        assert!(metadata.add_membership(pos(2, 50), large).is_err());
    }
}
