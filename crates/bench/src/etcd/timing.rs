//! The two timing settings with which etcd is measured.

/// etcd's heartbeat interval and election timeout.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum EtcdTiming {
    /// etcd's defaults: heartbeat 100 ms, election 1,000 ms.
    Default,
    /// The fastest practical settings: heartbeat 10 ms, election 50 ms.
    Fast,
}

impl EtcdTiming {
    pub(crate) const ALL: [Self; 2] = [Self::Default, Self::Fast];

    pub(crate) fn name(self) -> &'static str {
        match self {
            Self::Default => "etcd-100-1000",
            Self::Fast => "etcd-10-50",
        }
    }

    pub(super) fn flags(self) -> &'static [&'static str] {
        match self {
            Self::Default => &[],
            Self::Fast => &["--heartbeat-interval=10", "--election-timeout=50"],
        }
    }
}
