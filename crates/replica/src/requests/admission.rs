//! Limits the number and total size of writes in flight. A write beyond the limit is rejected at once.

use std::sync::Arc;

use quorate_types::limits::{PROPOSAL_BYTES_IN_FLIGHT_MAX, PROPOSAL_BYTES_MAX, PROPOSALS_IN_FLIGHT_MAX};
use tokio::sync::{OwnedSemaphorePermit, Semaphore};

use crate::base::unavailable::Unavailable;

#[derive(Clone)]
pub(crate) struct AdmissionControl {
    count: Arc<Semaphore>,
    bytes: Arc<Semaphore>,
    reason: &'static str,
}

/// One admitted write. Dropping it releases its share of the limits.
pub(crate) struct Permit {
    _count: OwnedSemaphorePermit,
    _bytes: OwnedSemaphorePermit,
}

impl AdmissionControl {
    pub(crate) fn new(reason: &'static str) -> Self {
        Self {
            count: Arc::new(Semaphore::new(PROPOSALS_IN_FLIGHT_MAX)),
            bytes: Arc::new(Semaphore::new(PROPOSAL_BYTES_IN_FLIGHT_MAX)),
            reason,
        }
    }

    pub(crate) fn in_flight(&self) -> usize {
        PROPOSALS_IN_FLIGHT_MAX - self.count.available_permits()
    }

    /// Admits a proposal of `bytes`. Hold the permit until the outcome is known.
    pub(crate) fn admit(&self, bytes: usize) -> Result<Permit, Unavailable> {
        let too_large = Unavailable::TooLarge { bytes };
        if bytes > PROPOSAL_BYTES_MAX {
            return Err(too_large);
        }
        let bytes = u32::try_from(bytes).map_err(|_| too_large)?;
        let count = Arc::clone(&self.count).try_acquire_owned();
        let size = Arc::clone(&self.bytes).try_acquire_many_owned(bytes);
        match (count, size) {
            (Ok(count), Ok(size)) => Ok(Permit {
                _count: count,
                _bytes: size,
            }),
            _ => Err(Unavailable::Overloaded { what: self.reason }),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn count_and_bytes_are_bounded_and_permits_are_released() {
        let overloaded = Unavailable::Overloaded { what: "tests" };
        let cases = [
            ("many small writes", 1, PROPOSALS_IN_FLIGHT_MAX),
            (
                "few large writes",
                PROPOSAL_BYTES_MAX,
                PROPOSAL_BYTES_IN_FLIGHT_MAX / PROPOSAL_BYTES_MAX,
            ),
        ];
        for (name, bytes, capacity) in cases {
            let admission = AdmissionControl::new("tests");
            let mut permits: Vec<Permit> = std::iter::from_fn(|| admission.admit(bytes).ok()).collect();
            assert_eq!(permits.len(), capacity, "{name}");
            assert_eq!(
                admission.admit(bytes).map(|_| ()),
                Err(overloaded.clone()),
                "{name}"
            );
            permits.pop();
            assert_eq!(admission.in_flight(), capacity - 1, "{name}");
            assert!(admission.admit(bytes).is_ok(), "{name}");
        }
    }

    #[test]
    fn an_oversized_proposal_is_rejected() {
        let bytes = PROPOSAL_BYTES_MAX + 1;
        let rejected = AdmissionControl::new("tests").admit(bytes).map(|_| ());
        assert_eq!(rejected, Err(Unavailable::TooLarge { bytes }));
    }
}
