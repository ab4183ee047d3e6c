//! Tracks the memory that a simulated worker's loaded segments use.

use std::collections::BTreeMap;

use parking_lot::Mutex;
use quorate_client::v1;

#[derive(Debug)]
pub(crate) struct MemoryTracker {
    bytes_max: u64,
    usage: Mutex<Usage>,
}

#[derive(Debug, Default)]
struct Usage {
    /// Bytes by query replica id and segment id.
    segments: BTreeMap<(u64, u64), u64>,
    bytes: u64,
}

impl Usage {
    fn release(&mut self, key: (u64, u64)) {
        self.bytes -= self.segments.remove(&key).unwrap_or_default();
    }
}

fn segment_key(assignment: &v1::Assignment) -> Option<(u64, u64)> {
    let work = assignment.work.as_ref()?;
    (work.kind() == v1::WorkKind::QuerySegment).then_some((work.replica_id, work.segment_id))
}

impl MemoryTracker {
    pub(crate) fn new(bytes_max: u64) -> Self {
        Self {
            bytes_max,
            usage: Mutex::default(),
        }
    }

    /// Reserves memory for an assignment, or returns why it does not fit. Only query segments use memory.
    pub(crate) fn reserve(&self, assignment: &v1::Assignment) -> Result<(), String> {
        let Some(key) = segment_key(assignment) else {
            return Ok(());
        };
        let bytes = assignment.segment.as_ref().map_or(0, |segment| segment.bytes);
        let mut usage = self.usage.lock();
        // A reloaded segment replaces its earlier copy.
        usage.release(key);
        let free = self.bytes_max - usage.bytes;
        if bytes > free {
            return Err(format!(
                "the segment needs {bytes} bytes, but only {free} of {} are free",
                self.bytes_max
            ));
        }
        usage.segments.insert(key, bytes);
        usage.bytes += bytes;
        Ok(())
    }

    pub(crate) fn release(&self, assignment: &v1::Assignment) {
        if let Some(key) = segment_key(assignment) {
            let mut usage = self.usage.lock();
            usage.release(key);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn segment_that_does_not_fit_is_rejected() {
        let segment = |segment_id, bytes| v1::Assignment {
            work: Some(v1::Work {
                kind: v1::WorkKind::QuerySegment.into(),
                segment_id,
                ..Default::default()
            }),
            segment: Some(v1::SegmentDetails {
                bytes,
                ..Default::default()
            }),
            ..Default::default()
        };
        let memory = MemoryTracker::new(10);
        assert_eq!(memory.reserve(&segment(1, 6)), Ok(()));
        assert_eq!(
            memory.reserve(&segment(1, 7)),
            Ok(()),
            "a reloaded segment replaces its old copy"
        );
        let full = memory.reserve(&segment(2, 4)).expect_err("the memory is full");
        assert_eq!(full, "the segment needs 4 bytes, but only 3 of 10 are free");
        memory.release(&segment(1, 7));
        assert_eq!(memory.reserve(&segment(2, 4)), Ok(()));
        assert_eq!(
            memory.reserve(&v1::Assignment::default()),
            Ok(()),
            "a channel uses no memory"
        );
    }
}
