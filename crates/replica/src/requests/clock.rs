//! The replica's [`LogClock`]. Followers copy the leader's, so that log time runs on through a failover
//! whatever their wall clocks show.

use std::sync::Arc;
use std::time::Duration;

use parking_lot::{Mutex, MutexGuard};
use quorate_host::Clock;
use quorate_types::{ClockReadings, LogClock, LogTime, NodeId};
use tokio::sync::watch;
use tokio::time::{Instant, sleep, timeout};
use tokio_util::sync::CancellationToken;

use crate::base::leadership::Leadership;
use crate::consensus::Consensus;
use crate::consensus::transport::wire;
use crate::state::applied::AppliedState;

const SYNC_INTERVAL: Duration = Duration::from_secs(2);
/// The threshold of `QuorateClockSkew` in deploy/prometheus/alerts.yaml.
const SKEW_WARNING_MS: u64 = 10_000;
const WARNING_INTERVAL: Duration = Duration::from_secs(600);

/// Cheap to clone.
#[derive(Clone)]
pub(crate) struct ReplicaClock(Arc<Shared>);

struct Shared {
    host: Arc<dyn Clock>,
    applied_state: AppliedState,
    log_clock: Mutex<LogClock>,
}

pub(crate) fn read_clocks(host: &dyn Clock) -> ClockReadings {
    ClockReadings {
        wall_ms: host.unix_ms(),
        monotonic_ns: host.monotonic_ns(),
    }
}

impl ReplicaClock {
    pub(crate) fn new(host: Arc<dyn Clock>, applied_state: AppliedState) -> Self {
        Self(Arc::new(Shared {
            log_clock: Mutex::new(LogClock::new(read_clocks(&*host))),
            host,
            applied_state,
        }))
    }

    pub(crate) fn now(&self) -> LogTime {
        // In this order, the clocks are not older than the entry, so its stamp cannot push the leader's clock.
        let applied = self.0.applied_state.log_time();
        let clocks = read_clocks(&*self.0.host);
        self.lock().now(clocks, applied)
    }

    pub(crate) fn wall_ms(&self) -> u64 {
        self.0.host.unix_ms()
    }

    /// How far the wall clock is ahead of log time.
    pub(crate) fn skew_ms(&self) -> i64 {
        let signed = |ms| i64::try_from(ms).unwrap_or(i64::MAX);
        signed(self.wall_ms()) - signed(self.now().0)
    }

    pub(crate) fn skew_warning(&self) -> Option<String> {
        let skew_ms = self.skew_ms();
        let side = if skew_ms > 0 { "ahead of" } else { "behind" };
        (skew_ms.unsigned_abs() > SKEW_WARNING_MS).then(|| {
            format!(
                "the wall clock is {} s {side} the cluster's log time, so recorded dates may be wrong: check NTP \
                 on every replica",
                skew_ms.unsigned_abs() / 1_000
            )
        })
    }

    /// Whether this replica has seen the last `span_ms` of log time pass; see [`LogClock::steady_for`].
    pub(crate) fn has_measured(&self, span_ms: u64) -> bool {
        self.now();
        self.lock().steady_for() >= Duration::from_millis(span_ms)
    }

    /// Follows the leader's clock and warns about skew, until `stop`.
    pub(crate) async fn run(
        self,
        consensus: Consensus,
        mut leadership: watch::Receiver<Leadership>,
        stop: CancellationToken,
    ) {
        let mut next_warning = Instant::now();
        loop {
            let leader = leadership
                .borrow_and_update()
                .leader
                .as_ref()
                .map(|leader| leader.node);
            let round = async {
                if let Some(leader) = leader.filter(|leader| *leader != consensus.me) {
                    // After a failure, the clock runs on by itself until the next round.
                    let _ = timeout(SYNC_INTERVAL, self.follow(&consensus, leader)).await;
                }
                if Instant::now() >= next_warning
                    && let Some(warning) = self.skew_warning()
                {
                    next_warning = Instant::now() + WARNING_INTERVAL;
                    tracing::warn!("{warning}");
                }
                sleep(SYNC_INTERVAL).await;
            };
            tokio::select! {
                biased;
                () = stop.cancelled() => return,
                Ok(()) = leadership.changed() => {}
                () = round => {}
            }
        }
    }

    async fn follow(&self, consensus: &Consensus, leader: NodeId) -> Option<()> {
        let peer = consensus.peers.get(&consensus.member(leader)?).ok()?;
        let (mut client, sent) = (peer.priority_client(), Instant::now());
        let response = client.log_time(peer.request(wire::Blank {})).await.ok()?;
        let (time, clocks) = (LogTime(response.get_ref().now_ms), read_clocks(&*self.0.host));
        self.lock().follow(clocks, time, sent.elapsed());
        Some(())
    }

    fn lock(&self) -> MutexGuard<'_, LogClock> {
        // Nothing panics while it holds the lock.
        self.0.log_clock.lock()
    }
}
