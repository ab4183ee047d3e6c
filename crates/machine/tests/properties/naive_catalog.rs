//! A minimal model of the catalog: maps of names, and whether each command is accepted.
//!
//! It has Milvus' rules for names, aliases and partitions, without ids, schemas, channels or limits. It
//! shares only the command types with the machine.

use std::collections::{BTreeMap, BTreeSet};

use proptest::prelude::*;
use quorate_coordinator::{
    AlterAlias, CoordinatorCommand, CreateAlias, CreateCollection, CreateDatabase, CreatePartition, DataType,
    DropAlias, DropCollection, DropDatabase, DropPartition, Field, Properties, RenameCollection, Schema,
};
use quorate_machine::{Command, StateImage};
use quorate_state::PageRequest;

#[derive(Debug, Default, PartialEq, Eq)]
pub(crate) struct NaiveCatalog(BTreeMap<String, Database>);

#[derive(Debug, Default, PartialEq, Eq)]
struct Database {
    collections: BTreeMap<String, Collection>,
    /// The collection name of each alias.
    aliases: BTreeMap<String, String>,
}

#[derive(Debug, Clone, PartialEq, Eq)]
struct Collection {
    shards: u32,
    has_partition_key: bool,
    partitions: BTreeSet<String>,
}

impl Database {
    fn by_own_name(&self, name: &str) -> Option<&Collection> {
        if self.aliases.contains_key(name) {
            None
        } else {
            self.collections.get(name)
        }
    }

    fn by_name_or_alias(&mut self, name: &str) -> Option<&mut Collection> {
        let name = self.aliases.get(name).map_or(name, String::as_str).to_owned();
        self.collections.get_mut(&name)
    }

    fn has_aliases(&self, collection: &str) -> bool {
        self.aliases.values().any(|target| target == collection)
    }
}

/// The only invalid names in the random pool are the empty one and one with a space.
fn is_valid_name(name: &str) -> bool {
    !name.is_empty() && !name.contains(' ')
}

fn or_default(database: &str) -> &str {
    if database.is_empty() { "default" } else { database }
}

fn initial_partitions(has_partition_key: bool, partitions: u32) -> BTreeSet<String> {
    match (has_partition_key, partitions) {
        (false, _) => BTreeSet::from(["_default".to_owned()]),
        (true, count) => (0..if count == 0 { 16 } else { count })
            .map(|number| format!("_default_{number}"))
            .collect(),
    }
}

impl NaiveCatalog {
    pub(crate) fn new() -> Self {
        Self(BTreeMap::from([("default".to_owned(), Database::default())]))
    }

    /// Applies a command, and returns whether it was accepted.
    pub(crate) fn run(&mut self, command: &Command) -> bool {
        self.try_apply(command).is_some()
    }

    fn database(&mut self, name: &str) -> Option<&mut Database> {
        self.0.get_mut(or_default(name))
    }

    fn try_apply(&mut self, command: &Command) -> Option<()> {
        match command {
            Command::Coordinator(CoordinatorCommand::CreateDatabase(CreateDatabase { name, .. })) => {
                let is_new = is_valid_name(name) && !self.0.contains_key(name);
                is_new.then(|| self.0.insert(name.clone(), Database::default()))?;
            }
            Command::Coordinator(CoordinatorCommand::DropDatabase(DropDatabase { name })) => {
                let name = or_default(name);
                let is_empty = self
                    .0
                    .get(name)
                    .is_none_or(|database| database.collections.is_empty());
                (name != "default" && is_empty).then(|| self.0.remove(name))?;
            }
            Command::Coordinator(CoordinatorCommand::CreateCollection(command)) => {
                self.create_collection(command)?
            }
            Command::Coordinator(CoordinatorCommand::DropCollection(DropCollection { database, name })) => {
                if let Some(database) = self.database(database) {
                    let has_no_alias = !database.aliases.contains_key(name) && !database.has_aliases(name);
                    has_no_alias.then(|| database.collections.remove(name))?;
                }
            }
            Command::Coordinator(CoordinatorCommand::RenameCollection(command)) => self.rename(command)?,
            Command::Coordinator(CoordinatorCommand::CreatePartition(CreatePartition {
                database,
                collection,
                name,
            })) => {
                let collection = self.database(database)?.by_name_or_alias(collection)?;
                (!collection.has_partition_key).then(|| collection.partitions.insert(name.clone()))?;
            }
            Command::Coordinator(CoordinatorCommand::DropPartition(DropPartition {
                database,
                collection,
                name,
            })) => {
                let collection = self.database(database)?.by_name_or_alias(collection)?;
                (!collection.has_partition_key && name != "_default")
                    .then(|| collection.partitions.remove(name))?;
            }
            Command::Coordinator(CoordinatorCommand::CreateAlias(CreateAlias {
                database,
                collection,
                alias,
            })) => {
                let database = self.database_for_alias(database, collection, alias)?;
                let target = database
                    .aliases
                    .entry(alias.clone())
                    .or_insert_with(|| collection.clone());
                (target == collection).then_some(())?;
            }
            Command::Coordinator(CoordinatorCommand::AlterAlias(AlterAlias {
                database,
                collection,
                alias,
            })) => {
                let database = self.database_for_alias(database, collection, alias)?;
                database.aliases.get_mut(alias)?.clone_from(collection);
            }
            Command::Coordinator(CoordinatorCommand::DropAlias(DropAlias { database, alias })) => {
                self.database(database)?.aliases.remove(alias);
            }
            other => unreachable!("{other:?} is never generated"),
        }
        Some(())
    }

    fn create_collection(&mut self, command: &CreateCollection) -> Option<()> {
        let has_partition_key = command.schema.fields.iter().any(|field| field.partition_key);
        let wanted = Collection {
            shards: command.shards.max(1),
            has_partition_key,
            partitions: initial_partitions(has_partition_key, command.partitions),
        };
        let database = self.database(&command.database)?;
        if !is_valid_name(&command.name) || database.aliases.contains_key(&command.name) {
            return None;
        }
        let stored = database.collections.entry(command.name.clone());
        let stored = stored.or_insert_with(|| wanted.clone());
        // Creating an identical collection again succeeds. Manually added partitions are not compared.
        let is_same = (stored.shards, stored.has_partition_key) == (wanted.shards, has_partition_key)
            && (!has_partition_key || stored.partitions == wanted.partitions);
        is_same.then_some(())
    }

    fn rename(&mut self, command: &RenameCollection) -> Option<()> {
        let RenameCollection {
            database,
            name,
            new_name,
            new_database,
        } = command;
        let from = or_default(database).to_owned();
        let to = if new_database.is_empty() {
            from.clone()
        } else {
            new_database.clone()
        };
        let target = self.0.get(&to)?;
        if !is_valid_name(new_name)
            || (&from, name) == (&to, new_name)
            || target.collections.contains_key(new_name)
            || target.aliases.contains_key(new_name)
        {
            return None;
        }
        let source = self.0.get_mut(&from)?;
        let collection = source.by_own_name(name)?.clone();
        if from != to && source.has_aliases(name) {
            return None;
        }
        source.collections.remove(name);
        for aliased in source.aliases.values_mut().filter(|aliased| *aliased == name) {
            aliased.clone_from(new_name);
        }
        self.0
            .get_mut(&to)?
            .collections
            .insert(new_name.clone(), collection);
        Some(())
    }

    /// Returns the database, if `alias` may point at `collection` in it.
    fn database_for_alias(&mut self, database: &str, collection: &str, alias: &str) -> Option<&mut Database> {
        let database = self.database(database)?;
        let is_valid = is_valid_name(alias) && !database.collections.contains_key(alias);
        (is_valid && database.by_own_name(collection).is_some()).then_some(database)
    }

    pub(crate) fn from_image(image: &StateImage) -> Self {
        let all = PageRequest {
            rows: 1_000,
            token: String::new(),
        };
        let databases = image.list_databases(&all).expect("a page").items;
        let databases = databases.into_iter().map(|database| {
            let collections = image
                .list_collections(&database.name, &all)
                .expect("a page")
                .items;
            let mut model = Database::default();
            for collection in collections {
                let partitions = image.list_partitions(&database.name, &collection.name, &all);
                let partitions = partitions.expect("a page").items.into_iter();
                let aliases = collection.aliases.iter().cloned();
                model
                    .aliases
                    .extend(aliases.map(|alias| (alias, collection.name.clone())));
                model.collections.insert(
                    collection.name,
                    Collection {
                        shards: collection.shards.len() as u32,
                        has_partition_key: collection.schema.fields.iter().any(|field| field.partition_key),
                        partitions: partitions.map(|partition| partition.name).collect(),
                    },
                );
            }
            (database.name, model)
        });
        Self(databases.collect())
    }
}

/// Commands on few names, so that they conflict.
pub(crate) fn catalog_command() -> impl Strategy<Value = Command> {
    let database =
        || prop::sample::select(vec!["", "", "default", "db", "nowhere"]).prop_map_into::<String>();
    let name = || prop::sample::select(vec!["a", "b", "c", "d", "not valid", ""]).prop_map_into::<String>();
    let partition =
        || prop::sample::select(vec!["p", "q", "_default", "_default_0"]).prop_map_into::<String>();
    let create = (database(), name(), any::<bool>(), 0u32..3, 0u32..4);
    prop_oneof![
        1 => database().prop_map(|name| {
            let properties = Properties::new();
            Command::from(CreateDatabase { name, properties })
        }),
        1 => database().prop_map(|name| Command::from(DropDatabase { name })),
        5 => create.prop_map(|(database, name, has_partition_key, shards, partitions)| {
            Command::from(CreateCollection {
                database,
                shards,
                partitions: if has_partition_key { partitions } else { 0 },
                ..CreateCollection::new(name, schema(has_partition_key))
            })
        }),
        2 => (database(), name())
            .prop_map(|(database, name)| Command::from(DropCollection { database, name })),
        2 => (database(), name(), name(), database()).prop_map(|(database, name, new_name, new_database)| {
            Command::from(RenameCollection { database, name, new_name, new_database })
        }),
        2 => (database(), name(), partition()).prop_map(|(database, collection, name)| {
            Command::from(CreatePartition { database, collection, name })
        }),
        2 => (database(), name(), partition()).prop_map(|(database, collection, name)| {
            Command::from(DropPartition { database, collection, name })
        }),
        3 => (database(), name(), name()).prop_map(|(database, collection, alias)| {
            Command::from(CreateAlias { database, collection, alias })
        }),
        1 => (database(), name(), name()).prop_map(|(database, collection, alias)| {
            Command::from(AlterAlias { database, collection, alias })
        }),
        2 => (database(), name())
            .prop_map(|(database, alias)| Command::from(DropAlias { database, alias })),
    ]
}

fn schema(has_partition_key: bool) -> Schema {
    let mut id = Field::new("id", DataType::Int64);
    id.primary_key = true;
    let mut vector = Field::new("vector", DataType::FloatVector);
    vector.dimension = 8;
    let mut tenant = Field::new("tenant", DataType::Int64);
    tenant.partition_key = true;
    let mut fields = vec![id, vector];
    fields.extend(has_partition_key.then_some(tenant));
    Schema {
        fields,
        dynamic_fields: false,
    }
}
