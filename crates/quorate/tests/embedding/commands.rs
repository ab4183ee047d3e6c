//! Commands, which any replica calls in process.

use std::collections::{BTreeSet, HashMap};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering::SeqCst};
use std::time::Duration;

use futures_util::future::join_all;
use quorate::{Builder, Clock, Command, CommandError, KeyScope, NotExecuted, SystemClock, TestCoordinator};
use quorate_api::etcdserverpb::auth_client::AuthClient;
use quorate_api::etcdserverpb::{AuthEnableRequest, AuthUserAddRequest, AuthUserGrantRoleRequest};
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};
use tonic::Code;
use tonic_prost::ProstCodec;

use crate::cluster::{Cluster, LONG, NUMBERS};

#[derive(Serialize, Deserialize)]
struct Add {
    amount: u64,
}

/// Its error is the sum that exceeds the limit.
const ADD: Command<Add, u64, u64> = Command::new("add");
const COUNT: Command<HashMap<u8, u8>, usize> = Command::new("count");
const LIMIT: u64 = 1_000;
const ONE: Add = Add { amount: 1 };

fn configure(builder: Builder) -> Builder {
    builder
        .command(COUNT, |_, map| Ok(map.len()))
        .command(ADD, |tx, add| {
            let sum = tx.get(NUMBERS, "sum")?.unwrap_or(0) + add.amount;
            tx.put(NUMBERS, "sum", &sum);
            assert_ne!(add.amount, 13, "as requested");
            if sum > LIMIT {
                Err(CommandError::Rejected(sum))
            } else {
                Ok(sum)
            }
        })
}

pub(crate) fn cause<T, E>(result: Result<T, CommandError<E>>) -> Option<NotExecuted> {
    match result {
        Err(CommandError::NotExecuted(cause, _)) => Some(cause),
        _ => None,
    }
}

#[tokio::test]
async fn a_failed_command_writes_nothing_and_says_why() {
    let coordinator = TestCoordinator::start(configure).await.unwrap();
    let (handle, too_much) = (coordinator.handle().with_timeout(LONG), Add { amount: LIMIT + 1 });
    let rejected = Err(CommandError::Rejected(LIMIT + 1));
    assert_eq!(
        handle
            .call_with_key(ADD, KeyScope::Global, Some("k"), &too_much)
            .await,
        rejected
    );
    assert_eq!(
        cause(handle.call_with_key(ADD, KeyScope::Global, Some("k"), &ONE).await),
        Some(NotExecuted::KeyReused)
    );
    assert_eq!(
        cause(handle.call_with_key(ADD, KeyScope::Global, Some(""), &ONE).await),
        Some(NotExecuted::Failed)
    );
    assert_eq!(
        cause(handle.call(ADD, &Add { amount: 13 }).await),
        Some(NotExecuted::Failed)
    );
    for (name, request) in [
        ("subtract", json!({ "amount": 1 })),
        ("add", json!({ "amount": "one" })),
        ("add", json!({ "amount": 1, "dry_run": true })),
    ] {
        let of_newer_build = handle.call(Command::<Value, u64>::new(name), &request).await;
        assert_eq!(
            cause(of_newer_build),
            Some(NotExecuted::Unsupported),
            "{name} {request}"
        );
    }
    assert_eq!(handle.call(ADD, &ONE).await, Ok(1));
    assert_eq!(
        handle
            .call_with_key(ADD, KeyScope::Global, Some("k"), &too_much)
            .await,
        rejected,
        "it does not run again"
    );
    for _ in 0..2 {
        let in_random_order = (0..20).map(|number| (number, 0)).collect();
        assert_eq!(
            handle
                .call_with_key(COUNT, KeyScope::Global, Some("map"), &in_random_order)
                .await,
            Ok(20)
        );
    }

    let rolled_back = coordinator.restart(|builder| builder).await.unwrap();
    assert_eq!(
        cause(handle.call(ADD, &ONE).await),
        Some(NotExecuted::Unavailable)
    );
    assert_eq!(
        cause(rolled_back.handle().call(ADD, &ONE).await),
        Some(NotExecuted::Unsupported)
    );
}

#[tokio::test(start_paused = true)]
async fn users_with_the_same_key_get_their_own_responses() {
    let coordinator = TestCoordinator::start(configure).await.unwrap();
    let handle = coordinator.handle();
    for (user, want) in [("ann", 1), ("bob", 2), ("ann", 1), ("bob", 2)] {
        let scope = KeyScope::User(user);
        assert_eq!(
            handle
                .call_with_fingerprint(ADD, scope, Some("k"), b"", &ONE)
                .await,
            Ok(want)
        );
        assert_eq!(handle.call_with_key(ADD, scope, Some("k"), &ONE).await, Ok(want));
    }
}

#[tokio::test]
async fn a_mistake_of_the_caller_is_no_problem_of_the_program() {
    const CREATE: Command<String, ()> = Command::new("create");
    let cluster = Cluster::start(3, |_, builder| {
        configure(builder).command(CREATE, |tx, name| Ok(tx.insert(NUMBERS, name, &0)?))
    })
    .await;
    let (taken, too_long) = ("ann".to_owned(), "x".repeat(5_000));
    let handles = [0, 1, 2].map(|number| cluster.at(number).handle().with_timeout(LONG));
    handles[0].call(CREATE, &taken).await.unwrap();
    for plain in &handles {
        for (key, name, want) in [
            (None, &taken, NotExecuted::AlreadyExists),
            (Some("k"), &taken, NotExecuted::AlreadyExists),
            (None, &too_long, NotExecuted::Invalid),
            (Some(""), &taken, NotExecuted::Invalid),
        ] {
            for (handle, want) in [
                (&plain.with_detailed_errors(), want),
                (plain, NotExecuted::Failed),
            ] {
                assert_eq!(
                    cause(handle.call_with_key(CREATE, KeyScope::Global, key, name).await),
                    Some(want)
                );
            }
        }
    }
    let has_problem = || (0..3).any(|number| cluster.warnings(number).contains("a call of quorate.Commands"));
    assert!(!has_problem());
    let panicked = handles[0]
        .with_detailed_errors()
        .call(ADD, &Add { amount: 13 })
        .await;
    assert_eq!(cause(panicked), Some(NotExecuted::Failed));
    assert!(has_problem());
}

#[tokio::test]
async fn each_call_counts_once_across_a_failover_and_its_replica_reads_it() {
    let mut cluster = Cluster::start(3, |_, builder| configure(builder).client_port(false)).await;
    assert!(std::net::TcpStream::connect(&cluster.seeds[0]).is_err());
    let leader = cluster.leader().await;
    let handle = |number: usize| cluster.at((leader + number) % 3).handle().with_timeout(LONG);
    let handles = [0, 1, 2].map(handle);
    let copies = handles
        .iter()
        .map(|handle| handle.call_with_key(ADD, KeyScope::Global, Some("first"), &ONE));
    assert_eq!(join_all(copies).await, [Ok(1), Ok(1), Ok(1)]);

    let dying = std::cell::Cell::new(cluster.running[leader].take());
    let callers = handles[1..].iter().cycle().take(8).map(async |handle| {
        let mut sums = Vec::new();
        for _ in 0..10 {
            let sum = handle.call(ADD, &ONE).await.unwrap();
            let local = handle.store().read_local().unwrap().get(NUMBERS, "sum").unwrap();
            assert!(local.unwrap().value >= sum);
            if sum == 30 {
                drop(dying.take());
            }
            sums.push(sum);
        }
        sums
    });
    assert_eq!(
        BTreeSet::from_iter(join_all(callers).await.concat()),
        (2..=81).collect()
    );
    assert_eq!(
        handles[2]
            .call_with_key(ADD, KeyScope::Global, Some("first"), &ONE)
            .await,
        Ok(1)
    );
}

#[tokio::test]
async fn no_client_can_call_a_command_and_the_program_needs_no_login() {
    let cluster = Cluster::start(3, |number, builder| configure(builder).client_port(number == 0)).await;
    for leader in [0, 1] {
        cluster.transfer_to(leader).await;
        let (mut grpc, mut request) = (
            tonic::client::Grpc::new(cluster.channel(0)),
            tonic::Request::new(()),
        );
        request
            .metadata_mut()
            .insert("quorate-forward", "leader".parse().unwrap());
        grpc.ready().await.unwrap();
        let call = grpc.unary(
            request,
            "/quorate.Commands/add".parse().unwrap(),
            ProstCodec::<(), ()>::default(),
        );
        assert_eq!(call.await.unwrap_err().code(), Code::PermissionDenied);
    }
    // The one open port leads to the leader.
    cluster.client.cluster().pending_members().await.unwrap();
    let (mut auth, root) = (AuthClient::new(cluster.channel(0)), || "root".to_owned());
    auth.user_add(AuthUserAddRequest {
        name: root(),
        password: root(),
        ..Default::default()
    })
    .await
    .unwrap();
    auth.user_grant_role(AuthUserGrantRoleRequest {
        user: root(),
        role: root(),
    })
    .await
    .unwrap();
    auth.auth_enable(AuthEnableRequest {}).await.unwrap();
    assert_eq!(
        cluster.at(2).handle().with_timeout(LONG).call(ADD, &ONE).await,
        Ok(1)
    );
}

#[derive(Default)]
pub(crate) struct SteppedClock(pub(crate) AtomicU64);

impl Clock for SteppedClock {
    fn unix_ms(&self) -> u64 {
        SystemClock.unix_ms() + self.0.load(SeqCst)
    }

    fn monotonic_ns(&self) -> u64 {
        SystemClock.monotonic_ns()
    }
}

#[tokio::test(start_paused = true)]
async fn a_key_lasts_for_its_retention_also_across_a_restart() {
    const HOUR_MS: u64 = 3_600_000;
    let clock = Arc::new(SteppedClock::default());
    let configure = |builder| {
        configure(builder)
            .clock(clock.clone())
            .command_key_retention(Duration::from_millis(24 * HOUR_MS))
    };
    let mut coordinator = TestCoordinator::start(configure).await.unwrap();
    assert_eq!(
        coordinator
            .handle()
            .call_with_key(ADD, KeyScope::Global, Some("k"), &ONE)
            .await,
        Ok(1)
    );
    for (hours, want) in [(23, 1), (25, 2)] {
        clock.0.store(hours * HOUR_MS, SeqCst);
        coordinator = coordinator.restart(configure).await.unwrap();
        tokio::time::sleep(Duration::from_secs(125)).await;
        assert_eq!(
            coordinator
                .handle()
                .call_with_key(ADD, KeyScope::Global, Some("k"), &ONE)
                .await,
            Ok(want)
        );
    }
}
