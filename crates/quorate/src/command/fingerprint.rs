//! The hashes by which a key recognizes its request. They are stored, so they must not change between releases.

use std::collections::BTreeMap;

use serde_json::value::RawValue;
use sha2::{Digest, Sha256};

pub(super) fn of_json(command: &str, json: &[u8]) -> Vec<u8> {
    of_bytes(command, canonical(&String::from_utf8_lossy(json)).as_bytes())
}

pub(super) fn of_bytes(command: &str, bytes: &[u8]) -> Vec<u8> {
    let hash = Sha256::new()
        .chain_update(command)
        .chain_update("/")
        .chain_update(bytes);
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
    fn the_hashes_are_pinned() {
        let pinned = 0x0fe0_992d_4807_525d_d089_12b1_73ff_ec13_u128.to_be_bytes();
        assert_eq!(of_json("buy", br#"{"b":null,"a":1}"#), pinned);
        assert_eq!(of_bytes("buy", br#"{"a":1}"#), pinned);
    }

    #[test]
    fn order_and_null_members_do_not_count_and_numbers_are_exact() {
        assert_eq!(
            canonical(r#"{"z":[null,{"b":1,"note":null,"a":"null"}],"sum":1180591620717411303425}"#),
            r#"{"sum":1180591620717411303425,"z":[null,{"a":"null","b":1}]}"#
        );
    }
}
