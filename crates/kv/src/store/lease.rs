//! The table of etcd leases, and the index from each lease to its keys.
//!
//! A [`KvGrant`] distinguishes two grants of the same lease id, so that an expiry in flight for the old grant
//! cannot end the new one. The leader tracks the remaining time in memory. The table is separate from the
//! coordinator API's sessions, because clients choose lease ids, while the state machine allocates session
//! ids.

use std::sync::Arc;

use bytes::Bytes;
use imbl::OrdSet;
use prost::Message;
use quorate_format::v1;
use quorate_state::{Change, History, Keyspace, KeyspaceTag, Row, SharedKey, SharedRows, stored_struct};
use quorate_types::Revision;

const INITIAL_REVISION: Revision = Revision(1);

/// An etcd lease.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct KvLease {
    /// The lease id, and the revision of its grant.
    pub grant: KvGrant,
    /// The TTL in seconds.
    pub ttl_s: u64,
}

/// One grant of a lease.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub struct KvGrant {
    /// The lease's id; never 0.
    pub lease: i64,
    /// The revision of the lease table, not of the keys, at which the lease was granted.
    pub granted: Revision,
}

stored_struct! {
    KvGrant <=> v1::KvGrant { lease, granted }
}

/// The lease table. Cloning is O(1), and a clone does not keep the store's keys in memory.
#[derive(Debug, Clone)]
pub struct KvLeases {
    rows: Keyspace<SharedRows>,
}

/// A difference between two versions of the lease table.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[allow(missing_docs)] // The names are self-explanatory.
pub enum KvLeaseEvent {
    Granted(KvLease),
    Ended(KvGrant),
}

impl KvLeases {
    /// The revision of the table, which rises whenever a lease is granted or ends.
    pub fn revision(&self) -> Revision {
        self.rows.revision()
    }

    /// The number of leases. O(1).
    pub fn count(&self) -> u64 {
        self.rows.row_count() as u64
    }

    /// A lease by its id.
    pub fn get(&self, lease: i64) -> Option<KvLease> {
        let row = self.rows.get(&key(lease))?;
        read(lease, row)
    }

    /// The hash of the secret that may renew a lease, if it has one.
    pub fn secret_hash(&self, lease: i64) -> Option<u64> {
        v1::KvLeaseRow::decode(&self.rows.get(&key(lease))?.value[..])
            .ok()?
            .secret_hash
    }

    /// All leases, in id order.
    pub fn iter(&self) -> impl Iterator<Item = KvLease> + use<'_> {
        let rows = self.rows.rows().iter();
        rows.filter_map(|(key, row)| read(id(key)?, row))
    }

    /// The leases granted or ended since `before`. The cost is proportional to the number of differences.
    pub fn events_since<'a>(&'a self, before: &'a Self) -> impl Iterator<Item = KvLeaseEvent> + use<'a> {
        self.rows.differences(&before.rows).flat_map(|(key, old, new)| {
            let lease = |row: Option<&Arc<Row>>| read(id(key)?, row?);
            let ended = lease(old).map(|lease| KvLeaseEvent::Ended(lease.grant));
            let granted = lease(new).map(KvLeaseEvent::Granted);
            ended.into_iter().chain(granted)
        })
    }
}

/// The lease table, with an index of the keys attached to each lease.
#[derive(Debug, Clone)]
pub(crate) struct Leases {
    table: KvLeases,
    /// The lease id and the key, for every key that has a lease.
    attached: OrdSet<(i64, SharedKey)>,
}

impl Leases {
    pub(crate) fn new() -> Self {
        Self::from_parts(INITIAL_REVISION, SharedRows::new(), &SharedRows::new())
    }

    /// Restores from a snapshot, and rebuilds the index from `keys`.
    pub(crate) fn from_parts(revision: Revision, leases: SharedRows, keys: &SharedRows) -> Self {
        // No history is needed, because readers compare two versions of the table.
        let history = History::restored(revision.next(), []);
        let leased = keys.iter().filter(|(_, row)| row.lease != 0);
        Self {
            table: KvLeases {
                rows: Keyspace::from_parts(KeyspaceTag::Leases, revision, leases, history),
            },
            attached: leased.map(|(key, row)| (row.lease, key.clone())).collect(),
        }
    }

    pub(crate) fn key_count(&self) -> usize {
        self.attached.len()
    }

    pub(crate) fn table(&self) -> &KvLeases {
        &self.table
    }

    pub(crate) fn rows(&self) -> &Keyspace<SharedRows> {
        &self.table.rows
    }

    /// Grants a lease. The id must be unused.
    pub(crate) fn grant(&mut self, lease: i64, ttl_s: u64, secret_hash: Option<u64>) -> KvLease {
        let row = v1::KvLeaseRow { ttl_s, secret_hash }.encode_to_vec();
        self.write(lease, Some(Bytes::from(row)));
        let granted = self.table.rows.revision();
        KvLease {
            grant: KvGrant { lease, granted },
            ttl_s,
        }
    }

    /// Removes a lease. The caller must delete its keys.
    pub(crate) fn end(&mut self, lease: i64) {
        self.write(lease, None);
    }

    fn write(&mut self, lease: i64, row: Option<Bytes>) {
        let rows = &mut self.table.rows;
        rows.commit(vec![(Bytes::copy_from_slice(&key(lease)), row)]);
        rows.discard_history_before(rows.revision().next());
    }

    /// The keys attached to a lease, in ascending order.
    pub(crate) fn keys(&self, lease: i64) -> impl Iterator<Item = &SharedKey> + use<'_> {
        self.attached
            .range((lease, SharedKey::from(""))..)
            .take_while(move |(attached_to, _)| *attached_to == lease)
            .map(|(_, key)| key)
    }

    /// The first key of a lease that is not below `from`.
    pub(crate) fn first_key_from(&self, lease: i64, from: &[u8]) -> Option<&SharedKey> {
        let (attached_to, key) = self.attached.get_next(&(lease, SharedKey::from(from)))?;
        (*attached_to == lease).then_some(key)
    }

    /// All keys that are attached to any lease.
    pub(crate) fn leased_keys(&self) -> impl Iterator<Item = &SharedKey> + use<'_> {
        self.attached.iter().map(|(_, key)| key)
    }

    /// Makes the index use this copy of a key that has `lease`.
    pub(crate) fn share_key(&mut self, lease: i64, key: &SharedKey) {
        if lease != 0 {
            self.attached.insert((lease, key.clone()));
        }
    }

    /// Updates the index after a key has changed.
    pub(crate) fn update_index(&mut self, change: &Change) {
        let lease = |row: &Option<Arc<Row>>| row.as_ref().map_or(0, |row| row.lease);
        let (before, after) = (lease(&change.before), lease(&change.after));
        if before == after {
            return;
        }
        if before != 0 {
            self.attached.remove(&(before, change.key.clone()));
        }
        if after != 0 {
            self.attached.insert((after, change.key.clone()));
        }
    }

    /// Whether the index matches `keys`, all attached leases exist, and the rows decode and match the table's
    /// stored digest.
    pub(crate) fn is_consistent(&self, keys: &SharedRows) -> bool {
        let rows = self.rows();
        let rebuilt = Self::from_parts(rows.revision(), SharedRows::new(), keys);
        let all_exist = self
            .attached
            .iter()
            .all(|(lease, _)| self.table.get(*lease).is_some());
        let all_decode = self.table.iter().count() == rows.row_count();
        rebuilt.attached == self.attached
            && all_exist
            && all_decode
            && rows.digest() == rows.recomputed_digest()
    }
}

/// Flips the sign bit, so that keys sort in the order of the signed ids.
fn key(lease: i64) -> [u8; 8] {
    (lease.cast_unsigned() ^ (1 << 63)).to_be_bytes()
}

fn id(key: &[u8]) -> Option<i64> {
    let number = u64::from_be_bytes(key.try_into().ok()?);
    Some((number ^ (1 << 63)).cast_signed()).filter(|lease| *lease != 0)
}

fn read(lease: i64, row: &Arc<Row>) -> Option<KvLease> {
    let v1::KvLeaseRow { ttl_s, .. } = Message::decode(&row.value[..]).ok()?;
    Some(KvLease {
        grant: KvGrant {
            lease,
            granted: row.create_revision,
        },
        ttl_s,
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn ids_are_ordered_as_numbers() {
        let ids = [i64::MIN, -7, -1, 1, 7, i64::MAX];
        let mut leases = Leases::new();
        for lease in ids.into_iter().rev() {
            leases.grant(lease, 5, None);
        }
        let listed: Vec<_> = leases.table().iter().map(|lease| lease.grant.lease).collect();
        assert_eq!(listed, ids);
        assert_eq!(id(&key(0)), None, "0 is not a valid lease id");
        assert_eq!(id(b"short"), None);
    }

    #[test]
    fn diff_reports_granted_and_ended_leases() {
        let mut leases = Leases::new();
        let empty = leases.table().clone();
        let (one, two) = (leases.grant(1, 5, None), leases.grant(2, 6, None));
        let both = leases.table().clone();
        leases.end(1);
        let regranted = leases.grant(1, 5, None);
        leases.end(2);
        let now = leases.table().clone();
        assert_ne!(one.grant, regranted.grant);
        let events_since = |now: &KvLeases, before: &KvLeases| now.events_since(before).collect::<Vec<_>>();
        use KvLeaseEvent::{Ended, Granted};
        assert_eq!(events_since(&both, &empty), [Granted(one), Granted(two)]);
        assert_eq!(
            events_since(&now, &both),
            [Ended(one.grant), Granted(regranted), Ended(two.grant)]
        );
        assert_eq!(events_since(&now, &now), []);
        assert_eq!((now.get(1), now.get(2)), (Some(regranted), None));
        assert!(now.revision() > both.revision());
    }
}
