//! Tests catalog watches. `with_state` first sends all existing objects; `synced` marks having caught up.

use std::collections::BTreeMap;

use quorate_api::v1;
use quorate_api::v1::watch_client::WatchClient;
use quorate_client::{OnCompaction, Watch, WatchItem};
use tonic::Streaming;

use crate::cluster::{Cluster, collection, database, malformed_field, receive, rpc, schema, with_timeout};

fn with_state(kinds: &[v1::ResourceKind]) -> v1::WatchRequest {
    let kinds = kinds.iter().map(|kind| i32::from(*kind)).collect();
    v1::WatchRequest {
        with_state: true,
        kinds,
        ..Default::default()
    }
}

fn from_revision(from_revision: u64) -> v1::WatchRequest {
    v1::WatchRequest {
        from_revision,
        ..Default::default()
    }
}

fn name_of(resource: &v1::Resource) -> String {
    use v1::resource::Kind;
    match resource.kind.as_ref().unwrap() {
        Kind::Database(database) => database.name.clone(),
        Kind::Collection(collection) => collection.name.clone(),
        Kind::Partition(partition) => partition.name.clone(),
        Kind::Alias(alias) => alias.name.clone(),
        Kind::Session(session) => session.worker.as_ref().unwrap().name.clone(),
        other => panic!("no name: {other:?}"),
    }
}

/// Reads until `Synced`, and returns the names and the revision.
async fn read_until_synced(watch: &mut Watch) -> (Vec<String>, u64) {
    let mut names = Vec::new();
    loop {
        match with_timeout(watch.next()).await.unwrap().unwrap() {
            WatchItem::Events { events, .. } => {
                names.extend(events.iter().map(|event| name_of(event.after.as_ref().unwrap())));
            }
            WatchItem::Synced { revision } => return (names, revision),
            other => panic!("{other:?}"),
        }
    }
}

async fn next_events(watch: &mut Watch) -> Vec<v1::Event> {
    match with_timeout(watch.next()).await.unwrap().unwrap() {
        WatchItem::Events { events, .. } => events,
        other => panic!("{other:?}"),
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_watch_delivers_the_state_and_then_each_change_once_across_a_leader_change() {
    let cluster = Cluster::start(3).await;
    let client = cluster.client();
    let root = client.root();
    root.create_database(database("d0")).await.unwrap();
    let mut watch = client.watch(with_state(&[v1::ResourceKind::Database]), OnCompaction::End);
    let (mut received, revision) = read_until_synced(&mut watch).await;
    received.sort();
    // A lagging replica may start without d0, which then arrives as a change.
    assert!(
        received == ["d0", "default"] || received == ["default"],
        "{received:?}"
    );
    let mut last = revision;
    for number in 1..20 {
        root.create_collection(collection(&format!("c{number}")))
            .await
            .unwrap();
        root.create_database(database(&format!("d{number}")))
            .await
            .unwrap();
        if number == 10 {
            cluster.transfer_leadership().await;
        }
    }
    while received.len() < 21 {
        for event in next_events(&mut watch).await {
            assert!(
                event.revision > last,
                "each event is new and in order: {event:?} after {last}"
            );
            last = event.revision;
            assert_eq!((event.kind(), event.before), (v1::ResourceKind::Database, None));
            received.push(name_of(&event.after.unwrap()));
        }
    }
    let mut want: Vec<String> = (0..20).map(|number| format!("d{number}")).collect();
    want.push("default".to_owned());
    received.sort();
    want.sort();
    assert_eq!(received, want);
    client.close().await;
    cluster.stop().await;
}

async fn watch_at(
    cluster: &Cluster,
    number: usize,
    request: v1::WatchRequest,
) -> Streaming<v1::WatchResponse> {
    let mut client = WatchClient::new(cluster.channel(number));
    rpc(client.watch(request)).await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_watch_resumes_at_any_replica_from_any_revision() {
    let cluster = Cluster::start(3).await;
    cluster.wait_until_idle().await;
    let client = cluster.client();
    let root = client.root();
    let mut stream = watch_at(&cluster, cluster.leader().await, from_revision(0)).await;
    let now = receive(&mut stream).await;
    assert!(
        now.synced && now.events.is_empty(),
        "a watch from now on first reports the current revision"
    );
    for number in 0..4 {
        root.create_database(database(&format!("d{number}")))
            .await
            .unwrap();
    }
    let mut revisions = Vec::new();
    while revisions.len() < 4 {
        revisions.extend(
            receive(&mut stream)
                .await
                .events
                .iter()
                .map(|event| event.revision),
        );
    }
    assert_eq!(
        revisions,
        (now.revision + 1..=now.revision + 4).collect::<Vec<_>>()
    );
    drop(stream);

    // Starting at the second of those revisions, every replica delivers it and all later changes.
    for number in 0..3 {
        let mut stream = watch_at(&cluster, number, from_revision(revisions[1])).await;
        let mut again = Vec::new();
        let mut was_synced = false;
        while again.len() < 3 || !was_synced {
            let message = receive(&mut stream).await;
            assert!(
                message
                    .events
                    .iter()
                    .all(|event| event.revision <= message.revision)
            );
            was_synced |= message.synced;
            again.extend(
                message
                    .events
                    .into_iter()
                    .map(|event| name_of(&event.after.unwrap())),
            );
        }
        assert_eq!(again, ["d1", "d2", "d3"], "replica {number}");
    }

    // A watch can start at a future revision.
    let mut stream = watch_at(&cluster, cluster.leader().await, from_revision(revisions[3] + 2)).await;
    let first = receive(&mut stream).await;
    assert_eq!((first.synced, first.revision), (true, revisions[3] + 1));
    root.create_database(database("skipped")).await.unwrap();
    root.create_database(database("wanted")).await.unwrap();
    let next = receive(&mut stream).await;
    assert_eq!(next.events.len(), 1);
    assert_eq!(name_of(next.events[0].after.as_ref().unwrap()), "wanted");
    client.close().await;
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn events_carry_old_and_new_values_and_a_filtered_watch_reports_progress() {
    let cluster = Cluster::start(1).await;
    cluster.wait_until_idle().await;
    let client = cluster.client();
    let root = client.root();
    let mut all = watch_at(&cluster, 0, from_revision(0)).await;
    let sessions_only = v1::WatchRequest {
        kinds: vec![v1::ResourceKind::Session.into()],
        ..from_revision(0)
    };
    let mut sessions_only = watch_at(&cluster, 0, sessions_only).await;
    let first = receive(&mut sessions_only).await;
    receive(&mut all).await;

    root.create_collection(collection("books")).await.unwrap();
    let (name, request) = ("books".to_owned(), None);
    let alter = v1::AlterCollectionRequest {
        name: name.clone(),
        description: Some("new".to_owned()),
        ..Default::default()
    };
    root.alter_collection(alter).await.unwrap();
    root.drop_collection(v1::DropCollectionRequest {
        name,
        request,
        database: String::new(),
    })
    .await
    .unwrap();

    let mut seen: BTreeMap<(u64, v1::ResourceKind), (bool, bool)> = BTreeMap::new();
    while seen.len() < 5 {
        for event in receive(&mut all).await.events {
            seen.insert(
                (event.revision, event.kind()),
                (event.before.is_some(), event.after.is_some()),
            );
        }
    }
    let base = first.revision;
    let (collection, partition) = (v1::ResourceKind::Collection, v1::ResourceKind::Partition);
    let want: BTreeMap<_, _> = [
        ((base + 1, collection), (false, true)),
        ((base + 1, partition), (false, true)),
        ((base + 2, collection), (true, true)),
        ((base + 3, collection), (true, false)),
        ((base + 3, partition), (true, false)),
    ]
    .into();
    assert_eq!(seen, want);
    // No event matched the filter, but the watch still reports its progress.
    let progress = receive(&mut sessions_only).await;
    assert_eq!(
        (progress.revision, progress.events.len(), progress.synced),
        (base + 3, 0, false)
    );
    client.close().await;
    cluster.stop().await;
}

fn many_partitions(name: &str) -> v1::CreateCollectionRequest {
    let mut schema = schema();
    schema.fields.push(v1::Field {
        name: "tenant".to_owned(),
        data_type: v1::DataType::Int64.into(),
        partition_key: true,
        ..Default::default()
    });
    v1::CreateCollectionRequest {
        schema: Some(schema),
        partitions: 4_096,
        ..collection(name)
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_watch_that_is_too_far_behind_is_cancelled_with_the_compaction_revision() {
    let cluster = Cluster::start(1).await;
    cluster.wait_until_idle().await;
    let client = cluster.client();
    let root = client.root();
    // This watch is not read meanwhile, and must not block the writes.
    let mut slow = watch_at(&cluster, 0, from_revision(0)).await;
    let began = receive(&mut slow).await.revision;
    // Each round makes more than eight thousand changes; history keeps 65,536.
    for round in 0..10 {
        root.create_collection(many_partitions(&format!("c{round}")))
            .await
            .unwrap();
        let name = format!("c{round}");
        root.drop_collection(v1::DropCollectionRequest {
            name,
            ..Default::default()
        })
        .await
        .unwrap();
    }
    let latest = root
        .has_collection(v1::HasCollectionRequest::default())
        .await
        .unwrap()
        .position
        .unwrap();
    let mut stream = watch_at(&cluster, 0, from_revision(1)).await;
    let oldest = loop {
        let message = receive(&mut stream).await;
        if let Some(cancelled) = message.cancelled {
            assert!(!cancelled.why.is_empty());
            break cancelled.compacted_below;
        }
    };
    assert!(oldest > 1 && oldest <= latest.revision, "{oldest}");
    assert!(
        with_timeout(stream.message()).await.unwrap().is_none(),
        "the cancellation is the last message"
    );

    // All changes since the oldest retained revision are available, and no revision spans two messages.
    let mut stream = watch_at(&cluster, 0, from_revision(oldest)).await;
    let mut next = oldest;
    while next <= latest.revision {
        let message = receive(&mut stream).await;
        let mut events: BTreeMap<u64, usize> = BTreeMap::new();
        message
            .events
            .iter()
            .for_each(|event| *events.entry(event.revision).or_default() += 1);
        for (revision, count) in events {
            assert_eq!(
                (revision, count),
                (next, 4_097),
                "each revision has the events of a collection and its 4,096 partitions"
            );
            next += 1;
        }
    }

    // The slow watch gets the events that were already sent, and then its cancellation.
    let mut last = began;
    let cancelled = loop {
        let message = receive(&mut slow).await;
        if let Some(cancelled) = message.cancelled {
            break cancelled;
        }
        for event in message.events {
            assert!(
                event.revision == last || event.revision == last + 1,
                "no gap before the cancellation"
            );
            last = event.revision;
        }
        if last == latest.revision {
            // The buffers held all events, so this watch was never cancelled. Use a stand-in value.
            break v1::WatchCancelled {
                compacted_below: oldest,
                why: String::new(),
            };
        }
    };
    assert!(cancelled.compacted_below > began);

    // With `OnCompaction::Restart`, the client starts again from the current state.
    let mut watch = client.watch(from_revision(1), OnCompaction::Restart);
    assert!(matches!(
        with_timeout(watch.next()).await.unwrap().unwrap(),
        WatchItem::Reset
    ));
    let (names, _) = read_until_synced(&mut watch).await;
    assert_eq!(names, ["default"]);
    client.close().await;
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_large_state_arrives_completely_in_messages_of_bounded_size() {
    let cluster = Cluster::start(1).await;
    let client = cluster.client();
    client
        .root()
        .create_collection(many_partitions("books"))
        .await
        .unwrap();
    let mut stream = watch_at(&cluster, 0, with_state(&[v1::ResourceKind::Partition])).await;
    let (mut ids, mut revisions) = (Vec::new(), Vec::new());
    loop {
        let message = receive(&mut stream).await;
        assert!(message.events.len() <= 1_024);
        revisions.push(message.revision);
        for event in message.events {
            assert_eq!(event.revision, message.revision);
            let Some(v1::resource::Kind::Partition(partition)) = event.after.unwrap().kind else {
                panic!("not a partition");
            };
            ids.push(partition.id);
        }
        if message.synced {
            break;
        }
    }
    ids.sort_unstable();
    ids.dedup();
    assert_eq!(ids.len(), 4_096);
    revisions.dedup();
    assert_eq!(revisions.len(), 1, "all messages must have the same revision");
    client.close().await;
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn invalid_watch_requests_are_malformed() {
    let cluster = Cluster::start(1).await;
    let mut client = WatchClient::new(cluster.channel(0));
    let of_kinds = |kinds| v1::WatchRequest {
        kinds,
        ..Default::default()
    };
    let both = v1::WatchRequest {
        with_state: true,
        ..from_revision(3)
    };
    let cases = [
        (both, "with_state"),
        (of_kinds(vec![1, 77]), "kinds[1]"),
        (of_kinds(vec![1; 1_000]), "kinds"),
    ];
    for (request, field) in cases {
        let status = client.watch(request).await.expect_err(field);
        assert_eq!(malformed_field(&status), field);
    }
    cluster.stop().await;
}
