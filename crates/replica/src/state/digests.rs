//! Keeps a hash of the state at every [`INTERVAL`]-th log index, so that replicas can be compared.

use std::collections::BTreeMap;

use parking_lot::Mutex;
use quorate_types::Index;

const INTERVAL: u64 = 1_024;
/// The number of digests kept. Replicas can compare while the slowest is at most this many intervals behind.
const DIGESTS_MAX: usize = 64;

/// A hash of the whole state, from `quorate_machine::StateImage::digest`.
pub(crate) type Digest = u128;

#[derive(Debug, Default)]
pub(crate) struct Digests(Mutex<BTreeMap<Index, Digest>>);

impl Digests {
    /// Records the digest after the entry at `index`, if that is a multiple of [`INTERVAL`].
    pub(crate) fn record(&self, index: Index, digest: impl FnOnce() -> Digest) {
        if !index.0.is_multiple_of(INTERVAL) {
            return;
        }
        let mut kept = self.0.lock();
        kept.insert(index, digest());
        if kept.len() > DIGESTS_MAX {
            kept.pop_first();
        }
    }

    pub(crate) fn get(&self, index: Index) -> Option<Digest> {
        self.0.lock().get(&index).copied()
    }

    pub(crate) fn latest(&self) -> Option<(Index, Digest)> {
        let kept = self.0.lock();
        kept.last_key_value().map(|(index, digest)| (*index, *digest))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_recent_digests_at_fixed_indexes_are_kept() {
        let digests = Digests::default();
        digests.record(Index(INTERVAL + 1), || unreachable!("not a fixed index"));
        for step in 0..=DIGESTS_MAX as u64 {
            digests.record(Index(step * INTERVAL), || Digest::from(step));
        }
        assert_eq!(digests.get(Index(0)), None, "the oldest digest is evicted");
        assert_eq!(digests.get(Index(INTERVAL)), Some(1));
        assert_eq!(
            digests.latest().map(|(index, _)| index),
            Some(Index(DIGESTS_MAX as u64 * INTERVAL))
        );
    }
}
