//! Computes the outage of a failover benchmark round: how long the client went without an acknowledgement.
//! The order of the writes does not matter.

use crate::fault::OutageRule;
use crate::record::WriteRecord;

/// An interval without an acknowledgement.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Outage {
    /// The start of the interval, by `CLOCK_MONOTONIC`.
    pub(crate) start_ns: u64,
    /// The length of the interval.
    pub(crate) duration_ns: u64,
}

/// The outage of a round. Injecting the fault began at `fault_ns` and finished at `injected_ns`. Outages that
/// begin at or after `end_ns` are ignored. Returns `None` if no write sent after the fault was acknowledged.
#[must_use]
pub(crate) fn measure_outage(
    rule: OutageRule,
    writes: &[WriteRecord],
    fault_ns: u64,
    injected_ns: u64,
    end_ns: u64,
) -> Option<Outage> {
    let acked_at_ns = recovered_at_ns(writes, injected_ns)?;
    match rule {
        OutageRule::FaultToAck => Some(Outage {
            start_ns: fault_ns,
            duration_ns: acked_at_ns.saturating_sub(fault_ns),
        }),
        OutageRule::LongestAckInterval => longest_ack_interval(writes, fault_ns, end_ns),
    }
}

/// The time of the first acknowledgement of a write that was sent after `fault_ns`.
#[must_use]
pub(crate) fn recovered_at_ns(writes: &[WriteRecord], fault_ns: u64) -> Option<u64> {
    let sent_after_fault = writes.iter().filter(|write| write.sent_ns > fault_ns);
    sent_after_fault.filter_map(WriteRecord::acked_ns).min()
}

pub(crate) fn first_ack_since(writes: &[WriteRecord], from_ns: u64) -> Option<u64> {
    let acks = writes.iter().filter_map(WriteRecord::acked_ns);
    acks.filter(|at_ns| *at_ns >= from_ns).min()
}

/// The longest interval between two consecutive acknowledgements that overlaps `from_ns..end_ns`.
#[must_use]
pub(crate) fn longest_ack_interval(writes: &[WriteRecord], from_ns: u64, end_ns: u64) -> Option<Outage> {
    let mut acks: Vec<u64> = writes.iter().filter_map(WriteRecord::acked_ns).collect();
    acks.sort_unstable();
    let pairs = acks.windows(2).map(|pair| (pair[0], pair[1]));
    let overlapping = pairs.filter(|(earlier, later)| *later > from_ns && *earlier < end_ns);
    let intervals = overlapping.map(|(earlier, later)| Outage {
        start_ns: earlier,
        duration_ns: later - earlier,
    });
    intervals.max_by_key(|interval| interval.duration_ns)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::record::WriteOutcome;

    /// Builds writes from (sent, acknowledged) times. An acknowledgement time of 0 means that the write
    /// failed.
    fn writes(times: &[(u64, u64)]) -> Vec<WriteRecord> {
        let write = |(sequence, (sent_ns, acked_ns)): (usize, &(u64, u64))| WriteRecord {
            sequence: sequence as u64,
            due_ns: *sent_ns,
            sent_ns: *sent_ns,
            outcome: match acked_ns {
                0 => WriteOutcome::Failed {
                    why: "no response".to_owned(),
                },
                at_ns => WriteOutcome::Acked {
                    at_ns: *at_ns,
                    returned: 0,
                },
            },
        };
        times.iter().enumerate().map(write).collect()
    }

    #[test]
    fn outage_is_measured_according_to_its_rule() {
        use OutageRule::{FaultToAck, LongestAckInterval};
        type Case<'a> = (&'a str, OutageRule, &'a [(u64, u64)], Option<u64>);
        // Injecting the fault begins at 98 and finishes at 100. The measurement ends at 200.
        let cases: &[Case] = &[
            ("nothing was written", FaultToAck, &[], None),
            (
                "nothing was acknowledged",
                FaultToAck,
                &[(90, 95), (110, 0)],
                None,
            ),
            (
                "a write from before the fault does not count",
                FaultToAck,
                &[(99, 105), (110, 130)],
                Some(32),
            ),
            (
                "a write sent at the instant of the fault does not count",
                FaultToAck,
                &[(100, 105), (110, 130)],
                Some(32),
            ),
            (
                "the first acknowledgement counts, not the first write",
                FaultToAck,
                &[(110, 150), (120, 140)],
                Some(42),
            ),
            (
                "a failure is not an acknowledgement",
                FaultToAck,
                &[(110, 0), (120, 160)],
                Some(62),
            ),
            (
                "an outage spans the fault",
                LongestAckInterval,
                &[(90, 95), (101, 120), (121, 125)],
                Some(25),
            ),
            (
                "an outage after the fault",
                LongestAckInterval,
                &[(98, 101), (102, 104), (105, 135)],
                Some(31),
            ),
            (
                "the old leader keeps responding",
                LongestAckInterval,
                &[(98, 101), (102, 103), (104, 105), (106, 107)],
                Some(2),
            ),
            (
                "an outage before the fault does not count",
                LongestAckInterval,
                &[(10, 20), (70, 80), (90, 97), (99, 100), (101, 102)],
                Some(3),
            ),
            (
                "an outage after the end does not count",
                LongestAckInterval,
                &[(99, 100), (101, 102), (198, 200), (290, 300)],
                Some(98),
            ),
            (
                "an outage that spans the end counts",
                LongestAckInterval,
                &[(99, 100), (101, 102), (150, 190), (290, 300)],
                Some(110),
            ),
            (
                "acknowledgements out of order",
                LongestAckInterval,
                &[(101, 130), (102, 110), (90, 95)],
                Some(20),
            ),
            (
                "no acknowledgement after the fault",
                LongestAckInterval,
                &[(90, 95), (96, 105), (110, 0)],
                None,
            ),
        ];
        for (name, rule, times, want) in cases {
            let got = measure_outage(*rule, &writes(times), 98, 100, 200);
            assert_eq!(got.map(|outage| outage.duration_ns), *want, "{name}");
        }
    }

    #[test]
    fn outage_starts_at_the_fault_or_at_the_last_ack_before_it() {
        let writes = writes(&[(98, 101), (102, 104), (105, 135)]);
        let start_ns = |rule| measure_outage(rule, &writes, 98, 100, 200).map(|outage| outage.start_ns);
        assert_eq!(start_ns(OutageRule::FaultToAck), Some(98));
        assert_eq!(start_ns(OutageRule::LongestAckInterval), Some(104));
    }
}
