//! Runs the code of docs/build/recipes.md.

use quorate::{Builder, TestCoordinator};
use quorate_client::Worker;
use tokio::time::{Instant, sleep, sleep_until};

include!(concat!(env!("OUT_DIR"), "/recipes.rs"));

#[tokio::test(start_paused = true)]
async fn leases_expire_at_their_last_deadline_under_a_new_leader() -> Result<(), TaskError> {
    let began = Instant::now();
    let clock_ms = move || began.elapsed().as_millis() as u64;
    let configure = |builder: Builder| builder.leader_task(move |leader| expire_leases(leader, clock_ms));
    let coordinator = TestCoordinator::start(configure).await?;
    let leader = coordinator.leader();
    leader
        .transact(|tx| (0..600).try_for_each(|number| renew(tx, &number.to_string(), 30_000)))
        .await?;
    leader.transact(|tx| renew(tx, "7", 40_000)).await?;

    let coordinator = coordinator.restart(configure).await?;
    for (seconds, left) in [(29, 600), (31, 1), (41, 0)] {
        sleep_until(began + Duration::from_secs(seconds)).await;
        let snapshot = coordinator.store().read().await?;
        assert_eq!(snapshot.range(LEASES, ..).count(), left);
        assert_eq!(snapshot.range(TIMERS, ..).count(), left);
    }
    Ok(())
}

#[tokio::test(start_paused = true)]
async fn the_index_follows_updates_and_deletions() -> Result<(), TaskError> {
    let coordinator = TestCoordinator::start(|builder| builder).await?;
    for (path, owner) in [
        ("a", Some(1)),
        ("a", Some(1)),
        ("b", Some(1)),
        ("b", Some(10)),
        ("c", Some(1)),
        ("c", None),
    ] {
        let file = owner.map(|owner| File { owner, bytes: 0 });
        coordinator
            .leader()
            .transact(|tx| set_file(tx, path, file.as_ref()))
            .await?;
    }
    let snapshot = coordinator.store().read().await?;
    assert_eq!(paths_of(&snapshot, 1)?, ["a"]);
    assert_eq!(paths_of(&snapshot, 10)?, ["b"]);
    assert_eq!(snapshot.range(FILES, ..).count(), 2);
    Ok(())
}

#[tokio::test(start_paused = true)]
async fn the_pages_of_a_query_have_each_match_of_one_tenant_once() -> Result<(), TaskError> {
    let coordinator = TestCoordinator::start(|builder| builder).await?;
    let fill = coordinator.leader().transact(|tx| {
        for number in 0..600 {
            let bytes = u64::from([3, 499, 500].contains(&number)) << 20;
            tx.put(FILES, &format!("b/{number:03}"), &File { owner: 1, bytes });
        }
        for path in ["a/1", "b-2/1", "b0/1", "c/1"] {
            let (owner, bytes) = (2, 1 << 20);
            tx.put(FILES, path, &File { owner, bytes });
        }
        Ok(())
    });
    fill.await?;
    let snapshot = coordinator.store().read().await?;
    let (first, next) = large_files(&snapshot, "b", "")?;
    assert_eq!(first, ["b/003", "b/499"]);
    assert_eq!(
        large_files(&snapshot, "b", &next.unwrap())?,
        (vec!["b/500".to_owned()], None)
    );
    Ok(())
}

#[tokio::test(start_paused = true)]
async fn a_chunk_has_a_server_once_a_worker_runs_it() -> Result<(), TaskError> {
    let coordinator = TestCoordinator::start(|builder| builder.leader_task(keep_a_standby)).await?;
    coordinator.client().pool("chunks").put("a", "", 1).await?;
    assert_eq!(server_of(&coordinator.store().read().await?, "a"), None);

    let worker = Worker::pool(coordinator.client(), "chunks", "w").address("w:7000");
    tokio::spawn(worker.run(|_| std::future::pending()));
    sleep(Duration::from_secs(10)).await;
    let snapshot = coordinator.store().read().await?;
    assert_eq!(server_of(&snapshot, "a").unwrap().0, "w:7000");
    assert_eq!(snapshot.pool_policy("chunks").standbys, Some(1));
    Ok(())
}
