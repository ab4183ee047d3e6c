//! The etcd version that this API reports. Quorate's own appears in `quorate status`, in `/status.json` and in snapshots.

/// The etcd release that a replica reports by default.
pub const ETCD_RELEASE: &str = EtcdVersion::V3_6.release();

/// The etcd version that a replica reports. Clients compare it with their minimum; it changes no behaviour.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
#[non_exhaustive]
pub enum EtcdVersion {
    /// etcd 3.5, which etcd's Go client 3.7 rejects if it has `RejectOldCluster`.
    V3_5,
    /// etcd 3.6.
    #[default]
    V3_6,
}

impl EtcdVersion {
    /// The full version, such as `3.5.33`. Kubernetes and kubeadm also check its last part.
    #[must_use]
    pub const fn release(self) -> &'static str {
        match self {
            Self::V3_5 => "3.5.33",
            Self::V3_6 => "3.6.18",
        }
    }
}
