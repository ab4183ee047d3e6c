//! The hash by which a key recognizes its request. It is stored, so it must not change between releases.

use std::collections::BTreeMap;

use serde_json::value::RawValue;
use sha2::{Digest, Sha256};

pub(super) fn fingerprint(command: &str, json: &[u8]) -> Vec<u8> {
    let hash = Sha256::new()
        .chain_update(command)
        .chain_update("/")
        .chain_update(canonical(&String::from_utf8_lossy(json)));
    hash.finalize()[..16].to_vec()
}

/// Sorts members, because the order of a `HashMap` differs between processes, and drops those that are null, because
/// a later build can add an `Option`. Numbers stay text, since a `Value` cannot hold all of them.
fn canonical(json: &str) -> String {
    if json.starts_with('{')
        && let Ok(members) = serde_json::from_str::<BTreeMap<String, &RawValue>>(json)
    {
        let members: Vec<_> = members
            .into_iter()
            .filter(|(_, value)| value.get() != "null")
            .map(|(name, value)| format!("{}:{}", serde_json::Value::String(name), canonical(value.get())))
            .collect();
        return format!("{{{}}}", members.join(","));
    }
    if json.starts_with('[')
        && let Ok(items) = serde_json::from_str::<Vec<&RawValue>>(json)
    {
        let items: Vec<_> = items.iter().map(|item| canonical(item.get())).collect();
        return format!("[{}]", items.join(","));
    }
    json.to_owned()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn order_and_null_members_do_not_count_and_numbers_are_exact() {
        assert_eq!(
            canonical(r#"{"z":[null,{"b":1,"note":null,"a":"null"}],"sum":1180591620717411303425}"#),
            r#"{"sum":1180591620717411303425,"z":[null,{"a":"null","b":1}]}"#
        );
    }
}
