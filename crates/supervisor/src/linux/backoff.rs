//! Backoff in the election for an active/standby service. A candidate host on which the service failed delays
//! its next attempts, so that a healthy candidate can become the holder (the active host).

use std::time::Duration;

use tokio::time::Instant;

const FIRST_DELAY: Duration = Duration::from_millis(100);
/// A service that was healthy for this long has its backoff reset.
const STABLE_UPTIME: Duration = Duration::from_secs(10);
const PREEMPT_DELAY_MAX: Duration = Duration::from_secs(86_400);
/// How long a failed candidate has the lowest priority, if preemption is not configured.
const FIRST_DEMOTION_DURATION: Duration = Duration::from_secs(600);
/// The assumed startup duration of a service that has never been healthy on this host.
const STARTUP_DURATION_DEFAULT: Duration = Duration::from_secs(5);

#[derive(Debug, Default)]
pub(super) struct Backoff {
    delay: Option<Duration>,
    /// The number of failures since the service was last stable.
    failures: u32,
    failed_at: Option<Instant>,
    /// How long the service last took to become healthy.
    startup_duration: Option<Duration>,
}

impl Backoff {
    pub(super) fn record_health(&mut self, startup_duration: Option<Duration>, healthy_for: Duration) {
        let startup_duration = startup_duration.or(self.startup_duration);
        if healthy_for >= STABLE_UPTIME {
            *self = Self::default();
        }
        self.startup_duration = startup_duration;
    }

    /// Raises the failure count to at least 1, before `record_failure` increments it. A first failed health
    /// check thus counts twice, because a standby cannot run the check to learn whether the cause is gone.
    pub(super) fn record_failed_check(&mut self) {
        self.failures = self.failures.max(1);
    }

    /// Counts a failure, and returns how long to stay out of the election.
    pub(super) fn record_failure(&mut self, max: Duration) -> Duration {
        let delay = self.delay.map_or(FIRST_DELAY, |delay| delay * 2).min(max);
        self.delay = Some(delay);
        self.failures = self.failures.saturating_add(1);
        self.failed_at = Some(Instant::now());
        delay
    }

    /// The wait before preempting the holder. It grows tenfold with each repeated failure, because every
    /// attempt of a broken candidate stops a healthy holder.
    pub(super) fn preempt_delay(&self, configured: Duration) -> Duration {
        if self.failures < 2 {
            return configured;
        }
        let factor = 10_u32.saturating_pow(self.failures - 1);
        configured
            .max(Duration::from_secs(1))
            .saturating_mul(factor)
            .min(PREEMPT_DELAY_MAX)
    }

    /// If the candidate is demoted to the lowest priority, returns when that ends. Without demotion, two
    /// broken candidates would alternate, and a healthy third would never win the election.
    pub(super) fn demoted_until(&self, preempt_after: Option<Duration>) -> Option<Instant> {
        let end = self.failed_at? + self.preempt_delay(preempt_after.unwrap_or(FIRST_DEMOTION_DURATION));
        (Instant::now() < end).then_some(end)
    }

    /// Limits how long the service may take to become healthy when a failed candidate preempts a working
    /// holder. The limit grows with each failure, so that a service that has become slower can still start.
    pub(super) fn start_period_max(&self, preempt_after: Option<Duration>) -> Option<Duration> {
        let has_preempted = preempt_after.is_some() && self.demoted_until(preempt_after).is_none();
        let startup_duration = self.startup_duration.unwrap_or(STARTUP_DURATION_DEFAULT);
        let allowed = 2 * startup_duration.max(Duration::from_secs(1));
        (has_preempted && self.failures > 0).then(|| allowed.saturating_mul(self.failures))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const MAX: Duration = Duration::from_millis(500);

    #[test]
    fn the_delay_doubles_up_to_the_limit_until_the_service_is_stable() {
        let mut backoff = Backoff::default();
        let delays = [0, 0, 9, 0, 0, 10, 0].map(|healthy_seconds| {
            backoff.record_health(None, Duration::from_secs(healthy_seconds));
            backoff.record_failure(MAX).as_millis()
        });
        assert_eq!(delays, [100, 200, 400, 500, 500, 100, 200]);
    }

    #[test]
    fn repeated_failures_delay_preemption_until_the_service_is_stable() {
        let mut backoff = Backoff::default();
        let delays = [10, 0, 0, 0, 0, 0, 10].map(|healthy_seconds| {
            backoff.record_health(None, Duration::from_secs(healthy_seconds));
            backoff.record_failure(MAX);
            backoff.preempt_delay(Duration::from_secs(10)).as_secs()
        });
        assert_eq!(delays, [10, 100, 1_000, 10_000, 86_400, 86_400, 10]);
    }

    #[test]
    fn only_a_failed_candidate_that_preempts_gets_a_short_start_period() {
        let mut backoff = Backoff::default();
        backoff.record_health(Some(Duration::from_secs(4)), STABLE_UPTIME);
        let (no_delay, long_delay) = (Some(Duration::ZERO), Some(PREEMPT_DELAY_MAX));
        assert_eq!(backoff.start_period_max(no_delay), None);
        backoff.record_failure(MAX);
        let limits =
            [no_delay, long_delay, None].map(|preempt_after| backoff.start_period_max(preempt_after));
        assert_eq!(limits, [Some(Duration::from_secs(8)), None, None]);
    }
}
