//! Parses a field on the command line: `NAME:TYPE[,OPTION]...`.
//!
//! A value that contains a comma goes in double quotes, inside which `\"` and `\\` are the only escapes. The
//! cluster checks Milvus's rules for fields.

use std::collections::BTreeMap;
use std::str::FromStr;

use quorate_client::v1;

use super::default;

pub(crate) fn parse(text: &str) -> Result<v1::Field, String> {
    let (name, rest) = text.split_once(':').ok_or_else(|| {
        "missing type; write NAME:TYPE[,OPTION]..., for example id:int64,primary or \
         vec:float_vector,dim=128"
            .to_owned()
    })?;
    if name.is_empty() {
        return Err("missing name before the colon; write NAME:TYPE[,OPTION]...".to_owned());
    }
    let mut items = split(rest)?.into_iter();
    let type_item = items.next().unwrap_or_default();
    let data_type = data_type(&type_item.key)?;
    if type_item.value.is_some() {
        return Err(format!("the type {:?} takes no value", type_item.key));
    }
    let mut field = v1::Field {
        name: name.to_owned(),
        ..Default::default()
    };
    field.set_data_type(data_type);
    let mut seen = BTreeMap::new();
    for Item { key, value } in items {
        let key = if key == "dimension" { "dim".to_owned() } else { key };
        if seen.insert(key.clone(), ()).is_some() {
            return Err(format!("{key:?} is given twice"));
        }
        set(&mut field, data_type, &key, value)?;
    }
    Ok(field)
}

fn set(
    field: &mut v1::Field,
    data_type: v1::DataType,
    key: &str,
    value: Option<String>,
) -> Result<(), String> {
    let required = |value: Option<String>| value.ok_or_else(|| format!("{key:?} needs a value: {key}=..."));
    match key {
        "primary" => flag(&mut field.primary_key, key, value),
        "auto_id" => flag(&mut field.auto_id, key, value),
        "partition_key" => flag(&mut field.partition_key, key, value),
        "nullable" => flag(&mut field.nullable, key, value),
        "dim" => number(&mut field.dimension, key, &required(value)?),
        "max_length" => number(&mut field.max_length, key, &required(value)?),
        "max_capacity" => number(&mut field.max_capacity, key, &required(value)?),
        "element" => {
            field.set_element_type(self::data_type(&required(value)?)?);
            Ok(())
        }
        "default" => {
            field.default_value = Some(default::from_text(data_type, &required(value)?)?);
            Ok(())
        }
        "description" => {
            field.description = required(value)?;
            Ok(())
        }
        _ => match key.strip_prefix("property.") {
            Some(name) => {
                field.properties.insert(name.to_owned(), required(value)?);
                Ok(())
            }
            None => Err(format!(
                "{key:?} is not an option; use one of primary, auto_id, partition_key, nullable, dim=, \
                 max_length=, max_capacity=, element=, default=, description=, property.KEY="
            )),
        },
    }
}

fn flag(field: &mut bool, key: &str, value: Option<String>) -> Result<(), String> {
    if let Some(value) = value {
        return Err(format!(
            "{key:?} takes no value, but got {value:?}; omit the option to turn it off"
        ));
    }
    *field = true;
    Ok(())
}

fn number<N: FromStr>(field: &mut N, key: &str, value: &str) -> Result<(), String> {
    *field = value
        .parse()
        .map_err(|_| format!("{key}={value} is not a number from 0 to {}", u32::MAX))?;
    Ok(())
}

/// One comma-separated item: `KEY` or `KEY=VALUE`.
#[derive(Debug, Default, PartialEq)]
struct Item {
    key: String,
    value: Option<String>,
}

/// Splits at the commas that are not in quotes. A quote is special only at the start of a value.
fn split(text: &str) -> Result<Vec<Item>, String> {
    let mut items = Vec::new();
    let mut rest = text;
    loop {
        let end = rest.find([',', '=']).unwrap_or(rest.len());
        let key = rest[..end].to_owned();
        let Some(after) = rest[end..].strip_prefix('=') else {
            items.push(Item { key, value: None });
            match rest[end..].strip_prefix(',') {
                Some(next) => rest = next,
                None => return Ok(items),
            }
            continue;
        };
        let (value, trailing) = match after.strip_prefix('"') {
            Some(quoted) => unquote(quoted, &key)?,
            None => {
                let end = after.find(',').unwrap_or(after.len());
                (after[..end].to_owned(), &after[end..])
            }
        };
        let next = trailing.strip_prefix(',');
        if next.is_none() && !trailing.is_empty() {
            return Err(format!(
                "unexpected {trailing:?} after the quoted value of {key:?}; put a comma between options"
            ));
        }
        items.push(Item {
            key,
            value: Some(value),
        });
        match next {
            Some(next) => rest = next,
            None => return Ok(items),
        }
    }
}

/// The text up to the closing quote, and what follows it.
fn unquote<'a>(quoted: &'a str, key: &str) -> Result<(String, &'a str), String> {
    let mut value = String::new();
    let mut chars = quoted.char_indices();
    while let Some((at, c)) = chars.next() {
        match c {
            '"' => return Ok((value, &quoted[at + 1..])),
            '\\' => match chars.next() {
                Some((_, c @ ('"' | '\\'))) => value.push(c),
                Some((_, c)) => {
                    return Err(format!(
                        "invalid escape \\{} in the value of {key:?}: only \\\" and \\\\ are supported",
                        c.escape_debug()
                    ));
                }
                None => break,
            },
            c => value.push(c),
        }
    }
    Err(format!("the quotes around the value of {key:?} are not closed"))
}

pub(super) fn data_type(type_name: &str) -> Result<v1::DataType, String> {
    let name = format!("DATA_TYPE_{}", type_name.to_ascii_uppercase());
    match v1::DataType::from_str_name(&name) {
        None | Some(v1::DataType::Unspecified) => Err(format!(
            "{type_name:?} is not a type; use one of bool, int8, int16, int32, int64, float, double, varchar, \
             array, json, binary_vector, float_vector, float16_vector, bfloat16_vector, \
             sparse_float_vector, int8_vector"
        )),
        Some(known) => Ok(known),
    }
}

#[cfg(test)]
mod tests {
    use quorate_client::v1::default_value::Kind;
    use quorate_client::v1::{DataType, DefaultValue, Field};

    use super::*;

    fn field(name: &str, data_type: DataType, customize: impl FnOnce(&mut Field)) -> Field {
        let mut field = Field {
            name: name.to_owned(),
            ..Default::default()
        };
        field.set_data_type(data_type);
        customize(&mut field);
        field
    }

    #[test]
    fn valid_fields_are_parsed() {
        let cases = [
            ("a:json", field("a", DataType::Json, |_| {})),
            (
                "ID:INT64,primary,auto_id",
                field("ID", DataType::Int64, |f| {
                    f.primary_key = true;
                    f.auto_id = true;
                }),
            ),
            (
                "v:float_vector,dim=128",
                field("v", DataType::FloatVector, |f| f.dimension = 128),
            ),
            (
                "v:float_vector,dimension=8",
                field("v", DataType::FloatVector, |f| f.dimension = 8),
            ),
            (
                "tags:array,element=varchar,max_length=64,max_capacity=4294967295,nullable",
                field("tags", DataType::Array, |f| {
                    f.set_element_type(DataType::Varchar);
                    f.max_length = 64;
                    f.max_capacity = u32::MAX;
                    f.nullable = true;
                }),
            ),
            (
                r#"t:varchar,default="a,b=\"c\" \\",max_length=9,partition_key"#,
                field("t", DataType::Varchar, |f| {
                    let kind = Kind::StringValue(r#"a,b="c" \"#.to_owned());
                    f.default_value = Some(DefaultValue { kind: Some(kind) });
                    f.max_length = 9;
                    f.partition_key = true;
                }),
            ),
            (
                r#"t:varchar,default=a="b":c,description=x y"#,
                field("t", DataType::Varchar, |f| {
                    let kind = Kind::StringValue(r#"a="b":c"#.to_owned());
                    f.default_value = Some(DefaultValue { kind: Some(kind) });
                    f.description = "x y".to_owned();
                }),
            ),
            (
                "b:bool,default=false,property.mmap=on,property.=,property.x.y=1",
                field("b", DataType::Bool, |f| {
                    let kind = Kind::BoolValue(false);
                    f.default_value = Some(DefaultValue { kind: Some(kind) });
                    for (key, value) in [("mmap", "on"), ("", ""), ("x.y", "1")] {
                        f.properties.insert(key.to_owned(), value.to_owned());
                    }
                }),
            ),
        ];
        for (text, want) in cases {
            assert_eq!(parse(text), Ok(want), "{text}");
        }
    }

    #[test]
    fn invalid_field_is_rejected_with_the_reason() {
        let cases = [
            ("", "missing type; write NAME:TYPE"),
            ("id", "missing type; write NAME:TYPE"),
            (":int64", "missing name before the colon"),
            ("id:", "\"\" is not a type; use one of bool"),
            ("id:int", "\"int\" is not a type"),
            ("id:\u{1b}[2J", "\"\\u{1b}[2j\" is not a type"),
            ("id:int64=3", "the type \"int64\" takes no value"),
            ("id:int64,", "\"\" is not an option; use one of primary"),
            ("id:int64,Primary", "\"Primary\" is not an option"),
            ("id:int64,primary,primary", "\"primary\" is given twice"),
            ("v:float_vector,dim=8,dimension=8", "\"dim\" is given twice"),
            (
                "id:int64,primary=true",
                "\"primary\" takes no value, but got \"true\"",
            ),
            ("v:float_vector,dim", "\"dim\" needs a value: dim=..."),
            ("v:float_vector,dim=", "dim= is not a number from 0 to 4294967295"),
            ("v:float_vector,dim=-1", "dim=-1 is not a number"),
            ("v:float_vector,dim=4294967296", "dim=4294967296 is not a number"),
            (
                "v:float_vector,dim=99999999999999999999999",
                "dim=99999999999999999999999 is not a number",
            ),
            ("a:array,element=thing", "\"thing\" is not a type"),
            ("a:int8,default=x", "the default \"x\" is not a 64-bit integer"),
            ("a:json,default={}", "only a bool, an integer"),
            (
                "t:varchar,default=\"a",
                "the quotes around the value of \"default\" are not closed",
            ),
            (
                "t:varchar,default=\"a\\",
                "the quotes around the value of \"default\" are not closed",
            ),
            (
                "t:varchar,default=\"a\\n\"",
                "invalid escape \\n in the value of \"default\": only",
            ),
            (
                "t:varchar,default=\"a\"b",
                "unexpected \"b\" after the quoted value of \"default\"",
            ),
            ("t:varchar,default", "\"default\" needs a value"),
            ("t:varchar,property.a", "\"property.a\" needs a value"),
            ("t:varchar,=1", "\"\" is not an option"),
        ];
        for (text, want) in cases {
            let error = parse(text).expect_err(text);
            let lowercase = error.to_lowercase();
            assert!(lowercase.starts_with(&want.to_lowercase()), "{text}: {error}");
        }
        let huge = format!("a:int8,{}", "x=\"".repeat(1 << 20));
        assert!(parse(&huge).is_err());
    }
}
