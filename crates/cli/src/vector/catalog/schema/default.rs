//! Converts a field's default value between the command line, JSON and protobuf.
//!
//! A value of the wrong type is rejected. The cluster checks the ranges of the small integer types.

use quorate_client::v1::{DataType, DefaultValue, default_value::Kind};
use serde_json::{Number, Value};

pub(super) fn from_text(data_type: DataType, text: &str) -> Result<DefaultValue, String> {
    let invalid = |what: &str| format!("the default {text:?} is {what}");
    let kind = match scalar_type(data_type)? {
        Scalar::Bool => Kind::BoolValue(text.parse().map_err(|_| invalid("neither true nor false"))?),
        Scalar::Int => Kind::IntValue(text.parse().map_err(|_| invalid("not a 64-bit integer"))?),
        Scalar::Float => {
            let value: f64 = text.parse().map_err(|_| invalid("not a number"))?;
            Kind::FloatValue(to_f32(value).ok_or_else(|| invalid("too large for a float"))?)
        }
        Scalar::Double => Kind::DoubleValue(text.parse().map_err(|_| invalid("not a number"))?),
        Scalar::String => Kind::StringValue(text.to_owned()),
    };
    Ok(DefaultValue { kind: Some(kind) })
}

/// Parses a default value from a JSON schema file.
pub(super) fn from_json(data_type: DataType, value: &Value) -> Result<DefaultValue, String> {
    let invalid = |what: &str| format!("the default {value} is {what}");
    let kind = match scalar_type(data_type)? {
        Scalar::Bool => Kind::BoolValue(value.as_bool().ok_or_else(|| invalid("neither true nor false"))?),
        Scalar::Int => Kind::IntValue(value.as_i64().ok_or_else(|| invalid("not a 64-bit integer"))?),
        Scalar::Float => {
            let value = number(value).ok_or_else(|| invalid("not a number"))?;
            Kind::FloatValue(to_f32(value).ok_or_else(|| invalid("too large for a float"))?)
        }
        Scalar::Double => Kind::DoubleValue(number(value).ok_or_else(|| invalid("not a number"))?),
        Scalar::String => {
            Kind::StringValue(value.as_str().ok_or_else(|| invalid("not a string"))?.to_owned())
        }
    };
    Ok(DefaultValue { kind: Some(kind) })
}

/// The default as JSON; `null` for a kind that this version does not know.
pub(super) fn to_json(default: &DefaultValue) -> Value {
    match &default.kind {
        None => Value::Null,
        Some(Kind::BoolValue(value)) => Value::Bool(*value),
        Some(Kind::IntValue(value)) => Value::from(*value),
        // Convert through text, so that `0.1_f32` prints as 0.1 and not as 0.10000000149011612.
        Some(Kind::FloatValue(value)) => {
            float_to_json(value.to_string().parse().unwrap_or(f64::from(*value)))
        }
        Some(Kind::DoubleValue(value)) => float_to_json(*value),
        Some(Kind::StringValue(value)) => Value::String(value.clone()),
    }
}

pub(crate) fn show(default: &DefaultValue) -> String {
    to_json(default).to_string()
}

/// JSON has no NaN or infinity, so those become strings.
fn float_to_json(value: f64) -> Value {
    Number::from_f64(value).map_or_else(|| Value::String(value.to_string()), Value::Number)
}

fn number(value: &Value) -> Option<f64> {
    match value {
        Value::String(name) if matches!(name.as_str(), "NaN" | "inf" | "-inf") => name.parse().ok(),
        _ => value.as_f64(),
    }
}

/// The nearest `f32`, or `None` if the value overflows it.
fn to_f32(value: f64) -> Option<f32> {
    #[allow(clippy::cast_possible_truncation)] // Rounding is intended.
    let float = value as f32;
    (float.is_finite() || !value.is_finite()).then_some(float)
}

enum Scalar {
    Bool,
    Int,
    Float,
    Double,
    String,
}

fn scalar_type(data_type: DataType) -> Result<Scalar, String> {
    match data_type {
        DataType::Bool => Ok(Scalar::Bool),
        DataType::Int8 | DataType::Int16 | DataType::Int32 | DataType::Int64 => Ok(Scalar::Int),
        DataType::Float => Ok(Scalar::Float),
        DataType::Double => Ok(Scalar::Double),
        DataType::Varchar => Ok(Scalar::String),
        _ => Err("only a bool, an integer, a float, a double or a varchar can have a default".to_owned()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn defaults_round_trip_from_text_through_json() {
        let cases = [
            (DataType::Bool, "true", Ok("true")),
            (
                DataType::Bool,
                "yes",
                Err("the default \"yes\" is neither true nor false"),
            ),
            (DataType::Int8, "-7", Ok("-7")),
            (DataType::Int64, "9223372036854775807", Ok("9223372036854775807")),
            (
                DataType::Int64,
                "9223372036854775808",
                Err("the default \"9223372036854775808\" is not a 64-bit integer"),
            ),
            (
                DataType::Int16,
                "",
                Err("the default \"\" is not a 64-bit integer"),
            ),
            (DataType::Float, "0.1", Ok("0.1")),
            (
                DataType::Float,
                "1e39",
                Err("the default \"1e39\" is too large for a float"),
            ),
            (DataType::Float, "inf", Ok("\"inf\"")),
            (DataType::Double, "1e300", Ok("1e+300")),
            (DataType::Double, "NaN", Ok("\"NaN\"")),
            (
                DataType::Double,
                "much",
                Err("the default \"much\" is not a number"),
            ),
            (DataType::Varchar, "", Ok("\"\"")),
            (DataType::Varchar, "a \u{1b}", Ok("\"a \\u001b\"")),
            (
                DataType::FloatVector,
                "1",
                Err("only a bool, an integer, a float, a double or a varchar can have a default"),
            ),
        ];
        for (data_type, text, want) in cases {
            let got = from_text(data_type, text);
            assert_eq!(
                got.as_ref().map(show).map_err(String::as_str),
                want.map(str::to_owned),
                "{data_type:?} {text:?}"
            );
            if let Ok(default) = got {
                let back = from_json(data_type, &to_json(&default)).map(|back| show(&back));
                assert_eq!(back, Ok(show(&default)), "{data_type:?} {text:?}");
            }
        }
    }

    #[test]
    fn json_of_the_wrong_type_is_rejected() {
        let cases = [
            (DataType::Bool, "1", "the default 1 is neither true nor false"),
            (DataType::Int32, "1.5", "the default 1.5 is not a 64-bit integer"),
            (
                DataType::Float,
                "1e300",
                "the default 1e300 is too large for a float",
            ),
            (DataType::Double, "\"1\"", "the default \"1\" is not a number"),
            (DataType::Varchar, "{}", "the default {} is not a string"),
        ];
        for (data_type, json, want) in cases {
            let value: Value = serde_json::from_str(json).unwrap();
            let got = from_json(data_type, &value).map(|default| show(&default));
            assert_eq!(
                got.map_err(|error| error.replace("e+", "e")),
                Err(want.to_owned())
            );
        }
    }
}
