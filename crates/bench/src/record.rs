//! The outcome of each write in one round of the failover benchmark.
//!
//! A record holds the times (`CLOCK_MONOTONIC`, in nanoseconds) at which the write was due, was passed to the
//! client, and was acknowledged. Writes that were never sent are only counted. [`crate::outage`] and
//! [`crate::checker`] evaluate the records.

/// The completed writes of a round.
#[derive(Debug, Clone, Default)]
pub struct WriteRecords {
    writes: Vec<WriteRecord>,
    /// Writes that were due but never sent, because the client process was too far behind.
    skipped: u64,
}

/// One write.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct WriteRecord {
    /// Its number in the round.
    pub sequence: u64,
    /// When it was due to be sent.
    pub due_ns: u64,
    /// When it was handed to the client.
    pub sent_ns: u64,
    /// How it ended.
    pub outcome: WriteOutcome,
}

/// How a write ended.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum WriteOutcome {
    /// The write was acknowledged.
    Acked {
        /// When the response arrived.
        at_ns: u64,
        /// The value that the system returned, such as an id.
        returned: u64,
    },
    /// The caller got an error.
    Failed {
        /// The error message.
        why: String,
    },
}

impl WriteRecords {
    /// Records a completed write.
    pub fn add(&mut self, write: WriteRecord) {
        self.writes.push(write);
    }

    /// Counts writes that were never sent.
    pub fn add_skipped(&mut self, skipped: u64) {
        self.skipped += skipped;
    }

    /// All completed writes, in order of completion.
    #[must_use]
    pub fn writes(&self) -> &[WriteRecord] {
        &self.writes
    }

    /// The sequence number and returned value of each acknowledged write.
    pub fn acked(&self) -> impl Iterator<Item = (u64, u64)> {
        self.writes.iter().filter_map(|write| match write.outcome {
            WriteOutcome::Acked { returned, .. } => Some((write.sequence, returned)),
            WriteOutcome::Failed { .. } => None,
        })
    }

    /// The sequence number and error of each failed write.
    pub fn failed(&self) -> impl Iterator<Item = (u64, &str)> {
        self.writes.iter().filter_map(|write| match &write.outcome {
            WriteOutcome::Failed { why } => Some((write.sequence, why.as_str())),
            WriteOutcome::Acked { .. } => None,
        })
    }

    /// The number of writes that were sent more than `slack_ns` late, or never.
    #[must_use]
    pub fn late_count(&self, slack_ns: u64) -> u64 {
        let late = |write: &&WriteRecord| write.sent_ns.saturating_sub(write.due_ns) > slack_ns;
        self.writes.iter().filter(late).count() as u64 + self.skipped
    }

    /// The longest delay between a write's due time and its sending.
    #[must_use]
    pub fn max_send_delay_ns(&self) -> u64 {
        let lateness = |write: &WriteRecord| write.sent_ns.saturating_sub(write.due_ns);
        self.writes.iter().map(lateness).max().unwrap_or(0)
    }
}

impl WriteRecord {
    /// When it was acknowledged.
    #[must_use]
    pub fn acked_ns(&self) -> Option<u64> {
        match self.outcome {
            WriteOutcome::Acked { at_ns, .. } => Some(at_ns),
            WriteOutcome::Failed { .. } => None,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn write(due_ns: u64, sent_ns: u64) -> WriteRecord {
        let outcome = WriteOutcome::Acked {
            at_ns: sent_ns + 1,
            returned: 0,
        };
        WriteRecord {
            sequence: 0,
            due_ns,
            sent_ns,
            outcome,
        }
    }

    #[test]
    fn late_writes_are_counted() {
        let mut records = WriteRecords::default();
        for (due_ns, sent_ns) in [(0, 0), (10, 15), (20, 26), (30, 29), (40, 60)] {
            records.add(write(due_ns, sent_ns));
        }
        records.add_skipped(2);
        assert_eq!(records.late_count(5), 4);
        assert_eq!(records.max_send_delay_ns(), 20);
    }
}
