//! Aggregates measurements into the figures of a result row.
//!
//! Throughput is the median over the measurements. Nearest-rank percentiles are computed over the calls of
//! all measurements. A call that completed outside its measurement's window is ignored.

use std::time::Duration;

use quorate_bench::parts::{milliseconds, nearest_rank};

use crate::cpu::micros_per_call;

/// One completed call, or one received watch event.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Sample {
    pub(crate) completed_ns: u64,
    pub(crate) latency_ns: u64,
}

#[derive(Debug, Clone, Default)]
pub(crate) struct Results {
    pub(crate) samples: Vec<Sample>,
    pub(crate) failed: u64,
    pub(crate) first_failure: Option<String>,
}

impl Results {
    pub(crate) fn add(&mut self, other: Self) {
        self.samples.extend(other.samples);
        self.failed += other.failed;
        self.first_failure = self.first_failure.take().or(other.first_failure);
    }

    pub(crate) fn fail(&mut self, why: impl Into<String>) {
        self.failed += 1;
        self.first_failure.get_or_insert_with(|| why.into());
    }
}

/// A measured interval, and the processor time used during it.
#[derive(Debug, Clone, Copy, Default)]
pub(crate) struct Window {
    pub(crate) begin_ns: u64,
    pub(crate) end_ns: u64,
    /// Processor time of the three server processes.
    pub(crate) servers_cpu: Duration,
    /// Context switches of the three server processes.
    pub(crate) server_switches: u64,
    /// Processor time of the load generator.
    pub(crate) client_cpu: Duration,
}

/// One timed run of one workload against one system.
#[derive(Debug, Clone)]
pub(crate) struct Measurement {
    pub(crate) window: Window,
    pub(crate) results: Results,
}

/// The aggregated measurements of one workload on one system.
#[derive(Debug, Clone, Default, PartialEq)]
pub(crate) struct Figures {
    pub(crate) measurements: usize,
    pub(crate) count: u64, // The number of calls in all measurements.
    /// Calls per second in each measurement.
    pub(crate) rates: Vec<f64>,
    /// The median of `rates`.
    pub(crate) rate: Option<f64>,
    pub(crate) p50_ms: Option<f64>,
    pub(crate) p99_ms: Option<f64>,
    pub(crate) p999_ms: Option<f64>,
    /// The servers' processor time per call, in microseconds.
    pub(crate) servers_cpu_us: Option<f64>,
    /// The servers' context switches per call.
    pub(crate) server_switches: Option<f64>,
    /// The load generator's processor time per call, in microseconds.
    pub(crate) client_cpu_us: Option<f64>,
    pub(crate) failed: u64,
    pub(crate) first_failure: Option<String>,
}

impl Figures {
    pub(crate) fn aggregate(measurements: &[Measurement]) -> Self {
        let (mut latencies_ns, mut rates) = (Vec::new(), Vec::new());
        let (mut servers, mut client) = (Duration::ZERO, Duration::ZERO);
        let mut server_switches = 0;
        let mut all = Results::default();
        for Measurement { window, results } in measurements {
            let within = window.begin_ns..window.end_ns;
            let before = latencies_ns.len();
            let samples = results
                .samples
                .iter()
                .filter(|sample| within.contains(&sample.completed_ns));
            latencies_ns.extend(samples.map(|sample| sample.latency_ns));
            let seconds = Duration::from_nanos(window.end_ns.saturating_sub(window.begin_ns)).as_secs_f64();
            if seconds > 0.0 {
                rates.push(to_f64(latencies_ns.len() - before) / seconds);
            }
            servers += window.servers_cpu;
            server_switches += window.server_switches;
            client += window.client_cpu;
            all.failed += results.failed;
            all.first_failure = all.first_failure.or_else(|| results.first_failure.clone());
        }
        latencies_ns.sort_unstable();
        let count = latencies_ns.len() as u64;
        let percentile_ms = |permille| nearest_rank(&latencies_ns, permille).map(milliseconds);
        Self {
            measurements: measurements.len(),
            count,
            rate: median(&rates),
            rates,
            p50_ms: percentile_ms(500),
            p99_ms: percentile_ms(990),
            p999_ms: percentile_ms(999),
            servers_cpu_us: micros_per_call(servers, count),
            server_switches: (count > 0).then(|| server_switches as f64 / count as f64),
            client_cpu_us: micros_per_call(client, count),
            failed: all.failed,
            first_failure: all.first_failure,
        }
    }
}

/// The median. For an even number of values, it is the lower of the two in the middle.
pub(crate) fn median(values: &[f64]) -> Option<f64> {
    let mut values = values.to_vec();
    values.sort_by(f64::total_cmp);
    values.get(values.len().saturating_sub(1) / 2).copied()
}

#[allow(clippy::cast_precision_loss)] // a benchmark's counts fit in an f64
fn to_f64(count: usize) -> f64 {
    count as f64
}

#[cfg(test)]
mod tests {
    use super::*;

    fn measurement(begin_s: u64, end_s: u64, samples: &[(u64, u64)], failed: u64) -> Measurement {
        let second = 1_000_000_000;
        let samples = samples.iter().map(|&(at_s, took_ms)| Sample {
            completed_ns: at_s * second,
            latency_ns: took_ms * 1_000_000,
        });
        Measurement {
            window: Window {
                begin_ns: begin_s * second,
                end_ns: end_s * second,
                servers_cpu: Duration::from_micros(600),
                server_switches: 5,
                client_cpu: Duration::from_micros(60),
            },
            results: Results {
                samples: samples.collect(),
                failed,
                first_failure: (failed > 0).then(|| format!("{failed} failed")),
            },
        }
    }

    #[test]
    fn measurements_are_aggregated() {
        let none = Figures::aggregate(&[]);
        assert_eq!(none, Figures::default());
        let measurements = [
            // Samples before the window, after it, and exactly at its end are ignored.
            measurement(10, 12, &[(9, 99), (10, 1), (11, 3), (12, 99), (13, 99)], 0),
            measurement(20, 21, &[(20, 2), (20, 4), (20, 5), (20, 6)], 2),
            measurement(30, 31, &[], 3),
        ];
        let got = Figures::aggregate(&measurements);
        let want = Figures {
            measurements: 3,
            count: 6,
            rates: vec![1.0, 4.0, 0.0],
            rate: Some(1.0),
            p50_ms: Some(3.0),
            p99_ms: Some(6.0),
            p999_ms: Some(6.0),
            servers_cpu_us: Some(300.0),
            server_switches: Some(2.5),
            client_cpu_us: Some(30.0),
            failed: 5,
            first_failure: Some("2 failed".to_owned()),
        };
        assert_eq!(got, want);
    }

    #[test]
    fn client_results_are_merged() {
        let mut all = Results::default();
        all.add(measurement(0, 1, &[(1, 1)], 0).results);
        all.fail("first");
        all.add(measurement(0, 1, &[(2, 1), (3, 1)], 4).results);
        all.fail("last");
        assert_eq!((all.samples.len(), all.failed), (3, 6));
        assert_eq!(all.first_failure.as_deref(), Some("first"));
    }

    #[test]
    fn median_is_the_lower_middle_value() {
        let cases: [(&[f64], Option<f64>); 4] = [
            (&[], None),
            (&[7.0], Some(7.0)),
            (&[9.0, 3.0], Some(3.0)),
            (&[9.0, 3.0, 4.0], Some(4.0)),
        ];
        for (values, want) in cases {
            assert_eq!(median(values), want, "{values:?}");
        }
    }
}
