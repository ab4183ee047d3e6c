//! The JSON form of a schema, which `describe --output json` prints and `--schema` reads.
//!
//! Malformed input is rejected with the location of the error, before any request is sent. The cluster checks
//! Milvus's rules for schemas.

mod default;
mod field;

use std::collections::BTreeMap;
use std::path::Path;

use quorate_client::v1;
use quorate_types::limits::REQUEST_BYTES_MAX;
use serde::Deserialize;

use crate::exit::Failure;
use crate::output::enum_name;
use crate::output::json_view::json_view;

pub(super) use default::show as show_default;
pub(super) use field::parse as parse_field;

json_view! {
    /// The fields of a collection.
    #[derive(Deserialize)]
    #[serde(deny_unknown_fields)]
    pub(crate) struct Schema from schema: v1::Schema {
        /// The fields, in declaration order.
        fields: Vec<Field> = schema.fields.iter().map(Field::of).collect(),
        /// Rows may carry fields that are not named here.
        #[serde(default)]
        dynamic_fields: bool,
    }

    #[derive(Deserialize)]
    #[serde(deny_unknown_fields)]
    struct Field from field: v1::Field {
        /// Assigned by the cluster, and ignored on input.
        #[serde(default)]
        id: u64,
        name: String,
        #[serde(default)]
        description: String,
        data_type: String = enum_name::data_type(field.data_type),
        /// The element type of an array.
        #[serde(default)]
        element_type: Option<String> =
            (field.element_type != 0).then(|| enum_name::data_type(field.element_type)),
        #[serde(default)]
        primary_key: bool,
        #[serde(default)]
        auto_id: bool,
        #[serde(default)]
        partition_key: bool,
        #[serde(default)]
        nullable: bool,
        #[serde(default)]
        default_value: Option<serde_json::Value> = field.default_value.as_ref().map(default::to_json),
        /// The dimension of a vector field; 0 for other types.
        #[serde(default)]
        dimension: u32,
        /// The maximum length of a varchar field; 0 for other types.
        #[serde(default)]
        max_length: u32,
        /// The maximum number of elements of an array field; 0 for other types.
        #[serde(default)]
        max_capacity: u32,
        #[serde(default)]
        properties: BTreeMap<String, String>,
    }
}

impl Schema {
    pub(super) fn field_count(&self) -> usize {
        self.fields.len()
    }

    fn to_message(&self) -> Result<v1::Schema, String> {
        let fields = self.fields.iter().enumerate();
        let fields = fields.map(|(index, field)| {
            field
                .to_message()
                .map_err(|why| format!("fields[{index}] ({:?}): {why}", field.name))
        });
        Ok(v1::Schema {
            fields: fields.collect::<Result<_, _>>()?,
            dynamic_fields: self.dynamic_fields,
        })
    }
}

impl Field {
    fn to_message(&self) -> Result<v1::Field, String> {
        let data_type = field::data_type(&self.data_type)?;
        let element_type = self.element_type.as_deref().map(field::data_type).transpose()?;
        let default_value = self.default_value.as_ref();
        Ok(v1::Field {
            id: 0,
            name: self.name.clone(),
            description: self.description.clone(),
            data_type: data_type.into(),
            element_type: element_type.unwrap_or_default().into(),
            primary_key: self.primary_key,
            auto_id: self.auto_id,
            partition_key: self.partition_key,
            nullable: self.nullable,
            default_value: default_value
                .map(|value| default::from_json(data_type, value))
                .transpose()?,
            dimension: self.dimension,
            max_length: self.max_length,
            max_capacity: self.max_capacity,
            properties: self.properties.clone(),
        })
    }
}

pub(super) fn read(path: &Path) -> Result<v1::Schema, Failure> {
    let invalid = |why: String| Failure::Usage(format!("--schema {}: {why}", path.display()));
    let json = quorate_text_file::read(path, REQUEST_BYTES_MAX as u64)
        .map_err(|error| invalid(format!("cannot be read: {error}")))?;
    parse(&json).map_err(invalid)
}

fn parse(json: &str) -> Result<v1::Schema, String> {
    let schema: Schema = serde_json::from_str(json).map_err(|error| {
        format!(
            "is not a schema: {error}; see `quorate catalog collection describe NAME --output json` for \
             an example"
        )
    })?;
    schema.to_message()
}

#[cfg(test)]
mod tests {
    use super::*;

    const SCHEMA_JSON: &str = r#"{"fields":[{"id":100,"name":"id","description":"","data_type":"int64","element_type":null,"primary_key":true,"auto_id":true,"partition_key":false,"nullable":false,"default_value":null,"dimension":0,"max_length":0,"max_capacity":0,"properties":{}},{"id":101,"name":"tags","description":"what it is","data_type":"array","element_type":"varchar","primary_key":false,"auto_id":false,"partition_key":false,"nullable":true,"default_value":null,"dimension":0,"max_length":64,"max_capacity":8,"properties":{"a":"b"}},{"id":102,"name":"year","description":"","data_type":"int16","element_type":null,"primary_key":false,"auto_id":false,"partition_key":true,"nullable":false,"default_value":1999,"dimension":0,"max_length":0,"max_capacity":0,"properties":{}}],"dynamic_fields":true}"#;

    #[test]
    fn printed_schema_can_be_parsed_again() {
        let mut message = parse(SCHEMA_JSON).expect("a schema");
        assert_eq!(message.fields[1].element_type(), v1::DataType::Varchar);
        assert!(
            message.fields.iter().all(|field| field.id == 0),
            "only the cluster assigns ids"
        );
        for (id, field) in (100..).zip(&mut message.fields) {
            field.id = id;
        }
        assert_eq!(serde_json::to_string(&Schema::of(&message)).unwrap(), SCHEMA_JSON);
    }

    #[test]
    fn optional_keys_can_be_omitted() {
        let json = r#"{"fields": [{"name": "v", "data_type": "float_vector", "dimension": 4}]}"#;
        let message = parse(json).expect("a schema");
        let mut want = v1::Field {
            name: "v".to_owned(),
            dimension: 4,
            ..Default::default()
        };
        want.set_data_type(v1::DataType::FloatVector);
        assert_eq!(message.fields, [want]);
        assert!(!message.dynamic_fields);
    }

    #[test]
    fn invalid_schema_is_rejected_with_the_error_location() {
        let deep = "[".repeat(100_000);
        let cases = [
            (
                "an empty file",
                "",
                "is not a schema: EOF while parsing a value at line 1 column 0",
            ),
            (
                "not JSON",
                "fields: []",
                "is not a schema: expected ident at line 1 column 2",
            ),
            ("an array", "[]", "is not a schema: invalid length 0"),
            ("no fields", "{}", "is not a schema: missing field `fields`"),
            (
                "a misspelled key",
                r#"{"fields":[],"dynamic":true}"#,
                "is not a schema: unknown field `dynamic`",
            ),
            (
                "no type",
                r#"{"fields":[{"name":"a"}]}"#,
                "is not a schema: missing field `data_type`",
            ),
            (
                "an unknown type",
                r#"{"fields":[{"name":"a","data_type":"int"}]}"#,
                "fields[0] (\"a\"): \"int\" is not a type; use one of bool",
            ),
            (
                "the type `unspecified`",
                r#"{"fields":[{"name":"a","data_type":"unspecified"}]}"#,
                "fields[0] (\"a\"): \"unspecified\" is not a type",
            ),
            (
                "too large a number",
                r#"{"fields":[{"name":"a","data_type":"float_vector","dimension":4294967296}]}"#,
                "is not a schema: invalid value: integer `4294967296`, expected u32",
            ),
            (
                "a default of another type",
                r#"{"fields":[{"name":"a","data_type":"int8","default_value":"x"}]}"#,
                "fields[0] (\"a\"): the default \"x\" is not a 64-bit integer",
            ),
            ("nested too deeply", &deep, "is not a schema: "),
        ];
        for (name, json, want) in cases {
            let error = parse(json).expect_err(name);
            assert!(error.starts_with(want), "{name}: {error}");
        }
    }
}
