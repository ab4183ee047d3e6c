//! User-defined properties of catalog objects. Most are opaque, and the few that workers read are validated.

use std::collections::BTreeMap;

use quorate_state::{ValueRule, check_count, check_length};
use quorate_types::limits::{
    DESCRIPTION_BYTES_MAX, PROPERTIES_MAX, PROPERTY_KEY_BYTES_MAX, PROPERTY_VALUE_BYTES_MAX,
};

use crate::rejection::CoordinatorRejection as Rejection;

/// Property values by key.
pub type Properties = BTreeMap<String, String>;

/// Seconds until an entity expires; -1 for never (Milvus `common.CollectionTTLConfigKey`, `MaxTTLSeconds`).
const TTL_SECONDS: &str = "collection.ttl.seconds";
const TTL_SECONDS_MAX: i64 = 3_155_760_000;
/// The keys whose values Milvus parses as booleans.
const BOOLEANS: &[&str] = &["mmap.enabled", PARTITION_KEY_ISOLATION];
/// Restricts searches to one value of the partition key, so it needs a partition key.
const PARTITION_KEY_ISOLATION: &str = "partitionkey.isolation";

pub(crate) fn check(parameter: &str, properties: &Properties) -> Result<(), Rejection> {
    check_count(parameter, properties.len(), PROPERTIES_MAX)?;
    for (key, value) in properties {
        if key.is_empty() {
            return Err(Rejection::invalid(parameter, ValueRule::Empty));
        }
        check_length(parameter, key.len(), PROPERTY_KEY_BYTES_MAX)?;
        check_length(
            &format!("{parameter}.{key}"),
            value.len(),
            PROPERTY_VALUE_BYTES_MAX,
        )?;
        let violated_rule = if key == TTL_SECONDS {
            (!is_ttl(value)).then_some(ValueRule::NotInteger)
        } else if BOOLEANS.contains(&key.as_str()) {
            parse_bool(value).is_none().then_some(ValueRule::NotBoolean)
        } else {
            None
        };
        if let Some(rule) = violated_rule {
            return Err(Rejection::invalid(format!("{parameter}.{key}"), rule));
        }
    }
    Ok(())
}

/// Like [`check`], and also rejects properties that need a partition key if the collection has none.
pub(crate) fn check_collection(
    parameter: &str,
    properties: &Properties,
    has_partition_key: bool,
) -> Result<(), Rejection> {
    check(parameter, properties)?;
    let isolated = properties
        .get(PARTITION_KEY_ISOLATION)
        .and_then(|value| parse_bool(value));
    if isolated == Some(true) && !has_partition_key {
        let parameter = format!("{parameter}.{PARTITION_KEY_ISOLATION}");
        return Err(Rejection::invalid(parameter, ValueRule::OnlyWithPartitionKey));
    }
    Ok(())
}

/// Returns the properties after a change. A key cannot be both set and removed. Removing a missing key is not
/// an error.
pub(crate) fn merge(
    properties: &Properties,
    set: &Properties,
    remove: &[String],
) -> Result<Properties, Rejection> {
    let mut merged = properties.clone();
    for key in remove {
        if set.contains_key(key) {
            return Err(Rejection::invalid(
                format!("remove.{key}"),
                ValueRule::SetAndRemoved,
            ));
        }
        merged.remove(key);
    }
    merged.extend(set.iter().map(|(key, value)| (key.clone(), value.clone())));
    Ok(merged)
}

pub(crate) fn check_description(parameter: &str, description: &str) -> Result<(), Rejection> {
    check_length(parameter, description.len(), DESCRIPTION_BYTES_MAX)?;
    Ok(())
}

fn is_ttl(value: &str) -> bool {
    value
        .parse::<i64>()
        .is_ok_and(|seconds| (-1..=TTL_SECONDS_MAX).contains(&seconds))
}

/// Accepts the same strings as Go's `strconv.ParseBool`, which Milvus uses.
pub(crate) fn parse_bool(value: &str) -> Option<bool> {
    match value {
        "1" | "t" | "T" | "true" | "TRUE" | "True" => Some(true),
        "0" | "f" | "F" | "false" | "FALSE" | "False" => Some(false),
        _ => None,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn properties(pairs: &[(&str, &str)]) -> Properties {
        let owned = |(key, value): &(&str, &str)| ((*key).to_owned(), (*value).to_owned());
        pairs.iter().map(owned).collect()
    }

    #[test]
    fn limits_and_known_keys_are_checked() {
        let long_key = "k".repeat(256);
        let long_value = "v".repeat(4097);
        type Pairs<'a> = &'a [(&'a str, &'a str)];
        let cases: &[(Pairs<'_>, Option<&str>)] = &[
            (&[], None),
            (&[("anything", "")], None),
            (&[("", "v")], Some("the parameter set is empty")),
            (
                &[(&long_key, "v")],
                Some("the parameter set is longer than 255 bytes"),
            ),
            (
                &[("k", &long_value)],
                Some("the parameter set.k is longer than 4096 bytes"),
            ),
            (&[(TTL_SECONDS, "-1")], None),
            (&[(TTL_SECONDS, "3155760000")], None),
            (
                &[(TTL_SECONDS, "3155760001")],
                Some("the parameter set.collection.ttl.seconds is not a whole number in range"),
            ),
            (
                &[(TTL_SECONDS, "1.5")],
                Some("the parameter set.collection.ttl.seconds is not a whole number in range"),
            ),
            (&[("mmap.enabled", "True")], None),
            (
                &[("mmap.enabled", "yes")],
                Some("the parameter set.mmap.enabled is neither true nor false"),
            ),
        ];
        for (pairs, want) in cases {
            let got = check("set", &properties(pairs))
                .err()
                .map(|rejection| rejection.to_string());
            assert_eq!(got.as_deref(), *want, "{pairs:?}");
        }
        let many: Properties = (0..65).map(|n| (n.to_string(), String::new())).collect();
        let rejection = check("set", &many).expect_err("too many");
        assert_eq!(
            rejection.to_string(),
            "the parameter set has more than 64 entries"
        );
    }

    #[test]
    fn isolation_needs_a_partition_key() {
        let on = properties(&[(PARTITION_KEY_ISOLATION, "true")]);
        let off = properties(&[(PARTITION_KEY_ISOLATION, "false")]);
        assert!(check_collection("properties", &on, true).is_ok());
        assert!(check_collection("properties", &off, false).is_ok());
        assert_eq!(
            check_collection("properties", &on, false).map_err(|rejection| rejection.to_string()),
            Err(
                "the parameter properties.partitionkey.isolation needs a schema with a partition key"
                    .to_owned()
            )
        );
    }

    #[test]
    fn merge_sets_and_removes_keys_but_not_the_same_key() {
        let old = properties(&[("a", "1"), ("b", "2")]);
        let set = properties(&[("b", "3"), ("c", "4")]);
        let merged = merge(&old, &set, &["a".into(), "x".into()]).expect("no conflict");
        assert_eq!(merged, properties(&[("b", "3"), ("c", "4")]));
        assert_eq!(
            merge(&old, &set, &["b".into()]),
            Err(Rejection::invalid("remove.b", ValueRule::SetAndRemoved))
        );
    }
}
