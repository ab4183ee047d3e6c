//! The scenarios (fixed sequences of calls to one etcd service), and the transcript of running one.

/// The scenario to run.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Scenario {
    /// Keys.
    Kv,
    /// Leases.
    Lease,
    /// Watches.
    Watch,
    /// Members and maintenance.
    Cluster,
    /// Locks and elections.
    Lock,
    /// Users, roles, permissions.
    Auth,
}

/// A transcript of calls and their `Debug`-formatted responses. A gRPC error appears as its code and message.
pub type Transcript = Vec<(String, String)>;
