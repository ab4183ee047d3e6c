//! Computes the gap of a failover benchmark round: how long the client went without an acknowledgement.
//!
//! A silence is the time between two consecutive acknowledgements. The order of the writes does not matter.

use crate::fault::GapRule;
use crate::record::Write;

/// An interval without an acknowledgement.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Gap {
    /// The start of the interval, by `CLOCK_MONOTONIC`.
    pub from_ns: u64,
    /// The length of the interval.
    pub ns: u64,
}

/// The gap of a round. Injecting the fault began at `fault_ns` and finished at `injected_ns`. Silences that
/// begin at or after `end_ns` are ignored. Returns `None` if no write sent after the fault was acknowledged.
#[must_use]
pub fn gap(rule: GapRule, writes: &[Write], fault_ns: u64, injected_ns: u64, end_ns: u64) -> Option<Gap> {
    let acked_at_ns = recovered_at_ns(writes, injected_ns)?;
    match rule {
        GapRule::FaultToAck => Some(Gap {
            from_ns: fault_ns,
            ns: acked_at_ns.saturating_sub(fault_ns),
        }),
        GapRule::LongestSilence => longest_silence(writes, fault_ns, end_ns),
    }
}

/// The time of the first acknowledgement of a write that was sent after `fault_ns`.
#[must_use]
pub fn recovered_at_ns(writes: &[Write], fault_ns: u64) -> Option<u64> {
    let later = writes.iter().filter(|write| write.sent_ns > fault_ns);
    later.filter_map(Write::acked_ns).min()
}

/// The time of the first acknowledgement at or after `from_ns`.
pub(crate) fn first_ack_from_ns(writes: &[Write], from_ns: u64) -> Option<u64> {
    let acks = writes.iter().filter_map(Write::acked_ns);
    acks.filter(|at_ns| *at_ns >= from_ns).min()
}

/// The longest silence that overlaps `from_ns..end_ns`.
#[must_use]
pub fn longest_silence(writes: &[Write], from_ns: u64, end_ns: u64) -> Option<Gap> {
    let mut acks: Vec<u64> = writes.iter().filter_map(Write::acked_ns).collect();
    acks.sort_unstable();
    let pairs = acks.windows(2).map(|pair| (pair[0], pair[1]));
    let within = pairs.filter(|(earlier, later)| *later > from_ns && *earlier < end_ns);
    let silences = within.map(|(earlier, later)| Gap {
        from_ns: earlier,
        ns: later - earlier,
    });
    silences.max_by_key(|silence| silence.ns)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::record::WriteOutcome;

    /// Builds writes from (sent, acknowledged) times. An acknowledgement time of 0 means that the write
    /// failed.
    fn writes(times: &[(u64, u64)]) -> Vec<Write> {
        let write = |(sequence, (sent_ns, acked_ns)): (usize, &(u64, u64))| Write {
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
    fn gap_is_measured_according_to_its_gap_rule() {
        use GapRule::{FaultToAck, LongestSilence};
        type Case<'a> = (&'a str, GapRule, &'a [(u64, u64)], Option<u64>);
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
                "a silence spans the fault",
                LongestSilence,
                &[(90, 95), (101, 120), (121, 125)],
                Some(25),
            ),
            (
                "silence after the fault",
                LongestSilence,
                &[(98, 101), (102, 104), (105, 135)],
                Some(31),
            ),
            (
                "the old leader keeps responding",
                LongestSilence,
                &[(98, 101), (102, 103), (104, 105), (106, 107)],
                Some(2),
            ),
            (
                "silence before the fault does not count",
                LongestSilence,
                &[(10, 20), (70, 80), (90, 97), (99, 100), (101, 102)],
                Some(3),
            ),
            (
                "silence after the end does not count",
                LongestSilence,
                &[(99, 100), (101, 102), (198, 200), (290, 300)],
                Some(98),
            ),
            (
                "silence that spans the end counts",
                LongestSilence,
                &[(99, 100), (101, 102), (150, 190), (290, 300)],
                Some(110),
            ),
            (
                "acknowledgements out of order",
                LongestSilence,
                &[(101, 130), (102, 110), (90, 95)],
                Some(20),
            ),
            (
                "no acknowledgement after the fault",
                LongestSilence,
                &[(90, 95), (96, 105), (110, 0)],
                None,
            ),
        ];
        for (name, rule, times, want) in cases {
            let got = gap(*rule, &writes(times), 98, 100, 200);
            assert_eq!(got.map(|gap| gap.ns), *want, "{name}");
        }
    }

    #[test]
    fn gap_starts_at_the_fault_or_at_the_last_ack_before_the_silence() {
        let writes = writes(&[(98, 101), (102, 104), (105, 135)]);
        let from_ns = |rule| gap(rule, &writes, 98, 100, 200).map(|gap| gap.from_ns);
        assert_eq!(from_ns(GapRule::FaultToAck), Some(98));
        assert_eq!(from_ns(GapRule::LongestSilence), Some(104));
    }
}
