//! The set of loaded partitions of a collection.

use crate::object_id::PartitionId;

/// Which partitions of a collection are loaded. The ids are in ascending order.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum LoadedPartitions {
    /// All partitions except these, including future ones.
    AllExcept(Vec<PartitionId>),
    /// Only these partitions.
    Only(Vec<PartitionId>),
}

impl LoadedPartitions {
    /// Whether a partition is loaded.
    pub fn has(&self, partition: PartitionId) -> bool {
        match self {
            Self::AllExcept(ids) => ids.binary_search(&partition).is_err(),
            Self::Only(ids) => ids.binary_search(&partition).is_ok(),
        }
    }

    /// Whether all partitions are loaded, including future ones.
    pub fn is_all(&self) -> bool {
        matches!(self, Self::AllExcept(ids) if ids.is_empty())
    }

    pub(crate) fn set(&mut self, partition: PartitionId, loaded: bool) {
        let (ids, should_list) = match self {
            Self::AllExcept(ids) => (ids, !loaded),
            Self::Only(ids) => (ids, loaded),
        };
        match ids.binary_search(&partition) {
            Ok(at) if !should_list => drop(ids.remove(at)),
            Err(at) if should_list => ids.insert(at, partition),
            _ => {}
        }
    }

    pub(crate) fn remove_dropped(&mut self, partition: PartitionId) {
        let (Self::AllExcept(ids) | Self::Only(ids)) = self;
        ids.retain(|id| *id != partition);
    }

    /// Whether no partition is loaded, in a collection that has `partitions` of them.
    pub(crate) fn is_empty_in(&self, partitions: u32) -> bool {
        match self {
            Self::AllExcept(ids) => ids.len() >= partitions as usize,
            Self::Only(ids) => ids.is_empty(),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn partitions_are_loaded_and_released_one_by_one() {
        let id = PartitionId;
        // The collection has partitions 1, 2 and 3.
        let cases: Vec<(&str, LoadedPartitions, Vec<(u64, bool)>, [bool; 4])> = vec![
            (
                "all partitions, including a future partition",
                LoadedPartitions::AllExcept(vec![]),
                vec![],
                [true, true, true, true],
            ),
            (
                "one partition released",
                LoadedPartitions::AllExcept(vec![]),
                vec![(2, false), (2, false)],
                [true, false, true, true],
            ),
            (
                "a released partition is loaded again",
                LoadedPartitions::AllExcept(vec![]),
                vec![(3, false), (2, false), (2, true)],
                [true, true, false, true],
            ),
            (
                "only two partitions loaded",
                LoadedPartitions::Only(vec![id(2)]),
                vec![(1, true), (1, true)],
                [true, true, false, false],
            ),
            (
                "the last partition released",
                LoadedPartitions::Only(vec![id(2)]),
                vec![(2, false), (3, false)],
                [false; 4],
            ),
        ];
        for (name, mut partitions, steps, want) in cases {
            for (partition, loaded) in steps {
                partitions.set(id(partition), loaded);
            }
            let has = [1, 2, 3, 4].map(|partition| partitions.has(id(partition)));
            assert_eq!(has, want, "{name}");
            assert_eq!(partitions.is_empty_in(3), want[..3] == [false; 3], "{name}");
        }
    }
}
