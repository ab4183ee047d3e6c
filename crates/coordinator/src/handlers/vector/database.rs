//! Creates, alters and drops databases.

use quorate_state::truncated;
use quorate_types::limits::DATABASES_MAX;

use crate::command::{AlterDatabase, CreateDatabase, DropDatabase};
use crate::object_id::DatabaseId;
use crate::rejection::CoordinatorRejection as Rejection;
use crate::rejection::catalog::NameKind;
use crate::reply::CoordinatorReply as Reply;
use crate::txn::Txn;
use crate::vector::catalog::database::{self, BY_NAME, DATABASES, DEFAULT_DATABASE, Database, or_default};
use crate::vector::catalog::properties::{self, Properties};
use crate::vector::catalog::{collection, name};

/// Creates the default database, as the first write of a cluster.
pub(crate) fn create_default(txn: &mut Txn<'_>) {
    insert(txn, DEFAULT_DATABASE, Properties::new());
}

pub(crate) fn create(txn: &mut Txn<'_>, command: &CreateDatabase) -> Result<Reply, Rejection> {
    let CreateDatabase { name, properties } = command;
    name::check(NameKind::Database, name)?;
    properties::check("properties", properties)?;
    if BY_NAME.has(txn, name) {
        return Err(Rejection::DatabaseExists {
            name: truncated(name),
        });
    }
    if txn.counts.databases >= DATABASES_MAX as u64 {
        return Err(Rejection::DatabaseLimit);
    }
    Ok(Reply::DatabaseCreated {
        id: insert(txn, name, properties.clone()),
    })
}

pub(crate) fn drop_database(txn: &mut Txn<'_>, command: &DropDatabase) -> Result<Reply, Rejection> {
    let name = or_default(&command.name);
    if name == DEFAULT_DATABASE {
        return Err(Rejection::DatabaseIsDefault);
    }
    let Some(id) = BY_NAME.get(txn, name) else {
        return Ok(Reply::DatabaseDropped { existed: false });
    };
    if collection::any_in_database(txn, id) {
        return Err(Rejection::DatabaseNotEmpty {
            name: truncated(name),
        });
    }
    DATABASES.delete(txn, id);
    BY_NAME.delete(txn, name);
    txn.counts.databases -= 1;
    Ok(Reply::DatabaseDropped { existed: true })
}

pub(crate) fn alter(txn: &mut Txn<'_>, command: &AlterDatabase) -> Result<Reply, Rejection> {
    let mut database = database::describe(txn, &command.name)?;
    database.properties = properties::merge(&database.properties, &command.set, &command.remove)?;
    properties::check("set", &database.properties)?;
    DATABASES.put(txn, database.id, &database);
    Ok(Reply::DatabaseAltered)
}

fn insert(txn: &mut Txn<'_>, name: &str, properties: Properties) -> DatabaseId {
    let database = Database {
        id: DatabaseId(txn.next_id()),
        name: name.to_owned(),
        properties,
        created_at: txn.log_time,
    };
    DATABASES.put(txn, database.id, &database);
    BY_NAME.put(txn, name, &database.id);
    txn.counts.databases += 1;
    database.id
}

#[cfg(test)]
mod tests {
    use quorate_state::PageRequest;

    use crate::command::{AlterDatabase, CoordinatorCommand as Command, DropDatabase};
    use crate::fixture::{TestState, check_cases, create, create_database, create_with, format_outcome};

    fn drop(name: &str) -> Command {
        Command::DropDatabase(DropDatabase { name: name.into() })
    }

    fn alter(name: &str, set: &[(&str, &str)], remove: &[&str]) -> Command {
        let owned = |(key, value): &(&str, &str)| ((*key).to_owned(), (*value).to_owned());
        Command::AlterDatabase(AlterDatabase {
            name: name.into(),
            set: set.iter().map(owned).collect(),
            remove: remove.iter().map(|key| (*key).to_owned()).collect(),
        })
    }

    #[test]
    fn databases_are_created_altered_and_dropped() {
        let in_db = || create_with("books", |create| create.database = "db".into());
        check_cases(vec![
            (
                "a duplicate name",
                vec![create_database("db")],
                create_database("db"),
                "database \"db\" already exists",
            ),
            (
                "the default database already exists",
                vec![],
                create_database("default"),
                "database \"default\" already exists",
            ),
            (
                "an invalid name",
                vec![],
                create_database("d b"),
                "the database name \"d b\" may contain only letters, digits and underscores",
            ),
            (
                "an empty database is dropped",
                vec![create_database("db")],
                drop("db"),
                "DatabaseDropped { existed: true }",
            ),
            (
                "dropping a missing database succeeds",
                vec![],
                drop("db"),
                "DatabaseDropped { existed: false }",
            ),
            (
                "a database with collections cannot be dropped",
                vec![create_database("db"), in_db()],
                drop("db"),
                "the database \"db\" still has collections; drop or move them first",
            ),
            (
                "the default database cannot be dropped",
                vec![],
                drop("default"),
                "the default database cannot be dropped",
            ),
            (
                "an empty name means the default database",
                vec![],
                drop(""),
                "the default database cannot be dropped",
            ),
            (
                "a missing database cannot be altered",
                vec![],
                alter("db", &[], &[]),
                "there is no database \"db\"",
            ),
            (
                "the default database can be altered",
                vec![],
                alter("", &[("k", "v")], &["x"]),
                "DatabaseAltered",
            ),
            (
                "a key cannot be both set and removed",
                vec![],
                alter("", &[("k", "v")], &["k"]),
                "the parameter remove.k is both set and removed; do one of them",
            ),
            (
                "a collection needs its database",
                vec![],
                in_db(),
                "there is no database \"db\"",
            ),
        ]);
    }

    #[test]
    fn cluster_has_at_most_64_databases() {
        let mut state = TestState::new();
        for number in 1..64 {
            assert!(state.apply(&create_database(&format!("db{number}"))).is_ok());
        }
        let outcome = state.apply(&create_database("one_more"));
        assert_eq!(
            format_outcome(outcome),
            "there are 64 databases, which is the limit; drop one first"
        );
        assert!(state.apply(&drop("db7")).is_ok());
        assert!(state.apply(&create_database("one_more")).is_ok());
    }

    #[test]
    fn properties_are_merged_and_an_unchanged_database_makes_no_revision() {
        let mut state = TestState::new();
        assert!(state.apply(&alter("", &[("a", "1"), ("b", "2")], &[])).is_ok());
        assert!(state.apply(&alter("", &[("b", "3")], &["a"])).is_ok());
        let image = state.image();
        let database = image.describe_database("").expect("the database exists");
        assert_eq!(database.properties, [("b".to_owned(), "3".to_owned())].into());
        assert!(state.apply(&alter("", &[("b", "3")], &["a"])).is_ok());
        assert_eq!(state.image().revision(), image.revision());
        let page = image.list_databases(&PageRequest::default()).expect("a page");
        assert_eq!(page.items, [database]);
        assert!(state.apply(&create("books")).is_ok());
    }
}
