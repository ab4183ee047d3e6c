//! The settings of the etcd API.

use std::time::Duration;

use crate::lease::policy::LeasePolicy;
use crate::limits;
use crate::version::EtcdVersion;

/// The configurable settings of the etcd API. The defaults match etcd's.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Settings {
    /// Optional extensions to etcd's leases: early revocation on disconnect, and a TTL cap.
    pub leases: LeasePolicy,
    /// Overrides [`limits::TXN_OPS_MAX`] for the requests that clients send to this replica.
    pub txn_ops_max: usize,
    /// Overrides [`limits::REQUEST_BYTES_MAX`], up to [`limits::REQUEST_BYTES_CEILING`].
    pub request_bytes_max: usize,
    /// Overrides [`limits::WATCH_PROGRESS_EVERY`].
    pub watch_progress_every: Duration,
    /// Whether `MemberList` is allowed without a login.
    pub open_member_list: bool,
    /// Whether `Snapshot` sends a file that etcd's tools can read too.
    pub etcd_snapshots: bool,
    /// The version that `Status` reports.
    pub version: EtcdVersion,
}

impl Settings {
    /// The largest message that the services read.
    #[must_use]
    pub fn message_bytes_max(&self) -> usize {
        self.request_bytes() + limits::MESSAGE_OVERHEAD_BYTES
    }

    pub(crate) fn request_entries(&self) -> usize {
        limits::REQUEST_ENTRIES_MAX.max(self.txn_ops_max.saturating_mul(3))
    }

    pub(crate) fn request_bytes(&self) -> usize {
        self.request_bytes_max.min(limits::REQUEST_BYTES_CEILING)
    }
}

impl Default for Settings {
    fn default() -> Self {
        Self {
            leases: LeasePolicy::default(),
            txn_ops_max: limits::TXN_OPS_MAX,
            request_bytes_max: limits::REQUEST_BYTES_MAX,
            watch_progress_every: limits::WATCH_PROGRESS_EVERY,
            open_member_list: false,
            etcd_snapshots: false,
            version: EtcdVersion::default(),
        }
    }
}
