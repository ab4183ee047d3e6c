//! Counts the allocations of a call. Unlike its time, that count repeats on a busy host.

use futures_util::future::join_all;
use quorate::TestCoordinator;

use crate::cluster::NUMBERS;
use crate::echo;

const CALLERS: u64 = 256;
const CALLS_PER_CALLER: u64 = 4;
/// These two are a few percent above what a call takes. Lower them when a change saves more.
const ALLOCATIONS_PER_CALL_MAX: u64 = 295;
const BYTES_PER_CALL_MAX: u64 = 100_000;

async fn call_concurrently(coordinator: &TestCoordinator) {
    let channel = &coordinator.channel();
    let callers = (0..CALLERS).map(async |caller| {
        for _ in 0..CALLS_PER_CALLER {
            echo::call(channel.clone(), caller.to_string()).await.unwrap();
        }
    });
    join_all(callers).await;
}

/// The count covers the client and the replica, which both run on the test's thread.
#[test]
fn a_call_that_increments_a_row_stays_within_its_allocations() {
    let service = echo::service(async |call, name| {
        call.transact(|tx| {
            let count = tx.get(NUMBERS, &name)?.unwrap_or(0) + 1;
            tx.put(NUMBERS, &name, &count);
            Ok(count.to_string())
        })
        .await
    });
    let mut runtime = tokio::runtime::Builder::new_current_thread();
    let runtime = runtime.enable_all().start_paused(true).build().unwrap();
    let started = runtime.block_on(TestCoordinator::start(|builder| builder.leader_service(service)));
    let coordinator = started.unwrap();
    runtime.block_on(call_concurrently(&coordinator));

    let counted = allocation_counter::measure(|| runtime.block_on(call_concurrently(&coordinator)));

    let calls = CALLERS * CALLS_PER_CALLER;
    let (allocations, bytes) = (counted.count_total / calls, counted.bytes_total / calls);
    println!("a call makes {allocations} allocations of {bytes} bytes in all");
    assert!((1..=ALLOCATIONS_PER_CALL_MAX).contains(&allocations));
    assert!(bytes <= BYTES_PER_CALL_MAX);
}
