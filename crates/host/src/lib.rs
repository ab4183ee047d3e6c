//! The interfaces to the host that a replica or a client runs on: sockets, the wall clock and randomness.
//!
//! Higher crates reach the outside world only through these interfaces and the store's disk trait. So a
//! simulation can run a whole cluster in one process, deterministically for a given seed. Durations and
//! timers are tokio's, which the simulation drives. TLS is a layer over [`Network`] in its own crate. Name
//! resolution policy and retries are up to the callers.

#[macro_use]
mod forward_writes;

mod certificate;
mod clock;
mod connection;
mod descriptor_reserve;
mod diagnosis;
mod dial;
pub mod entropy;
mod files;
mod grpc;
mod high_descriptors;
pub mod http2;
mod keepalive;
mod memory;
mod network;
mod pipes;
mod priority;
pub mod request;
mod running_time;
mod slow_dials;
mod socket;
mod spare_thread;
mod tcp;
mod unsent;

pub use certificate::{CertificateExpiry, CertificateName, Encrypted, Handshake, ProvedLogin};
pub use clock::{Clock, SystemClock};
pub use connection::{Connection, EndReason, ServedConnection};
pub use descriptor_reserve::{DescriptorReserve, is_descriptor_shortage};
pub use diagnosis::LastReadError;
pub use dial::dial_any;
pub use files::open_files_max;
pub use grpc::{channel_endpoint, connect, connect_lazy, connect_lazy_with_keepalive, incoming};
pub use keepalive::{KeepaliveStream, PING_TIMEOUT_OFF, TrafficCounter};
pub use memory::{ResidentMemory, hard_memory_limit_bytes, memory_limit_bytes};
pub use network::{BoxFuture, Io, Listen, Listener, Network, Stream};
pub use pipes::Pipes;
pub use priority::lower_thread_priority;
pub use running_time::{running_sleep, running_timeout};
pub use slow_dials::continue_slow_dials;
pub use socket::{Socket, TcpCounters};
pub use spare_thread::keep_spare_thread;
pub use tcp::Tcp;
pub use unsent::was_not_delivered;
