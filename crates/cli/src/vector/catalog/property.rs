//! Parses `KEY=VALUE` properties. A duplicate key is an error. The cluster checks the limits.

use std::collections::BTreeMap;

use crate::exit::Failure;

#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Property {
    key: String,
    value: String,
}

/// Parses one property. The value may be empty, and may contain `=`.
pub(crate) fn parse(text: &str) -> Result<Property, String> {
    match text.split_once('=') {
        Some(("", _)) => Err("missing key before the =; write KEY=VALUE".to_owned()),
        Some((key, value)) => Ok(Property {
            key: key.to_owned(),
            value: value.to_owned(),
        }),
        None => Err("missing value; write KEY=VALUE".to_owned()),
    }
}

/// Collects the properties into a map. `flag` is named in the error for a duplicate key.
pub(crate) fn to_map(flag: &str, properties: Vec<Property>) -> Result<BTreeMap<String, String>, Failure> {
    let mut map = BTreeMap::new();
    for Property { key, value } in properties {
        if map.contains_key(&key) {
            return Err(Failure::Usage(format!(
                "{flag} {key}=... is given twice; remove one"
            )));
        }
        map.insert(key, value);
    }
    Ok(map)
}

/// Formats the properties as `a=1, b=2`.
pub(crate) fn show(properties: &BTreeMap<String, String>) -> String {
    let pairs: Vec<String> = properties
        .iter()
        .map(|(key, value)| format!("{key}={value}"))
        .collect();
    pairs.join(", ")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn property_is_split_at_the_first_equals_sign() {
        let cases = [
            ("a=b", Ok(("a", "b"))),
            ("a=", Ok(("a", ""))),
            ("a=b=c", Ok(("a", "b=c"))),
            ("", Err("missing value; write KEY=VALUE")),
            ("a", Err("missing value; write KEY=VALUE")),
            ("=b", Err("missing key before the =; write KEY=VALUE")),
        ];
        for (text, want) in cases {
            let want = want.map_err(str::to_owned).map(|(key, value)| Property {
                key: key.to_owned(),
                value: value.to_owned(),
            });
            assert_eq!(parse(text), want, "{text:?}");
        }
    }

    #[test]
    fn duplicate_key_is_rejected() {
        let all = |texts: &[&str]| texts.iter().map(|text| parse(text).unwrap()).collect();
        let map = to_map("--set", all(&["b=2", "a=1"])).unwrap();
        assert_eq!(show(&map), "a=1, b=2");
        let error = to_map("--set", all(&["a=1", "a=1"])).unwrap_err();
        assert_eq!(
            error,
            Failure::Usage("--set a=... is given twice; remove one".to_owned())
        );
    }
}
