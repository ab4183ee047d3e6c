//! Tests of whole clusters, with all replicas in one process.
//!
//! The gate also runs the ignored tests, which use real time or simulate minutes.
#![allow(clippy::unwrap_used, missing_docs)]

mod batching;
mod bootstrap;
mod cluster_basics;
mod commit_delay;
mod congested_link;
mod copied_data_dirs;
mod crashed_leader;
mod degraded;
mod deposed_leader;
mod etcd_membership;
mod forward;
mod harness;
mod ids;
mod lagging_follower;
mod leader_contact;
mod lease_timers;
mod leases;
mod log_size;
mod log_time;
mod members;
mod memory;
mod moved_hosts;
mod old_releases;
mod paused; // Helper: clusters on a paused clock.
mod planning;
mod pods; // Helper: a simulated Kubernetes StatefulSet.
mod priorities;
mod proposal_order;
mod reads;
mod relocation;
mod repairs;
mod restored_epochs;
mod reverted_disks;
mod shared_limits;
mod sick_followers;
mod slow_connections;
mod slow_disks;
mod stale_dns;
mod timestamps;
mod transfers;
mod uncast_votes;
mod unresponsive_leader;
