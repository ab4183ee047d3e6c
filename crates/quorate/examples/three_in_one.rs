//! Runs a cluster of three replicas in one process, with a task that runs on the leader only.
//!
//! `cargo run -p quorate --example three_in_one` forms the cluster in a temporary directory, runs the task
//! briefly, stops the leader, and shows that another replica continues with a higher fencing token.

use std::error::Error;
use std::time::Duration;

use quorate::{Coordinator, LeaderGuard, MemberConfig, MemberName};
use tokio::sync::mpsc;
use tokio::time::sleep;

fn replica(number: u16) -> Result<MemberConfig, Box<dyn Error>> {
    let address = |port: u16| format!("127.0.0.1:{}", 24_000 + 10 * number + port);
    Ok(MemberConfig {
        name: MemberName::new(format!("r{number}"))?,
        client_address: address(0),
        peer_address: address(1),
        liveness_address: address(2),
    })
}

/// The leader's task: reports numbered steps, and confirms its leadership with a majority before each.
async fn lead(guard: LeaderGuard, name: String, steps: mpsc::Sender<String>) {
    for step in 1.. {
        if let Err(why) = guard.confirm(Duration::from_secs(1)).await {
            println!("{name} stops its task: {why}");
            return;
        }
        let token = guard.term();
        let line = format!("{name} is the leader with fencing token {token}, step {step}");
        if steps.send(line).await.is_err() {
            return;
        }
        sleep(Duration::from_millis(50)).await;
    }
}

#[tokio::main]
async fn main() -> Result<(), Box<dyn Error>> {
    let directory = std::env::temp_dir().join(format!("quorate-three-in-one-{}", std::process::id()));
    let members = (0..3).map(replica).collect::<Result<Vec<_>, _>>()?;
    let (steps, mut reports) = mpsc::channel(16);

    let mut cluster = Vec::new();
    for member in &members {
        let name = member.name.as_str();
        let coordinator = Coordinator::builder()
            .name(name)
            .replicas(members.clone())
            .data_dir(directory.join(name))
            .auto_compaction(Some(quorate::AutoCompaction::Periodic {
                retention: Duration::from_secs(60),
            }))
            .bind("127.0.0.1")
            .start()
            .await?;
        cluster.push(coordinator);
    }
    for coordinator in &cluster {
        coordinator.ready().await?;
    }
    println!("the cluster is ready");

    // One task per replica; only the task on the leader does anything.
    let mut tasks = Vec::new();
    for coordinator in cluster {
        let steps = steps.clone();
        let (stop, stopped) = tokio::sync::oneshot::channel::<()>();
        let name = coordinator.member_config().name.to_string();
        let task = tokio::spawn(async move {
            let name = coordinator.member_config().name.to_string();
            let work = coordinator.while_leader(|guard| lead(guard, name.clone(), steps.clone()));
            tokio::select! {
                () = work => {}
                _ = stopped => {}
            }
            coordinator.shutdown().await;
        });
        tasks.push((name, stop, task));
    }
    drop(steps);

    for _ in 0..3 {
        println!("{}", reports.recv().await.ok_or("no leader reported a step")?);
    }
    let line = reports.recv().await.ok_or("no leader reported a step")?;
    let leader = tasks
        .iter()
        .position(|(name, ..)| line.starts_with(name.as_str()))
        .ok_or("the step names an unknown replica")?;
    let (name, stop, task) = tasks.swap_remove(leader);
    println!("stopping {name}");
    drop(stop);
    task.await?;
    while let Some(line) = reports.recv().await {
        if !line.starts_with(&name) {
            println!("{line}");
            break;
        }
    }
    drop(reports);
    for (_, stop, task) in tasks {
        drop(stop);
        task.await?;
    }
    std::fs::remove_dir_all(&directory)?;
    Ok(())
}
