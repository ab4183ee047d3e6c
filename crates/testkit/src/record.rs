//! The requests that clients sent and the responses they received, with their times.
//!
//! Records are plain data, so a test of the checker can construct one directly. Times are nanoseconds on one
//! monotonic clock, taken just before and after a call. Clients and connections are not recorded.

pub mod keys;

use std::ops::Range;
use std::time::Duration;

/// The calls of one workload.
#[derive(Debug, Clone, Default)]
pub struct Record {
    /// Every attempted write.
    pub writes: Vec<RecordedWrite>,
    /// Every successful linearizable read.
    pub reads: Vec<RecordedRead>,
    /// The allocated ids.
    pub ids: Vec<Range<u64>>,
    /// The errors of failed reads and allocations, which cannot violate consistency.
    pub unanswered: Vec<String>,
}

/// The start and end times of a call.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Span {
    /// The time just before the call started.
    pub called_ns: u64,
    /// The time just after the call returned.
    pub returned_ns: u64,
}

/// A write of `value` to `key`. Values are unique within a record.
#[derive(Debug, Clone)]
pub struct RecordedWrite {
    /// The key.
    pub key: String,
    /// The value.
    pub value: String,
    /// The times of the call.
    pub span: Span,
    /// The outcome that the client saw.
    pub fate: WriteOutcome,
}

/// The outcome of a write, as its client saw it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum WriteOutcome {
    /// The write was executed.
    Acknowledged,
    /// The write was not executed, and never will be.
    NotExecuted(String),
    /// The write may or may not be executed.
    Unknown(String),
    /// The cluster rejected the write.
    Refused(String),
}

/// A read and its result.
#[derive(Debug, Clone)]
pub struct RecordedRead {
    /// The key.
    pub key: String,
    /// The value, if the key existed.
    pub value: Option<String>,
    /// The revision in the response.
    pub revision: u64,
    /// The times of the call.
    pub span: Span,
}

/// One change in the cluster's own history.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Change {
    /// The revision.
    pub revision: u64,
    /// The key.
    pub key: String,
    /// The new value.
    pub value: String,
}

impl Record {
    /// Returns the number of acknowledged writes.
    #[must_use]
    pub fn acknowledged(&self) -> usize {
        let done = |write: &&RecordedWrite| write.fate == WriteOutcome::Acknowledged;
        self.writes.iter().filter(done).count()
    }

    /// Returns the longest interval between two consecutive acknowledgements of writes.
    #[must_use]
    pub fn longest_pause(&self) -> Duration {
        let acknowledged = self
            .writes
            .iter()
            .filter(|write| write.fate == WriteOutcome::Acknowledged);
        let mut at: Vec<u64> = acknowledged.map(|write| write.span.returned_ns).collect();
        at.sort_unstable();
        let pauses = at.windows(2).map(|pair| pair[1] - pair[0]);
        Duration::from_nanos(pauses.max().unwrap_or(0))
    }

    /// Returns the error messages of all failed calls.
    #[must_use]
    pub fn failed(&self) -> Vec<String> {
        let messages = self.writes.iter().filter_map(|write| match &write.fate {
            WriteOutcome::Acknowledged => None,
            WriteOutcome::NotExecuted(why) | WriteOutcome::Unknown(why) | WriteOutcome::Refused(why) => {
                Some(format!("write of {}: {why}", write.value))
            }
        });
        messages.chain(self.unanswered.iter().cloned()).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn longest_pause_counts_only_acknowledged_writes() {
        let write = |returned_ns, outcome| RecordedWrite {
            key: String::new(),
            value: String::new(),
            span: Span {
                called_ns: 0,
                returned_ns,
            },
            fate: outcome,
        };
        let lost = || WriteOutcome::Unknown("lost".to_owned());
        let cases = [
            ("no writes", vec![], 0),
            ("one write", vec![write(5, WriteOutcome::Acknowledged)], 0),
            (
                "writes recorded out of order",
                vec![
                    write(9, WriteOutcome::Acknowledged),
                    write(2, WriteOutcome::Acknowledged),
                    write(4, WriteOutcome::Acknowledged),
                ],
                5,
            ),
            (
                "an unknown outcome in between",
                vec![
                    write(1, WriteOutcome::Acknowledged),
                    write(5, lost()),
                    write(9, WriteOutcome::Acknowledged),
                ],
                8,
            ),
        ];
        for (case, writes, want) in cases {
            let record = Record {
                writes,
                ..Record::default()
            };
            assert_eq!(record.longest_pause(), Duration::from_nanos(want), "{case}");
        }
    }
}
