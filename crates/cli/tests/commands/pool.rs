//! Tests of `quorate pool`, with the Rust client's workers.

use std::future::pending;
use std::time::Duration;

use quorate_client::{Client, HandlerError, Item, ItemCopy, Worker, v1};
use tokio::sync::mpsc::{UnboundedReceiver, UnboundedSender, unbounded_channel};
use tokio::time::{Instant, sleep, timeout};

use crate::sick_workers::assert_page_has;
use crate::test_cluster::{TIMEOUT, TestCluster, WAIT, run, words};

/// Longer than any test, so that only something other than the TTL can move an item.
const HOUR: Duration = Duration::from_secs(3_600);

async fn serve(item: Item) -> Result<(), HandlerError> {
    assert!(item.payload != b"bad", "a bad payload");
    item.ready();
    pending().await
}

async fn wait_for_owners(client: &Client, pool: &str, want: &[&str]) -> Vec<v1::PoolItem> {
    let mut items = Vec::new();
    WAIT.until("the items have their owners", async || {
        items = client.pool(pool).list().await.unwrap();
        let ready = items
            .iter()
            .filter(|item| item.state() == v1::pool_item::State::Ready);
        let mut owners: Vec<_> = ready.map(|item| item.owner.as_str()).collect();
        owners.sort_unstable();
        owners == want
    })
    .await;
    items
}

async fn next<T>(events: &mut UnboundedReceiver<T>) -> T {
    timeout(TIMEOUT, events.recv()).await.unwrap().unwrap()
}

#[tokio::test(flavor = "multi_thread")]
async fn a_policy_is_set_in_parts_obeyed_and_reset() {
    let cluster = TestCluster::start(1).await;
    let client = cluster.local.client().unwrap();
    let policy = |flags: &str| cluster.json(&words(&format!("pool policy p{flags}")));
    let defaults = policy("");
    assert_eq!(policy(" --load-deadline-ms 120s")["load_deadline_ms"], 120_000);
    assert_eq!(policy(" --load-deadline-ms 0"), defaults);
    assert!(client.pools().await.unwrap().is_empty());
    policy(" --max-items-per-worker 1");
    let error = cluster.fails(&words(
        "pool policy p --max-items-per-worker 2 --move-budget-percent 101",
    ));
    assert!(error.contains("must be from 1 to 100"), "{error}");
    assert_eq!(policy(" --move-budget-percent 50")["max_items_per_worker"], 1);
    for key in ["k1", "k2"] {
        client.pool("p").put(key, "", 1).await.unwrap();
    }
    let _a = Worker::pool(&client, "p", "a")
        .ttl(HOUR)
        .start(serve)
        .await
        .unwrap();
    wait_for_owners(&client, "p", &["a"]).await;
    assert_eq!(cluster.json(&words("pool list"))["waiting"], 1);
    policy(" --max-items-per-worker 0");
    wait_for_owners(&client, "p", &["a"; 2]).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_move_sets_a_target_for_which_a_drain_waits() {
    let cluster = TestCluster::start(1).await;
    let client = cluster.local.client().unwrap();
    let run = |line: &str| cluster.succeeds(&words(line));
    assert!(cluster.fails(&words("pool move p k b")).contains("has no item"));
    run("pool put p k");
    run("pool move p k b");
    let join = async |name| {
        let worker = Worker::pool(&client, "p", name).zone("east").label("kind", "gpu");
        worker.ttl(HOUR).start(serve).await.unwrap()
    };
    let _a = join("a").await;
    let item = cluster.json(&words("pool items p"));
    assert!(item["target"] == "b" && item["waits_for"] != "", "{item}");
    let _b = join("b").await;
    wait_for_owners(&client, "p", &["b"]).await;
    let workers = run("pool workers p");
    assert!(
        workers.contains("east") && workers.contains("kind=gpu"),
        "{workers}"
    );

    assert!(run("pool drain p b").contains(r#"until they get a new target: "k""#));
    assert!(
        cluster
            .fails(&words("pool drain p b --wait --deadline-ms 3s"))
            .contains(r#"new target: "k""#)
    );
    run("pool move p k --stop maintenance");
    run("pool drain p b --wait");
    assert!(run("pool items p").contains("maintenance"));
    run("pool move p k --clear");
    wait_for_owners(&client, "p", &["a"]).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_put_changes_only_what_it_names() {
    let cluster = TestCluster::start(1).await;
    let pool = cluster.local.client().unwrap().pool("p");
    let is_unused = || {
        cluster
            .succeeds(&words("pool policy p"))
            .contains("no pool of this name")
    };
    assert!(is_unused());
    for (key, arguments, payload, weight) in [
        ("ab", " --weight 3", "", 3),
        ("a", " one", "one", 1),
        ("a", " --weight 5", "one", 5),
        ("a", " two", "two", 5),
        ("a", "", "two", 5),
        ("a", " three --weight 1", "three", 1),
        ("b", "", "", 1),
    ] {
        cluster.succeeds(&words(&format!("pool put p {key}{arguments}")));
        let item = pool.get(key).await.unwrap().unwrap();
        assert_eq!(
            (&item.payload[..], item.weight),
            (payload.as_bytes(), weight),
            "{arguments}"
        );
    }
    assert!(!is_unused());
}

#[tokio::test(flavor = "multi_thread")]
async fn a_put_of_a_payload_never_undoes_a_concurrent_change_of_the_weight() {
    let cluster = TestCluster::start(1).await;
    let pool = cluster.local.client().unwrap().pool("p");
    pool.put("k", "", 1).await.unwrap();
    let puts =
        Vec::from_iter((0..10).map(|round| cluster.command(&["pool", "put", "p", "k", &round.to_string()])));
    let putting =
        tokio::task::spawn_blocking(move || puts.into_iter().map(run).all(|put| put.code == Some(0)));
    let mut weight = 1;
    while !putting.is_finished() {
        weight += 1;
        assert!(pool.set_weight("k", weight).await.unwrap());
        assert_eq!(pool.get("k").await.unwrap().unwrap().weight, weight);
    }
    assert!(putting.await.unwrap());
    let item = pool.get("k").await.unwrap().unwrap();
    assert_eq!((&item.payload[..], item.weight), (&b"9"[..], weight));
}

#[tokio::test(flavor = "multi_thread")]
async fn items_are_balanced_drained_and_repaired() {
    let cluster = TestCluster::start(1).await;
    let client = cluster.local.client().unwrap();
    let run = |line: &str| cluster.succeeds(&words(line));
    for key in 0..3 {
        run(&format!("pool put p k{key} text"));
    }
    assert_eq!(cluster.json(&words("pool list"))["waiting"], 3);
    let a = Worker::pool(&client, "p", "a")
        .ttl(HOUR)
        .start(serve)
        .await
        .unwrap();
    let before = wait_for_owners(&client, "p", &["a"; 3]).await;
    let b = Worker::pool(&client, "p", "b")
        .ttl(HOUR)
        .capacity(2)
        .start(serve)
        .await
        .unwrap();
    wait_for_owners(&client, "p", &["a", "b", "b"]).await;
    assert!(cluster.json_rows(&words("sessions list")).is_empty());

    assert_eq!(run("pool drain p a --wait"), "a is drained\n");
    let after = wait_for_owners(&client, "p", &["b"; 3]).await;
    assert!(before.iter().zip(&after).all(|(old, new)| new.token > old.token));
    assert!(run("pool workers p").contains("drained"));
    run("pool resume p a");
    assert_eq!(b.drain(TIMEOUT).await.unwrap(), 0);

    run("pool put p k0 bad");
    WAIT.until("the panic is listed", async || {
        run("pool items p").contains("the handler panicked: a bad payload")
    })
    .await;
    run("pool retry p");
    run("pool put p k0 good");
    wait_for_owners(&client, "p", &["a"; 3]).await;
    assert_eq!(
        client.pool("p").get("k0").await.unwrap().unwrap().payload,
        b"good"
    );
    assert_eq!(client.pool("p").get("k").await.unwrap(), None);
    for key in 0..3 {
        run(&format!("pool delete p k{key}"));
    }
    a.close().await.unwrap();
    WAIT.until("the pool is gone", async || {
        client.pools().await.unwrap().is_empty()
    })
    .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_worker_that_dies_with_the_leader_is_replaced_early_only_if_it_allows_an_overlap() {
    let cluster = TestCluster::start(3).await;
    let client = cluster.local.client().unwrap();
    let dying_client = cluster.local.client().unwrap();
    let (mut dying, mut surviving) = (Vec::new(), Vec::new());
    for pool in ["alone", "default", "overlap"] {
        client.pool(pool).put("k", "", 1).await.unwrap();
        let worker = Worker::pool(&dying_client, pool, "dying").ttl(HOUR);
        let worker = if pool == "default" {
            worker
        } else {
            worker.allow_overlap()
        };
        dying.push(worker.start(serve).await.unwrap());
        wait_for_owners(&client, pool, &["dying"]).await;
        if pool != "alone" {
            surviving.push(
                Worker::pool(&client, pool, "other")
                    .ttl(HOUR)
                    .start(serve)
                    .await
                    .unwrap(),
            );
        }
    }
    // The close of a younger connection is no evidence.
    sleep(Duration::from_secs(1)).await;
    let leader = cluster.local.ready(TIMEOUT).await.unwrap();
    drop((dying, dying_client));
    cluster
        .local
        .process_by_node(leader.node)
        .unwrap()
        .kill()
        .unwrap();
    wait_for_owners(&client, "overlap", &["other"]).await;
    WAIT.until("the lone worker's session ends", async || {
        client.pool("alone").list().await.unwrap()[0].owner.is_empty()
    })
    .await;
    sleep(Duration::from_secs(1)).await;
    assert_eq!(client.pool("default").list().await.unwrap()[0].owner, "dying");
}

/// Sends the token when it takes a channel, and `None` when it gives the channel up.
async fn data_node(client: &Client, ttl: Duration, events: &UnboundedSender<Option<u64>>) -> Worker {
    let (own, taken, revoked) = (client.clone(), events.clone(), events.clone());
    let worker = Worker::builder(client, v1::WorkerKind::DataNode, "d", "d:1")
        .ttl(ttl)
        .on_assign(move |work, fence| {
            let (client, taken) = (own.clone(), taken.clone());
            async move { Ok::<(), HandlerError>(taken.send(fence.token(&client, &work).await?)?) }
        })
        .on_revoke(move |_| {
            _ = revoked.send(None);
            async {}
        });
    worker.start().await.unwrap()
}

#[tokio::test(flavor = "multi_thread")]
async fn a_data_node_pauses_without_a_leader_and_its_successor_waits_for_the_ttl() {
    let ttl = Duration::from_secs(4);
    let cluster = TestCluster::start(1).await;
    let client = cluster.local.client().unwrap();
    cluster.create_collection("books", &[]);
    let (sender, mut events) = unbounded_channel();
    let old = data_node(&client, ttl, &sender).await;
    let token = next(&mut events).await.unwrap();

    let replica = &cluster.local.processes()[0];
    replica.kill().unwrap();
    assert_eq!(next(&mut events).await, None);
    replica.exited().await;
    replica.start().unwrap();
    assert_eq!(next(&mut events).await, Some(token));

    let new = data_node(&client, ttl, &sender).await;
    assert_eq!(next(&mut events).await, None);
    assert!(next(&mut events).await > Some(token));
    assert!(Instant::now() >= old.session().confirmed_until());
    new.close().await.unwrap();
    assert_eq!(events.try_recv(), Ok(None));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_resent_put_does_not_bring_back_a_deleted_item() {
    let cluster = TestCluster::start(1).await;
    let pool = cluster.local.client().unwrap().pool("p");
    let address = format!("http://{}", cluster.local.seeds()[0]);
    let channel = tonic::transport::Endpoint::from_shared(address)
        .unwrap()
        .connect_lazy();
    let id = v1::RequestId {
        client_id: vec![7; 16],
        sequence: 1,
        floor: 1,
    };
    let register = v1::RegisterRequest {
        client_id: id.client_id.clone(),
    };
    v1::clients_client::ClientsClient::new(channel.clone())
        .register(register)
        .await
        .unwrap();
    let put = v1::PutPoolItemRequest {
        pool: "p".into(),
        key: "k".into(),
        request: Some(id),
        ..Default::default()
    };
    let mut pools = v1::pools_client::PoolsClient::new(channel);
    for want in [1, 0] {
        pools.put_pool_item(put.clone()).await.unwrap();
        assert_eq!(pool.list().await.unwrap().len(), want);
        pool.delete("k").await.unwrap();
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn batches_are_atomic_and_large_ones_are_split() {
    let cluster = TestCluster::start(1).await;
    let pool = cluster.local.client().unwrap().pool("p");
    let error = pool
        .put_all([("a", "", 1), ("b", "", u64::MAX)])
        .await
        .unwrap_err();
    assert!(error.to_string().contains("invalid item \"b\""), "{error}");
    assert_eq!(pool.list().await.unwrap(), []);
    let item = |key: u64| {
        (
            format!("{key:03}"),
            vec![7; if key < 70 { 65_536 } else { 1 }],
            key + 1,
        )
    };
    pool.put_all((0..400).map(item)).await.unwrap();
    let listed = pool.list().await.unwrap().into_iter();
    assert!(
        listed
            .map(|item| (item.key, item.payload, item.weight))
            .eq((0..400).map(item))
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn a_new_weight_keeps_the_run_and_does_not_revive_a_stopping_item() {
    let cluster = TestCluster::start(1).await;
    let client = cluster.local.client().unwrap();
    let (pool, (sender, mut guards)) = (client.pool("p"), unbounded_channel());
    pool.put("k", "kept", 1).await.unwrap();
    let builder = Worker::pool(&client, "p", "a").ttl(HOUR);
    let monitor = builder.monitor();
    let starting = builder.start(move |item| {
        sender.send(item.guard()).unwrap();
        serve(item)
    });
    let (worker, guard) = (starting.await.unwrap(), next(&mut guards).await);
    let mut want = wait_for_owners(&client, "p", &["a"]).await;
    want[0].weight = 7;
    assert!(pool.set_weight("k", 7).await.unwrap());
    assert_eq!(pool.list().await.unwrap(), want);
    assert_eq!(pool.workers().await.unwrap()[0].weight, 7);

    pool.delete("k").await.unwrap();
    timeout(TIMEOUT, guard.cancelled()).await.unwrap();
    assert!(!pool.set_weight("k", 9).await.unwrap());
    assert_eq!(pool.workers().await.unwrap()[0].weight, 7);
    assert_eq!((monitor.state().connected, monitor.state().running), (true, 1));

    // A new item of that key inherits nothing from the one that is stopping.
    pool.patch("k", None, None).await.unwrap();
    let item = pool.get("k").await.unwrap().unwrap();
    assert_eq!((item.payload.len(), item.weight), (0, 1));
    pool.delete("k").await.unwrap();
    drop(guard);
    worker.close().await.unwrap();
    assert_eq!((monitor.state().connected, monitor.state().running), (false, 0));
}

#[tokio::test(flavor = "multi_thread")]
async fn crashes_and_missing_standbys_are_shown_and_the_policy_sets_the_worst_item_aside() {
    let cluster = TestCluster::start(1).await;
    let client = cluster.local.client().unwrap();
    let json = |line: &str| cluster.json(&words(line));
    let error = cluster.fails(&words("pool policy p --set-aside-after-crashes 1"));
    assert!(error.contains("must be from 2 to 1000"), "{error}");
    json("pool policy p --standbys 1 --restart-grace-ms 1");
    json("pool put p worst");
    for crashes in 1..=2 {
        let worker = Worker::pool(&client, "p", "a").ttl(HOUR).allow_overlap();
        let worker = worker.start(|item| {
            item.loading();
            pending()
        });
        let worker = worker.await.unwrap();
        WAIT.until("the item loads", async || {
            json("pool items p")["state"] == "loading"
        })
        .await;
        drop(worker);
        WAIT.until("the crash is counted", async || {
            json("pool items p")["crashes"] == crashes
        })
        .await;
    }
    json("pool put p good");
    let table = cluster.succeeds(&words("pool items p"));
    assert!(table.lines().nth(1).unwrap().starts_with("worst "), "{table}");
    assert_eq!(cluster.json_rows(&words("pool items p"))[0]["key"], "good");
    assert_eq!(json("pool list")["missing_standbys"], 2);
    assert_eq!(json("pool list")["most_crashes"], 2);
    assert_page_has(
        &cluster,
        "/metrics",
        &[
            r#"quorate_work_crashes_max{pool="p"} 2"#,
            r#"quorate_pool_standbys_missing{pool="p"} 2"#,
        ],
    );

    assert_eq!(
        json("pool policy p --set-aside-after-crashes 2")["set_aside_after_crashes"],
        2
    );
    WAIT.until("the item is set aside", async || {
        json("pool list")["set_aside"] == 1
    })
    .await;
    assert_page_has(
        &cluster,
        "/metrics",
        &[
            r#"quorate_work_crashes_max{pool="p"} 0"#,
            r#"quorate_work_set_aside{pool="p"} 1"#,
        ],
    );
    assert_eq!(json("pool retry p")["retried"], 1);
    assert_eq!(json("pool list")["most_crashes"], 0);
}

#[tokio::test(flavor = "multi_thread")]
async fn with_prepared_updates_the_old_payload_runs_until_a_new_one_has_loaded() {
    let cluster = TestCluster::start(1).await;
    let client = cluster.local.client().unwrap();
    let json = |line: &str| cluster.json(&words(line));
    assert_eq!(
        json("pool policy p --prepared-updates true")["prepared_updates"],
        true
    );
    json("pool put p k old");
    let (sender, mut owned) = unbounded_channel();
    let mut workers = Vec::new();
    for name in ["a", "b"] {
        let sender = sender.clone();
        let worker = Worker::pool(&client, "p", name)
            .ttl(HOUR)
            .start_prepared(move |copy: ItemCopy| {
                let sender = sender.clone();
                async move {
                    assert!(copy.payload != b"bad", "a bad payload");
                    let item = copy.ownership().await?;
                    sender.send(item.payload.clone())?;
                    serve(item).await
                }
            });
        workers.push(worker.await.unwrap());
        wait_for_owners(&client, "p", &["a"]).await;
    }
    assert_eq!(next(&mut owned).await, b"old");

    json("pool put p k bad");
    let table = || cluster.succeeds(&words("pool items p"));
    WAIT.until("the error is listed", async || {
        table().contains("a copy failed: the handler panicked")
    })
    .await;
    assert!(table().contains("ready, outdated"));
    assert_eq!(json("pool list")["outdated"], 1);
    json("pool put p k new");
    assert_eq!(next(&mut owned).await, b"new");
    assert_eq!(json("pool list")["outdated"], 0);
}

#[tokio::test(flavor = "multi_thread")]
async fn items_are_filtered_and_show_the_age_of_their_reports() {
    let cluster = TestCluster::start(1).await;
    let client = cluster.local.client().unwrap();
    let items = [("a/1", "", 1), ("a/2", "", 1), ("b/1", "", 1)];
    client.pool("p").put_all(items).await.unwrap();
    let keys = |flags: &str| {
        let rows = cluster.json_rows(&words(&format!("pool items p {flags}")));
        Vec::from_iter(rows.iter().map(|row| row["key"].as_str().unwrap().to_owned()))
    };
    assert_eq!(keys("--prefix a/"), ["a/1", "a/2"]);
    assert!(keys("--state ready").is_empty());
    let misspelt = words("pool items p --state runing");
    cluster.run(&misspelt).assert_failed(2, &misspelt);

    let (sender, mut guards) = unbounded_channel();
    let worker = Worker::pool(&client, "p", "w").ttl(HOUR).start(move |item| {
        match item.key.as_str() {
            "a/1" => item.report("position").unwrap(),
            "a/2" => sender.send(item.guard()).unwrap(),
            _ => {}
        }
        serve(item)
    });
    let (_worker, _guard) = (worker.await.unwrap(), next(&mut guards).await);
    wait_for_owners(&client, "p", &["w"; 3]).await;
    let age = |key: &str| cluster.json(&["pool", "items", "p", "--prefix", key])["report_age_ms"].as_u64();
    let first_age = WAIT.until("the report", async || age("a/1")).await;
    WAIT.until("the report ages", async || age("a/1") > Some(first_age))
        .await;
    assert_eq!(age("b/1"), None);

    client.pool("p").delete("a/2").await.unwrap();
    assert_eq!(keys("--prefix a/ --state ready"), ["a/1"]);
    assert_eq!(keys("--state waiting,stopping"), ["a/2"]);
    let table = cluster.succeeds(&words("pool items p --state stopping"));
    assert!(
        table.contains("REPORT AGE") && table.contains("stopping, deleted"),
        "{table}"
    );

    assert_eq!(client.pool("p").get("a/2").await.unwrap(), None);
    cluster.succeeds(&words("pool put p a/2"));
    assert!(client.pool("p").get("a/2").await.unwrap().is_some());
}

#[tokio::test(flavor = "multi_thread")]
async fn the_commands_say_why_items_wait_and_where_else_to_look() {
    let cluster = TestCluster::start(1).await;
    let client = cluster.local.client().unwrap();
    let notes = |line: &str| cluster.run(&words(line)).err;
    assert_eq!(notes("sessions list"), "");
    client.pool("idle").put("k", "", 1).await.unwrap();
    client.pool("shards").put("k", "", 1).await.unwrap();
    let worker = Worker::pool(&client, "shards", "a").ttl(HOUR);
    let _a = worker.start(serve).await.unwrap();
    wait_for_owners(&client, "shards", &["a"]).await;
    let pending = cluster.json(&words("pool pending"));
    assert!(
        pending["pool"] == "idle" && pending["reason"] == "the pool has no worker",
        "{pending}"
    );

    let reason = "no \u{1b}[2J room";
    let target = quorate_client::Target::Wait(reason);
    client.pool("shards").set_target("k", target).await.unwrap();
    WAIT.until("the item waits", async || {
        cluster.json(&words("pool explain shards k"))["history"]["runs"][0]["worker"] == "a"
    })
    .await;
    let text = cluster.succeeds(&words("pool explain shards k")) + &cluster.succeeds(&words("pool pending"));
    assert!(
        text.contains("waiting for") && text.contains("it must wait: no") && !text.contains('\u{1b}'),
        "{text}"
    );

    for (line, want) in [
        ("sessions list", "quorate pool workers"),
        ("workers list", "quorate pool workers"),
        ("workers drain a", "quorate pool drain"),
        ("explain k", "quorate pool explain"),
        ("pool items shadrs", r#"did you mean "shards"?"#),
        ("pool explain other k", "quorate pool list"),
    ] {
        let notes = notes(line);
        assert!(notes.contains(want), "{line}: {notes}");
    }
    assert_eq!(notes("pool items shards"), "");
}
