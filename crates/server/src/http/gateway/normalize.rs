//! Rewrites JSON values that etcd's gateway accepts but the protobuf JSON parser rejects.

use prost_reflect::{Kind, MessageDescriptor};
use serde_json::Value;

/// Doubles hold every whole number up to this exactly.
const EXACT_INTEGER_MAX: f64 = 9_007_199_254_740_992.0;

/// Normalizes the fields of a message, and of the messages in it.
pub(super) fn normalize(json: &mut Value, descriptor: &MessageDescriptor) {
    for (name, value) in json.as_object_mut().into_iter().flatten() {
        let field = descriptor.get_field_by_json_name(name);
        let Some(field) = field.or_else(|| descriptor.get_field_by_name(name)) else {
            continue;
        };
        match value {
            Value::Array(values) => values
                .iter_mut()
                .for_each(|value| normalize_field(value, &field.kind())),
            value => normalize_field(value, &field.kind()),
        }
    }
}

fn normalize_field(value: &mut Value, kind: &Kind) {
    match (kind, &mut *value) {
        (Kind::Message(descriptor), message) => normalize(message, descriptor),
        // Remove the line breaks that base64(1) and the MIME encoders of Python, Ruby and Java insert.
        (Kind::Bytes, Value::String(text)) => text.retain(|c| !matches!(c, '\r' | '\n')),
        // Convert a whole number that was printed as a double, such as "60.0" or "1e+06".
        (Kind::Int64 | Kind::Uint64, Value::String(text)) => {
            if let Ok(number) = text.parse::<f64>()
                && number.fract() == 0.0
                && number.abs() < EXACT_INTEGER_MAX
            {
                *text = format!("{number:.0}");
            }
        }
        _ => {}
    }
}
