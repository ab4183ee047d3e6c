//! The reasons for rejecting indexes.

use quorate_state::coded_enum;

coded_enum! {
    /// Why an index definition is invalid. The message follows the name of the offending field or parameter.
    IndexViolation {
        NoField = 1 => "the collection has no such field",
        FieldType = 2 => "this index type does not support this field",
        Metric = 3 => "this metric is not supported for this index type and field",
        OddDimension = 4 => "an index of this type needs an even dimension",
        UnknownParameter = 10 => "an index of this type has no such parameter",
        MissingParameter = 11 => "an index of this type needs this parameter",
        NotADivisor = 12 => "it must divide the dimension of the vector",
        Immutable = 13 => "only mmap.enabled and indexoffsetcache.enabled can change; drop the index and create it again",
        JsonType = 14 => "it must be BOOL, DOUBLE or VARCHAR",
        SparseAlgorithm = 15 => "it must be DAAT_MAXSCORE, DAAT_WAND or TAAT_NAIVE",
    }
}

coded_enum! {
    /// How an index conflicts with an existing one.
    IndexConflict {
        NameTaken = 1 => "another index already has this name; choose another",
        FieldTaken = 2 => "its field already has another index; drop that one first",
    }
}
