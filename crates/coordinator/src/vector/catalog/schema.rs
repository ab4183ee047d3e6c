//! Schemas of collections.
//!
//! As in Milvus (`createCollectionTask.PreExecute` in `internal/proxy/task.go`, `internal/proxy/util.go`,
//! `checkFieldSchema` in `internal/rootcoord/util.go`), a schema has exactly one primary key, which is an
//! int64 or a varchar, one to four vectors, and at most one partition key. Only some fields can be nullable
//! or have a default value. Vectors cannot be null, as in Milvus 2.5 and 2.6.0 (but not later). Parameters
//! that do not apply to a field's type are rejected, whereas Milvus ignores most of them.

#[cfg(test)]
mod tests;

use std::collections::BTreeSet;

use quorate_state::{coded_enum, truncated};
use quorate_types::limits::{
    ARRAY_CAPACITY_MAX, BINARY_DIMENSION_MAX, DESCRIPTION_BYTES_MAX, DIMENSION_MAX, DIMENSION_MIN,
    FIELD_ID_FIRST, FIELDS_MAX, VARCHAR_BYTES_MAX, VECTOR_FIELDS_MAX,
};

use super::name;
use super::properties::{self, Properties};
use crate::rejection::CoordinatorRejection as Rejection;
use crate::rejection::catalog::{NameKind, SchemaViolation};

coded_enum! {
    /// The type of a field. The numbers are Milvus'.
    DataType {
        Bool = 1 => "bool",
        Int8 = 2 => "int8",
        Int16 = 3 => "int16",
        Int32 = 4 => "int32",
        Int64 = 5 => "int64",
        Float = 10 => "float",
        Double = 11 => "double",
        VarChar = 21 => "varchar",
        Array = 22 => "array",
        Json = 23 => "json",
        BinaryVector = 100 => "binary_vector",
        FloatVector = 101 => "float_vector",
        Float16Vector = 102 => "float16_vector",
        BFloat16Vector = 103 => "bfloat16_vector",
        SparseFloatVector = 104 => "sparse_float_vector",
        Int8Vector = 105 => "int8_vector",
    }
}

impl DataType {
    /// Whether it is a vector of any kind.
    pub fn is_vector(self) -> bool {
        self.number() >= Self::BinaryVector.number()
    }

    /// Whether it can be the element type of an array.
    pub fn can_be_array_element(self) -> bool {
        self.number() <= Self::VarChar.number()
    }
}

/// A field's default value.
#[derive(Debug, Clone, PartialEq)]
#[allow(missing_docs)] // The names are self-explanatory.
pub enum DefaultValue {
    Bool(bool),
    /// The default of an integer field of any width.
    Int(i64),
    Float(f32),
    Double(f64),
    String(String),
}

/// A field of a schema.
#[derive(Debug, Clone, PartialEq)]
#[allow(missing_docs)] // The names are self-explanatory.
pub struct Field {
    /// Assigned by the state machine, from 100 upwards in schema order; 0 in a command.
    pub id: u64,
    pub name: String,
    pub description: String,
    pub data_type: DataType,
    pub element_type: Option<DataType>,
    pub primary_key: bool,
    /// Whether the system generates the primary key's values.
    pub auto_id: bool,
    /// Whether this field decides the partition of an entity.
    pub partition_key: bool,
    pub nullable: bool,
    /// The value of an entity that omits this field.
    pub default_value: Option<DefaultValue>,
    /// The dimension of a dense vector field; 0 for other types.
    pub dimension: u32,
    /// The maximum bytes of a varchar, or of each varchar in an array; 0 for other types.
    pub max_length: u32,
    /// The maximum number of elements of an array; 0 for other types.
    pub max_capacity: u32,
    pub properties: Properties,
}

impl Field {
    /// A field with a name and a type, and nothing else set.
    pub fn new(name: impl Into<String>, data_type: DataType) -> Self {
        Self {
            id: 0,
            name: name.into(),
            description: String::new(),
            data_type,
            element_type: None,
            primary_key: false,
            auto_id: false,
            partition_key: false,
            nullable: false,
            default_value: None,
            dimension: 0,
            max_length: 0,
            max_capacity: 0,
            properties: Properties::new(),
        }
    }
}

/// The fields of a collection.
#[derive(Debug, Clone, Default, PartialEq)]
pub struct Schema {
    /// The fields, in declaration order.
    pub fields: Vec<Field>,
    /// Whether entities may have fields that are not declared here.
    pub dynamic_fields: bool,
}

impl Schema {
    /// Whether a field is the partition key.
    pub fn has_partition_key(&self) -> bool {
        self.fields.iter().any(|field| field.partition_key)
    }

    pub(crate) fn with_field_ids(&self) -> Self {
        let mut schema = self.clone();
        for (id, field) in (FIELD_ID_FIRST..).zip(&mut schema.fields) {
            field.id = id;
        }
        schema
    }

    /// Validates the schema. A rejection names the first field that breaks a rule.
    pub(crate) fn check(&self) -> Result<(), Rejection> {
        let fields = &self.fields;
        if fields.is_empty() {
            return Err(schema_error(SchemaViolation::NoFields));
        }
        if fields.len() > FIELDS_MAX {
            return Err(schema_error(SchemaViolation::TooManyFields));
        }
        match fields.iter().filter(|field| field.data_type.is_vector()).count() {
            0 => return Err(schema_error(SchemaViolation::NoVector)),
            vectors if vectors > VECTOR_FIELDS_MAX => {
                return Err(schema_error(SchemaViolation::TooManyVectors));
            }
            _ => {}
        }
        let mut names = BTreeSet::new();
        for field in fields {
            name::check(NameKind::Field, &field.name)?;
            if !names.insert(&field.name) {
                return Err(field_error(field, SchemaViolation::DuplicateName));
            }
        }
        self.check_keys()?;
        for field in fields {
            if let Some(rule) = field.broken_rule() {
                return Err(field_error(field, rule));
            }
            properties::check(&format!("schema.{}.properties", field.name), &field.properties)?;
        }
        Ok(())
    }

    fn check_keys(&self) -> Result<(), Rejection> {
        let mut primary_keys = self.fields.iter().filter(|field| field.primary_key);
        let Some(primary) = primary_keys.next() else {
            return Err(schema_error(SchemaViolation::NoPrimaryKey));
        };
        if let Some(second) = primary_keys.next() {
            return Err(field_error(second, SchemaViolation::SecondPrimaryKey));
        }
        if !is_key_type(primary.data_type) {
            return Err(field_error(primary, SchemaViolation::PrimaryKeyType));
        }
        if primary.nullable {
            return Err(field_error(primary, SchemaViolation::PrimaryKeyNullable));
        }
        if primary.default_value.is_some() {
            return Err(field_error(primary, SchemaViolation::PrimaryKeyDefault));
        }
        if let Some(field) = self
            .fields
            .iter()
            .find(|field| field.auto_id && !field.primary_key)
        {
            return Err(field_error(field, SchemaViolation::AutoIdNotPrimary));
        }

        let mut partition_keys = self.fields.iter().filter(|field| field.partition_key);
        let Some(partition) = partition_keys.next() else {
            return Ok(());
        };
        if let Some(second) = partition_keys.next() {
            return Err(field_error(second, SchemaViolation::SecondPartitionKey));
        }
        if partition.primary_key {
            return Err(field_error(partition, SchemaViolation::PartitionKeyPrimary));
        }
        if partition.nullable {
            return Err(field_error(partition, SchemaViolation::PartitionKeyNullable));
        }
        if !is_key_type(partition.data_type) {
            return Err(field_error(partition, SchemaViolation::PartitionKeyType));
        }
        Ok(())
    }
}

fn is_key_type(data_type: DataType) -> bool {
    matches!(data_type, DataType::Int64 | DataType::VarChar)
}

fn schema_error(rule: SchemaViolation) -> Rejection {
    Rejection::InvalidSchema {
        field: String::new(),
        rule,
    }
}

fn field_error(field: &Field, rule: SchemaViolation) -> Rejection {
    Rejection::InvalidSchema {
        field: truncated(&field.name),
        rule,
    }
}

impl Field {
    /// The first rule that this field breaks by itself.
    fn broken_rule(&self) -> Option<SchemaViolation> {
        if self.description.len() > DESCRIPTION_BYTES_MAX {
            return Some(SchemaViolation::DescriptionTooLong);
        }
        if self.nullable && self.data_type.is_vector() {
            return Some(SchemaViolation::VectorNullable);
        }
        self.broken_element_rule()
            .or_else(|| self.broken_dimension_rule())
            .or_else(|| self.broken_length_rule())
            .or_else(|| self.broken_default_rule())
    }

    fn broken_element_rule(&self) -> Option<SchemaViolation> {
        let array = self.data_type == DataType::Array;
        match self.element_type {
            None if array => return Some(SchemaViolation::ElementType),
            Some(_) if !array => return Some(SchemaViolation::ElementTypeNotAllowed),
            Some(element) if !element.can_be_array_element() => return Some(SchemaViolation::ElementType),
            _ => {}
        }
        match (array, self.max_capacity) {
            (true, 1..=ARRAY_CAPACITY_MAX) | (false, 0) => None,
            (true, _) => Some(SchemaViolation::MaxCapacity),
            (false, _) => Some(SchemaViolation::MaxCapacityNotAllowed),
        }
    }

    fn broken_dimension_rule(&self) -> Option<SchemaViolation> {
        match (self.data_type, self.dimension) {
            (DataType::BinaryVector, dimension) => {
                let fits = (DIMENSION_MIN..=BINARY_DIMENSION_MAX).contains(&dimension)
                    && dimension.is_multiple_of(8);
                (!fits).then_some(SchemaViolation::BinaryDimension)
            }
            (DataType::SparseFloatVector, 0) => None,
            (data_type, dimension) if data_type.is_vector() && data_type != DataType::SparseFloatVector => {
                let fits = (DIMENSION_MIN..=DIMENSION_MAX).contains(&dimension);
                (!fits).then_some(SchemaViolation::Dimension)
            }
            (_, 0) => None,
            _ => Some(SchemaViolation::DimensionNotAllowed),
        }
    }

    fn broken_length_rule(&self) -> Option<SchemaViolation> {
        let text = self.data_type == DataType::VarChar || self.element_type == Some(DataType::VarChar);
        match (text, self.max_length) {
            (true, 1..=VARCHAR_BYTES_MAX) | (false, 0) => None,
            (true, _) => Some(SchemaViolation::MaxLength),
            (false, _) => Some(SchemaViolation::MaxLengthNotAllowed),
        }
    }

    fn broken_default_rule(&self) -> Option<SchemaViolation> {
        let value = self.default_value.as_ref()?;
        let fits = |fits: bool| (!fits).then_some(SchemaViolation::DefaultRange);
        match (self.data_type, value) {
            (DataType::Array | DataType::Json, _) => Some(SchemaViolation::DefaultNotAllowed),
            (data_type, _) if data_type.is_vector() => Some(SchemaViolation::DefaultNotAllowed),
            (DataType::Int8, DefaultValue::Int(value)) => fits(i8::try_from(*value).is_ok()),
            (DataType::Int16, DefaultValue::Int(value)) => fits(i16::try_from(*value).is_ok()),
            (DataType::Int32, DefaultValue::Int(value)) => fits(i32::try_from(*value).is_ok()),
            (DataType::Bool, DefaultValue::Bool(_)) | (DataType::Int64, DefaultValue::Int(_)) => None,
            (DataType::Float, DefaultValue::Float(value)) => {
                (!value.is_finite()).then_some(SchemaViolation::DefaultNotFinite)
            }
            (DataType::Double, DefaultValue::Double(value)) => {
                (!value.is_finite()).then_some(SchemaViolation::DefaultNotFinite)
            }
            (DataType::VarChar, DefaultValue::String(text)) => {
                (text.len() > self.max_length as usize).then_some(SchemaViolation::DefaultTooLong)
            }
            _ => Some(SchemaViolation::DefaultType),
        }
    }
}
