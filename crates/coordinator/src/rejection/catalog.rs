//! The reasons for rejecting names, schemas, aliases and partitions.

use quorate_state::coded_enum;
use quorate_types::limits::{
    ARRAY_CAPACITY_MAX, BINARY_DIMENSION_MAX, DESCRIPTION_BYTES_MAX, DIMENSION_MAX, DIMENSION_MIN,
    FIELDS_MAX, VARCHAR_BYTES_MAX, VECTOR_FIELDS_MAX,
};

coded_enum! {
    /// The kind of object that a name belongs to.
    NameKind {
        Database = 1 => "database",
        Collection = 2 => "collection",
        Partition = 3 => "partition",
        Alias = 4 => "alias",
        Field = 5 => "field",
        ResourceGroup = 6 => "resource group",
        Index = 7 => "index",
    }
}

coded_enum! {
    /// Why a name is invalid.
    NameViolation {
        Empty = 1 => "is empty",
        TooLong = 2 => "is longer than 255 bytes",
        FirstCharacter = 3 => "must start with a letter or an underscore",
        Character = 4 => "may contain only letters, digits and underscores",
        PartitionFirstCharacter = 5 => "must start with a letter, a digit or an underscore",
        PartitionCharacter = 6 => "may contain only letters, digits, underscores and hyphens",
        Reserved = 7 => "is reserved by the system or is a keyword of the query language; choose another",
    }
}

coded_enum! {
    /// Why a schema is invalid.
    SchemaViolation {
        NoFields = 1 => "it has no fields",
        TooManyFields = 2 => "it has too many fields",
        NoVector = 3 => "it has no vector field",
        TooManyVectors = 4 => "it has too many vector fields",
        DuplicateName = 5 => "two fields have this name",
        DescriptionTooLong = 6 => "its description is too long",
        NoPrimaryKey = 10 => "it has no primary key",
        SecondPrimaryKey = 11 => "it has a second primary key",
        PrimaryKeyType = 12 => "a primary key must be an int64 or a varchar",
        PrimaryKeyNullable = 13 => "a primary key cannot be null",
        PrimaryKeyDefault = 14 => "a primary key cannot have a default value",
        AutoIdNotPrimary = 15 => "only the primary key can have automatic ids",
        SecondPartitionKey = 20 => "it has a second partition key",
        PartitionKeyType = 21 => "a partition key must be an int64 or a varchar",
        PartitionKeyPrimary = 22 => "the primary key cannot be the partition key",
        PartitionKeyNullable = 23 => "a partition key cannot be null",
        Dimension = 30 => "its dimension is out of range",
        BinaryDimension = 31 => "the dimension of a binary vector must be a multiple of 8 and in range",
        DimensionNotAllowed = 32 => "only vectors other than sparse ones have a dimension",
        VectorNullable = 33 => "a vector cannot be null",
        MaxLength = 40 => "its max_length is missing or out of range",
        MaxLengthNotAllowed = 41 => "only a varchar, or an array of them, has a max_length",
        ElementType = 42 => "the elements of an array must be bools, integers, floats, doubles or varchars",
        ElementTypeNotAllowed = 43 => "only an array has an element type",
        MaxCapacity = 44 => "its max_capacity is missing or out of range",
        MaxCapacityNotAllowed = 45 => "only an array has a max_capacity",
        DefaultNotAllowed = 50 => "a field of this type cannot have a default value",
        DefaultType = 51 => "its default value has the wrong type",
        DefaultRange = 52 => "its default value does not fit its type",
        DefaultTooLong = 53 => "its default value is longer than its max_length",
        DefaultNotFinite = 54 => "its default value is not a finite number",
    }
}

impl SchemaViolation {
    /// The limits of the rule, as a suffix for its message.
    pub(crate) fn limits(self) -> String {
        match self {
            Self::TooManyFields => format!(": at most {FIELDS_MAX}"),
            Self::TooManyVectors => format!(": at most {VECTOR_FIELDS_MAX}"),
            Self::DescriptionTooLong => format!(": at most {DESCRIPTION_BYTES_MAX} bytes"),
            Self::Dimension => format!(": {DIMENSION_MIN} to {DIMENSION_MAX}"),
            Self::BinaryDimension => format!(": 8 to {BINARY_DIMENSION_MAX}"),
            Self::MaxLength => format!(": 1 to {VARCHAR_BYTES_MAX}"),
            Self::MaxCapacity => format!(": 1 to {ARRAY_CAPACITY_MAX}"),
            _ => String::new(),
        }
    }
}

coded_enum! {
    /// How a collection conflicts with an alias.
    AliasConflict {
        NameTaken = 1 => "an alias already has this name; choose another or drop the alias",
        IsAlias = 2 => "the name is an alias; use the collection's own name",
        HasAliases = 3 => "aliases point at the collection; drop or alter them first",
    }
}

coded_enum! {
    /// Why a partition cannot be created or dropped.
    PartitionProtection {
        Default = 1 => "the default partition cannot be dropped",
        PartitionKey = 2 => "the partitions of a collection with a partition key cannot be created or dropped by hand",
    }
}
