//! The former names of top-level modules and of methods.
//!
//! Aliases of other renamed items are in the modules that define those items.

#![allow(
    clippy::needless_arbitrary_self_type,
    reason = "`renamed!` takes `self` like any other parameter"
)]

use std::fmt::Debug;
use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;

use quorate_api::v1;
use quorate_types::Position;

use crate::error::KitError;
use crate::etcd_load::{EtcdLoad, EtcdLoadOptions};
use crate::invariant::holders::{Fence, HolderStatus};
use crate::invariant::logs::LogSummary;
use crate::netns::FormedCluster;

#[deprecated(since = "0.3.0", note = "use `convergence::wait_until_converged`")]
pub mod agree {
    pub use crate::convergence::wait_until_converged as agree;
}

#[deprecated(since = "0.3.0", note = "renamed to `stable_leader`")]
pub mod calm {
    pub use crate::stable_leader::{LeaderCheck, with_stable_leader};

    /// Runs `test` once. A panic may report a safety failure instead of a leader change, so none is retried.
    #[deprecated(note = "use `with_stable_leader`, which retries only an unexpected leader change")]
    pub fn on_a_calm_machine(_pause: std::time::Duration, test: impl Fn()) {
        test();
    }
}

#[deprecated(since = "0.3.0", note = "use `data_nodes::DataNodes`")]
pub mod crew {
    pub type Crew = crate::data_nodes::DataNodes;
}

#[deprecated(since = "0.3.0", note = "renamed to `checker`")]
pub mod judge {
    pub use crate::checker::{Violation, check as judge, linearizability as linear};

    pub mod keys {
        pub use crate::checker::keys::{check as judge, *};
    }
}

#[deprecated(since = "0.3.0", note = "use `tmpfs::Tmpfs`")]
pub mod room {
    pub type Room = crate::tmpfs::Tmpfs;
}

#[deprecated(since = "0.3.0", note = "renamed to `timestamp_load`")]
pub mod takers {
    pub type Takers = crate::timestamp_load::TimestampLoad;
    pub type Seen = crate::timestamp_load::TimestampStats;
}

/// Defines the method `$old`, which calls `$new`.
macro_rules! renamed {
    ($new:ident was $old:ident($($name:ident: $type:ty),*) $(-> $output:ty)?) => {
        #[doc = concat!("The former name of [`Self::", stringify!($new), "`].")]
        #[deprecated(since = "0.3.0", note = "renamed; its documentation gives the new name")]
        pub fn $old($($name: $type),*) $(-> $output)? {
            Self::$new($($name),*)
        }
    };
    ($new:ident was async $old:ident($($name:ident: $type:ty),*) -> $output:ty) => {
        #[doc = concat!("The former name of [`Self::", stringify!($new), "`].")]
        #[deprecated(since = "0.3.0", note = "renamed; its documentation gives the new name")]
        pub async fn $old($($name: $type),*) -> $output {
            Self::$new($($name),*).await
        }
    };
}

impl crate::data_nodes::DataNodes {
    renamed!(wait_until_assigned was async whole(self: &Self, timeout: Duration) -> Result<(), KitError>);
}

impl EtcdLoad {
    renamed!(succeeded was answered(self: &Self) -> u64);
    renamed!(start_with_network was async start_over(
        network: Arc<dyn quorate_host::Network>, seeds: &[String], options: EtcdLoadOptions, timeout: Duration
    ) -> Result<Self, KitError>);
}

impl<W: Ord + Clone + Debug> crate::invariant::holders::Holders<W> {
    renamed!(release was leave(self: &mut Self, work: &W, session: Fence));
    renamed!(release_all was gone(self: &mut Self, session: Fence));
    renamed!(check was judge(self: &mut Self, status: impl Fn(&W, Fence) -> HolderStatus) -> Vec<String>);
}

impl crate::invariant::logs::Logs {
    renamed!(check was see(
        self: &mut Self, log: LogSummary, read: impl Fn(u64, u64) -> Vec<(Position, u64)>
    ) -> Vec<String>);
}

impl crate::invariant::rows::ReportedRows {
    renamed!(accepted was counted(self: &mut Self, binlog: u64));
    renamed!(reported_with_stale_epoch was forged(self: &mut Self, binlog: u64));
    renamed!(check was judge(self: &Self, listed: &[(u64, u64)]) -> Vec<String>);
}

impl crate::invariant::timestamps::IncreasingTimestamps {
    renamed!(record was take(self: &mut Self, floor: u64, taken: Range<u64>) -> Result<(), String>);
}

impl crate::invariant::unique_ids::UniqueIds {
    renamed!(record was give(self: &mut Self, numbers: Range<u64>) -> Result<(), String>);
}

impl<E: PartialEq + Clone + Debug> crate::invariant::watches::WatchChecker<E> {
    renamed!(known_revision was known(self: &Self) -> u64);
    renamed!(record_revision was happened(self: &mut Self, revision: u64, events: Vec<E>));
    renamed!(received was told(self: &mut Self, after: u64, upto: u64, events: Vec<(u64, E)>));
    renamed!(check was judge(self: &mut Self) -> Vec<String>);
}

impl crate::load::Load {
    renamed!(reads was shown(self: &Self) -> u64);
}

impl crate::netns::NetnsCluster {
    renamed!(hosts_except was others(self: &Self, hosts: &[usize]) -> Vec<usize>);
    renamed!(try_status was async says(self: &Self, host: usize) -> Option<v1::StatusResponse>);
    renamed!(wait_until_formed was async whole(self: &Self, timeout: Duration) -> Result<FormedCluster, KitError>);
}

impl crate::netns::Network {
    renamed!(limit_bandwidth was narrow(self: &Self, host: usize, kbit_per_s: u32) -> Result<(), KitError>);
}

impl crate::netns::NetnsConfig {
    renamed!(wrapper_command was through(self: Self, replica: usize, command: Vec<std::ffi::OsString>) -> Self);
}

impl crate::process::Process {
    renamed!(kill_without_waiting was strike(self: &Self) -> Result<(), KitError>);
}

impl crate::timestamp_load::TimestampLoad {
    renamed!(stats was seen(self: &Self) -> crate::timestamp_load::TimestampStats);
}
