//! A persistent map from revisions to their change sets.
//!
//! Revisions are nearly always consecutive, so they are stored in blocks. A tree entry for each would take
//! four times the memory.

use std::sync::Arc;

use imbl::OrdMap;
use quorate_types::Revision;

use super::row::ChangeSet;

/// With its reference counts, a block takes 256 bytes.
const BLOCK_SETS: u64 = 30;

type Block = [Option<Arc<ChangeSet>>; BLOCK_SETS as usize];

/// Change sets in revision order. Cloning is O(1).
#[derive(Debug, Clone, Default)]
pub struct ChangeSets {
    /// No block is empty.
    blocks: OrdMap<u64, Arc<Block>>,
    count: usize,
}

/// The number of a revision's block, and its index in that block.
fn locate(revision: Revision) -> (u64, usize) {
    (revision.0 / BLOCK_SETS, (revision.0 % BLOCK_SETS) as usize)
}

impl ChangeSets {
    /// The number of sets.
    pub fn count(&self) -> usize {
        self.count
    }

    /// Adds a set, replacing one with the same revision.
    pub fn insert(&mut self, set: Arc<ChangeSet>) {
        let (number, index) = locate(set.revision);
        let block = match self.blocks.get_mut(&number) {
            Some(block) => block,
            None => self.blocks.entry(number).or_default(),
        };
        self.count += usize::from(Arc::make_mut(block)[index].replace(set).is_none());
    }

    /// Removes the set of a revision, and returns it.
    pub fn remove(&mut self, revision: Revision) -> Option<Arc<ChangeSet>> {
        let (number, index) = locate(revision);
        let block = Arc::make_mut(self.blocks.get_mut(&number)?);
        let set = block[index].take()?;
        if block.iter().all(Option::is_none) {
            self.blocks.remove(&number);
        }
        self.count -= 1;
        Some(set)
    }

    /// The set with the lowest revision.
    pub fn oldest(&self) -> Option<&Arc<ChangeSet>> {
        self.blocks.get_min()?.1.iter().flatten().next()
    }

    /// The sets from `from` up to, and not including, `end`.
    pub(crate) fn between(
        &self,
        from: Revision,
        end: Revision,
    ) -> impl DoubleEndedIterator<Item = &Arc<ChangeSet>> {
        let blocks = (from < end).then(|| self.blocks.range(locate(from).0..=locate(end).0));
        let sets = blocks
            .into_iter()
            .flatten()
            .flat_map(|(_, block)| block.iter().flatten());
        sets.filter(move |set| (from..end).contains(&set.revision))
    }

    /// The sets from revision `from` on.
    pub fn iter_from(&self, from: Revision) -> HistoryIter {
        HistoryIter {
            blocks: self.blocks.clone(),
            next: from,
        }
    }
}

/// Iterates over change sets in revision order. It owns a clone of them, so writes can continue.
#[derive(Debug, Clone)]
pub struct HistoryIter {
    blocks: OrdMap<u64, Arc<Block>>,
    next: Revision,
}

impl Iterator for HistoryIter {
    type Item = Arc<ChangeSet>;

    fn next(&mut self) -> Option<Self::Item> {
        let (number, index) = locate(self.next);
        let in_block = self.blocks.get(&number);
        let set = in_block
            .and_then(|block| block[index..].iter().flatten().next())
            .or_else(|| self.blocks.get_next(&(number + 1))?.1.iter().flatten().next())?;
        self.next = set.revision.next();
        Some(Arc::clone(set))
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use proptest::prelude::*;

    use super::*;

    proptest! {
        #[test]
        fn behaves_like_a_sorted_set_of_revisions(
            steps in prop::collection::vec((any::<bool>(), 0..200_u64, 0..200_u64), 0..200),
        ) {
            let (mut sets, mut model) = (ChangeSets::default(), BTreeSet::new());
            for (inserts, from, end) in steps {
                let (from, end) = (Revision(from), Revision(end));
                let (earlier, earlier_model) = (sets.iter_from(Revision(0)), model.clone());
                if inserts {
                    sets.insert(Arc::new(ChangeSet { revision: end, changes: Vec::new().into() }));
                    model.insert(end);
                } else {
                    let revision = model.range(end..).next().copied().unwrap_or(end);
                    prop_assert_eq!(sets.remove(revision).is_some(), model.remove(&revision));
                }
                prop_assert!(earlier.map(|set| set.revision).eq(earlier_model));
                prop_assert_eq!(sets.count(), model.len());
                prop_assert_eq!(sets.oldest().map(|set| &set.revision), model.first());
                prop_assert!(sets.iter_from(from).map(|set| set.revision).eq(model.range(from..).copied()));
                let between = sets.between(from, end).rev().map(|set| &set.revision);
                prop_assert!(between.eq(model.range(from..end.max(from)).rev()));
            }
        }
    }
}
