//! What the proxy sees of a client's health on one connection.

use std::sync::atomic::{AtomicBool, AtomicU64, AtomicUsize, Ordering::Relaxed};

#[derive(Default)]
pub(crate) struct ClientActivity {
    reads: AtomicU64,
    keepalive_streams: AtomicUsize,
    /// Set once the client has opened a keepalive stream.
    pub(crate) renews_leases: AtomicBool,
    /// Set if the client renews leases in a cluster that ends a silent client's leases early.
    pub(crate) is_under_lease_policy: AtomicBool,
}

/// An open keepalive stream of a client that reads its connection all the time.
pub(crate) struct PromptStream<'a>(&'a ClientActivity);

impl ClientActivity {
    pub(crate) fn count_read(&self) {
        self.reads.fetch_add(1, Relaxed);
    }

    /// A number that rises whenever the client has sent something, which includes responses to pings.
    pub(crate) fn read_count(&self) -> u64 {
        self.reads.load(Relaxed)
    }

    /// gRPC's C core, as in Python and C++, reads its connection only while the application waits in a call.
    pub(crate) fn on_keepalive_stream(&self, user_agent: &str) -> Option<PromptStream<'_>> {
        (!user_agent.contains("grpc-c/")).then(|| {
            self.keepalive_streams.fetch_add(1, Relaxed);
            PromptStream(self)
        })
    }

    /// Whether the client would respond to a ping at once if it were healthy.
    pub(crate) fn is_prompt(&self) -> bool {
        self.keepalive_streams.load(Relaxed) > 0
    }
}

impl Drop for PromptStream<'_> {
    fn drop(&mut self) {
        self.0.keepalive_streams.fetch_sub(1, Relaxed);
    }
}
