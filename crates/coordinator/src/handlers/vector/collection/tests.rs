//! Tests of creating, altering, renaming and dropping collections. A case is (label, setup commands, command
//! under test, expected reply or error).

use quorate_state::PageRequest;

use super::*;
use crate::command::{CoordinatorCommand as Command, CreateAlias};
use crate::fixture::{
    TestState, check_cases, create, create_alias, create_database, create_partition, create_with,
    drop_collection, format_outcome, partition_key_schema,
};
use crate::vector::catalog::collection::ConsistencyLevel;

fn rename(from: (&str, &str), to: (&str, &str)) -> Command {
    Command::RenameCollection(RenameCollection {
        database: from.0.into(),
        name: from.1.into(),
        new_database: to.0.into(),
        new_name: to.1.into(),
    })
}

#[test]
fn repeated_create_succeeds_only_with_the_same_definition() {
    let created = "CollectionCreated { id: CollectionId(2), shards: [Shard { \
                   virtual_channel: \"q-dml_0_2v0\", physical_channel: \"q-dml_0\" }] }";
    let exists = "collection \"books\" already exists in database \"default\" with a different definition";
    let books = || vec![create("books")];
    let books_with = |change: fn(&mut CreateCollection)| create_with("books", change);
    check_cases(vec![
        ("new", vec![], create("books"), created),
        ("identical create", books(), create("books"), created),
        (
            "defaults spelled out",
            books(),
            books_with(|c| (c.shards, c.database) = (1, "default".into())),
            created,
        ),
        (
            "different properties are ignored",
            books(),
            books_with(|c| c.properties = [("k".into(), "v".into())].into()),
            created,
        ),
        (
            "manually added partitions are ignored",
            vec![create("books"), create_partition("books", "p")],
            create("books"),
            created,
        ),
        (
            "another description",
            books(),
            books_with(|c| c.description = "d".into()),
            exists,
        ),
        (
            "another schema",
            books(),
            books_with(|c| c.schema.dynamic_fields = true),
            exists,
        ),
        (
            "another shard count",
            books(),
            books_with(|c| c.shards = 2),
            exists,
        ),
        (
            "another consistency level",
            books(),
            books_with(|c| c.consistency_level = ConsistencyLevel::Strong),
            exists,
        ),
        (
            "an alias has the name",
            vec![create("books"), create_alias("b", "books")],
            create("b"),
            "collection \"b\" in database \"default\": an alias already has this name; choose another or drop the alias",
        ),
    ]);
}

#[test]
fn sizes_are_checked() {
    let keyed = |partitions| {
        create_with("k", move |create| {
            create.schema = partition_key_schema();
            create.partitions = partitions;
        })
    };
    check_cases(vec![
        (
            "too many shards",
            vec![],
            create_with("c", |c| c.shards = 17),
            "the parameter shards must be from 1 to 16",
        ),
        (
            "a partition count without a partition key",
            vec![],
            create_with("c", |c| c.partitions = 1),
            "the parameter partitions needs a schema with a partition key",
        ),
        (
            "too many partitions",
            vec![],
            keyed(4097),
            "the parameter partitions must be from 1 to 4096",
        ),
        (
            "too many shards times partitions",
            (0..15)
                .map(|n| {
                    create_with(&format!("c{n}"), |create| {
                        create.schema = partition_key_schema();
                        create.partitions = 4096;
                    })
                })
                .collect(),
            create_with("c", |create| {
                create.schema = partition_key_schema();
                (create.partitions, create.shards) = (4096, 2);
            }),
            "the sum of shards times partitions over all collections would exceed the limit of 65536; drop some first or use fewer",
        ),
    ]);
}

#[test]
fn a_full_catalog_rejects_collections_and_partitions_until_a_drop() {
    let mut state = TestState::new();
    for number in 0..COLLECTIONS_MAX {
        assert!(state.apply(&create(&format!("c{number}"))).is_ok(), "{number}");
    }
    assert_eq!(state.apply(&create("more")), Err(Rejection::CollectionLimit));
    assert_eq!(
        state.apply(&create_partition("c0", "p")),
        Err(Rejection::CapacityLimit)
    );
    assert!(state.apply(&drop_collection("c1")).is_ok());
    assert!(state.apply(&create("more")).is_ok());
}

#[test]
fn a_partition_key_creates_16_partitions_by_default() {
    let mut state = TestState::new();
    let keyed = create_with("k", |create| create.schema = partition_key_schema());
    assert!(state.apply(&keyed).is_ok());
    let image = state.image();
    let partitions = image
        .list_partitions("", "k", &PageRequest::default())
        .expect("the collection exists");
    let names: Vec<_> = partitions
        .items
        .iter()
        .map(|partition| partition.name.as_str())
        .collect();
    assert_eq!(
        (names.len(), names[0], names[15]),
        (16, "_default_0", "_default_15")
    );
    assert!(state.apply(&keyed).is_ok(), "an identical create succeeds");
    let fewer = create_with("k", |create| {
        create.schema = partition_key_schema();
        create.partitions = 8;
    });
    assert!(
        state.apply(&fewer).is_err(),
        "a different partition count conflicts with the existing collection"
    );
}

#[test]
fn drop_is_rejected_through_an_alias_or_while_aliases_exist() {
    let aliased = || vec![create("books"), create_alias("b", "books")];
    check_cases(vec![
        (
            "an existing collection",
            vec![create("books"), create_partition("books", "p")],
            drop_collection("books"),
            "CollectionDropped { existed: true }",
        ),
        (
            "a missing collection",
            vec![],
            drop_collection("books"),
            "CollectionDropped { existed: false }",
        ),
        (
            "no such database",
            vec![],
            Command::DropCollection(DropCollection {
                database: "db".into(),
                name: "books".into(),
            }),
            "CollectionDropped { existed: false }",
        ),
        (
            "the collection is named by its alias",
            aliased(),
            drop_collection("b"),
            "collection \"b\" in database \"default\": the name is an alias; use the collection's own name",
        ),
        (
            "the collection has aliases",
            aliased(),
            drop_collection("books"),
            "collection \"books\" in database \"default\": aliases point at the collection; drop or alter them \
             first",
        ),
    ]);
}

#[test]
fn a_collection_that_is_created_again_has_a_new_id_and_no_leftovers() {
    let mut state = TestState::new();
    for command in [
        create("books"),
        create_partition("books", "p"),
        drop_collection("books"),
        create("books"),
    ] {
        assert!(state.apply(&command).is_ok());
    }
    let image = state.image();
    let books = image.describe_collection("", "books").expect("books exists");
    assert!(books.id > CollectionId(2));
    assert_eq!(
        (books.partitions, image.has_partition("", "books", "p")),
        (1, Ok(false))
    );
    assert_eq!(image.object_counts.partitions, 1);
}

#[test]
fn rename_needs_a_valid_unused_name_and_respects_aliases() {
    let setup = || vec![create("books"), create("films"), create_database("db")];
    let aliased = || vec![create("books"), create_alias("b", "books"), create_database("db")];
    check_cases(vec![
        (
            "another name",
            setup(),
            rename(("", "books"), ("", "tomes")),
            "CollectionRenamed",
        ),
        (
            "another database",
            setup(),
            rename(("", "books"), ("db", "books")),
            "CollectionRenamed",
        ),
        (
            "the same name",
            setup(),
            rename(("", "books"), ("default", "books")),
            "the parameter new_name is the same as the current name",
        ),
        (
            "a taken name",
            setup(),
            rename(("", "books"), ("", "films")),
            "collection \"films\" already exists in database \"default\" with a different definition",
        ),
        (
            "a bad name",
            setup(),
            rename(("", "books"), ("", "1")),
            "the collection name \"1\" must start with a letter or an underscore",
        ),
        (
            "a missing collection",
            setup(),
            rename(("", "maps"), ("", "charts")),
            "there is no collection \"maps\" in database \"default\"",
        ),
        (
            "a missing target database",
            setup(),
            rename(("", "books"), ("nowhere", "books")),
            "there is no database \"nowhere\"",
        ),
        (
            "the collection is named by its alias",
            aliased(),
            rename(("", "b"), ("", "c")),
            "collection \"b\" in database \"default\": the name is an alias; use the collection's own name",
        ),
        (
            "the new name is an alias",
            aliased(),
            rename(("", "books"), ("", "b")),
            "collection \"b\" in database \"default\": an alias already has this name; choose another or drop the alias",
        ),
        (
            "aliases prevent a move to another database",
            aliased(),
            rename(("", "books"), ("db", "books")),
            "collection \"books\" in database \"default\": aliases point at the collection; drop or alter them \
             first",
        ),
        (
            "aliases follow a rename in the same database",
            aliased(),
            rename(("", "books"), ("", "tomes")),
            "CollectionRenamed",
        ),
    ]);
}

#[test]
fn altering_changes_properties_and_description() {
    let alter = |change: fn(&mut AlterCollection)| {
        let mut alter = AlterCollection {
            name: "books".into(),
            ..AlterCollection::default()
        };
        change(&mut alter);
        Command::AlterCollection(alter)
    };
    let books = || vec![create("books")];
    check_cases(vec![
        ("no change", books(), alter(|_| ()), "CollectionAltered"),
        (
            "a description",
            books(),
            alter(|a| a.description = Some("d".into())),
            "CollectionAltered",
        ),
        (
            "a description that is too long",
            books(),
            alter(|a| a.description = Some("d".repeat(1025))),
            "the parameter description is longer than 1024 bytes",
        ),
        (
            "the collection is named by its alias",
            vec![create("books"), create_alias("b", "books")],
            alter(|a| a.name = "b".into()),
            "CollectionAltered",
        ),
        (
            "a missing collection",
            vec![],
            alter(|_| ()),
            "there is no collection \"books\" in database \"default\"",
        ),
        (
            "partition key isolation without a partition key",
            books(),
            alter(|a| a.set = [("partitionkey.isolation".into(), "true".into())].into()),
            "the parameter set.partitionkey.isolation needs a schema with a partition key",
        ),
    ]);
}

#[test]
fn oversized_names_are_truncated_in_rejections() {
    let mut state = TestState::new();
    let huge = "x".repeat(1 << 20);
    for command in [
        create(&huge),
        rename(("", &huge), ("", "b")),
        Command::CreateAlias(CreateAlias {
            database: huge.clone(),
            collection: huge.clone(),
            alias: "a".into(),
        }),
    ] {
        let rejection = format_outcome(state.apply(&command));
        assert!(rejection.len() < 700, "{} bytes", rejection.len());
    }
}
