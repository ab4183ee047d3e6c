//! Prints the results of writes to named objects, such as collections and indexes.

use serde_json::json;

use crate::exit::Failure;
use crate::output::Output;
use crate::output::text::escape_control_chars;

/// The line `{kind} {name} {outcome}`, with control characters escaped.
pub(crate) fn outcome_line(kind: &str, name: &str, outcome: &str) -> String {
    escape_control_chars(&format!("{kind} {name} {outcome}")) + "\n"
}

/// Reports a write that returns nothing.
pub(crate) fn print_done(output: &Output, kind: &str, name: &str, outcome: &str) -> Result<(), Failure> {
    output.print(&json!({}), || outcome_line(kind, name, outcome))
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
    output.print(&json!({ key: id }), || outcome_line(kind, name, &outcome))
}

pub(crate) fn print_dropped(output: &Output, kind: &str, name: &str, existed: bool) -> Result<(), Failure> {
    let outcome = if existed { "was dropped" } else { "does not exist" };
    output.print(&json!({ "existed": existed }), || {
        outcome_line(kind, name, outcome)
    })
}
