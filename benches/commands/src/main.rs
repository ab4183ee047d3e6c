//! 256 callers increment one row, on three replicas in this process. It prints one JSON line for each way of calling.

use std::path::Path;
use std::time::{Duration, Instant};

use futures_util::future::{select_all, try_join_all};
use quorate::{
    AutoCompaction, Command, Coordinator, Handle, KeyScope, LeaderGuard, MemberConfig, MemberName, Profile,
    StoreError, Table, TaskError, Transaction,
};
use tokio::sync::mpsc;

quorate::use_allocator!();

const COUNTERS: Table<u64> = Table::new("counters");
const INCREMENT: Command<(), u64> = Command::new("increment");
const CALLERS: usize = 256;
const ROUNDS: usize = 5;
const ROUND_TIME: Duration = Duration::from_secs(2);

#[derive(Clone, Copy, Debug)]
enum Way {
    Transact,
    Command,
    KeyedCommand,
}

fn increment(tx: &mut Transaction) -> Result<u64, StoreError> {
    let count = tx.get(COUNTERS, "row")?.unwrap_or(0) + 1;
    tx.put(COUNTERS, "row", &count);
    Ok(count)
}

#[tokio::main]
async fn main() -> Result<(), TaskError> {
    let directory = tempfile::tempdir()?;
    let replicas = start(directory.path()).await?;
    let (number, leader) = find_leader(&replicas).await?;
    let followers = [1, 2].map(|offset| replicas[(number + offset) % 3].handle());
    let mut rates = [Way::Transact, Way::Command, Way::KeyedCommand].map(|way| (way, Vec::new()));
    let mut total = 0;
    for _ in 0..ROUNDS {
        for (way, rates) in &mut rates {
            let began = Instant::now();
            let callers = (0..CALLERS).map(|caller| {
                let (follower, name) = (followers[caller % 2].clone(), format!("{total}-{caller}"));
                tokio::spawn(keep_calling(*way, leader.clone(), follower, name))
            });
            let calls = try_join_all(callers).await?.into_iter().sum::<Result<u64, _>>()?;
            rates.push(u128::from(calls) * 1_000 / began.elapsed().as_millis());
            total += calls;
        }
    }
    assert_eq!(
        leader.transact(increment).await?,
        total + 1,
        "each call counts once"
    );
    for (way, mut rates) in rates {
        rates.sort_unstable();
        let way = format!("{way:?}");
        println!(
            "{}",
            serde_json::json!({ "way": way, "per_second": rates[ROUNDS / 2], "each": rates })
        );
    }
    Ok(())
}

async fn keep_calling(
    way: Way,
    leader: LeaderGuard,
    follower: Handle,
    name: String,
) -> Result<u64, TaskError> {
    let (began, mut calls) = (Instant::now(), 0);
    while began.elapsed() < ROUND_TIME {
        match way {
            Way::Transact => leader.transact(increment).await?,
            Way::Command => follower.call(INCREMENT, &()).await?,
            Way::KeyedCommand => {
                follower
                    .call_with_key(INCREMENT, KeyScope::Global, Some(&format!("{name}-{calls}")), &())
                    .await?
            }
        };
        calls += 1;
    }
    Ok(calls)
}

async fn start(directory: &Path) -> Result<Vec<Coordinator>, TaskError> {
    let mut members = Vec::new();
    for (name, ports) in ["a", "b", "c"]
        .into_iter()
        .zip(quorate_local::free_ports(9)?.chunks(3))
    {
        members.push(MemberConfig {
            name: MemberName::new(name)?,
            client_address: format!("127.0.0.1:{}", ports[0]),
            peer_address: format!("127.0.0.1:{}", ports[1]),
            liveness_address: format!("127.0.0.1:{}", ports[2]),
        });
    }
    let starts = members.iter().map(|member| {
        Coordinator::builder()
            .name(member.name.as_str())
            .replicas(members.clone())
            .data_dir(directory.join(member.name.as_str()))
            .bind("127.0.0.1")
            // The load must cause no election.
            .profile(Profile::Region)
            .auto_compaction(Some(AutoCompaction::Periodic {
                retention: Duration::from_secs(60),
            }))
            .command(INCREMENT, |tx, ()| Ok(increment(tx)?))
            .start()
    });
    let replicas = try_join_all(starts).await?;
    try_join_all(replicas.iter().map(Coordinator::ready)).await?;
    Ok(replicas)
}

async fn find_leader(replicas: &[Coordinator]) -> Result<(usize, LeaderGuard), TaskError> {
    let (report, mut reports) = mpsc::unbounded_channel();
    let tasks = replicas.iter().enumerate().map(|(number, replica)| {
        let report = &report;
        Box::pin(replica.while_leader(move |guard| async move { _ = report.send((number, guard)) }))
    });
    tokio::select! {
        _ = select_all(tasks) => Err("a replica has stopped".into()),
        Some(leader) = reports.recv() => Ok(leader),
    }
}
