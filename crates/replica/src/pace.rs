//! When the next batch of writes leaves.
//!
//! A batch costs every replica messages, a flush and a dozen changes of thread, which is as much as fifteen of its writes. So writes gather
//! while others are under way, as bytes do by Nagle's algorithm (RFC 896).
//!
//! Promises: a write that is alone leaves at once, and so does a full batch. Others wait until those before them are answered, and for
//! [`patience`] at most: over a slow disk or a long way batches still follow one another without waiting for answers. Left out on purpose: the
//! waiting itself, how many batches may be under way, and writes that are forwarded ([`crate::forward`]).

use std::time::Duration;

use tokio::sync::mpsc;
use tokio::time::Instant;

use crate::rounds::CROWD;

/// How long writes wait for the answers to so many before them; tokio's timers add up to a millisecond. A crowd's answers are late for want
/// of a processor, which further batches would make worse.
pub(crate) fn patience(before: usize) -> Duration {
    Duration::from_millis(if before < CROWD { 3 } else { 10 })
}

/// See the module.
pub(crate) struct Pace {
    batch_max: usize,
    next: Instant,
    /// Writes in the last batch.
    last: usize,
}

impl Pace {
    /// For batches of so many writes at most.
    pub(crate) fn new(batch_max: usize, now: Instant) -> Self {
        Self {
            batch_max,
            next: now,
            last: 0,
        }
    }

    /// When writes that were told to wait are to ask again, if no answer comes before.
    pub(crate) fn next(&self) -> Instant {
        self.next
    }

    /// Whether so many writes leave now, behind so many batches without an answer.
    pub(crate) fn lets_go(&self, waiting: usize, under_way: usize, now: Instant) -> bool {
        waiting > 0 && (under_way == 0 || waiting >= self.batch_max || now >= self.next)
    }

    /// A batch of so many writes leaves. The one before it counts, too: the first of a crowd to return is alone.
    pub(crate) fn leaves(&mut self, writes: usize, now: Instant) {
        self.next = now + patience(writes.max(self.last));
        self.last = writes;
    }

    /// Adds to a batch that leaves what has come meanwhile, as far as it fits.
    pub(crate) fn fill<T>(&self, batch: &mut Vec<T>, queue: &mut mpsc::Receiver<T>) {
        let room = self.batch_max.saturating_sub(batch.len());
        batch.extend(std::iter::from_fn(|| queue.try_recv().ok()).take(room));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn what_does_not_fit_stays_in_its_order() {
        let (sender, mut queue) = mpsc::channel(8);
        for write in 2..=5 {
            sender.try_send(write).unwrap();
        }
        let pace = Pace::new(3, Instant::now());
        let (mut first, mut second) = (vec![1], Vec::new());
        pace.fill(&mut first, &mut queue);
        pace.fill(&mut second, &mut queue);
        assert_eq!((first, second), (vec![1, 2, 3], vec![4, 5]));
    }

    #[test]
    fn writes_gather_only_behind_others_and_not_for_long() {
        let (soon, late) = (patience(1) / 2, patience(1));
        // Writes that wait, batches under way, time since the last one left.
        for (name, waiting, under_way, after, want) in [
            ("nothing waits", 0, 0, late, false),
            ("the one before is answered", 1, 0, Duration::ZERO, true),
            ("behind another", 1, 1, soon, false),
            ("almost full", 9, 1, soon, false),
            ("full", 10, 1, soon, true),
            ("the answer takes long", 1, 1, late, true),
            ("many answers take long", 1, 50, late, true),
        ] {
            let began = Instant::now();
            let mut pace = Pace::new(10, began);
            pace.leaves(1, began);
            assert_eq!(pace.lets_go(waiting, under_way, began + after), want, "{name}");
        }
    }

    #[test]
    fn a_crowd_is_waited_for_longer_and_soon_forgotten() {
        let now = Instant::now();
        let mut pace = Pace::new(100, now);
        for (name, writes, want_ms) in [
            ("a few", 7, 3),
            ("a crowd", 8, 10),
            ("the first to return", 1, 10),
            ("alone again", 1, 3),
        ] {
            pace.leaves(writes, now);
            assert_eq!((pace.next() - now).as_millis(), want_ms, "{name}");
        }
    }
}
