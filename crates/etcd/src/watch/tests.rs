//! Tests of watch streams on an in-memory replica. An event is written `+key=value@revision` for a put, and
//! `-key=@revision` for a deletion. `events(..)` takes a watch id, a header revision and such events.

use std::collections::BTreeMap;

use futures_util::FutureExt;
use quorate_api::etcdserverpb::watch_create_request::FilterType;
use quorate_api::etcdserverpb::watch_request::RequestUnion;
use quorate_api::etcdserverpb::{WatchCancelRequest, WatchCreateRequest, WatchProgressRequest};
use quorate_kv::{KvCommand, KvOp, KvPut, KvTxn};
use quorate_machine::Command;
use quorate_types::Revision;
use tonic::Code;

use super::testing::*;
use super::*;
use crate::auth::testing::enable_auth;
use crate::limits::{MESSAGE_BYTES_MAX, WATCH_QUEUE_REVISIONS};
use crate::testing::{TestReplica, bytes, delete, delete_command, put, put_command, txn_command};

#[tokio::test]
async fn a_watch_receives_events_from_creation_until_cancellation() {
    let fixture = serve(TestReplica::new()).await;
    fixture.replica.put(&[("a", "1")]);
    let mut client = fixture.client();
    client.send_request(RequestUnion::CreateRequest(watch_from_now("a", "")));
    let created = client.next().await;
    let want = WatchResponse {
        header: Some(fixture.replica.header(Revision(2))),
        created: true,
        ..WatchResponse::default()
    };
    assert_eq!(created, want);
    assert_eq!(client.create(watch_from_now("a", "c")).await, 1);
    fixture.replica.put(&[("a", "2"), ("b", "1"), ("c", "1")]);
    let mut got = [client.next().await, client.next().await].map(|response| summarize(&response));
    got.sort();
    assert_eq!(got, [events(0, 3, &["+a=2@3"]), events(1, 3, &["+a=2@3"])]);
    assert_eq!(summarize(&client.next().await), events(1, 4, &["+b=1@4"]));
    client.cancel(1).await;
    fixture.replica.apply_all([
        put_command("b", "2"),
        txn_command(vec![put("x"), delete("a", "c"), put("y")]),
    ]);
    assert_eq!(summarize(&client.next().await), events(0, 7, &["-a=@7"]));
    assert_eq!(client.expect_progress().await, 7);
}

#[tokio::test]
async fn all_events_of_a_revision_come_together_and_in_order() {
    let fixture = serve(TestReplica::new()).await;
    fixture.replica.put(&[("b", "1")]);
    let mut client = fixture.client();
    client.create(watch_from_now("", "\0")).await;
    fixture
        .replica
        .apply_all([txn_command(vec![put("z"), delete("a", "c"), put("y"), put("c")])]);
    assert_eq!(
        summarize(&client.next().await),
        events(0, 3, &["+z=v@3", "-b=@3", "+y=v@3", "+c=v@3"])
    );
}

#[tokio::test]
async fn history_is_replayed_and_live_events_follow() {
    let fixture = serve(TestReplica::new()).await;
    fixture
        .replica
        .put(&[("a", "1"), ("b", "1"), ("a", "2"), ("c", "1")]);
    let mut client = fixture.client();
    client.create(watch_from_rev("a", "", 2)).await;
    assert_eq!(
        summarize(&client.next().await),
        events(0, 5, &["+a=1@2", "+a=2@4"])
    );
    client.create(watch_from_rev("a", "c", 3)).await;
    assert_eq!(
        summarize(&client.next().await),
        events(1, 5, &["+b=1@3", "+a=2@4"])
    );
    fixture.replica.put(&[("b", "2")]);
    assert_eq!(summarize(&client.next().await), events(1, 6, &["+b=2@6"]));
    // Start at the current revision, and then at the next one.
    client.create(watch_from_rev("b", "", 6)).await;
    assert_eq!(summarize(&client.next().await), events(2, 6, &["+b=2@6"]));
    client.create(watch_from_rev("c", "", 7)).await;
    fixture.replica.put(&[("c", "2")]);
    assert_eq!(summarize(&client.next().await), events(3, 7, &["+c=2@7"]));
    assert_eq!(client.expect_progress().await, 7);
}

#[tokio::test]
async fn a_watch_on_a_future_revision_waits_for_it() {
    let fixture = serve(TestReplica::new()).await;
    let mut client = fixture.client();
    client.create(watch_from_rev("a", "", 4)).await;
    client.create(watch_from_now("b", "")).await;
    fixture
        .replica
        .put(&[("a", "2"), ("a", "3"), ("a", "4"), ("b", "5")]);
    assert_eq!(summarize(&client.next().await), events(0, 4, &["+a=4@4"]));
    assert_eq!(summarize(&client.next().await), events(1, 5, &["+b=5@5"]));
}

#[tokio::test]
async fn filters_and_prev_kv_apply_per_watch() {
    let fixture = serve(TestReplica::new()).await;
    let mut client = fixture.client();
    let filtered = |filter: FilterType| WatchCreateRequest {
        filters: vec![filter as i32],
        ..watch_from_now("a", "")
    };
    client.create(filtered(FilterType::Noput)).await;
    client.create(filtered(FilterType::Nodelete)).await;
    let mut request = watch_from_now("a", "");
    request.prev_kv = true;
    client.create(request).await;
    fixture.replica.apply_all([
        put_command("a", "1"),
        put_command("a", "2"),
        delete_command("a", ""),
        put_command("a", "3"),
    ]);
    let mut got: BTreeMap<i64, Vec<String>> = BTreeMap::new();
    while got.values().map(Vec::len).sum::<usize>() < 8 {
        let (id, _, events) = summarize(&client.next().await);
        got.entry(id).or_default().extend(events);
    }
    assert_eq!(got[&0], ["-a=@4"]);
    assert_eq!(got[&1], ["+a=1@2", "+a=2@3", "+a=3@5"]);
    assert_eq!(got[&2], ["+a=1@2", "+a=2@3 was 1", "-a=@4 was 2", "+a=3@5"]);
    client.expect_progress().await;
}

#[tokio::test]
async fn a_rejected_watch_gets_a_reason_and_the_stream_stays_open() {
    let fixture = serve(TestReplica::new()).await;
    let mut client = fixture.client();
    let compacted = "etcdserver: mvcc: required revision has been compacted";
    let empty = "mvcc: watcher range is empty";
    let duplicate = "mvcc: duplicate watch ID provided on the WatchStream";
    let with_id = |watch_id, request: WatchCreateRequest| WatchCreateRequest { watch_id, ..request };
    let negative_revision = watch_from_rev("a", "", -1);
    assert_eq!(client.create_rejected(negative_revision).await, compacted);
    assert_eq!(
        client.create_rejected(watch_from_rev("b", "a", -1)).await,
        compacted,
        "the start revision is checked before the range"
    );
    assert_eq!(client.create_rejected(watch_from_now("b", "a")).await, empty);
    assert_eq!(client.create_rejected(watch_from_now("b", "b")).await, empty);
    assert_eq!(client.create(with_id(5, watch_from_now("a", ""))).await, 5);
    assert_eq!(
        client.create_rejected(with_id(5, watch_from_now("b", ""))).await,
        duplicate
    );
    assert_eq!(
        client.create_rejected(with_id(5, watch_from_now("b", "a"))).await,
        empty,
        "the range is checked before the watch id"
    );
    // Cancelling an unknown watch and an empty request are both ignored.
    client.send_request(RequestUnion::CancelRequest(WatchCancelRequest { watch_id: 77 }));
    client.send(Ok(WatchRequest { request_union: None }));
    assert_eq!(client.create(watch_from_now("a", "")).await, 0);
    client.cancel(5).await;
    assert_eq!(client.create(with_id(5, watch_from_rev("b", "", 0))).await, 5);
    fixture.replica.put(&[("b", "1")]);
    assert_eq!(summarize(&client.next().await), events(5, 2, &["+b=1@2"]));
}

#[tokio::test]
async fn a_watch_on_a_compacted_revision_is_cancelled() {
    let fixture = serve(TestReplica::new()).await;
    fixture.replica.put(&[("a", "1"), ("b", "1"), ("a", "2")]);
    fixture.replica.compact(3);
    let mut client = fixture.client();
    assert_eq!(client.create(watch_from_rev("a", "", 2)).await, 0);
    let canceled = client.next().await;
    let want = WatchResponse {
        header: Some(fixture.replica.header(Revision(0))),
        canceled: true,
        compact_revision: 3,
        ..WatchResponse::default()
    };
    assert_eq!(canceled, want);
    // The compaction revision itself can be watched.
    assert_eq!(client.create(watch_from_rev("", "\0", 3)).await, 1);
    assert_eq!(
        summarize(&client.next().await),
        events(1, 4, &["+b=1@3", "+a=2@4"])
    );
    assert_eq!(client.expect_progress().await, 4);
    // The ended watch keeps its id until the client cancels it.
    client.cancel(0).await;
}

#[tokio::test]
async fn a_compaction_at_revision_1_cancels_no_watch() {
    let fixture = serve(TestReplica::new()).await;
    fixture.replica.put(&[("a", "1")]);
    fixture.replica.compact(1);
    let mut client = fixture.client();
    assert_eq!(client.create(watch_from_rev("a", "", 1)).await, 0);
    assert_eq!(summarize(&client.next().await), events(0, 2, &["+a=1@2"]));
}

#[tokio::test]
async fn a_synced_watch_misses_nothing_when_everything_is_compacted() {
    let fixture = serve(TestReplica::new()).await;
    let mut client = fixture.client();
    client.create(watch_from_now("a", "")).await;
    // The writes and the compaction are all applied before the task that dispatches changes runs.
    fixture.replica.apply_all([
        put_command("a", "1"),
        delete_command("a", ""),
        Command::Kv(KvCommand::Compact { revision: 3 }),
    ]);
    assert_eq!(summarize(&client.next().await), events(0, 2, &["+a=1@2"]));
    assert_eq!(summarize(&client.next().await), events(0, 3, &["-a=@3"]));
}

#[tokio::test]
async fn a_stalled_client_delays_no_other_and_misses_nothing() {
    let fixture = serve(TestReplica::new()).await;
    let mut stalled = fixture.client();
    let mut active = fixture.client();
    for client in [&mut stalled, &mut active] {
        client.create(watch_from_now("a", "")).await;
        client.create(watch_from_now("x", "")).await;
    }
    let count = 20 * WATCH_QUEUE_REVISIONS;
    for number in 0..count {
        fixture.replica.put(&[("a", &number.to_string())]);
        let (id, revision, _) = summarize(&active.next().await);
        assert_eq!((id, usize::try_from(revision)), (0, Ok(number + 2)));
    }
    // The stalled client now reads its queue, then the missed events from the history, and then live events.
    let mut got = Vec::new();
    while got.len() < count {
        got.extend(summarize(&stalled.next().await).2);
    }
    let want: Vec<_> = (0..count)
        .map(|number| format!("+a={number}@{}", number + 2))
        .collect();
    assert_eq!(got, want);
    fixture.replica.put(&[("x", "1"), ("a", "last")]);
    let revision = i64::try_from(count).unwrap() + 2;
    assert_eq!(
        summarize(&stalled.next().await),
        events(1, revision, &[&format!("+x=1@{revision}")])
    );
    assert_eq!(summarize(&stalled.next().await).0, 0);
    stalled.expect_progress().await;
}

#[tokio::test]
async fn a_client_stalled_past_a_compaction_is_cancelled() {
    let fixture = serve(TestReplica::new()).await;
    let (mut client, mut active) = (fixture.client(), fixture.client());
    client.create(watch_from_now("a", "")).await;
    active.create(watch_from_now("a", "")).await;
    // This overflows the stream's queue, and the buffer that keeps recently compacted changes for watches.
    let count = 6_000;
    for number in 0..count {
        fixture.replica.put(&[("a", "1")]);
        assert_eq!(summarize(&active.next().await).1, number + 2);
    }
    fixture.replica.compact(count as u64);
    let queued = i64::try_from(WATCH_QUEUE_REVISIONS).unwrap();
    for number in 0..queued {
        assert_eq!(summarize(&client.next().await).1, number + 2);
    }
    let canceled = client.next().await;
    assert_eq!(
        (canceled.canceled, canceled.compact_revision, canceled.watch_id),
        (true, count, 0)
    );
    client.cancel(0).await;
    assert_eq!(client.create(watch_from_rev("a", "", count)).await, 1);
    assert_eq!(summarize(&client.next().await).2.len(), 2);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 4)]
async fn watches_created_during_writes_receive_every_event_once_and_in_order() {
    const LAST: i64 = 4_000;
    let fixture = serve(TestReplica::new()).await;
    let mut readers = Vec::new();
    for number in 0..40_i64 {
        let mut client = fixture.client();
        let mut revisions = fixture.replica.kv_revisions().await;
        readers.push(tokio::spawn(async move {
            // Wait for the writer to reach the threshold, then start before, near or after that revision.
            let threshold = u64::try_from(number * 90).unwrap();
            let _ = revisions.wait_for(|revision| revision.0 >= threshold).await;
            let start = match number % 4 {
                0 => 2,
                1 => (number * 45).max(2),
                2 => number * 90 + 2,
                _ => number * 90 + 20,
            };
            let request = if number % 2 == 0 {
                watch_from_now("a", "")
            } else {
                watch_from_now("", "\0")
            };
            client
                .create(WatchCreateRequest {
                    start_revision: start,
                    ..request
                })
                .await;
            let mut next = start;
            while next <= LAST {
                let response = client.next().await;
                assert!(revision(&response) >= next, "{response:?}");
                for event in response.events {
                    let kv = event.kv.unwrap();
                    assert_eq!(kv.mod_revision, next, "watch {number}");
                    next += 1;
                }
                if number % 5 == 0 {
                    tokio::task::yield_now().await;
                }
            }
        }));
    }
    let replica = fixture.replica.clone();
    let writer = tokio::spawn(async move {
        for revision in 2..=LAST {
            replica.put(&[("a", "v")]);
            if revision % 64 == 0 {
                tokio::task::yield_now().await;
            }
        }
    });
    writer.await.unwrap();
    for reader in readers {
        reader.await.unwrap();
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn ten_thousand_watches_on_a_key_all_receive_its_events() {
    const STREAMS: usize = 100;
    const WATCHES: usize = 100;
    let fixture = serve(TestReplica::new()).await;
    let mut clients = Vec::new();
    for stream in 0..STREAMS {
        let mut client = fixture.client();
        for watch in 0..WATCHES {
            // Each watch on the hot key has an idle one beside it.
            client.create(watch_from_now("hot", "")).await;
            client
                .create(watch_from_now(&format!("idle {stream} {watch}"), ""))
                .await;
        }
        clients.push(client);
    }
    for round in 0..3_i64 {
        fixture.replica.put(&[("hot", "v"), ("other", "v")]);
        for client in &mut clients {
            let mut ids = Vec::new();
            while ids.len() < WATCHES {
                let (id, _, events) = summarize(&client.next().await);
                assert_eq!(events, [format!("+hot=v@{}", 2 * round + 2)]);
                ids.push(id);
            }
            ids.sort_unstable();
            let hot: Vec<_> = (0..WATCHES)
                .map(|watch| 2 * i64::try_from(watch).unwrap())
                .collect();
            assert_eq!(ids, hot);
        }
    }
}

#[tokio::test]
async fn ten_thousand_watches_may_share_a_stream() {
    let fixture = serve(TestReplica::new()).await;
    let mut client = fixture.client();
    for id in 0..10_000 {
        assert_eq!(client.create(watch_from_now("hot", "")).await, id);
    }
    fixture.replica.put(&[("hot", "v")]);
    for id in 0..10_000 {
        assert_eq!(summarize(&client.next().await), events(id, 2, &["+hot=v@2"]));
    }
    client.expect_progress().await;
}

#[tokio::test]
async fn a_requested_progress_notification_follows_all_earlier_events() {
    let fixture = serve(TestReplica::new()).await;
    fixture.replica.put(&[("a", "1"), ("b", "1")]);
    let mut client = fixture.client();
    // A progress request gets no response if there are no watches, or if a watch starts in the future.
    client.send_request(RequestUnion::ProgressRequest(WatchProgressRequest {}));
    client.create(watch_from_rev("a", "", 2)).await;
    client.send_request(RequestUnion::ProgressRequest(WatchProgressRequest {}));
    assert_eq!(summarize(&client.next().await), events(0, 3, &["+a=1@2"]));
    assert_eq!(summarize(&client.next().await), events(-1, 3, &[]));
    fixture.replica.put(&[("b", "2")]);
    assert_eq!(client.expect_progress().await, 4);
    client.create(watch_from_rev("a", "", 6)).await;
    client.send_request(RequestUnion::ProgressRequest(WatchProgressRequest {}));
    fixture.replica.put(&[("a", "5"), ("a", "6")]);
    let mut got = [client.next().await, client.next().await, client.next().await];
    got.sort_by_key(|response| (revision(response), response.watch_id));
    let got = got.map(|response| summarize(&response));
    assert_eq!(
        got,
        [
            events(0, 5, &["+a=5@5"]),
            events(0, 6, &["+a=6@6"]),
            events(1, 6, &["+a=6@6"])
        ]
    );
    assert_eq!(client.expect_progress().await, 6);
}

#[tokio::test(start_paused = true)]
async fn periodic_progress_goes_to_idle_watches_that_asked_for_it() {
    let fixture = serve(TestReplica::new()).await;
    let mut client = fixture.client();
    let mut request = watch_from_now("a", "");
    request.progress_notify = true;
    client.create(request).await;
    client.create(watch_from_now("a", "")).await;
    let begin = tokio::time::Instant::now();
    fixture.replica.put(&[("x", "1")]);
    assert_eq!(summarize(&client.next().await), events(0, 2, &[]));
    let waited = begin.elapsed();
    let longest = WATCH_PROGRESS_EVERY + WATCH_PROGRESS_EVERY / 10;
    assert!(waited >= WATCH_PROGRESS_EVERY && waited < longest + Duration::from_secs(1));
    // After an event, a watch gets no notification until it has been idle for a whole interval.
    fixture.replica.put(&[("a", "1")]);
    assert_eq!(summarize(&client.next().await).1, 3);
    assert_eq!(summarize(&client.next().await).1, 3);
    let begin = tokio::time::Instant::now();
    assert_eq!(summarize(&client.next().await), events(0, 3, &[]));
    assert!(begin.elapsed() >= WATCH_PROGRESS_EVERY);
}

#[tokio::test]
async fn a_large_revision_is_fragmented_only_on_request() {
    let fixture = serve(TestReplica::new()).await;
    let mut client = fixture.client();
    let mut request = watch_from_now("", "\0");
    request.fragment = true;
    client.create(request).await;
    let mut other = fixture.client();
    other.create(watch_from_now("", "\0")).await;
    let large = "v".repeat(MESSAGE_BYTES_MAX / 3);
    // This exceeds the request size limit, which only the `KV` service checks.
    let put = |key| {
        KvOp::Put(KvPut {
            key: bytes(key),
            value: bytes(&large),
            ..KvPut::default()
        })
    };
    fixture.replica.apply_all([Command::from(KvTxn {
        success: ["a", "b", "c", "d", "e"].map(put).into(),
        ..KvTxn::default()
    })]);
    let mut fragments = Vec::new();
    loop {
        let fragment = client.next().await;
        fragments.push(fragment.events.len());
        assert_eq!((fragment.watch_id, revision(&fragment)), (0, 2));
        if !fragment.fragment {
            break;
        }
    }
    assert_eq!(fragments, [2, 2, 1]);
    let whole = other.next().await;
    assert_eq!((whole.events.len(), whole.fragment), (5, false));
}

#[tokio::test]
async fn a_stream_ends_when_the_server_stops() {
    let shutdown = CancellationToken::new();
    let fixture = start(Watch::new(TestReplica::new(), AuthGuard::new(), shutdown.clone())).await;
    let mut client = fixture.client();
    client.create(watch_from_now("a", "")).await;
    assert!(client.stream.next().now_or_never().is_none());
    shutdown.cancel();
    let stopped = (Code::Unavailable, "etcdserver: server stopped".to_owned());
    assert_eq!(client.expect_error().await, stopped);
    while !fixture.dispatcher_task.is_finished() {
        tokio::task::yield_now().await;
    }
}

#[tokio::test]
async fn a_half_closed_stream_continues_and_an_unreadable_one_ends() {
    let fixture = serve(TestReplica::new()).await;
    let mut client = fixture.client();
    client.create(watch_from_now("a", "")).await;
    client.requests = None;
    fixture.replica.put(&[("a", "1")]);
    assert_eq!(summarize(&client.next().await), events(0, 2, &["+a=1@2"]));
    let mut client = fixture.client();
    client.send(Err(Status::out_of_range("found 3000000 bytes")));
    let too_large = "grpc: received message larger than max: found 3000000 bytes";
    assert_eq!(
        client.expect_error().await,
        (Code::ResourceExhausted, too_large.to_owned())
    );
}

#[tokio::test(start_paused = true)]
async fn a_stream_that_requires_a_leader_ends_when_the_leader_is_lost() {
    let fixture = serve(TestReplica::new()).await;
    let mut with_hasleader = fixture.try_client(true).unwrap();
    let mut other = fixture.client();
    with_hasleader.create(watch_from_now("a", "")).await;
    other.create(watch_from_now("a", "")).await;
    fixture.replica.lose_leader();
    let no_leader = (Code::Unavailable, "etcdserver: no leader".to_owned());
    assert_eq!(with_hasleader.expect_error().await, no_leader);
    // A new stream with `hasleader` ends at once. Other streams still receive local changes.
    let mut late = fixture.try_client(true).unwrap();
    assert_eq!(late.expect_error().await, no_leader);
    fixture.replica.put(&[("a", "1")]);
    assert_eq!(summarize(&other.next().await), events(0, 2, &["+a=1@2"]));
}

#[tokio::test]
async fn exceeding_a_limit_gets_a_specific_error() {
    let mut watch = Watch::new(TestReplica::new(), AuthGuard::new(), CancellationToken::new());
    watch.dispatcher = Dispatcher::new(Limits {
        streams: 1,
        watches: 2,
        key_bytes: 100,
    });
    let fixture = start(watch).await;
    let mut client = fixture.client();
    let rejected = fixture.try_client(false).map(|_| ()).expect_err("over the limit");
    assert_eq!(
        (rejected.code(), rejected.message()),
        (Code::ResourceExhausted, "etcdserver: too many requests")
    );
    let reason = "etcdserver: too many watches at the member";
    assert_eq!(
        client.create_rejected(watch_from_now(&"k".repeat(101), "")).await,
        reason
    );
    client.create(watch_from_now("a", "")).await;
    client.create(watch_from_now("a", "")).await;
    assert_eq!(client.create_rejected(watch_from_now("a", "")).await, reason);
    client.cancel(0).await;
    assert_eq!(client.create(watch_from_now("a", "")).await, 2);
}

#[tokio::test]
async fn a_watch_needs_read_permission_for_all_its_keys() {
    let fixture = serve(TestReplica::new()).await;
    let mut pre_auth = fixture.client();
    pre_auth.create(watch_from_now("a", "\0")).await;
    enable_auth(&fixture.replica);
    let denied = "rpc error: code = PermissionDenied desc = etcdserver: permission denied";
    let invalid = "rpc error: code = Unauthenticated desc = etcdserver: invalid auth token";
    let no_user = "rpc error: code = InvalidArgument desc = etcdserver: user name is empty";
    // The user "one" may read the keys from "a" up to "m". The user "none" does not exist.
    let mut limited = fixture.client_as("one");
    limited.create(watch_from_now("a", "m")).await;
    for (key, range_end) in [("a", "n"), ("a", "\0"), ("", ""), ("", "\0"), ("m", "")] {
        let reason = limited.create_rejected(watch_from_now(key, range_end)).await;
        assert_eq!(reason, denied, "{key:?} {range_end:?}");
    }
    fixture.client_as("root").create(watch_from_now("", "\0")).await;
    let (mut unknown, mut anonymous) = (fixture.client_as("none"), fixture.client_as(""));
    assert_eq!(unknown.create_rejected(watch_from_now("a", "")).await, invalid);
    assert_eq!(anonymous.create_rejected(watch_from_now("a", "")).await, no_user);
    assert_eq!(
        pre_auth.expect_error().await.0,
        Code::Unavailable,
        "an older watch ends"
    );
    let compacted = anonymous.create_rejected(watch_from_rev("a", "", -1)).await;
    assert!(compacted.contains("compacted"), "{compacted}");
}
