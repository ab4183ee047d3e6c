//! Starts three replicas of this program, buys tickets with `curl`, and kills the leader.

use std::process::Command;

use quorate::{LocalCluster, TaskError};

pub async fn run() -> Result<(), TaskError> {
    let cluster = LocalCluster::builder(std::env::current_exe()?).arg("--listen=127.0.0.1:0");
    let cluster = cluster.start().await?;
    for name in cluster.names() {
        buy(&cluster, name, &format!("order-{name}"))?;
    }
    let killed = cluster.kill_leader().await?;
    println!("killed the leader, replica {killed}; a repeated order gets the same ticket");
    let survivors = cluster.names().into_iter().filter(|name| *name != killed);
    for (name, key) in survivors.zip([&format!("order-{killed}"), "order-d"]) {
        buy(&cluster, name, key)?;
    }
    Ok(())
}

fn buy(cluster: &LocalCluster, replica: &str, key: &str) -> Result<(), TaskError> {
    let log = cluster.log(replica)?;
    let listening = log
        .lines()
        .find_map(|line| line.split_once("selling tickets at "));
    let (_, address) = listening.ok_or("the replica has not logged its address")?;
    let arguments = format!("-X POST -H X-User:ann -H Idempotency-Key:{key} {address}/tickets/concert");
    println!("$ curl {arguments}");
    let mut curl = Command::new("curl");
    curl.args(["-fsS", "--noproxy", "*", "-w", "\n"])
        .args(arguments.split(' '));
    let status = curl
        .status()
        .map_err(|error| format!("cannot run curl: {error}"))?;
    status.success().then_some(()).ok_or("curl failed".into())
}
