//! Validates the names of catalog objects and fields.
//!
//! As in Milvus (`internal/proxy/util.go`), the name of a database, collection, alias or field starts with a
//! letter or an underscore, followed by letters, digits and underscores. A partition name may also start with
//! a digit and contain hyphens. The limit is 255 bytes. A field must not be named after a keyword of the
//! query language or a system field. Milvus trims white space before it validates a name, but stores the name
//! untrimmed. Here such a name is rejected.

use quorate_state::truncated;
use quorate_types::limits::NAME_BYTES_MAX;

use crate::rejection::CoordinatorRejection as Rejection;
use crate::rejection::catalog::{NameKind, NameViolation};

/// The system fields, and keywords of Milvus' query language (`pkg/common/field_name_keywords`). The dynamic
/// field and the namespace field start with a dollar sign, which no name may contain.
const RESERVED_FIELDS: &[&str] = &["RowID", "Timestamp", "True", "False"];
/// Words that are reserved in lower and in upper case.
const RESERVED_WORDS: &[&str] = &[
    "array_contains",
    "array_contains_all",
    "array_contains_any",
    "array_length",
    "exists",
    "false",
    "json_contains",
    "json_contains_all",
    "json_contains_any",
    "phrase_match",
    "random_sample",
    "text_match",
    "true",
];
/// Words that are reserved in lower case only.
const RESERVED_LOWER: &[&str] = &["and", "in", "like", "not", "or"];

pub(crate) fn check(kind: NameKind, name: &str) -> Result<(), Rejection> {
    match broken_rule(kind, name) {
        None => Ok(()),
        Some(rule) => Err(Rejection::InvalidName {
            kind,
            name: truncated(name),
            rule,
        }),
    }
}

fn broken_rule(kind: NameKind, name: &str) -> Option<NameViolation> {
    let is_partition = kind == NameKind::Partition;
    let Some(first) = name.bytes().next() else {
        return Some(NameViolation::Empty);
    };
    if name.len() > NAME_BYTES_MAX {
        return Some(NameViolation::TooLong);
    }
    if first != b'_' && !first.is_ascii_alphabetic() && !(is_partition && first.is_ascii_digit()) {
        return Some(if is_partition {
            NameViolation::PartitionFirstCharacter
        } else {
            NameViolation::FirstCharacter
        });
    }
    let allowed = |byte: u8| byte == b'_' || byte.is_ascii_alphanumeric() || (is_partition && byte == b'-');
    if !name.bytes().all(allowed) {
        return Some(if is_partition {
            NameViolation::PartitionCharacter
        } else {
            NameViolation::Character
        });
    }
    (kind == NameKind::Field && is_reserved(name)).then_some(NameViolation::Reserved)
}

fn is_reserved(name: &str) -> bool {
    RESERVED_FIELDS.contains(&name)
        || RESERVED_LOWER.contains(&name)
        || name.eq_ignore_ascii_case("null")
        || RESERVED_WORDS
            .iter()
            .any(|word| name == *word || name == word.to_ascii_uppercase())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn names_follow_the_rules_of_their_kind() {
        use NameKind::{Collection, Database, Field, Partition};
        let longest = "a".repeat(255);
        let too_long = "a".repeat(256);
        let cases: &[(NameKind, &str, Option<NameViolation>)] = &[
            (Collection, "books", None),
            (Collection, "_b00k5_", None),
            (Collection, "_", None),
            (Collection, &longest, None),
            (Collection, "", Some(NameViolation::Empty)),
            (Collection, &too_long, Some(NameViolation::TooLong)),
            (Collection, "1books", Some(NameViolation::FirstCharacter)),
            (Collection, "$meta", Some(NameViolation::FirstCharacter)),
            (Collection, " books", Some(NameViolation::FirstCharacter)),
            (Collection, "books ", Some(NameViolation::Character)),
            (Collection, "bo-oks", Some(NameViolation::Character)),
            (Collection, "bücher", Some(NameViolation::Character)),
            (Collection, "b\0", Some(NameViolation::Character)),
            (Collection, "null", None),
            (Database, "default", None),
            (Database, "a.b", Some(NameViolation::Character)),
            (Partition, "2024-06", None),
            (Partition, "_default", None),
            (Partition, "-a", Some(NameViolation::PartitionFirstCharacter)),
            (Partition, "a.b", Some(NameViolation::PartitionCharacter)),
            (Field, "vector", None),
            (Field, "Like", None),
            (Field, "like", Some(NameViolation::Reserved)),
            (Field, "EXISTS", Some(NameViolation::Reserved)),
            (Field, "Exists", None),
            (Field, "nUlL", Some(NameViolation::Reserved)),
            (Field, "True", Some(NameViolation::Reserved)),
            (Field, "RowID", Some(NameViolation::Reserved)),
            (Field, "Timestamp", Some(NameViolation::Reserved)),
            (Field, "timestamp", None),
        ];
        for (kind, name, want) in cases {
            assert_eq!(broken_rule(*kind, name), *want, "{kind} {name:?}");
        }
    }
}
