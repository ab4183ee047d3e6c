//! Lets handlers start gradually after a missed deadline, because their load may have been its cause.

use std::sync::Arc;

use tokio::sync::{OwnedSemaphorePermit, Semaphore};

/// So many handlers may run at once even after a missed deadline.
const LIMIT_MIN: usize = 16;

/// The limit on running handlers, and its free places. There is none until a deadline is missed.
#[derive(Default)]
pub(super) struct Ramp(Option<(usize, Arc<Semaphore>)>);

impl Ramp {
    pub(super) fn on_missed_deadline(&mut self, runs: usize) {
        let running = self.0.as_ref().map_or(runs, |(limit, _)| runs.min(*limit));
        let limit = LIMIT_MIN.max(running / 2);
        self.0 = Some((limit, Arc::new(Semaphore::new(limit))));
    }

    /// Doubles the limit if it is reached.
    pub(super) fn on_timely_renewal(&mut self) {
        if let Some((limit, places)) = self
            .0
            .as_mut()
            .filter(|(_, places)| places.available_permits() == 0)
        {
            places.add_permits(*limit);
            *limit *= 2;
        }
    }

    /// Waits until another handler may run. It keeps the result until it ends.
    pub(super) fn admit(&self) -> impl Future<Output = Option<OwnedSemaphorePermit>> + use<> {
        let places = self.0.as_ref().map(|(_, places)| Arc::clone(places));
        async { places?.acquire_owned().await.ok() }
    }
}

#[cfg(test)]
mod tests {
    use futures_util::FutureExt;

    use super::*;

    #[test]
    fn half_of_the_handlers_start_and_timely_renewals_double_them() {
        let admitted = |ramp: &Ramp| Vec::from_iter((0..1_000).map_while(|_| ramp.admit().now_or_never()));
        let mut ramp = Ramp::default();
        assert_eq!(admitted(&ramp).len(), 1_000);
        ramp.on_missed_deadline(100);
        ramp.on_timely_renewal();
        let first = admitted(&ramp);
        ramp.on_timely_renewal();
        assert_eq!((first.len(), admitted(&ramp).len()), (50, 50));
        ramp.on_missed_deadline(1_000);
        assert_eq!(admitted(&ramp).len(), 50, "those that waited were no load");
    }
}
