//! The JSON form of a row.

use std::collections::BTreeSet;

use serde::Serialize;
use serde::de::DeserializeOwned;
use serde_json::Value;

use super::finite::FiniteFloats;

pub(crate) fn encode<T: Serialize + DeserializeOwned>(value: &T) -> Result<Vec<u8>, String> {
    let unreadable = |error| format!("it would be unreadable: {error}");
    let json = serde_json::to_vec(value).map_err(|error| error.to_string())?;
    value.serialize(FiniteFloats).map_err(unreadable)?;
    serde_json::from_slice::<T>(&json).map_err(unreadable)?;
    Ok(json)
}

/// The paths of the fields in `stored` that do not survive a round trip through `T`.
pub(crate) fn unknown_fields<T: Serialize + DeserializeOwned>(stored: &[u8]) -> Vec<String> {
    let known = serde_json::from_slice::<T>(stored).and_then(|value| serde_json::to_vec(&value));
    let mut paths = BTreeSet::new();
    if let Ok(known) = known
        && known != stored
        && let (Ok(stored), Ok(known)) = (serde_json::from_slice(stored), serde_json::from_slice(&known))
    {
        let mut kept = BTreeSet::new();
        collect_paths(&stored, "", &mut paths);
        collect_paths(&known, "", &mut kept);
        paths = &paths - &kept;
    }
    paths.into_iter().collect()
}

/// The elements of an array share a path, because a set does not keep their order. A `null` holds no data.
fn collect_paths(value: &Value, path: &str, paths: &mut BTreeSet<String>) {
    match value {
        Value::Array(elements) => elements
            .iter()
            .for_each(|element| collect_paths(element, path, paths)),
        Value::Object(fields) => {
            for (name, field) in fields.iter().filter(|(_, field)| !field.is_null()) {
                let path = format!("{path}.{name}");
                collect_paths(field, &path, paths);
                paths.insert(path);
            }
        }
        _ => {}
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use super::*;

    #[derive(Serialize, serde::Deserialize)]
    struct Node {
        weight: Option<f32>,
        #[serde(default)]
        children: Vec<Node>,
    }

    #[test]
    fn a_float_is_stored_exactly_or_not_at_all() {
        for value in (0..=1_000)
            .map(|n| f64::from(n) / 1_001.0)
            .chain([-0.0, f64::MAX, 5e-324])
        {
            let read: f64 = serde_json::from_slice(&encode(&value).unwrap()).unwrap();
            assert_eq!(read.to_bits(), value.to_bits());
        }
        for value in [f32::INFINITY, f32::NEG_INFINITY, f32::NAN] {
            let node = Node {
                weight: Some(value),
                children: Vec::new(),
            };
            let nested = BTreeMap::from([(1, (0, Ok::<_, ()>(vec![node])))]);
            for result in [encode(&Some(f64::from(value))), encode(&nested)] {
                assert!(result.unwrap_err().contains("JSON has no number"));
            }
        }
        encode(&(None::<f64>, u128::MAX)).unwrap();
    }

    #[test]
    fn only_unknown_fields_with_a_value_are_reported() {
        let unknown = |json: &str| unknown_fields::<Node>(json.as_bytes()).join(" ");
        assert_eq!(
            unknown(r#"{"rack":1,"children":[{},{"zone":"a"}]}"#),
            ".children.zone .rack"
        );
        for json in [
            "{}",
            r#"{ "children": [], "weight": 1 }"#,
            r#"{"rack":null}"#,
            "a typo",
        ] {
            assert_eq!(unknown(json), "", "{json}");
        }
    }
}
