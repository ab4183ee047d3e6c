//! Tests of catalog lookups after sequences of watch events.

use super::*;

fn resource(kind: Kind) -> Option<v1::Resource> {
    Some(v1::Resource { kind: Some(kind) })
}

fn event(before: Option<Kind>, after: Option<Kind>) -> v1::Event {
    v1::Event {
        before: before.and_then(resource),
        after: after.and_then(resource),
        ..Default::default()
    }
}

fn added(kind: Kind) -> v1::Event {
    event(None, Some(kind))
}

fn removed(kind: Kind) -> v1::Event {
    event(Some(kind), None)
}

fn database(id: u64, name: &str) -> Kind {
    Kind::Database(v1::Database {
        id,
        name: name.to_owned(),
        ..Default::default()
    })
}

fn collection(id: u64, name: &str, aliases: &[&str]) -> Kind {
    let shard = |number| v1::Shard {
        virtual_channel: format!("{id}v{number}"),
        ..Default::default()
    };
    Kind::Collection(v1::Collection {
        id,
        database_id: 1,
        name: name.to_owned(),
        aliases: aliases.iter().map(|alias| (*alias).to_owned()).collect(),
        shards: (0..2).map(shard).collect(),
        ..Default::default()
    })
}

fn partition(id: u64, collection_id: u64, name: &str) -> Kind {
    Kind::Partition(v1::Partition {
        id,
        collection_id,
        name: name.to_owned(),
        ..Default::default()
    })
}

fn index(collection_id: u64, name: &str) -> Kind {
    Kind::Index(v1::IndexInfo {
        collection_id,
        name: name.to_owned(),
        ..Default::default()
    })
}

fn load(collection_id: u64, replicas: &[u64]) -> Kind {
    let replica = |replica_id: &u64| v1::LoadedReplica {
        replica_id: *replica_id,
        ..Default::default()
    };
    Kind::Load(v1::Load {
        collection_id,
        all_but: true,
        replicas: replicas.iter().map(replica).collect(),
        ..Default::default()
    })
}

fn session(epoch: u64, name: &str) -> Kind {
    Kind::Session(v1::Session {
        epoch,
        worker: Some(v1::Worker {
            kind: v1::WorkerKind::QueryNode.into(),
            name: name.to_owned(),
            ..Default::default()
        }),
        ..Default::default()
    })
}

/// The query node whose session has this epoch leads a shard of collection 7. It is `leaving` in a handover.
fn leads(epoch: u64, (replica_id, shard): (u64, u32), leaving: bool) -> Kind {
    Kind::ShardLeadership(v1::ShardLeadership {
        collection_id: 7,
        replica_id,
        shard,
        worker_id: epoch,
        epoch,
        leaving,
    })
}

/// Formats the shard leaders as `REPLICA:NODE`, with `|` between shard 0 and shard 1.
fn leaders(lookup: &CatalogLookup) -> String {
    let cached = lookup.get(7).expect("collection 7");
    let shards = cached.shard_leaders.iter().map(|shard| {
        let leaders = shard.leaders.iter().map(|leader| {
            let node = leader.node.as_ref().map_or("", |node| &node.name);
            format!("{}:{node}", leader.replica_id)
        });
        leaders.collect::<Vec<_>>().join(" ")
    });
    shards.collect::<Vec<_>>().join(" | ")
}

#[test]
fn collections_are_found_by_their_current_names_and_aliases() {
    let (default, books) = (database(1, "default"), collection(7, "books", &["b"]));
    // Each step ends with names and the collection ids that they must resolve to; 0 means not found.
    let steps: Vec<(&str, Vec<v1::Event>, &[(&str, u64)])> = vec![
        ("an empty catalog", vec![], &[("books", 0)]),
        (
            "a collection is created",
            vec![added(default.clone()), added(books.clone())],
            &[("books", 7), ("b", 7), ("c", 0)],
        ),
        (
            "an alias moves to a collection whose event comes first",
            vec![
                added(collection(8, "maps", &["b"])),
                event(Some(books), Some(collection(7, "books", &[]))),
            ],
            &[("books", 7), ("b", 8), ("maps", 8)],
        ),
        (
            "a collection is renamed",
            vec![event(
                Some(collection(7, "books", &[])),
                Some(collection(7, "old_books", &[])),
            )],
            &[("books", 0), ("old_books", 7)],
        ),
        (
            "the database is altered",
            vec![event(Some(default.clone()), Some(default))],
            &[("old_books", 7), ("b", 8)],
        ),
        (
            "a collection is dropped",
            vec![removed(collection(8, "maps", &["b"]))],
            &[("maps", 0), ("b", 0), ("old_books", 7)],
        ),
    ];
    let mut lookup = CatalogLookup::default();
    for (name, events, want) in steps {
        lookup.apply(events);
        for (lookup_name, id) in want {
            for database in ["", "default"] {
                let found = lookup
                    .find(database, lookup_name)
                    .map_or(0, |found| found.collection.id);
                assert_eq!(found, *id, "{name}: {lookup_name}");
            }
        }
        assert!(lookup.find("another", "old_books").is_none());
    }
}

#[test]
fn shard_leaders_follow_loads_nodes_and_their_sessions() {
    // Each is a pair of a replica id and a shard number.
    let (shard_0, shard_1) = ((31, 0), (31, 1));
    let steps: Vec<(&str, Vec<v1::Event>, &str)> = vec![
        (
            "not loaded",
            vec![added(collection(7, "books", &[])), added(session(1, "q1"))],
            "",
        ),
        ("loaded", vec![added(load(7, &[31, 32]))], " | "),
        (
            "q1 leads shard 0",
            vec![added(leads(1, shard_0, false))],
            "31:q1 | ",
        ),
        (
            "q1 leads both shards, and q2 leads before its session is known",
            vec![added(leads(1, shard_1, false)), added(leads(2, (32, 1), false))],
            "31:q1 | 31:q1",
        ),
        (
            "q2's session arrives",
            vec![added(session(2, "q2"))],
            "31:q1 | 31:q1 32:q2",
        ),
        (
            "q3 takes over shard 0 while q1 is leaving",
            vec![
                added(session(3, "q3")),
                added(leads(3, shard_0, false)),
                event(Some(leads(1, shard_0, false)), Some(leads(1, shard_0, true))),
            ],
            "31:q3 | 31:q1 32:q2",
        ),
        (
            "the successor dies before the old leader has released the shard",
            vec![removed(session(3, "q3"))],
            "31:q1 | 31:q1 32:q2",
        ),
        (
            "q1 restarts with a new session",
            vec![removed(session(1, "q1")), added(session(4, "q1"))],
            " | 32:q2",
        ),
        (
            "the restarted node leads shard 1 again",
            vec![
                event(Some(leads(1, shard_1, false)), Some(leads(4, shard_1, false))),
                removed(leads(1, shard_0, true)),
                removed(leads(3, shard_0, false)),
            ],
            " | 31:q1 32:q2",
        ),
        (
            "fewer replicas",
            vec![event(Some(load(7, &[31, 32])), Some(load(7, &[31])))],
            " | 31:q1",
        ),
        ("released", vec![removed(load(7, &[31]))], ""),
    ];
    let mut lookup = CatalogLookup::default();
    for (name, events, want) in steps {
        lookup.apply(events);
        assert_eq!(leaders(&lookup), want, "{name}");
    }
    assert!(!lookup.get(7).expect("the collection is cached").is_searchable());
}

fn all_resources() -> Vec<Kind> {
    vec![
        database(1, "default"),
        collection(7, "books", &["b"]),
        partition(70, 7, "_default"),
        partition(71, 7, "p"),
        session(1, "q1"),
        leads(1, (31, 0), false),
        leads(1, (31, 1), false),
        load(7, &[31]),
        index(7, "vec"),
    ]
}

#[test]
fn event_order_does_not_matter_and_deletions_leave_nothing_behind() {
    let count = all_resources().len();
    for rotation in 0..count {
        let mut events = all_resources();
        events.rotate_left(rotation);
        if rotation % 2 == 1 {
            events.reverse();
        }
        let mut lookup = CatalogLookup::default();
        // Apply the events one by one, as if each came in a separate message.
        for kind in events.clone() {
            lookup.apply(vec![added(kind)]);
        }
        let books = lookup.find("", "b").expect("the collection is cached");
        assert_eq!(leaders(&lookup), "31:q1 | 31:q1", "{rotation}");
        assert!(books.is_searchable() && books.is_loaded(71) && books.indexes.contains_key("vec"));
        assert_eq!(books.partitions.get("p"), Some(&71));
        for kind in events {
            lookup.apply(vec![removed(kind)]);
        }
        assert_eq!(
            books.partitions.len(),
            2,
            "the result of an earlier lookup does not change"
        );
        assert!(
            lookup.collections.is_empty() && lookup.nodes.is_empty(),
            "{lookup:?}"
        );
        assert!(lookup.databases.is_empty());
    }
}

#[test]
fn a_load_lists_either_the_loaded_partitions_or_the_excluded_partitions() {
    // A load is `(all_but, partition_ids)`. With `all_but`, the listed partitions are the excluded ones.
    let cases = [
        (None, false),
        (Some((true, vec![])), true),
        (Some((true, vec![9])), false),
        (Some((false, vec![])), false),
        (Some((false, vec![9])), true),
    ];
    for (load, want) in cases {
        let load = load.map(|(all_but, partition_ids)| v1::Load {
            all_but,
            partition_ids,
            ..Default::default()
        });
        let cached = CatalogCollection {
            load,
            ..Default::default()
        };
        assert_eq!(cached.is_loaded(9), want, "{:?}", cached.load);
    }
}
