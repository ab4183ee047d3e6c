//! Measures the processor time of processes, in total and per operation.

use std::time::Duration;

use quorate_bench::parts::cpu_time;
use tokio::time::sleep;

/// The total processor time of these processes so far. A process that no longer exists counts as zero.
pub(crate) fn used(pids: &[u32]) -> Duration {
    pids.iter().copied().filter_map(cpu_time).sum()
}

/// The percentage of one core that these processes use during the next `duration`.
pub(crate) async fn percent_of_core(pids: &[u32], duration: Duration) -> f64 {
    let before = used(pids);
    sleep(duration).await;
    100.0 * used(pids).saturating_sub(before).as_secs_f64() / duration.as_secs_f64()
}

/// Microseconds per operation, or `None` if `count` is 0.
#[allow(clippy::cast_precision_loss)] // a benchmark's counts fit in an f64
pub(crate) fn micros_per_call(time: Duration, count: u64) -> Option<f64> {
    (count > 0).then(|| time.as_secs_f64() * 1e6 / count as f64)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn time_is_divided_by_the_count() {
        let time = Duration::from_millis(30);
        for (count, want) in [(0, None), (1, Some(30_000.0)), (300, Some(100.0))] {
            assert_eq!(micros_per_call(time, count), want);
        }
    }

    #[test]
    fn processor_time_of_this_process_grows() {
        let own = [std::process::id()];
        let before = used(&own);
        while used(&own) == before {
            std::hint::black_box((0..1_000_000_u64).fold(0, |sum, number| sum ^ number));
        }
        assert_eq!(used(&[u32::MAX]), Duration::ZERO);
    }
}
