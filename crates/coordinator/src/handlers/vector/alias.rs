//! Creates, moves and drops aliases.

use quorate_state::truncated;
use quorate_types::limits::ALIASES_PER_COLLECTION_MAX;

use crate::command::{AlterAlias, CreateAlias, DropAlias};
use crate::object_id::DatabaseId;
use crate::rejection::CoordinatorRejection as Rejection;
use crate::rejection::catalog::NameKind;
use crate::reply::CoordinatorReply as Reply;
use crate::txn::Txn;
use crate::vector::catalog::alias::{self, ALIASES, Alias};
use crate::vector::catalog::collection::{self, Collection, alias_row};
use crate::vector::catalog::database::{self, or_default};
use crate::vector::catalog::name;

pub(crate) fn create(txn: &mut Txn<'_>, command: &CreateAlias) -> Result<Reply, Rejection> {
    let (name, database) = (&command.alias, or_default(&command.database));
    name::check(NameKind::Alias, name)?;
    let database_id = database::find(txn, database)?;
    check_name(txn, database_id, database, name)?;
    let mut collection = collection::by_real_name(txn, database, &command.collection)?;
    match ALIASES.get(txn, (database_id, name)) {
        Some(alias) if alias.collection_id == collection.id => Ok(Reply::AliasCreated),
        Some(alias) => Err(Rejection::AliasExists {
            database: truncated(database),
            name: truncated(name),
            collection: truncated(&alias.collection_name),
        }),
        None => {
            check_limit(&collection)?;
            attach(txn, &mut collection, name);
            txn.counts.aliases += 1;
            Ok(Reply::AliasCreated)
        }
    }
}

pub(crate) fn alter(txn: &mut Txn<'_>, command: &AlterAlias) -> Result<Reply, Rejection> {
    let (name, database) = (&command.alias, or_default(&command.database));
    name::check(NameKind::Alias, name)?;
    let database_id = database::find(txn, database)?;
    check_name(txn, database_id, database, name)?;
    let mut collection = collection::by_real_name(txn, database, &command.collection)?;
    let alias = alias::describe(txn, database, name)?;
    if alias.collection_id == collection.id {
        return Ok(Reply::AliasAltered);
    }
    check_limit(&collection)?;
    detach(txn, &alias);
    attach(txn, &mut collection, name);
    Ok(Reply::AliasAltered)
}

pub(crate) fn drop_alias(txn: &mut Txn<'_>, command: &DropAlias) -> Result<Reply, Rejection> {
    let name = &command.alias;
    let database_id = database::find(txn, &command.database)?;
    let Some(alias) = ALIASES.get(txn, (database_id, name)) else {
        return Ok(Reply::AliasDropped { existed: false });
    };
    detach(txn, &alias);
    ALIASES.delete(txn, (database_id, name));
    txn.counts.aliases -= 1;
    Ok(Reply::AliasDropped { existed: true })
}

/// Rejects an alias name that a collection in the database already has as its real name.
fn check_name(txn: &Txn<'_>, id: DatabaseId, database: &str, name: &str) -> Result<(), Rejection> {
    if collection::is_real_name(txn, id, name) {
        return Err(Rejection::AliasCollectionConflict {
            database: truncated(database),
            name: truncated(name),
        });
    }
    Ok(())
}

fn check_limit(collection: &Collection) -> Result<(), Rejection> {
    if collection.aliases.len() >= ALIASES_PER_COLLECTION_MAX {
        let collection = truncated(&collection.name);
        return Err(Rejection::AliasLimit { collection });
    }
    Ok(())
}

/// Points an alias at a collection, and adds it to the collection's row.
fn attach(txn: &mut Txn<'_>, collection: &mut Collection, name: &str) {
    let Err(index) = collection
        .aliases
        .binary_search_by(|alias| alias.as_str().cmp(name))
    else {
        return;
    };
    collection.aliases.insert(index, name.to_owned());
    ALIASES.put(txn, (collection.database_id, name), &alias_row(collection, name));
    collection::put(txn, collection);
}

/// Removes an alias from its collection's row. The caller updates the alias's own row.
fn detach(txn: &mut Txn<'_>, alias: &Alias) {
    let mut collection =
        collection::by_id(txn, alias.collection_id).expect("an alias refers to an existing collection");
    collection.aliases.retain(|name| *name != alias.name);
    collection::put(txn, &collection);
}

pub(crate) fn update_collection_name(txn: &mut Txn<'_>, collection: &Collection) {
    for name in &collection.aliases {
        ALIASES.put(txn, (collection.database_id, name), &alias_row(collection, name));
    }
}

#[cfg(test)]
mod tests {
    use quorate_state::PageRequest;

    use crate::command::{AlterAlias, CoordinatorCommand as Command, DropAlias};
    use crate::fixture::{TestState, check_cases, create, create_alias, create_database, format_outcome};

    fn alter(alias: &str, collection: &str) -> Command {
        Command::AlterAlias(AlterAlias {
            alias: alias.into(),
            collection: collection.into(),
            ..AlterAlias::default()
        })
    }

    fn drop(database: &str, alias: &str) -> Command {
        Command::DropAlias(DropAlias {
            database: database.into(),
            alias: alias.into(),
        })
    }

    #[test]
    fn aliases_are_created_moved_and_dropped() {
        let setup = || vec![create("books"), create("films"), create_alias("a", "books")];
        check_cases(vec![
            (
                "a new alias",
                vec![create("books")],
                create_alias("a", "books"),
                "AliasCreated",
            ),
            (
                "repeated create",
                setup(),
                create_alias("a", "books"),
                "AliasCreated",
            ),
            (
                "the alias already points at another collection",
                setup(),
                create_alias("a", "films"),
                "the alias \"a\" in database \"default\" points at collection \"books\"; alter it to move it",
            ),
            (
                "the alias has the name of another collection",
                setup(),
                create_alias("films", "books"),
                "a collection in database \"default\" is already named \"films\"; choose another alias",
            ),
            (
                "the alias has the name of its target",
                setup(),
                create_alias("books", "books"),
                "a collection in database \"default\" is already named \"books\"; choose another alias",
            ),
            (
                "target is an alias",
                setup(),
                create_alias("b", "a"),
                "collection \"a\" in database \"default\": the name is an alias; use the collection's own name",
            ),
            (
                "target is missing",
                vec![],
                create_alias("a", "books"),
                "there is no collection \"books\" in database \"default\"",
            ),
            (
                "a bad name",
                setup(),
                create_alias("a-b", "books"),
                "the alias name \"a-b\" may contain only letters, digits and underscores",
            ),
            ("moving an alias", setup(), alter("a", "films"), "AliasAltered"),
            (
                "moving an alias to its current target",
                setup(),
                alter("a", "books"),
                "AliasAltered",
            ),
            (
                "moving a missing alias",
                setup(),
                alter("b", "films"),
                "there is no alias \"b\" in database \"default\"",
            ),
            (
                "moving an alias to a missing collection",
                setup(),
                alter("a", "maps"),
                "there is no collection \"maps\" in database \"default\"",
            ),
            (
                "dropping an alias",
                setup(),
                drop("", "a"),
                "AliasDropped { existed: true }",
            ),
            (
                "dropping a missing alias",
                setup(),
                drop("", "b"),
                "AliasDropped { existed: false }",
            ),
            (
                "dropping an alias from a missing database",
                setup(),
                drop("db", "a"),
                "there is no database \"db\"",
            ),
            (
                "dropping an alias from another database",
                vec![create("books"), create_alias("a", "books"), create_database("db")],
                drop("db", "a"),
                "AliasDropped { existed: false }",
            ),
        ]);
    }

    #[test]
    fn collection_lists_its_aliases() {
        let mut state = TestState::new();
        for command in [
            create("books"),
            create("films"),
            create_alias("z", "books"),
            create_alias("a", "books"),
        ] {
            assert!(state.apply(&command).is_ok());
        }
        let aliases = |state: &TestState, name: &str| {
            let image = state.image();
            image
                .describe_collection("", name)
                .expect("the object exists")
                .aliases
        };
        assert_eq!(aliases(&state, "a"), ["a", "z"]);
        assert!(state.apply(&alter("z", "films")).is_ok());
        assert_eq!(
            (aliases(&state, "books"), aliases(&state, "z")),
            (vec!["a".into()], vec!["z".into()])
        );
        let image = state.image();
        let alias = image.describe_alias("", "z").expect("the object exists");
        assert_eq!(alias.collection_name, "films");
        let page = image
            .list_aliases("", "films", &PageRequest::default())
            .expect("the object exists");
        assert_eq!(page.items, [alias]);
    }

    #[test]
    fn collection_has_at_most_256_aliases() {
        let mut state = TestState::new();
        assert!(state.apply(&create("books")).is_ok() && state.apply(&create("films")).is_ok());
        for number in 0..256 {
            assert!(state.apply(&create_alias(&format!("a{number}"), "books")).is_ok());
        }
        let limit = "collection \"books\" has 256 aliases, which is the limit; drop one first";
        assert_eq!(format_outcome(state.apply(&create_alias("b", "books"))), limit);
        assert!(state.apply(&create_alias("b", "films")).is_ok());
        assert_eq!(format_outcome(state.apply(&alter("b", "books"))), limit);
    }
}
