//! What the records of all requests share: the settings, the rate limit and the clients' counts.

use std::time::Duration;

use parking_lot::{Mutex, MutexGuard};
use quorate_api::v1;
use quorate_replica::Replica;
use tokio::sync::broadcast::error::RecvError;
use tokio::time::{Instant, sleep_until};
use tokio_util::sync::CancellationToken;

use super::activity::Activity;
use super::expiries::{self, Replacement};
use super::rate_limit::{AUDIT, Kind, RateLimit};

const PERIOD: Duration = Duration::from_secs(10);

/// Which requests are logged.
#[derive(Debug, Clone, Copy)]
pub struct RequestLogSettings {
    /// A request that takes this long is slow. Zero turns that log off.
    pub slow_from: Duration,
    /// Whether every write gets an audit line.
    pub audits_writes: bool,
}

impl Default for RequestLogSettings {
    fn default() -> Self {
        Self {
            slow_from: Duration::from_millis(300),
            audits_writes: false,
        }
    }
}

/// One replica's view of its clients.
pub struct RequestLog {
    pub(super) settings: RequestLogSettings,
    pub(super) limit: RateLimit,
    activity: Mutex<Activity>,
}

impl RequestLog {
    /// It has seen no request yet.
    #[must_use]
    pub fn new(settings: RequestLogSettings) -> Self {
        Self {
            settings,
            limit: RateLimit::default(),
            activity: Mutex::new(Activity::new()),
        }
    }

    /// The response to `Activity.ListBusyClients`.
    pub fn busiest_clients(&self) -> v1::ListBusyClientsResponse {
        self.activity().busiest()
    }

    /// Logs the session among the expiries.
    pub fn log_replacement(&self, replacement: &Replacement) {
        expiries::log_replacement(replacement, &self.limit);
    }

    /// Whether the rate limit allows another line about a disconnected worker.
    pub fn admits_worker_line(&self) -> bool {
        self.limit.admit(Kind::Worker)
    }

    /// Whether the rate limit allows another line about the health of workers and items.
    pub fn admits_health_line(&self) -> bool {
        self.limit.admit(Kind::Health)
    }

    pub(crate) fn admits_forwarding_line(&self) -> bool {
        self.limit.admit(Kind::Forwarding)
    }

    pub(super) fn activity(&self) -> MutexGuard<'_, Activity> {
        self.activity.lock()
    }

    /// Logs the expiries of `replica`, and starts each period.
    pub(crate) async fn run(&self, replica: &Replica, stop: CancellationToken) {
        let (mut expired, mut period_ends) = (replica.subscribe_to_expiries(), Instant::now() + PERIOD);
        loop {
            tokio::select! {
                biased;
                () = stop.cancelled() => return self.start_period(),
                () = sleep_until(period_ends) => {
                    self.start_period();
                    period_ends = Instant::now() + PERIOD;
                }
                batch = expired.recv() => match batch {
                    Ok(batch) => expiries::log(&batch, &self.limit),
                    Err(RecvError::Lagged(batches)) => tracing::warn!(batches, "some expiries were not logged"),
                    Err(RecvError::Closed) => return,
                },
            }
        }
    }

    fn start_period(&self) {
        self.activity().start_period();
        for (kind, lines) in self.limit.reset() {
            tracing::warn!(target: AUDIT, kind, lines, "the rate limit has left out lines");
        }
    }
}
