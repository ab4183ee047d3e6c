//! Table tests of creating, altering and dropping indexes.

use super::*;
use crate::fixture::check_with_assignments as check;
use crate::fixture::create_alias;
use crate::index::rules::MetricType;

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
    let nowhere = "there is no collection \"books\" in database \"default\"";
    let no_index = "there is no index \"v\" in collection \"books\"";
    let fixed =
        "only mmap.enabled and indexoffsetcache.enabled can change; drop the index and create it again";
    check(vec![
        ("new", books(), create_index("v", |_| ()), created),
        (
            "by alias",
            vec![create("books"), create_alias("b", "books")],
            create_index("", |create| create.collection = "b".into()),
            created,
        ),
        ("again", indexed(), create_index("", |_| ()), created),
        (
            "again by its name",
            indexed(),
            create_index("vector", |_| ()),
            created,
        ),
        (
            "again, its metric named",
            indexed(),
            create_index("", |create| create.metric_type = Some(MetricType::Cosine)),
            created,
        ),
        (
            "again after it was altered",
            altered(),
            create_index("", |_| ()),
            created,
        ),
        (
            "another one for the field",
            indexed(),
            create_index("", |create| create.index_type = IndexType::AutoIndex),
            "the index is not valid, \"M\": an index of this type has no such parameter",
        ),
        (
            "another name for the same",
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
            "of no field",
            books(),
            create_index("", |create| create.field = "nothing".into()),
            "the index is not valid, \"nothing\": the collection has no such field",
        ),
        ("of nothing", vec![], create_index("", |_| ()), nowhere),
        (
            "altered",
            indexed(),
            alter_index("vector", &[("mmap.enabled", "true")]),
            "Index(Altered)",
        ),
        (
            "altered to what needs a build",
            indexed(),
            alter_index("vector", &[("M", "8")]),
            &format!("the index is not valid, \"M\": {fixed}"),
        ),
        (
            "altered to nonsense",
            indexed(),
            alter_index("vector", &[("mmap.enabled", "yes")]),
            "the parameter set.mmap.enabled is neither true nor false",
        ),
        ("altered, not there", indexed(), alter_index("v", &[]), no_index),
        ("altered of nothing", vec![], alter_index("v", &[]), nowhere),
        (
            "dropped",
            indexed(),
            drop_index("vector"),
            "Index(Dropped { existed: true })",
        ),
        (
            "dropped, not there",
            indexed(),
            drop_index("v"),
            "Index(Dropped { existed: false })",
        ),
        ("dropped of nothing", vec![], drop_index("v"), nowhere),
    ]);
}
