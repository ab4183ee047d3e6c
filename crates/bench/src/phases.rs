//! Times the phases of a failover (such as `detected` and `elected`) from the injected fault.
//!
//! The new leader and the benchmark both read this machine's `CLOCK_MONOTONIC`, so their times can be
//! subtracted. A phase from before the fault belongs to an earlier failover and is ignored.

use crate::outage::first_ack_since;
use crate::percentile::Percentiles;
use crate::record::WriteRecord;

/// The name of the final phase: the client's first acknowledgement after the new leader's last phase.
const CLIENT_PHASE: &str = "client";

type Phase = (String, u64); // A name, and a time in nanoseconds.
/// The phases with their times since the fault, in chronological order.
pub(crate) type PhaseTimes = Vec<Phase>;

/// Makes the new leader's `phases` (name and time) relative to the fault, and appends the client's phase.
pub(crate) fn phases_since_fault(phases: &[Phase], fault_ns: u64, writes: &[WriteRecord]) -> PhaseTimes {
    let current = phases.iter().filter(|(_, at_ns)| *at_ns >= fault_ns);
    let mut relative: PhaseTimes = current
        .map(|(name, at_ns)| (name.clone(), at_ns - fault_ns))
        .collect();
    relative.sort_by_key(|(_, ns)| *ns);
    if let Some((_, last_ns)) = relative.last()
        && let Some(ack_ns) = first_ack_since(writes, fault_ns + last_ns)
    {
        relative.push((CLIENT_PHASE.to_owned(), ack_ns - fault_ns));
    }
    relative
}

/// The percentiles of each phase, ordered by median. A phase's percentiles cover only the rounds in which it
/// occurred.
pub(crate) fn phase_percentiles(rounds: &[PhaseTimes]) -> Vec<(String, Percentiles)> {
    let mut names: Vec<&str> = Vec::new();
    for (name, _) in rounds.iter().flatten() {
        if !names.contains(&name.as_str()) {
            names.push(name);
        }
    }
    let percentiles_of = |name: &str| {
        let phases = rounds.iter().flatten().filter(|(phase, _)| phase == name);
        Percentiles::of_ns(&phases.map(|(_, ns)| *ns).collect::<Vec<u64>>())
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

    fn ack(at_ns: u64) -> WriteRecord {
        WriteRecord {
            sequence: 0,
            due_ns: 0,
            sent_ns: 0,
            outcome: WriteOutcome::Acked { at_ns, returned: 0 },
        }
    }

    #[test]
    fn phases_are_timed_from_the_fault_and_earlier_ones_are_ignored() {
        let phases = [
            ("elected".to_owned(), 140),
            ("detected".to_owned(), 120),
            ("candidate".to_owned(), 90),
        ];
        let got = phases_since_fault(&phases, 100, &[ack(95), ack(130), ack(150), ack(160)]);
        let want = [("detected", 20), ("elected", 40), ("client", 50)];
        assert_eq!(got, want.map(|(name, ns)| (name.to_owned(), ns)));
        assert_eq!(phases_since_fault(&[], 100, &[ack(150)]), PhaseTimes::new());
    }

    #[test]
    fn phase_percentiles_are_ordered_by_median_time() {
        let ms = |name: &str, ms: u64| (name.to_owned(), ms * 1_000_000);
        let rounds = [
            vec![ms("detected", 1), ms("elected", 5)],
            vec![ms("elected", 7)],
            vec![ms("elected", 9)],
        ];
        let got: Vec<(String, f64)> = phase_percentiles(&rounds)
            .into_iter()
            .map(|(name, percentiles)| (name, percentiles.p50))
            .collect();
        assert_eq!(got, [("detected".to_owned(), 1.0), ("elected".to_owned(), 7.0)]);
    }
}
