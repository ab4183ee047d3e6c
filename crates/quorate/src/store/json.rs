//! The JSON form of a row.

use serde::Serialize;
use serde::de::DeserializeOwned;

use super::shape::hash_of;

/// Fails unless the JSON decodes to the same value.
pub(crate) fn encode<T: Serialize + DeserializeOwned>(value: &T) -> Result<Vec<u8>, String> {
    let unreadable = |error| format!("it would be unreadable: {error}");
    let json = serde_json::to_vec(value).map_err(|error| error.to_string())?;
    let written = hash_of(value).map_err(unreadable)?;
    let read = serde_json::from_slice::<T>(&json).and_then(|read| hash_of(&read));
    if read.map_err(unreadable)? != written {
        return Err(
            "it would read back changed, as do `Some(None)` and an untagged variant whose JSON fits an earlier one"
                .to_owned(),
        );
    }
    Ok(json)
}

#[cfg(test)]
mod tests {
    use std::collections::{BTreeMap, HashMap, HashSet};

    use serde::{Deserialize, Deserializer};

    use super::*;

    #[derive(Serialize, Deserialize)]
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

    #[derive(Serialize, Deserialize)]
    #[serde(untagged)]
    enum Size {
        Small(u32),
        Large(u64),
        Flat { width: u64 },
        Solid { width: u64, depth: u64 },
    }

    #[test]
    fn a_value_that_would_read_back_changed_is_rejected() {
        #[derive(Serialize, Deserialize)]
        struct Retries {
            #[serde(default = "three", skip_serializing_if = "Option::is_none")]
            limit: Option<u8>,
        }
        fn three() -> Option<u8> {
            Some(3)
        }
        for result in [
            encode(&Some(None::<u64>)),
            encode(&Some(())),
            encode(&Some(serde_json::Value::Null)),
            encode(&BTreeMap::from([(1, vec![None, Some(None::<u64>)])])),
            encode(&Size::Large(1)),
            encode(&Size::Solid { width: 1, depth: 2 }),
            encode(&Retries { limit: None }),
        ] {
            assert!(result.unwrap_err().contains("read back changed"));
        }
    }

    #[test]
    fn a_value_that_reads_back_is_stored_whatever_its_order() {
        #[derive(Serialize, Deserialize)]
        struct Limit {
            #[serde(
                default,
                deserialize_with = "present",
                skip_serializing_if = "Option::is_none"
            )]
            own: Option<Option<u64>>,
            #[serde(skip)]
            _cache: u64,
        }
        fn present<'de, D: Deserializer<'de>>(json: D) -> Result<Option<Option<u64>>, D::Error> {
            Option::deserialize(json).map(Some)
        }
        for own in [None, Some(None), Some(Some(7))] {
            encode(&Limit { own, _cache: 1 }).unwrap();
        }
        let sets: HashMap<u32, HashSet<u32>> = (0..50).map(|key| (key, (0..key).collect())).collect();
        encode(&sets).unwrap();
        encode(&[Size::Small(1), Size::Large(u64::MAX), Size::Flat { width: 1 }]).unwrap();
        encode(&serde_json::json!({ "a": [1, -1, 1.0, 0.1_f32, null, "b"] })).unwrap();
    }
}
