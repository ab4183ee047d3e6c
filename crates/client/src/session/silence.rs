//! Decides when a session's stream needs a replacement: "Keeping a session" in docs/internals/client-protocol.md.

use std::collections::VecDeque;
use std::time::Duration;

use tokio::time::{Instant, sleep_until};

use crate::deadline::LenientDeadline;
use crate::timers::{renewal_late, stream_silence};
use crate::topology::{Route, Topology};

/// Times the keepalives of one session, on each of its streams in turn.
#[derive(Debug)]
pub(crate) struct SilenceTimer {
    ttl: Duration,
    /// Twice the time that the last renewal took. Under overload it keeps the worker from adding probes and new streams.
    allowance: Duration,
    /// The send times of the keepalives that await a response, oldest first.
    in_flight: VecDeque<Instant>,
    probe_at: Option<Instant>,
    /// While a response is due: since when the stream is silent, and how long it may be.
    silence: Option<(Instant, LenientDeadline)>,
}

impl SilenceTimer {
    pub(crate) fn new(ttl: Duration) -> Self {
        Self {
            ttl,
            allowance: Duration::ZERO,
            in_flight: VecDeque::new(),
            probe_at: None,
            silence: None,
        }
    }

    pub(crate) fn on_opened(&mut self, sent_at: Instant) {
        *self = Self::new(self.ttl);
        self.allow_for(sent_at.elapsed());
    }

    pub(crate) fn on_keepalive_sent(&mut self) {
        let now = Instant::now();
        self.in_flight.push_back(now);
        self.probe_at
            .get_or_insert(now + renewal_late(self.ttl).max(self.allowance));
        if self.silence.is_none() {
            self.restart();
        }
    }

    /// Any message counts, because a `kept_alive` can wait behind thousands of others.
    pub(crate) fn on_message(&mut self) {
        self.restart();
    }

    /// Returns when the keepalive was sent.
    pub(crate) fn on_kept_alive(&mut self) -> Option<Instant> {
        let sent_at = self.in_flight.pop_front()?;
        self.allow_for(sent_at.elapsed());
        self.probe_at = None;
        self.restart();
        Some(sent_at)
    }

    /// A session leaves a former detour at once, because only the current path is checked. Cancel-safe.
    pub(crate) async fn needs_replacement(&mut self, topology: &Topology, route: &Route) {
        let is_direct = |current: &Route| current.node == route.node && !current.is_detour;
        let mut views = topology.watch_view();
        let direct_path = async {
            let _ = views
                .wait_for(|view| view.leader_route.as_ref().is_some_and(is_direct))
                .await;
        };
        tokio::select! {
            biased;
            () = direct_path, if route.is_detour => {}
            () = self.wait_for_silence(topology) => {}
        }
    }

    /// Has the path checked for each late keepalive.
    async fn wait_for_silence(&mut self, topology: &Topology) {
        loop {
            let Some((since, deadline)) = &mut self.silence else {
                return std::future::pending().await;
            };
            tokio::select! {
                biased;
                () = sleep_until(self.probe_at.unwrap_or(*since)), if self.probe_at.is_some() => {
                    self.probe_at = None;
                    topology.report_overdue();
                }
                () = deadline.passed() => {
                    // On a silent connection, another stream would be silent too.
                    if topology.leader_heard_at() > Some(*since) {
                        return;
                    }
                    self.restart();
                }
            }
        }
    }

    fn allow_for(&mut self, took: Duration) {
        self.allowance = self.ttl.min(2 * took);
    }

    fn restart(&mut self) {
        let limit = stream_silence(self.ttl).max(self.allowance);
        self.silence = (!self.in_flight.is_empty()).then(|| (Instant::now(), LenientDeadline::after(limit)));
    }
}
