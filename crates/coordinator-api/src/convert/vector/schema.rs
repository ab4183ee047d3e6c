//! Converts collection schemas to and from protobuf messages.

use quorate_api::v1;
use quorate_api::v1::default_value::Kind;
use quorate_coordinator::{DataType, DefaultValue, Field, Schema};
use quorate_types::limits::{FIELDS_MAX, VARCHAR_BYTES_MAX};

use crate::convert::proto::{IntoProto, ProtoEnum, proto_enums, proto_messages};
use crate::convert::{
    Malformed, convert_list, valid_description, valid_name, valid_properties, valid_string,
};

proto_enums! {
    DataType <=> v1::DataType {
        Bool, Int8, Int16, Int32, Int64, Float, Double, Array, Json,
        BinaryVector, FloatVector, Float16Vector, SparseFloatVector, Int8Vector;
        VarChar <=> Varchar, BFloat16Vector <=> Bfloat16Vector,
    }
}

proto_messages! {
    self; // Names the converted value inside the macro. The listed fields are copied under the same name.

    Schema => v1::Schema { fields, dynamic_fields }
    Field => v1::Field {
        id, name, description, data_type, element_type, primary_key, auto_id, partition_key, nullable,
        default_value, dimension, max_length, max_capacity, properties,
    }
}

impl IntoProto<i32> for Option<DataType> {
    fn into_proto(self) -> i32 {
        self.map_or(v1::DataType::Unspecified.into(), DataType::into_proto)
    }
}

impl IntoProto<v1::DefaultValue> for DefaultValue {
    fn into_proto(self) -> v1::DefaultValue {
        let kind = match self {
            Self::Bool(value) => Kind::BoolValue(value),
            Self::Int(value) => Kind::IntValue(value),
            Self::Float(value) => Kind::FloatValue(value),
            Self::Double(value) => Kind::DoubleValue(value),
            Self::String(value) => Kind::StringValue(value),
        };
        v1::DefaultValue { kind: Some(kind) }
    }
}

/// Converts the schema of a new collection. Ignores its field ids, because the cluster assigns them.
pub(super) fn from_proto(schema: v1::Schema) -> Result<Schema, Malformed> {
    Ok(Schema {
        fields: convert_list("fields", schema.fields, FIELDS_MAX, field_from_proto)?,
        dynamic_fields: schema.dynamic_fields,
    })
}

fn field_from_proto(field: v1::Field) -> Result<Field, Malformed> {
    let element_type = DataType::optional("element_type", field.element_type)?;
    let default_value = field.default_value.map(default_from_proto).transpose()?;
    Ok(Field {
        id: 0,
        name: valid_name("name", field.name)?,
        description: valid_description("description", field.description)?,
        data_type: DataType::required("data_type", field.data_type)?,
        element_type,
        primary_key: field.primary_key,
        auto_id: field.auto_id,
        partition_key: field.partition_key,
        nullable: field.nullable,
        default_value,
        dimension: field.dimension,
        max_length: field.max_length,
        max_capacity: field.max_capacity,
        properties: valid_properties("properties", field.properties)?,
    })
}

fn default_from_proto(value: v1::DefaultValue) -> Result<DefaultValue, Malformed> {
    Ok(match value.kind {
        None => return Err(Malformed::missing("default_value.kind")),
        Some(Kind::BoolValue(value)) => DefaultValue::Bool(value),
        Some(Kind::IntValue(value)) => DefaultValue::Int(value),
        Some(Kind::FloatValue(value)) => DefaultValue::Float(value),
        Some(Kind::DoubleValue(value)) => DefaultValue::Double(value),
        Some(Kind::StringValue(value)) => {
            let bytes_max = VARCHAR_BYTES_MAX as usize;
            DefaultValue::String(valid_string("default_value.string_value", value, bytes_max)?)
        }
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn field(name: &str, data_type: i32) -> v1::Field {
        v1::Field {
            name: name.to_owned(),
            data_type,
            ..Default::default()
        }
    }

    fn schema(field: v1::Field) -> v1::Schema {
        let first = self::field("id", v1::DataType::Int64.into());
        v1::Schema {
            fields: vec![first, field],
            dynamic_fields: true,
        }
    }

    #[test]
    fn every_type_and_default_round_trips() {
        let defaults = [
            None,
            Some(Kind::BoolValue(true)),
            Some(Kind::IntValue(-1)),
            Some(Kind::FloatValue(0.5)),
            Some(Kind::DoubleValue(0.25)),
            Some(Kind::StringValue("x".to_owned())),
        ];
        for data_type in DataType::ALL {
            for default in &defaults {
                let declared = v1::Field {
                    description: "what it is".to_owned(),
                    element_type: v1::DataType::Int8.into(),
                    primary_key: true,
                    auto_id: true,
                    partition_key: true,
                    nullable: true,
                    default_value: default.clone().map(|kind| v1::DefaultValue { kind: Some(kind) }),
                    dimension: 8,
                    max_length: 9,
                    max_capacity: 10,
                    properties: [("k".to_owned(), "v".to_owned())].into(),
                    ..field("f", data_type.into_proto())
                };
                let parsed = from_proto(schema(declared.clone())).expect("well-formed");
                let written: v1::Schema = parsed.into_proto();
                assert_eq!(written, schema(declared), "{data_type}");
            }
        }
    }

    #[test]
    fn field_ids_from_the_client_are_ignored() {
        let declared = v1::Field {
            id: 7,
            ..field("f", v1::DataType::Int64.into())
        };
        let parsed = from_proto(schema(declared)).expect("well-formed");
        assert_eq!(parsed.fields[1].id, 0);
    }
}
