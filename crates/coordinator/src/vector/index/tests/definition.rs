//! Table-driven tests of creating, altering and dropping indexes. A case is (label, setup commands, command
//! under test, expected reply or error). The indexed field is called `vector`.

use super::*;
use crate::fixture::check_cases_with_assignments as check_cases;
use crate::fixture::create_alias;
use crate::vector::index::rules::MetricType;

#[test]
fn field_has_one_index_and_create_is_idempotent() {
    let books = || vec![create("books")];
    let indexed = || vec![create("books"), create_index("", |_| ())];
    let altered = || {
        let mut before = indexed();
        before.push(alter_index("vector", &[("mmap.enabled", "true")]));
        before
    };
    let created = "Index(Created { id: IndexId(4) })";
    let no_collection = "there is no collection \"books\" in database \"default\"";
    let no_index = "there is no index \"v\" in collection \"books\"";
    let needs_rebuild =
        "only mmap.enabled and indexoffsetcache.enabled can change; drop the index and create it again";
    check_cases(vec![
        ("a new index", books(), create_index("v", |_| ()), created),
        (
            "create through a collection alias",
            vec![create("books"), create_alias("b", "books")],
            create_index("", |create| create.collection = "b".into()),
            created,
        ),
        ("repeated create", indexed(), create_index("", |_| ()), created),
        (
            "repeated create with the index name",
            indexed(),
            create_index("vector", |_| ()),
            created,
        ),
        (
            "repeated create with the default metric spelled out",
            indexed(),
            create_index("", |create| create.metric_type = Some(MetricType::Cosine)),
            created,
        ),
        (
            "repeated create after an alter",
            altered(),
            create_index("", |_| ()),
            created,
        ),
        (
            "another index type with HNSW's parameters",
            indexed(),
            create_index("", |create| create.index_type = IndexType::AutoIndex),
            "the index is not valid, \"M\": an index of this type has no such parameter",
        ),
        (
            "a second index on the same field",
            indexed(),
            create_index("v", |_| ()),
            "index \"v\" of collection \"books\": its field already has another index; drop that one first",
        ),
        (
            "a name that is taken",
            indexed(),
            create_index("vector", |create| {
                (create.field, create.index_type) = ("id".into(), IndexType::StlSort);
                create.params.clear();
            }),
            "index \"vector\" of collection \"books\": another index already has this name; choose another",
        ),
        (
            "a bad name",
            books(),
            create_index("a b", |_| ()),
            "the index name \"a b\" may contain only letters, digits and underscores",
        ),
        (
            "a missing field",
            books(),
            create_index("", |create| create.field = "nothing".into()),
            "the index is not valid, \"nothing\": the collection has no such field",
        ),
        (
            "missing collection",
            vec![],
            create_index("", |_| ()),
            no_collection,
        ),
        (
            "altering a parameter that needs no rebuild",
            indexed(),
            alter_index("vector", &[("mmap.enabled", "true")]),
            "Index(Altered)",
        ),
        (
            "altering a build parameter",
            indexed(),
            alter_index("vector", &[("M", "8")]),
            &format!("the index is not valid, \"M\": {needs_rebuild}"),
        ),
        (
            "altering to an invalid value",
            indexed(),
            alter_index("vector", &[("mmap.enabled", "yes")]),
            "the parameter set.mmap.enabled is neither true nor false",
        ),
        (
            "alter a missing index",
            indexed(),
            alter_index("v", &[]),
            no_index,
        ),
        (
            "alter, missing collection",
            vec![],
            alter_index("v", &[]),
            no_collection,
        ),
        (
            "drop an existing index",
            indexed(),
            drop_index("vector"),
            "Index(Dropped { existed: true })",
        ),
        (
            "drop a missing index",
            indexed(),
            drop_index("v"),
            "Index(Dropped { existed: false })",
        ),
        ("drop, missing collection", vec![], drop_index("v"), no_collection),
    ]);
}
