//! Recognizes the standbys of fenced programs, and reports their signs of life to the leader.
//!
//! A standby waits for a key that is attached to a fenced program's lease, in one of these ways:
//!
//! - It keeps trying to put the key with a lease, in a transaction that fails.
//! - It is fenced itself, and watches or keeps reading exactly that key. With `--standby-for`, its proxy reads for it.
//! - It watches exactly that key, and an unfenced candidate has a key of the same name. An observer thus
//!   cannot end the leases of a program that has no successor.

use std::time::Duration;

use bytes::Bytes;
use quorate_host::Connection;
use quorate_kv::{KvOp, KvRange, KvRangeResult, KvTxn};
use quorate_machine::StateImage;
use quorate_replica::{FencedProgram, is_fenced};
use tokio::time::{Instant, sleep};
use tokio_util::task::AbortOnDropHandle;
use tonic::Request;

use crate::limits::SHORT_READ_KEYS;
use crate::proxy::FENCED_PROGRAM_HEADER;
use crate::replica_api::ReplicaApi;

/// How often a watcher's connection is checked for a sign of life.
const CHECK_INTERVAL: Duration = Duration::from_millis(100);
/// The same, while no other fenced program holds the key.
const IDLE_CHECK_INTERVAL: Duration = Duration::from_secs(1);
/// An older report would no longer show that the standby is alive.
const REPORT_TIMEOUT: Duration = Duration::from_secs(1);

/// The sender of a request, who may turn out to be a standby.
#[derive(Clone, Default)]
pub(crate) struct Contender {
    program: Option<FencedProgram>,
    connection: Option<Connection>,
}

impl Contender {
    pub(crate) fn of<T>(request: &Request<T>) -> Self {
        let header = request.metadata().get(FENCED_PROGRAM_HEADER);
        Self {
            program: header.and_then(|lease| FencedProgram::of(lease.to_str().ok()?.parse().ok()?)),
            connection: request.extensions().get::<Connection>().cloned(),
        }
    }

    fn is_fenced(&self) -> bool {
        self.program.is_some()
    }

    /// `key` is the [`claimed_key`] of a transaction whose compares have failed.
    pub(crate) fn on_failed_claim<R: ReplicaApi>(&self, replica: &R, key: &Bytes) {
        if let Some(lease) = replica.read_stale().ok().and_then(|image| lease_of(&image, key)) {
            self.report_in_background(replica, lease);
        }
    }

    pub(crate) fn on_read<R: ReplicaApi>(&self, replica: &R, range: &KvRange, result: &KvRangeResult) {
        if range.range_end.is_empty()
            && self.is_fenced()
            && let Some(found) = result.rows.first()
        {
            self.report_in_background(replica, found.row.lease);
        }
    }

    fn report_in_background<R: ReplicaApi>(&self, replica: &R, lease: i64) {
        if self.can_replace(lease) {
            let (replica, standby) = (replica.clone(), self.program);
            tokio::spawn(async move { report(&replica, lease, standby).await });
        }
    }

    fn can_replace(&self, lease: i64) -> bool {
        FencedProgram::of(lease).is_some_and(|holder| Some(holder) != self.program)
    }

    /// Starts reporting for a watch of one key, if it can be a standby's. Dropping the result ends that.
    pub(crate) fn on_watch<R: ReplicaApi>(
        &self,
        replica: &R,
        image: &StateImage,
        key: &Bytes,
    ) -> Option<AbortOnDropHandle<()>> {
        let connection = self.connection.clone()?;
        // If the key is missing, this replica may not have applied its put yet.
        let is_worth_checking =
            self.is_fenced() || lease_of(image, key).is_none_or(|lease| self.can_replace(lease));
        is_worth_checking.then(|| {
            let reports = self
                .clone()
                .keep_reporting(replica.clone(), connection, key.clone());
            AbortOnDropHandle::new(tokio::spawn(reports))
        })
    }

    async fn keep_reporting<R: ReplicaApi>(self, replica: R, connection: Connection, key: Bytes) {
        let (mut reads, mut was_held) = (connection.read_count(), true);
        loop {
            sleep(if was_held {
                CHECK_INTERVAL
            } else {
                IDLE_CHECK_INTERVAL
            })
            .await;
            let Ok(image) = replica.read_stale() else { continue };
            let lease = lease_of(&image, &key).filter(|lease| self.can_replace(*lease));
            if lease.is_none() && !was_held && !self.is_fenced() {
                return;
            }
            was_held = lease.is_some();
            let has_sent = std::mem::replace(&mut reads, connection.read_count()) != reads;
            let awaited = lease.filter(|lease| {
                has_sent && (self.is_fenced() || has_unfenced_candidate(&image, &key, *lease))
            });
            drop(image);
            if let Some(lease) = awaited {
                // Boxed, because most of these tasks never report.
                Box::pin(report(&replica, lease, self.program)).await;
            }
        }
    }
}

async fn report<R: ReplicaApi>(replica: &R, lease: i64, standby: Option<FencedProgram>) {
    // A lost report is not repeated, because the next sign of life causes another.
    let _ = replica
        .report_standby(lease, standby, Instant::now() + REPORT_TIMEOUT)
        .await;
}

/// The key that the transaction compares, and on success puts with a lease.
pub(crate) fn claimed_key(txn: &KvTxn) -> Option<Bytes> {
    txn.success.iter().find_map(|op| match op {
        KvOp::Put(put) if put.lease != 0 && txn.compares.iter().any(|compare| compare.key == put.key) => {
            Some(put.key.clone())
        }
        _ => None,
    })
}

fn lease_of(image: &StateImage, key: &Bytes) -> Option<i64> {
    let range = KvRange {
        key: key.clone(),
        ..KvRange::default()
    };
    Some(image.kv_range(&range).ok()?.rows.first()?.row.lease)
}

/// Whether `key` has an unfenced candidate. In etcd's locks and elections, each candidate has the key
/// `NAME/LEASE`. In Milvus, the active one has `NAME` and each has `NAME-ID`.
fn has_unfenced_candidate(image: &StateImage, key: &Bytes, lease: i64) -> bool {
    let name = key.strip_suffix(format!("{lease:x}").as_bytes()).unwrap_or(key);
    let range = KvRange {
        key: key.slice(..name.len()),
        range_end: [name, &[u8::MAX]].concat().into(),
        ..KvRange::default()
    };
    if !image.kv_range_is_short(&range, SHORT_READ_KEYS) {
        return false;
    }
    image.kv_range(&range).is_ok_and(|result| {
        result.rows.iter().any(|found| {
            let lease = found.row.lease;
            lease != 0 && !is_fenced(lease) && is_candidate_suffix(&found.key[name.len()..], lease)
        })
    })
}

/// A shared prefix is not enough: `nodes/n10` is no candidate for `nodes/n1`.
fn is_candidate_suffix(suffix: &[u8], lease: i64) -> bool {
    let own_lease = format!("{lease:x}");
    suffix.starts_with(b"-") || suffix.strip_prefix(b"/").unwrap_or(suffix) == own_lease.as_bytes()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_candidates_key_ends_with_its_lease_or_with_an_id() {
        for (suffix, want) in [
            ("2a", true),
            ("-17", true),
            ("0", false),
            ("/2a", true),
            ("-west", true),
            ("/status", false),
        ] {
            assert_eq!(is_candidate_suffix(suffix.as_bytes(), 0x2a), want, "{suffix}");
        }
    }
}
