//! Times the steps of a failover (such as `detected` and `elected`) from the fault that a benchmark injected.
//!
//! The new leader and the benchmark both read this machine's `CLOCK_MONOTONIC`, so their times can be
//! subtracted. A step from before the fault belongs to an earlier failover and is ignored.

use crate::gap::first_ack_from_ns;
use crate::percentile::Percentiles;
use crate::record::Write;

/// The name of the final step: the client's first acknowledgement after the new leader's last step.
const CLIENT: &str = "client";

/// Each step's name and nanoseconds since the fault, in chronological order.
pub(crate) type Steps = Vec<(String, u64)>;

/// Makes the new leader's `steps` (name and time) relative to the fault, and appends the client's step.
pub(crate) fn after_fault(steps: &[(String, u64)], fault_ns: u64, writes: &[Write]) -> Steps {
    let later = steps.iter().filter(|(_, at_ns)| *at_ns >= fault_ns);
    let mut after: Steps = later
        .map(|(name, at_ns)| (name.clone(), at_ns - fault_ns))
        .collect();
    after.sort_by_key(|(_, ns)| *ns);
    if let Some((_, last_ns)) = after.last()
        && let Some(ack_ns) = first_ack_from_ns(writes, fault_ns + last_ns)
    {
        after.push((CLIENT.to_owned(), ack_ns - fault_ns));
    }
    after
}

/// The percentiles of each step, ordered by median. A step's percentiles cover only the rounds in which it
/// occurred.
pub(crate) fn summary(rounds: &[Steps]) -> Vec<(String, Percentiles)> {
    let mut names: Vec<&str> = Vec::new();
    for (name, _) in rounds.iter().flatten() {
        if !names.contains(&name.as_str()) {
            names.push(name);
        }
    }
    let percentiles_of = |name: &str| {
        let steps = rounds.iter().flatten().filter(|(step, _)| step == name);
        Percentiles::of_ns(&steps.map(|(_, ns)| *ns).collect::<Vec<u64>>())
    };
    let mut all: Vec<(String, Percentiles)> = names
        .into_iter()
        .filter_map(|name| Some((name.to_owned(), percentiles_of(name)?)))
        .collect();
    all.sort_by(|(_, a), (_, b)| a.p50.total_cmp(&b.p50));
    all
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::record::WriteOutcome;

    fn ack(at_ns: u64) -> Write {
        Write {
            sequence: 0,
            due_ns: 0,
            sent_ns: 0,
            outcome: WriteOutcome::Acked { at_ns, returned: 0 },
        }
    }

    #[test]
    fn steps_are_timed_from_the_fault_and_earlier_ones_are_ignored() {
        let steps = [
            ("elected".to_owned(), 140),
            ("detected".to_owned(), 120),
            ("candidate".to_owned(), 90),
        ];
        let got = after_fault(&steps, 100, &[ack(95), ack(130), ack(150), ack(160)]);
        let want = [("detected", 20), ("elected", 40), ("client", 50)];
        assert_eq!(got, want.map(|(name, ns)| (name.to_owned(), ns)));
        assert_eq!(after_fault(&[], 100, &[ack(150)]), Steps::new());
    }

    #[test]
    fn summary_orders_steps_by_median_time() {
        let ms = |name: &str, ms: u64| (name.to_owned(), ms * 1_000_000);
        let rounds = [
            vec![ms("detected", 1), ms("elected", 5)],
            vec![ms("elected", 7)],
            vec![ms("elected", 9)],
        ];
        let got: Vec<(String, f64)> = summary(&rounds)
            .into_iter()
            .map(|(name, percentiles)| (name, percentiles.p50))
            .collect();
        assert_eq!(got, [("detected".to_owned(), 1.0), ("elected".to_owned(), 7.0)]);
    }
}
