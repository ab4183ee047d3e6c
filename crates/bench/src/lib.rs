//! The benchmarks behind `quorate bench`. The command line itself is in the CLI crate.
//!
//! [`failover`] measures failover as a client sees it. The client is this process, at normal priority, and
//! the replicas are separate processes. By default, one write is due every millisecond, whether or not earlier ones have
//! completed. The *outage* is the time that the client goes without an acknowledgement; how it is measured
//! depends on the [`LeaderFault`], so that no wait is hidden. After each round, every acknowledged write is
//! verified. The same faults can be injected into a real etcd, in alternating rounds, with a client that
//! fails over as fast as etcd allows.
//!
//! The other benchmarks are:
//!
//! - [`timestamps`]: the throughput of timestamp and id allocation.
//! - [`sessions`]: the cost of thousands of idle workers, and how fast they resume after a failover.
//! - [`workers`]: a coordinator with a million segments.
//!
//! Pure code (schedule, records, outages, percentiles, checks and tables) is kept apart from code that uses
//! processes, sockets and clocks.

mod checker;
mod clock;
mod data_dir;
mod error;
mod etcd;
mod fault;
mod host_stats;
mod http;
mod json;
mod open_loop;
mod options;
mod outage;
mod percentile;
mod phases;
mod progress;
mod quorate;
mod record;
mod report;
mod round;
mod run;
mod sessions;
mod stall_monitor;
mod system;
mod table;
mod timestamps;
mod worker_pool;
mod workers;

pub use error::BenchError;
pub use fault::{LeaderFault, UnknownFault};
pub use options::FailoverOptions;
pub use percentile::Percentiles;
pub use progress::Progress;
pub use report::{FailoverReport, FaultResult, RunEnvironment};
pub use run::failover;
pub use sessions::{SessionOptions, SessionReport, sessions};
pub use timestamps::{TimestampOptions, TimestampReport, timestamps};
pub use workers::{WorkerOptions, WorkerReport, workers};

/// Parts shared with other benchmarks: the clock, schedule, records, percentiles, tables and etcd processes.
pub mod parts {
    pub use crate::clock::now_ns;
    pub use crate::etcd::{Endpoint, EtcdMember, EtcdMembers, EtcdTiming, wait_for_stable_leader};
    pub use crate::fault::OutageRule;
    pub use crate::host_stats::{cores, cpu_time, file_system, load_average, peak_resident_bytes, unix_ms};
    pub use crate::open_loop::{OpenLoop, WriteTarget};
    pub use crate::percentile::{milliseconds, nearest_rank};
    pub use crate::record::{WriteOutcome, WriteRecord, WriteRecords};
    pub use crate::system::Leadership;
    pub use crate::table::text_table;
}
