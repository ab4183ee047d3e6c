//! Table-driven tests of the commands that load collections and manage resource groups. A case is (label,
//! setup commands, command under test, expected reply or error). The default group can be given as "".

mod harness;
mod scenarios;
mod segment_map;
mod watch;

use quorate_state::feature::FEATURE_LEVEL_MAX;

use super::command::{LoadCollection, QueryCommand, ReleaseCollection, TransferNode, TransferReplicas};
use super::resource_group::DEFAULT_RESOURCE_GROUP;
use crate::command::{CoordinatorCommand as Command, OpenSession};
use crate::fixture::check_cases_with_assignments as check_cases;
use crate::fixture::{
    TestState, create, create_alias, create_partition, drop_collection, format_outcome, open_session, worker,
};
use crate::handlers::dispatch::execute_query;

fn load_with(change: impl Fn(&mut LoadCollection)) -> Command {
    let mut command = LoadCollection {
        collection: "books".into(),
        ..LoadCollection::default()
    };
    change(&mut command);
    Command::Query(QueryCommand::Load(command))
}

fn load(replicas: u32) -> Command {
    load_with(|load| load.replicas = replicas)
}

fn load_partition(name: &str) -> Command {
    load_with(|load| load.partitions = vec![name.into()])
}

fn release(partitions: &[&str]) -> Command {
    Command::Query(QueryCommand::Release(ReleaseCollection {
        collection: "books".into(),
        partitions: partitions.iter().map(|name| (*name).to_owned()).collect(),
        ..ReleaseCollection::default()
    }))
}

fn create_group(name: &str) -> Command {
    Command::Query(QueryCommand::CreateResourceGroup { name: name.into() })
}

fn drop_group(name: &str) -> Command {
    Command::Query(QueryCommand::DropResourceGroup { name: name.into() })
}

fn transfer_node(node: &str, group: &str) -> Command {
    Command::Query(QueryCommand::TransferNode(TransferNode {
        node: node.into(),
        resource_group: group.into(),
    }))
}

fn transfer_replicas(from: &str, to: &str, replicas: u32) -> Command {
    Command::Query(QueryCommand::TransferReplicas(TransferReplicas {
        collection: "books".into(),
        from: from.into(),
        to: to.into(),
        replicas,
        ..TransferReplicas::default()
    }))
}

fn pause(paused: bool) -> Command {
    Command::Query(QueryCommand::PauseBalance { paused })
}

fn open_session_in_group(name: &str, group: &str) -> Command {
    let mut worker = worker(name);
    worker.resource_group = group.into();
    Command::OpenSession(OpenSession {
        worker,
        ttl_ms: 10_000,
    })
}

#[test]
fn collections_and_partitions_are_loaded_and_released() {
    let books = || vec![create("books"), create_partition("books", "p")];
    let loaded = |more: Vec<Command>| [books(), vec![load(0)], more].concat();
    let load_in_groups = |replicas: u32, groups: usize| {
        load_with(|load| {
            load.replicas = replicas;
            load.resource_groups = vec![String::new(); groups];
        })
    };
    check_cases(vec![
        (
            "one replica by default",
            books(),
            load(0),
            "Query(Loaded { replicas: 1 })",
        ),
        ("3 replicas", books(), load(3), "Query(Loaded { replicas: 3 })"),
        (
            "0 keeps the replica count",
            [books(), vec![load(3)]].concat(),
            load(0),
            "Query(Loaded { replicas: 3 })",
        ),
        (
            "reloading with fewer replicas",
            [books(), vec![load(3)]].concat(),
            load(1),
            "Query(Loaded { replicas: 1 })",
        ),
        (
            "one replica for each group",
            books(),
            load_in_groups(0, 2),
            "Query(Loaded { replicas: 2 })",
        ),
        (
            "too many replicas",
            books(),
            load(17),
            "the parameter replicas must be from 0 to 16",
        ),
        (
            "more groups than replicas",
            books(),
            load_in_groups(1, 2),
            "the parameter resource_groups has more than 1 entries",
        ),
        (
            "more groups than the replica limit",
            books(),
            load_in_groups(0, 17),
            "the parameter replicas must be from 0 to 16",
        ),
        (
            "loading into a missing group",
            books(),
            load_with(|load| load.resource_groups = vec!["g".into()]),
            "there is no resource group \"g\"",
        ),
        (
            "loading by alias",
            [books(), vec![create_alias("b", "books")]].concat(),
            load_with(|load| load.collection = "b".into()),
            "Query(Loaded { replicas: 1 })",
        ),
        (
            "loading a missing collection",
            vec![],
            load(0),
            "there is no collection \"books\" in database \"default\"",
        ),
        (
            "loading one partition",
            books(),
            load_partition("p"),
            "Query(Loaded { replicas: 1 })",
        ),
        (
            "loading a missing partition",
            books(),
            load_partition("q"),
            "there is no partition \"q\" in collection \"books\"",
        ),
        (
            "releasing a loaded collection",
            loaded(vec![]),
            release(&[]),
            "Query(Released { existed: true })",
        ),
        (
            "releasing a collection twice",
            loaded(vec![release(&[])]),
            release(&[]),
            "Query(Released { existed: false })",
        ),
        (
            "a partition released",
            loaded(vec![]),
            release(&["p"]),
            "Query(Released { existed: true })",
        ),
        (
            "a partition released twice",
            loaded(vec![release(&["p"])]),
            release(&["p"]),
            "Query(Released { existed: false })",
        ),
        (
            "releasing a collection whose partitions were all released",
            loaded(vec![release(&["p"]), release(&["_default"])]),
            release(&[]),
            "Query(Released { existed: false })",
        ),
        (
            "releasing a missing partition",
            loaded(vec![]),
            release(&["q"]),
            "there is no partition \"q\" in collection \"books\"",
        ),
        (
            "releasing a missing collection",
            vec![],
            release(&[]),
            "there is no collection \"books\" in database \"default\"",
        ),
    ]);
}

#[test]
fn resource_groups_are_created_and_dropped_when_empty() {
    let group = || vec![create_group("g")];
    let group_and = |more: Vec<Command>| [group(), more].concat();
    let long = "g".repeat(256);
    let not_empty = "the resource group \"g\" still has nodes or replicas; transfer them first";
    let load_in_group = || load_with(|load| load.resource_groups = vec!["g".into()]);
    check_cases(vec![
        (
            "new group",
            vec![],
            create_group("g"),
            "Query(ResourceGroupCreated)",
        ),
        (
            "a name that is taken",
            group(),
            create_group("g"),
            "resource group \"g\" already exists",
        ),
        (
            "creating the default group",
            vec![],
            create_group(DEFAULT_RESOURCE_GROUP),
            "resource group \"__default_resource_group\" already exists",
        ),
        (
            "an empty group name",
            vec![],
            create_group(""),
            "the resource group name \"\" is empty",
        ),
        (
            "a name that is too long",
            vec![],
            create_group(&long),
            &format!(
                "the resource group name {:?} is longer than 255 bytes",
                &long[1..]
            ),
        ),
        (
            "dropping an empty group",
            group(),
            drop_group("g"),
            "Query(ResourceGroupDropped { existed: true })",
        ),
        (
            "dropping a missing group",
            group(),
            drop_group("h"),
            "Query(ResourceGroupDropped { existed: false })",
        ),
        (
            "dropping the default group",
            group(),
            drop_group(""),
            "the default resource group cannot be dropped",
        ),
        (
            "dropping a group that a node has joined",
            group_and(vec![open_session_in_group("q", "g")]),
            drop_group("g"),
            not_empty,
        ),
        (
            "dropping a group with a transferred node",
            group_and(vec![open_session("q"), transfer_node("q", "g")]),
            drop_group("g"),
            not_empty,
        ),
        (
            "dropping a group with a replica",
            group_and(vec![create("books"), load_in_group()]),
            drop_group("g"),
            not_empty,
        ),
        (
            "dropping a group after its replica left",
            group_and(vec![
                create("books"),
                load_in_group(),
                transfer_replicas("g", "", 1),
            ]),
            drop_group("g"),
            "Query(ResourceGroupDropped { existed: true })",
        ),
        (
            "dropping a group after its collection was dropped",
            group_and(vec![create("books"), load_in_group(), drop_collection("books")]),
            drop_group("g"),
            "Query(ResourceGroupDropped { existed: true })",
        ),
        (
            "transferring an unknown node",
            group(),
            transfer_node("q", "g"),
            "there is no query node \"q\" with a live session",
        ),
        (
            "transferring a node to a missing group",
            group_and(vec![open_session("q")]),
            transfer_node("q", "h"),
            "there is no resource group \"h\"",
        ),
        (
            "transferring more replicas than exist",
            group_and(vec![create("books"), load(2)]),
            transfer_replicas("", "g", 3),
            "collection \"books\" has only 2 replicas in the resource group \"__default_resource_group\"; request at most that many",
        ),
        (
            "transferring zero replicas",
            group_and(vec![create("books"), load(2)]),
            transfer_replicas("", "g", 0),
            "the parameter replicas must be from 1 to 16",
        ),
        (
            "transferring replicas of an unloaded collection",
            group_and(vec![create("books")]),
            transfer_replicas("", "g", 1),
            "the collection \"books\" is not loaded; load it first",
        ),
        (
            "pausing rebalancing",
            group(),
            pause(true),
            "Query(BalancePaused { paused: true })",
        ),
        (
            "resuming rebalancing",
            group_and(vec![pause(true)]),
            pause(false),
            "Query(BalancePaused { paused: false })",
        ),
    ]);
}

#[test]
fn number_of_resource_groups_is_limited() {
    let mut state = TestState::at_feature_level(FEATURE_LEVEL_MAX);
    state.change(|txn| {
        for number in 1..quorate_types::limits::RESOURCE_GROUPS_MAX {
            let name = format!("g{number}");
            execute_query(txn, &QueryCommand::CreateResourceGroup { name }).expect("below the limit");
        }
    });
    assert_eq!(
        format_outcome(state.apply(&create_group("h"))),
        "there are 1024 resource groups, which is the limit; drop one first"
    );
}
