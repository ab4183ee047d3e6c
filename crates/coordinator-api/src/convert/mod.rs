//! Converts between `quorate.v1` messages and the state machine's types.
//!
//! An invalid request yields [`Malformed`], with the path of the offending field. The sizes of strings and
//! lists are checked here, so that oversized data never enters the log. Rules that depend on state or
//! meaning, such as valid names and schemas, belong to the state machine, which rejects what breaks them.
//!
//! Each service declares its conversions with the macros in the modules `proto`, `read` and `write`.

mod fencing;
pub(crate) mod labels;
pub(crate) mod member;
pub(crate) mod page;
pub(crate) mod policy;
pub(crate) mod pool;
pub(crate) mod pool_explanation;
mod pool_health;
mod proto;
pub(crate) mod read;
pub(crate) mod role;
pub(crate) mod session;
pub(crate) mod table_rows;
pub(crate) mod target;
pub(crate) mod vector;
pub(crate) mod watch;
pub(crate) mod worker;
pub(crate) mod worker_health;
pub(crate) mod write;

#[cfg(test)]
mod response_tests;
#[cfg(test)]
mod validation_tests;

use std::collections::BTreeMap;

use quorate_coordinator::Properties;
use quorate_types::limits::{
    DESCRIPTION_BYTES_MAX, NAME_BYTES_MAX, PROPERTIES_MAX, PROPERTY_KEY_BYTES_MAX, PROPERTY_VALUE_BYTES_MAX,
};

/// An invalid request. Nothing was executed.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("{field} {why}")]
pub(crate) struct Malformed {
    /// The path of the field in the request. It never contains data from the request.
    pub(crate) field: String,
    /// What is wrong, phrased to follow the field's name, as in "is missing".
    pub(crate) why: String,
}

impl Malformed {
    pub(crate) fn new(field: impl Into<String>, why: impl Into<String>) -> Self {
        let (field, why) = (field.into(), why.into());
        Self { field, why }
    }

    pub(crate) fn missing(field: impl Into<String>) -> Self {
        Self::new(field, "is missing")
    }

    fn unknown_value(field: impl Into<String>, number: i32) -> Self {
        Self::new(
            field,
            format!("has the unknown value {number}; the client may be from a newer release"),
        )
    }

    /// Prefixes the field's path with `outer`, the field of the enclosing message.
    pub(crate) fn nested_in(self, outer: &str) -> Self {
        let Self { field, why } = self;
        Self {
            field: format!("{outer}.{field}"),
            why,
        }
    }
}

#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub(crate) enum WorkerLookupError {
    #[error("no live worker that accepts assignments is named {0}")]
    NotFound(String),
    #[error("workers of several kinds are named {0}; specify the kind")]
    Ambiguous(String),
}

fn check_size(field: &str, bytes: usize, max: usize) -> Result<(), Malformed> {
    if bytes > max {
        let why = format!("has {bytes} bytes; at most {max} are allowed");
        return Err(Malformed::new(field, why));
    }
    Ok(())
}

fn valid_string(field: &str, text: String, bytes_max: usize) -> Result<String, Malformed> {
    check_size(field, text.len(), bytes_max).map(|()| text)
}

/// Checks the length of a name. The state machine checks the other rules.
fn valid_name(field: &str, name: String) -> Result<String, Malformed> {
    valid_string(field, name, NAME_BYTES_MAX)
}

fn valid_description(field: &str, description: String) -> Result<String, Malformed> {
    valid_string(field, description, DESCRIPTION_BYTES_MAX)
}

fn check_count(field: &str, count: usize, max: usize) -> Result<(), Malformed> {
    if count > max {
        let why = format!("has {count} entries; at most {max} are allowed");
        return Err(Malformed::new(field, why));
    }
    Ok(())
}

/// Converts a list of at most `max` messages. The path in an error includes the message's index.
fn convert_list<M, T>(
    field: &str,
    messages: Vec<M>,
    max: usize,
    convert: fn(M) -> Result<T, Malformed>,
) -> Result<Vec<T>, Malformed> {
    check_count(field, messages.len(), max)?;
    let convert =
        |(index, message)| convert(message).map_err(|error| error.nested_in(&format!("{field}[{index}]")));
    messages.into_iter().enumerate().map(convert).collect()
}

fn check_strings(field: &str, texts: &[String], max: usize, bytes_max: usize) -> Result<(), Malformed> {
    check_count(field, texts.len(), max)?;
    let check =
        |(index, text): (usize, &String)| check_size(&format!("{field}[{index}]"), text.len(), bytes_max);
    texts.iter().enumerate().try_for_each(check)
}

/// Checks the size of a key or a value in a map. `side` is "key" or "value".
fn check_map_entry(field: &str, side: &str, bytes: usize, max: usize) -> Result<(), Malformed> {
    if bytes > max {
        let why = format!("has a {side} of {bytes} bytes; at most {max} are allowed");
        return Err(Malformed::new(field, why));
    }
    Ok(())
}

fn valid_properties(field: &str, properties: BTreeMap<String, String>) -> Result<Properties, Malformed> {
    check_count(field, properties.len(), PROPERTIES_MAX)?;
    for (key, value) in &properties {
        check_map_entry(field, "key", key.len(), PROPERTY_KEY_BYTES_MAX)?;
        check_map_entry(field, "value", value.len(), PROPERTY_VALUE_BYTES_MAX)?;
    }
    Ok(properties)
}

/// Checks a list of property keys to remove.
fn valid_keys(field: &str, keys: Vec<String>) -> Result<Vec<String>, Malformed> {
    check_strings(field, &keys, PROPERTIES_MAX, PROPERTY_KEY_BYTES_MAX).map(|()| keys)
}
