//! Callers who wait for one and the same answer, and whoever asks for all of them at once.
//!
//! Promises: what is asked for a caller is asked after it came, and for all who have come by then. Behind a crowd the next question waits
//! until as many have come again, for a moment at most: a question costs all replicas some work, and what is saved serves the callers
//! sooner. Who finds no room is told so at once. Left out on purpose: what is asked, and whether callers still wait for it.

use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use tokio::sync::Notify;
use tokio::time::{Instant, timeout_at};

use crate::unavailable::Unavailable;

/// So many callers in one round are a crowd: each of them waits for the processor rather than for an answer.
pub(crate) const CROWD: usize = 8;
/// How long the next crowd gathers at most. With one millisecond, and no look at who has come, 1,000 clients read a fifth less, and 64
/// renewed a fifth fewer leases.
pub(crate) const GATHER: Duration = Duration::from_millis(3);

/// Where callers wait; cheap to clone.
pub(crate) struct Waiting<T>(Arc<Shared<T>>);

/// Whoever asks for them. Those who wait when it is dropped are dropped, too, and nobody can join any more.
pub(crate) struct Rounds<T> {
    shared: Arc<Shared<T>>,
    /// With how many callers the last round began.
    last: usize,
    /// Until when the next crowd gathers, once that has begun.
    gathers_until: Option<Instant>,
}

struct Shared<T> {
    state: Mutex<State<T>>,
    enough: Notify,
    room: usize,
    what: &'static str,
}

struct State<T> {
    waiting: Vec<T>,
    /// Whoever asks is woken when so many wait, and not by each who comes.
    wanted: usize,
    ended: bool,
}

/// A place for `room` callers to wait, and whoever asks for them; `what` there is too much of when it is full.
pub(crate) fn rounds<T>(room: usize, what: &'static str) -> (Waiting<T>, Rounds<T>) {
    let shared = Arc::new(Shared {
        state: Mutex::new(State {
            waiting: Vec::new(),
            wanted: 1,
            ended: false,
        }),
        enough: Notify::new(),
        room,
        what,
    });
    let rounds = Rounds {
        shared: Arc::clone(&shared),
        last: 0,
        gathers_until: None,
    };
    (Waiting(shared), rounds)
}

impl<T> Clone for Waiting<T> {
    fn clone(&self) -> Self {
        Self(Arc::clone(&self.0))
    }
}

impl<T> Shared<T> {
    fn state(&self) -> MutexGuard<'_, State<T>> {
        // Nothing panics while it holds the lock.
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl<T> Waiting<T> {
    /// One more who waits.
    pub(crate) fn join(&self, caller: T) -> Result<(), Unavailable> {
        let mut state = self.0.state();
        if state.ended {
            return Err(Unavailable::Stopped);
        }
        if state.waiting.len() == self.0.room {
            return Err(Unavailable::Overloaded { what: self.0.what });
        }
        state.waiting.push(caller);
        if state.waiting.len() == state.wanted {
            drop(state);
            self.0.enough.notify_one();
        }
        Ok(())
    }
}

impl<T> Rounds<T> {
    /// All who wait, one at least. Cancel-safe.
    pub(crate) async fn next(&mut self) -> Vec<T> {
        if self.last >= CROWD {
            let until = *self.gathers_until.get_or_insert_with(|| Instant::now() + GATHER);
            let _ = timeout_at(until, self.come(self.last)).await;
        }
        self.come(1).await;
        self.gathers_until = None;
        let round = std::mem::take(&mut self.shared.state().waiting);
        self.last = round.len();
        round
    }

    /// For whoever has a rule of its own: the first `round_max` as soon as `count` wait, and from `until` on as soon as one does. Cancel-safe.
    pub(crate) async fn gathered(&mut self, count: usize, until: Instant, round_max: usize) -> Vec<T> {
        // A timer would take until the next millisecond even for a moment that has passed.
        if Instant::now() < until {
            let _ = timeout_at(until, self.come(count)).await;
        }
        self.come(1).await;
        let waiting = &mut self.shared.state().waiting;
        waiting.drain(..round_max.min(waiting.len())).collect()
    }

    /// How many wait.
    pub(crate) fn count(&self) -> usize {
        self.shared.state().waiting.len()
    }

    /// Those who came since: whatever is asked from now on is asked for them, too.
    pub(crate) fn add_to(&mut self, round: &mut Vec<T>) {
        round.append(&mut self.shared.state().waiting);
    }

    /// Waits until `count` wait.
    async fn come(&self, count: usize) {
        loop {
            {
                let mut state = self.shared.state();
                if state.waiting.len() >= count {
                    return;
                }
                state.wanted = count;
            }
            self.shared.enough.notified().await;
        }
    }
}

impl<T> Drop for Rounds<T> {
    fn drop(&mut self) {
        let mut state = self.shared.state();
        state.ended = true;
        let waiting = std::mem::take(&mut state.waiting);
        drop(state);
        drop(waiting);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn a_crowd_is_waited_for_but_not_for_long() {
        // How many came last time, how many come at once and after two milliseconds, when the round begins, and with how many.
        let cases = [
            ("nobody before", 0, (1, 9), Duration::ZERO, 1),
            ("a few before", CROWD - 1, (1, 9), Duration::ZERO, 1),
            ("as many again", 10, (10, 5), Duration::ZERO, 10),
            ("more than before", 10, (12, 5), Duration::ZERO, 12),
            ("the last ones are late", 10, (4, 6), Duration::from_millis(2), 10),
            ("some stay away", 10, (4, 2), GATHER, 6),
            ("nobody at first", 10, (0, 1), GATHER, 1),
        ];
        for (name, before, (first, later), want_after, want) in cases {
            let (waiting, mut rounds) = rounds(64, "tests");
            let come = |count| (0..count).for_each(|_| waiting.join(()).expect("there is room"));
            if before > 0 {
                come(before);
                assert_eq!(rounds.next().await.len(), before, "{name}");
            }
            let begun = Instant::now();
            come(first);
            let late = async {
                tokio::time::sleep(Duration::from_millis(2)).await;
                come(later);
                std::future::pending::<()>().await;
            };
            let round = tokio::select! {
                round = rounds.next() => round,
                () = late => unreachable!("it never ends"),
            };
            assert_eq!((round.len(), begun.elapsed()), (want, want_after), "{name}");
        }
    }

    #[tokio::test(start_paused = true)]
    async fn a_look_that_is_given_up_prolongs_no_wait() {
        let (waiting, mut rounds) = rounds(64, "tests");
        (0..CROWD).for_each(|_| waiting.join(()).expect("there is room"));
        assert_eq!(rounds.next().await.len(), CROWD);
        waiting.join(()).expect("there is room");
        let begun = Instant::now();
        let round = loop {
            tokio::select! {
                round = rounds.next() => break round,
                () = tokio::time::sleep(Duration::from_millis(1)) => {}
            }
        };
        assert_eq!((round.len(), begun.elapsed()), (1, GATHER));
    }

    #[tokio::test(start_paused = true)]
    async fn a_rule_of_ones_own_keeps_order_and_bounds() {
        let (waiting, mut rounds) = rounds(64, "tests");
        (1..=5).for_each(|caller| waiting.join(caller).expect("there is room"));
        let begun = Instant::now();
        assert_eq!(rounds.gathered(5, begun + GATHER, 3).await, [1, 2, 3]);
        assert_eq!((rounds.count(), begun.elapsed()), (2, Duration::ZERO));
        assert_eq!(rounds.gathered(5, begun + GATHER, 3).await, [4, 5]);
        assert_eq!(begun.elapsed(), GATHER);
    }

    #[tokio::test]
    async fn who_comes_meanwhile_may_ride_along() {
        let (waiting, mut rounds) = rounds(64, "tests");
        waiting.join(1).expect("there is room");
        let mut round = rounds.next().await;
        waiting.join(2).expect("there is room");
        rounds.add_to(&mut round);
        assert_eq!(round, [1, 2]);
    }

    #[tokio::test]
    async fn room_is_bounded_and_the_end_is_told() {
        let (waiting, mut rounds) = rounds(2, "tests");
        let overloaded = Err(Unavailable::Overloaded { what: "tests" });
        let (one, first) = tokio::sync::oneshot::channel::<()>();
        let (two, _second) = tokio::sync::oneshot::channel();
        let (three, _third) = tokio::sync::oneshot::channel();
        assert_eq!(waiting.join(one), Ok(()));
        assert_eq!(waiting.join(two), Ok(()));
        assert_eq!(waiting.join(three), overloaded);
        drop(rounds.next().await);
        assert!(first.await.is_err(), "dropped with its round");
        let (four, fourth) = tokio::sync::oneshot::channel();
        assert_eq!(waiting.join(four), Ok(()));
        drop(rounds);
        assert!(fourth.await.is_err(), "dropped with whoever asks");
        let (five, _fifth) = tokio::sync::oneshot::channel();
        assert_eq!(waiting.join(five), Err(Unavailable::Stopped));
    }
}
