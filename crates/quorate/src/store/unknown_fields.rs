//! Finds a field of some JSON that a type ignores, and that a write of the decoded value would therefore erase.
//!
//! A round trip through the type finds the fields that disappear. The type may still know one, as an alias or a default
//! that it leaves out. serde rejects a known field that appears twice, so repeating the field tells the two apart.
//! Unlike a hook in the decoder, that also works in flattened structs and tagged enums, which serde decodes from a buffer.

use std::collections::{BTreeMap, BTreeSet};

use serde::Serialize;
use serde::de::DeserializeOwned;
use serde_json::value::RawValue;

/// The limit of the decoder. Anything deeper is within a field that the type ignores.
const DEPTH_MAX: usize = 128;

/// The fields of one name that a round trip loses.
struct Lost {
    /// That of the first one.
    path: String,
    /// The offsets in the JSON at which their values end, in any order.
    ends: Vec<usize>,
}

/// Returns the path of a field in `json` that `T` ignores, unless it is `null` or its name is in `removed`.
pub(crate) fn find<T: Serialize + DeserializeOwned>(
    json: &[u8],
    removed: &[&str],
) -> Result<Option<String>, serde_json::Error> {
    let kept = serde_json::to_vec(&serde_json::from_slice::<T>(json)?)?;
    if kept == json {
        return Ok(None);
    }
    let mut search = Search {
        json,
        removed,
        lost: BTreeMap::new(),
    };
    search.compare(
        serde_json::from_slice(json)?,
        Some(serde_json::from_slice(&kept)?),
        "",
        0,
    );
    let mut lost = Vec::from_iter(search.lost);
    // A parent comes before its fields.
    lost.sort_by(|(_, first), (_, second)| first.path.cmp(&second.path));
    Ok(lost.into_iter().find_map(|(name, Lost { path, ends })| {
        let is_ignored = serde_json::from_slice::<T>(&with_repeated(json, name, ends)).is_ok();
        is_ignored.then_some(path)
    }))
}

/// The copies are `null`, which most maps reject too.
fn with_repeated(json: &[u8], name: String, mut ends: Vec<usize>) -> Vec<u8> {
    let copy = format!(",{}:null", serde_json::Value::String(name));
    ends.sort_unstable();
    let (mut changed, mut start) = (Vec::new(), 0);
    for end in ends {
        changed.extend_from_slice(&json[start..end]);
        changed.extend_from_slice(copy.as_bytes());
        start = end;
    }
    changed.extend_from_slice(&json[start..]);
    changed
}

struct Search<'a> {
    json: &'a [u8],
    removed: &'a [&'a str],
    lost: BTreeMap<String, Lost>,
}

impl Search<'_> {
    /// `stored` is a part of `self.json`, and `kept` is what the round trip has in its place.
    fn compare(&mut self, stored: &RawValue, kept: Option<&RawValue>, path: &str, depth: usize) {
        if depth > DEPTH_MAX {
            return;
        }
        let (stored_fields, kept_fields) = (fields(stored), kept.map(fields).unwrap_or_default());
        let kept_elements = kept.map(elements).unwrap_or_default();
        // These are complete, also if a set has moved them or an alias has renamed them.
        let intact: BTreeSet<_> = kept_fields
            .values()
            .chain(&kept_elements)
            .map(|part| part.get())
            .collect();

        for (name, field) in stored_fields {
            if field.get() == "null" || self.removed.contains(&name.as_str()) {
                continue;
            }
            let (path, counterpart) = (format!("{path}.{name}"), kept_fields.get(&name).copied());
            let is_intact = match counterpart {
                Some(counterpart) => counterpart.get() == field.get(),
                None => intact.contains(field.get()),
            };
            if !is_intact {
                self.compare(field, counterpart, &path, depth + 1);
            }
            if counterpart.is_none() {
                let end = field.get().as_bytes().as_ptr_range().end.addr() - self.json.as_ptr().addr();
                let ends = Vec::new();
                self.lost
                    .entry(name)
                    .or_insert(Lost { path, ends })
                    .ends
                    .push(end);
            }
        }
        for (index, element) in elements(stored).into_iter().enumerate() {
            if !intact.contains(element.get()) {
                self.compare(element, kept_elements.get(index).copied(), path, depth + 1);
            }
        }
    }
}

/// Empty unless `json` is an object.
fn fields(json: &RawValue) -> BTreeMap<String, &RawValue> {
    serde_json::from_str(json.get()).unwrap_or_default()
}

/// Empty unless `json` is an array.
fn elements(json: &RawValue) -> Vec<&RawValue> {
    serde_json::from_str(json.get()).unwrap_or_default()
}

#[cfg(test)]
mod tests {
    use std::collections::{HashMap, HashSet};

    use serde::Deserialize;
    use serde_json::Value;

    use super::*;

    #[derive(Default, Serialize, Deserialize)]
    #[serde(default)]
    struct Topic {
        #[serde(alias = "count")]
        size: u128,
        #[serde(skip_serializing_if = "Vec::is_empty")]
        states: Vec<State>,
        #[serde(skip_serializing)]
        _legacy: u64,
        #[serde(alias = "copies")]
        replicas: HashMap<String, Replica>,
        spares: HashSet<Replica>,
        #[serde(flatten)]
        placement: Placement,
        labels: Value,
    }

    #[derive(Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
    #[serde(default)]
    struct Replica {
        #[serde(alias = "node")]
        host: u64,
    }

    #[derive(Default, Serialize, Deserialize)]
    #[serde(default)]
    struct Placement {
        #[serde(alias = "area")]
        zone: Replica,
    }

    #[derive(Serialize, Deserialize)]
    #[serde(tag = "type")]
    enum State {
        Open,
        Closed { reason: String },
    }

    fn unknown(json: &str, removed: &[&str]) -> Option<String> {
        find::<Topic>(json.as_bytes(), removed).unwrap()
    }

    #[test]
    fn a_field_that_the_type_ignores_is_found_at_any_depth() {
        for (json, want) in [
            (r#"{"rack":{"id":1}}"#, ".rack"),
            (r#" { "count" : 1 , "rack" : false } "#, ".rack"),
            (
                r#"{"size":340282366920938463463374607431768211455,"a\"b":1}"#,
                ".a\"b",
            ),
            (
                r#"{"replicas":{"a":{"host":1},"b":{"host":1,"rack":1}}}"#,
                ".replicas.b.rack",
            ),
            (r#"{"copies":{"a":{"node":1,"rack":1}}}"#, ".copies.a.rack"),
            (
                r#"{"spares":[{"host":1},{"host":2,"rack":1},{"host":3}]}"#,
                ".spares.rack",
            ),
            (r#"{"zone":{"host":1,"rack":1}}"#, ".zone.rack"),
            (
                r#"{"states":[{"type":"Closed","reason":"a"},{"type":"Open","reason":"a"}]}"#,
                ".states.reason",
            ),
        ] {
            assert_eq!(unknown(json, &[]).as_deref(), Some(want), "{json}");
            assert_eq!(unknown(json, &["rack", "reason", "a\"b"]), None, "{json}");
        }
        let deep = format!(r#"{{"rack":{}{}}}"#, "[".repeat(20_000), "]".repeat(20_000));
        assert_eq!(find::<Replica>(deep.as_bytes(), &[]).unwrap().unwrap(), ".rack");
    }

    #[test]
    fn a_known_or_null_field_is_no_loss() {
        for json in [
            "{}",
            r#"{"rack":null}"#,
            r#"{"count":1,"states":[],"_legacy":1}"#,
            r#"{"area":{"node":1}}"#,
            r#"{"copies":{"a":{"node":1},"b":{"node":2}}}"#,
            r#"{"spares":[{"node":1},{"host":2},{"host":3},{"host":4}]}"#,
            r#"{"labels": {"b": {"c": 1}, "a": [{"d": 1}]}}"#,
        ] {
            assert_eq!(unknown(json, &[]), None, "{json}");
        }
        assert!(find::<Topic>(b"a typo", &[]).is_err());
    }
}
