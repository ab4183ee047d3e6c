//! Intentional differences from etcd, which the file `differences` lists with their reasons.
//!
//! An entry matches only its own area (the name of a script), operation and exact lines. An entry whose
//! operation no longer differs, or is in no script, fails the test of its area.

use std::collections::BTreeSet;

/// Each entry has a line with `[area] operation`, a line with the reason, and the differing lines.
const FILE: &str = include_str!("differences");

#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct KnownDifference {
    pub(crate) area: String,
    pub(crate) operation: String,
    /// Lines with the signs `-` (etcd) and `+` (Quorate).
    lines: Vec<String>,
}

/// Matches any output of etcd, for cases where that is long and irrelevant.
const ETCD_WILDCARD: &str = "- ...";

impl KnownDifference {
    fn matches(&self, printed: &[String]) -> bool {
        let differing = printed.iter().filter(|line| !line.starts_with(' '));
        if self.lines.iter().any(|line| line == ETCD_WILDCARD) {
            let is_quorate_line = |line: &&String| line.starts_with('+');
            return self
                .lines
                .iter()
                .filter(is_quorate_line)
                .eq(differing.filter(is_quorate_line));
        }
        self.lines.iter().eq(differing)
    }
}

pub(crate) fn load_all() -> Result<Vec<KnownDifference>, String> {
    let mut entries: Vec<KnownDifference> = Vec::new();
    let mut reasons = 0;
    for (number, line) in (1..).zip(FILE.lines()) {
        let invalid = |what: &str| format!("differences, line {number}: {what}");
        if let Some(head) = line.strip_prefix('[') {
            let (area, operation) = head
                .split_once("] ")
                .ok_or_else(|| invalid("no area and operation"))?;
            if reasons != entries.len() {
                return Err(invalid("the previous entry has no reason"));
            }
            entries.push(KnownDifference {
                area: area.to_owned(),
                operation: operation.to_owned(),
                lines: Vec::new(),
            });
        } else if line.starts_with(['-', '+']) {
            let last = entries
                .last_mut()
                .ok_or_else(|| invalid("differing lines without an entry"))?;
            last.lines.push(line.to_owned());
        } else if let Some(reason) = line.strip_prefix("why: ") {
            reasons += usize::from(!reason.trim().is_empty());
        } else if !line.trim().is_empty() && !line.starts_with(['#', ' ']) {
            return Err(invalid("neither an entry, a reason nor a difference"));
        }
    }
    match entries.iter().find(|entry| entry.lines.is_empty()) {
        Some(entry) => Err(format!(
            "differences: {:?} has no differing lines",
            entry.operation
        )),
        None if reasons != entries.len() => Err("differences: an entry has no reason".to_owned()),
        None => Ok(entries),
    }
}

/// Tracks which of an area's intentional differences have occurred.
#[derive(Debug, Default)]
pub(crate) struct KnownDifferences {
    entries: Vec<KnownDifference>,
    seen: BTreeSet<usize>,
}

impl KnownDifferences {
    pub(crate) fn for_area(area: &str) -> Result<Self, String> {
        let entries = load_all()?
            .into_iter()
            .filter(|entry| entry.area == area)
            .collect();
        Ok(Self {
            entries,
            seen: BTreeSet::new(),
        })
    }

    /// Returns whether this difference is intentional, and if so records that it occurred.
    pub(crate) fn is_known(&mut self, operation: &str, printed: &[String]) -> bool {
        let mut entries = self.entries.iter();
        let index = entries.position(|entry| entry.operation == operation && entry.matches(printed));
        self.seen.extend(index);
        index.is_some()
    }

    pub(crate) fn unseen(&self) -> Vec<&KnownDifference> {
        let unseen = self
            .entries
            .iter()
            .enumerate()
            .filter(|(index, _)| !self.seen.contains(index));
        unseen.map(|(_, entry)| entry).collect()
    }
}
