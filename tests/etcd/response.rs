//! Responses flattened to (path, value) lines, with masking and comparison.
//!
//! Masking replaces a value but keeps its line, so a missing id or size is still a difference.

use std::collections::BTreeMap;

use serde_json::Value;

/// Fields that identify the responding member and its term. They differ between any two members.
const RESPONDER_FIELDS: &[&str] = &[
    "cluster_id",
    "member_id",
    "raft_term",
    // As etcdctl prints them with `-w fields`.
    "ClusterID",
    "MemberID",
    "RaftTerm",
];
/// Fields that always differ between two systems: sizes, log positions, names and versions.
const SERVER_SPECIFIC_FIELDS: &[&str] = &[
    "raftIndex",
    "raftTerm",
    "raftAppliedIndex",
    "dbSize",
    "dbSizeInUse",
    "dbSizeQuota",
    "leader",
    "storageVersion",
    "hash",
    "memberID",
    "took",
    "remaining_bytes",
    "token",
    "etcdserver",
    "blob",
];
/// Fields that differ between the members in a member list.
const MEMBER_FIELDS: &[&str] = &["ID", "id", "name", "peerURLs", "clientURLs"];
/// Repeated fields with one entry for each member. Their lengths vary, but their masked entries are equal.
const PER_MEMBER_LISTS: &[&str] = &["members[", "peerURLs[", "clientURLs["];
/// The most seconds that may have passed since a lease was granted or renewed.
const ELAPSED_S_MAX: i64 = 30;
const PRINTED_BYTES_MAX: usize = 300;

#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Line {
    path: String,
    value: String,
}

impl Line {
    pub(crate) fn new(path: impl Into<String>, value: impl Into<String>) -> Self {
        Self {
            path: path.into(),
            value: value.into(),
        }
    }

    /// Prefixes the path, for a line that is part of a larger response.
    pub(crate) fn prefixed(mut self, prefix: &str) -> Self {
        self.path.insert_str(0, prefix);
        self
    }

    /// Returns the last component of the path, without an index.
    fn field(&self) -> &str {
        let name = self.path.rsplit('.').next().unwrap_or_default();
        name.split('[').next().unwrap_or_default()
    }

    fn print(&self, sign: char) -> String {
        let Self { path, value } = self;
        let mut end = value.len().min(PRINTED_BYTES_MAX);
        while !value.is_char_boundary(end) {
            end -= 1;
        }
        match &value[end..] {
            "" => format!("{sign} {path} = {value}"),
            rest => format!("{sign} {path} = {}... and {} more", &value[..end], rest.len()),
        }
    }
}

#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct Response(Vec<Line>);

impl Response {
    pub(crate) fn has(&self, path: &str, value: &str) -> bool {
        self.0.iter().any(|line| line.path == path && line.value == value)
    }

    pub(crate) fn new(lines: Vec<Line>) -> Self {
        Self(lines)
    }

    pub(crate) fn single(path: &str, value: impl Into<String>) -> Self {
        Self(vec![Line::new(path, value)])
    }

    pub(crate) fn push(&mut self, line: Line) {
        self.0.push(line);
    }

    pub(crate) fn extend(&mut self, lines: Vec<Line>) {
        self.0.extend(lines);
    }

    /// Replaces server-specific `text` with `name` in all values.
    pub(crate) fn replace(&mut self, text: &str, name: &str) {
        for line in &mut self.0 {
            if line.value.contains(text) {
                line.value = line.value.replace(text, name);
            }
        }
    }

    pub(crate) fn print(&self) -> Vec<String> {
        self.0.iter().map(|line| line.print(' ')).collect()
    }

    pub(crate) fn get(&self, path: &str) -> Option<&str> {
        let line = self.0.iter().find(|line| line.path == path)?;
        Some(&line.value)
    }

    /// Replaces the lease and member ids that the server chose with the test script's variable names.
    pub(crate) fn replace_ids(&mut self, saved_ids: &BTreeMap<String, i128>) {
        // Quorate's member ids are small enough to occur in any value. Skip them; `masked` hides them.
        for (name, number) in saved_ids.iter().filter(|(_, number)| number.abs() >= 1_000) {
            for form in [number.to_string(), format!("{number:x}")] {
                self.replace(&form, &format!("${name}"));
            }
        }
    }

    /// Masks what depends on which replica responds, and when.
    pub(crate) fn mask_responder(mut self) -> Self {
        mask_remaining_ttl(&mut self.0);
        for line in &mut self.0 {
            if RESPONDER_FIELDS.contains(&line.field()) {
                "*".clone_into(&mut line.value);
            }
        }
        self
    }

    /// Masks everything that always differs between two systems.
    pub(crate) fn masked(self) -> Self {
        let Self(mut lines) = self.mask_responder();
        for line in &mut lines {
            let field = line.field();
            let is_member_field = line.path.contains("member") && MEMBER_FIELDS.contains(&field);
            // A key's `version` must be compared, unlike a server's.
            let is_server_version = field == "version" && !line.path.contains("kv");
            if is_member_field || is_server_version || SERVER_SPECIFIC_FIELDS.contains(&field) {
                "*".clone_into(&mut line.value);
            }
        }
        sort_lease_keys(&mut lines);
        let mut lines = PER_MEMBER_LISTS
            .iter()
            .fold(lines, |lines, list| collapse_repeats(lines, list));
        unstarted_members_last(&mut lines);
        Self(lines)
    }
}

/// Replaces a lease's remaining TTL with "fresh" if it is close to the granted TTL.
fn mask_remaining_ttl(lines: &mut [Line]) {
    let granted = lines
        .iter()
        .find(|line| matches!(line.field(), "grantedTTL" | "granted-ttl"));
    let Some(granted) = granted.and_then(|line| line.value.parse::<i64>().ok()) else {
        return;
    };
    let left = lines
        .iter_mut()
        .find(|line| matches!(line.field(), "TTL" | "ttl"));
    if let Some(left) = left
        && let Ok(seconds) = left.value.parse::<i64>()
        && (1..=granted).contains(&seconds)
        && granted - seconds <= ELAPSED_S_MAX
    {
        "fresh".clone_into(&mut left.value);
    }
}

/// Sorts a lease's keys, because etcd returns them in no particular order.
fn sort_lease_keys(lines: &mut [Line]) {
    let mut keys: Vec<&mut Line> = lines
        .iter_mut()
        .filter(|line| line.path.starts_with("keys[") || line.path.starts_with("stdout.keys["))
        .collect();
    let mut values: Vec<String> = keys.iter().map(|line| line.value.clone()).collect();
    values.sort();
    for (line, value) in keys.iter_mut().zip(values) {
        line.value = value;
    }
}

/// Moves unstarted members, which have no name, to the end, because etcd's random ids put them anywhere.
fn unstarted_members_last(lines: &mut [Line]) {
    let entry = |line: &Line| entry_of(&line.path, "members[");
    let named: Vec<String> = lines
        .iter()
        .filter(|line| line.field() == "name")
        .filter_map(entry)
        .collect();
    if lines
        .iter()
        .filter_map(entry)
        .all(|member| named.contains(&member))
    {
        return;
    }
    for line in &mut *lines {
        if let Some(member) = entry(line) {
            let state = if named.contains(&member) {
                "started"
            } else {
                "unstarted"
            };
            line.path = line.path.replacen(&member, &format!("members[{state}]"), 1);
        }
    }
    lines.sort_by_key(entry);
}

/// Removes list entries that equal their predecessor, so that clusters of any size compare equal.
fn collapse_repeats(lines: Vec<Line>, list: &str) -> Vec<Line> {
    let mut kept: Vec<Line> = Vec::new();
    // The previous entry: the path of its list, and its lines without the entry's prefix.
    let mut last: Option<(String, Vec<(String, String)>)> = None;
    let mut rest = lines.into_iter().peekable();
    while let Some(line) = rest.next() {
        let Some(entry) = entry_of(&line.path, list) else {
            last = None;
            kept.push(line);
            continue;
        };
        let mut entry_lines = vec![line];
        while let Some(next) = rest.next_if(|next| entry_of(&next.path, list) == Some(entry.clone())) {
            entry_lines.push(next);
        }
        let content: Vec<_> = entry_lines
            .iter()
            .map(|line| (line.path[entry.len()..].to_owned(), line.value.clone()))
            .collect();
        let open = entry.rfind('[').unwrap_or_default();
        let before = entry[..open].to_owned();
        if last.as_ref() != Some(&(before.clone(), content.clone())) {
            kept.extend(entry_lines);
        }
        last = Some((before, content));
    }
    kept
}

/// Returns `a.members[3]` for the path `a.members[3].name`.
fn entry_of(path: &str, list: &str) -> Option<String> {
    let at = path.find(list)?;
    let close = path[at..].find(']')?;
    Some(path[..=at + close].to_owned())
}

/// Flattens JSON to lines, in the same way as protobuf messages.
pub(crate) fn flatten_json(path: &str, value: &Value, lines: &mut Vec<Line>) {
    match value {
        Value::Object(fields) if !fields.is_empty() => {
            for (name, value) in fields {
                flatten_json(&format!("{path}.{name}"), value, lines);
            }
        }
        Value::Array(values) if !values.is_empty() => {
            for (index, value) in values.iter().enumerate() {
                flatten_json(&format!("{path}[{index}]"), value, lines);
            }
        }
        Value::String(text) => lines.push(Line::new(path, text.clone())),
        other => lines.push(Line::new(path, other.to_string())),
    }
}

/// Returns a diff, or `None` if the responses are equal. etcd's lines start with `-`, Quorate's with `+`, and
/// common ones with a space.
pub(crate) fn diff(etcd: &Response, quorate: &Response) -> Option<Vec<String>> {
    if etcd == quorate {
        return None;
    }
    let mut printed = Vec::new();
    let mut right = quorate.0.as_slice();
    for line in &etcd.0 {
        let Some(at) = right.iter().position(|other| other.path == line.path) else {
            printed.push(line.print('-'));
            continue;
        };
        printed.extend(right[..at].iter().map(|other| other.print('+')));
        if right[at] == *line {
            printed.push(line.print(' '));
        } else {
            printed.extend([line.print('-'), right[at].print('+')]);
        }
        right = &right[at + 1..];
    }
    printed.extend(right.iter().map(|other| other.print('+')));
    Some(printed)
}
