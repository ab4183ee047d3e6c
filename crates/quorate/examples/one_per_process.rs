//! Embeds one replica in each process of a distributed program.
//!
//! Start it three times, with the number of the process:
//!
//! ```sh
//! for n in 0 1 2; do cargo run -p quorate --example one_per_process -- $n & done
//! ```
//!
//! Each process prints the current leader, and the leader prints a line every second. Ctrl-C shuts a process
//! down gracefully, transferring leadership first. After `kill -9`, another process takes over within
//! milliseconds.

use std::error::Error;
use std::time::Duration;

use futures_util::StreamExt;
use quorate::{Coordinator, MemberConfig, MemberName};
use tokio::time::sleep;

fn members() -> Result<Vec<MemberConfig>, Box<dyn Error>> {
    let member = |number: u16| {
        let address = |port: u16| format!("127.0.0.1:{}", 25_000 + 10 * number + port);
        Ok(MemberConfig {
            name: MemberName::new(format!("process-{number}"))?,
            client_address: address(0),
            peer_address: address(1),
            liveness_address: address(2),
        })
    };
    (0..3).map(member).collect()
}

#[tokio::main]
async fn main() -> Result<(), Box<dyn Error>> {
    let number = std::env::args().nth(1);
    let number: usize = number
        .ok_or("give the number of the process: 0, 1 or 2")?
        .parse()?;
    let members = members()?;
    let name = &members.get(number).ok_or("the number must be 0, 1 or 2")?.name;
    let directory = std::env::temp_dir().join("quorate-one-per-process");
    let coordinator = Coordinator::builder()
        .name(name.as_str())
        .replicas(members.clone())
        .data_dir(directory.join(name.as_str()))
        .auto_compaction(Some(quorate::AutoCompaction::Periodic {
            retention: Duration::from_secs(60),
        }))
        .bind("127.0.0.1")
        .start()
        .await?;
    println!("{name}: waiting for the cluster");

    let mut leadership = coordinator.leadership();
    let report = async {
        while let Some(info) = leadership.next().await {
            match info.leader {
                Some(leader) => println!("{name}: node {} is the leader of term {}", leader.node, info.term),
                None => println!("{name}: no leader is known"),
            }
        }
    };
    let lead = coordinator.while_leader(|guard| async move {
        let token = guard.term();
        while guard.is_valid() {
            println!("{name}: running the leader's task, fencing token {token}");
            sleep(Duration::from_secs(1)).await;
        }
    });
    let fault = tokio::select! {
        fault = coordinator.fault() => Some(fault),
        () = report => None,
        () = lead => None,
        _ = tokio::signal::ctrl_c() => None,
    };
    coordinator.shutdown().await;
    match fault {
        // Exit, so that the other replicas detect the failure immediately.
        Some(fault) => Err(quorate::format_error_chain(&*fault).into()),
        None => Ok(()),
    }
}
