//! An interval tree: a map from key ranges that finds all ranges containing a key.
//!
//! It is a treap: a search tree by range and a heap by random priority, in which each node stores the
//! furthest end in its subtree. Insertion and removal take O(log n), and a lookup visits only the paths to
//! its matches. Priorities come from a secretly keyed hash, so a client cannot choose ranges that unbalance
//! the tree.

use std::cmp::Ordering;
use std::hash::{BuildHasher, RandomState};

use super::keys::{Range, RangeEnd};

pub(super) struct IntervalTree<V> {
    root: Tree<V>,
    hasher: RandomState,
}

type Tree<V> = Option<Box<Node<V>>>;

struct Node<V> {
    range: Range,
    value: V,
    /// No descendant has a higher priority.
    priority: u64,
    /// The furthest end of any range in this subtree.
    max_end: RangeEnd,
    left: Tree<V>,
    right: Tree<V>,
}

impl<V> Default for IntervalTree<V> {
    fn default() -> Self {
        Self {
            root: None,
            hasher: RandomState::new(),
        }
    }
}

impl<V> IntervalTree<V> {
    pub(super) fn get_mut(&mut self, range: &Range) -> Option<&mut V> {
        let mut tree = self.root.as_mut();
        while let Some(node) = tree {
            tree = match range.cmp(&node.range) {
                Ordering::Equal => return Some(&mut node.value),
                Ordering::Less => node.left.as_mut(),
                Ordering::Greater => node.right.as_mut(),
            };
        }
        None
    }

    /// Inserts a range that is not there yet.
    pub(super) fn insert(&mut self, range: Range, value: V) {
        let node = Node {
            priority: self.hasher.hash_one(&range),
            max_end: range.end.clone(),
            range,
            value,
            left: None,
            right: None,
        };
        self.root = Some(insert(self.root.take(), Box::new(node)));
    }

    pub(super) fn remove(&mut self, range: &Range) -> Option<V> {
        remove(&mut self.root, range)
    }

    pub(super) fn for_each_containing<'a>(&'a self, key: &[u8], visit: &mut impl FnMut(&'a V)) {
        for_each_containing(self.root.as_deref(), key, visit);
    }
}

impl<V> Node<V> {
    fn update_max_end(&mut self) {
        let children = [&self.left, &self.right].into_iter().flatten();
        let furthest = children.map(|node| &node.max_end).fold(&self.range.end, Ord::max);
        if self.max_end != *furthest {
            self.max_end = furthest.clone();
        }
    }
}

fn for_each_containing<'a, V>(tree: Option<&'a Node<V>>, key: &[u8], visit: &mut impl FnMut(&'a V)) {
    let Some(node) = tree else {
        return;
    };
    if !node.max_end.is_after(key) {
        return;
    }
    for_each_containing(node.left.as_deref(), key, visit);
    if *node.range.first <= *key {
        if node.range.end.is_after(key) {
            visit(&node.value);
        }
        for_each_containing(node.right.as_deref(), key, visit);
    }
}

fn insert<V>(tree: Tree<V>, mut new: Box<Node<V>>) -> Box<Node<V>> {
    let Some(mut node) = tree else {
        return new;
    };
    if node.priority < new.priority {
        (new.left, new.right) = split(Some(node), &new.range);
        new.update_max_end();
        return new;
    }
    let side = if new.range < node.range {
        &mut node.left
    } else {
        &mut node.right
    };
    *side = Some(insert(side.take(), new));
    node.update_max_end();
    node
}

fn remove<V>(tree: &mut Tree<V>, range: &Range) -> Option<V> {
    let mut node = tree.take()?;
    let removed = match range.cmp(&node.range) {
        Ordering::Less => remove(&mut node.left, range),
        Ordering::Greater => remove(&mut node.right, range),
        Ordering::Equal => {
            let Node {
                value, left, right, ..
            } = *node;
            *tree = merge(left, right);
            return Some(value);
        }
    };
    if removed.is_some() {
        node.update_max_end();
    }
    *tree = Some(node);
    removed
}

/// Splits a tree into the ranges before `at` and the rest.
fn split<V>(tree: Tree<V>, at: &Range) -> (Tree<V>, Tree<V>) {
    let Some(mut node) = tree else {
        return (None, None);
    };
    if node.range < *at {
        let (before, rest) = split(node.right.take(), at);
        node.right = before;
        node.update_max_end();
        (Some(node), rest)
    } else {
        let (before, rest) = split(node.left.take(), at);
        node.left = rest;
        node.update_max_end();
        (before, Some(node))
    }
}

/// Merges two trees. All ranges of the first must sort before those of the second.
fn merge<V>(first: Tree<V>, second: Tree<V>) -> Tree<V> {
    match (first, second) {
        (None, tree) | (tree, None) => tree,
        (Some(mut first), Some(mut second)) => Some(if first.priority > second.priority {
            first.right = merge(first.right.take(), Some(second));
            first.update_max_end();
            first
        } else {
            second.left = merge(Some(first), second.left.take());
            second.update_max_end();
            second
        }),
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use bytes::Bytes;

    use super::*;

    fn range(first: u16, end: Option<u16>) -> Range {
        let bytes = |number: u16| Bytes::copy_from_slice(&number.to_be_bytes());
        Range {
            first: bytes(first),
            end: end.map_or(RangeEnd::Unbounded, |bound| RangeEnd::Before(bytes(bound))),
        }
    }

    struct Random(u64);

    impl Random {
        fn below(&mut self, bound: u64) -> u16 {
            self.0 = self.0.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1);
            u16::try_from((self.0 >> 33) % bound).unwrap()
        }
    }

    fn depth<V>(tree: &Tree<V>) -> usize {
        tree.as_ref()
            .map_or(0, |node| 1 + depth(&node.left).max(depth(&node.right)))
    }

    fn check_invariants<V>(tree: &Tree<V>) {
        let Some(node) = tree else {
            return;
        };
        let children = [&node.left, &node.right];
        for child in children.into_iter().flatten() {
            assert!(child.priority <= node.priority && child.max_end <= node.max_end);
        }
        let is_end_of_a_child = children
            .into_iter()
            .flatten()
            .any(|child| child.max_end == node.max_end);
        assert!(is_end_of_a_child || node.max_end == node.range.end);
        check_invariants(&node.left);
        check_invariants(&node.right);
    }

    #[test]
    fn lookups_match_a_linear_scan() {
        let mut random = Random(7);
        let mut ranges = IntervalTree::default();
        let mut list = BTreeMap::new();
        for step in 0..4_000_u32 {
            let first = random.below(64);
            let end = match random.below(8) {
                0 => None,
                _ => Some(first + 1 + random.below(32)),
            };
            let range = range(first, end);
            if random.below(3) == 0 {
                assert_eq!(ranges.remove(&range), list.remove(&range));
            } else if let Some(value) = ranges.get_mut(&range) {
                assert_eq!(list.insert(range, step), Some(*value));
                *value = step;
            } else {
                ranges.insert(range.clone(), step);
                assert_eq!(list.insert(range, step), None);
            }
            check_invariants(&ranges.root);
            let key = random.below(100).to_be_bytes();
            let mut found = Vec::new();
            ranges.for_each_containing(&key, &mut |value| found.push(*value));
            let within = list.iter().filter(|(range, _)| range.contains(&key));
            // Both lists are sorted by range.
            assert_eq!(found, within.map(|(_, value)| *value).collect::<Vec<_>>());
        }
        for range in list.keys() {
            assert!(ranges.remove(range).is_some());
        }
        assert!(ranges.root.is_none());
    }

    #[test]
    fn sorted_insertions_keep_the_tree_balanced() {
        let mut ranges = IntervalTree::default();
        for first in 0..10_000 {
            ranges.insert(range(first, Some(first + 1)), ());
        }
        assert!(depth(&ranges.root) < 100, "{}", depth(&ranges.root));
        let mut found = 0;
        ranges.for_each_containing(&5_000_u16.to_be_bytes(), &mut |()| found += 1);
        assert_eq!(found, 1);
    }
}
