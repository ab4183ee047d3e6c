//! Prints the results of writes to named objects, such as collections and indexes.

use serde_json::json;

use crate::exit::Failure;
use crate::output::Output;
use crate::output::text::plain;

/// The line `{kind} {name} {outcome}`, with control characters escaped.
pub(crate) fn sentence(kind: &str, name: &str, outcome: &str) -> String {
    plain(&format!("{kind} {name} {outcome}")) + "\n"
}

/// Reports a write that returns nothing.
pub(crate) fn print_done(output: &Output, kind: &str, name: &str, outcome: &str) -> Result<(), Failure> {
    output.result(&json!({}), || sentence(kind, name, outcome))
}

/// Reports a new object. `key` is the JSON key of its id.
pub(crate) fn print_created(
    output: &Output,
    kind: &str,
    name: &str,
    key: &str,
    id: u64,
) -> Result<(), Failure> {
    let outcome = format!("was created with id {id}");
    output.result(&json!({ key: id }), || sentence(kind, name, &outcome))
}

pub(crate) fn print_dropped(output: &Output, kind: &str, name: &str, existed: bool) -> Result<(), Failure> {
    let outcome = if existed { "was dropped" } else { "does not exist" };
    output.result(&json!({ "existed": existed }), || sentence(kind, name, outcome))
}
