//! A memory budget that many calls share. A reservation fails instead of waiting, so calls cannot deadlock.

use std::sync::Arc;

use tokio::sync::Semaphore;

#[derive(Clone)]
pub(crate) struct MemoryBudget(Arc<Semaphore>);

/// Bytes reserved from a [`MemoryBudget`]; dropping this releases them.
pub(crate) struct Reservation {
    budget: MemoryBudget,
    bytes: usize,
}

impl MemoryBudget {
    pub(crate) fn new(bytes: usize) -> Self {
        Self(Arc::new(Semaphore::new(bytes)))
    }

    pub(crate) fn reservation(&self) -> Reservation {
        Reservation {
            budget: self.clone(),
            bytes: 0,
        }
    }
}

impl Reservation {
    /// Returns false, and changes nothing, if the budget has too little left.
    pub(crate) fn resize(&mut self, bytes: usize) -> bool {
        let free = &self.budget.0;
        if bytes <= self.bytes {
            free.add_permits(self.bytes - bytes);
        } else {
            let more = u32::try_from(bytes - self.bytes).ok();
            let Some(permit) = more.and_then(|more| free.try_acquire_many(more).ok()) else {
                return false;
            };
            permit.forget();
        }
        self.bytes = bytes;
        true
    }
}

impl Drop for Reservation {
    fn drop(&mut self) {
        self.resize(0);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn reservations_never_exceed_the_budget_and_are_released_on_drop() {
        let budget = MemoryBudget::new(10);
        let (mut first, mut second) = (budget.reservation(), budget.reservation());
        assert!(first.resize(7));
        assert!(!second.resize(4));
        assert!(first.resize(6) && second.resize(4));
        assert!(!second.resize(usize::MAX));
        drop(first);
        assert!(second.resize(10) && !second.resize(11));
    }
}
