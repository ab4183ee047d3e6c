//! The memory of a simulated worker.

use std::collections::BTreeMap;
use std::sync::{Mutex, PoisonError};

use quorate_client::v1;

/// What it holds.
#[derive(Debug)]
pub(crate) struct Memory {
    bytes_max: u64,
    held: Mutex<Held>,
}

#[derive(Debug, Default)]
struct Held {
    /// Bytes by replica and segment.
    segments: BTreeMap<(u64, u64), u64>,
    /// Their sum.
    bytes: u64,
}

impl Held {
    fn leave(&mut self, place: (u64, u64)) {
        self.bytes -= self.segments.remove(&place).unwrap_or_default();
    }
}

fn place(work: &v1::Assignment) -> Option<(u64, u64)> {
    let work = work.work.as_ref()?;
    (work.kind() == v1::WorkKind::QuerySegment).then_some((work.replica_id, work.segment_id))
}

impl Memory {
    pub(crate) fn new(bytes_max: u64) -> Self {
        Self {
            bytes_max,
            held: Mutex::default(),
        }
    }

    /// Makes room for a work, or says why there is none. Only segments that are served take any.
    pub(crate) fn take(&self, work: &v1::Assignment) -> Result<(), String> {
        let Some(place) = place(work) else {
            return Ok(());
        };
        let bytes = work.segment.as_ref().map_or(0, |segment| segment.bytes);
        let mut held = self.held.lock().unwrap_or_else(PoisonError::into_inner);
        // One that is loaded again takes the place of its former self.
        held.leave(place);
        let left = self.bytes_max - held.bytes;
        if bytes > left {
            return Err(format!(
                "the segment needs {bytes} bytes, but only {left} of {} are free",
                self.bytes_max
            ));
        }
        held.segments.insert(place, bytes);
        held.bytes += bytes;
        Ok(())
    }

    pub(crate) fn leave(&self, work: &v1::Assignment) {
        if let Some(place) = place(work) {
            let mut held = self.held.lock().unwrap_or_else(PoisonError::into_inner);
            held.leave(place);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn what_does_not_fit_is_said() {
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
        let memory = Memory::new(10);
        assert_eq!(memory.take(&segment(1, 6)), Ok(()));
        assert_eq!(memory.take(&segment(1, 7)), Ok(()), "it grew");
        let full = memory.take(&segment(2, 4)).expect_err("full");
        assert_eq!(full, "the segment needs 4 bytes, but only 3 of 10 are free");
        memory.leave(&segment(1, 7));
        assert_eq!(memory.take(&segment(2, 4)), Ok(()));
        assert_eq!(
            memory.take(&v1::Assignment::default()),
            Ok(()),
            "a channel takes none"
        );
    }
}
