//! A user's program outside the workspace: embeds a replica with `quorate`, and calls it with
//! `quorate-client`.

use std::error::Error;
use std::net::TcpListener;

use quorate::{Coordinator, MemberConfig, MemberName};
use quorate_client::{Client, v1};

#[tokio::main]
async fn main() -> Result<(), Box<dyn Error>> {
    let data_dir = std::env::args().nth(1).ok_or("give a data directory")?;
    let [client_address, peer_address, liveness_address] = free_addresses();
    let replica = MemberConfig {
        name: MemberName::new("a")?,
        client_address: client_address.clone(),
        peer_address,
        liveness_address,
    };
    let builder = Coordinator::builder().name("a").replicas([replica]);
    let coordinator = builder.data_dir(data_dir).bind("127.0.0.1").start().await?;
    coordinator.ready().await?;

    let client = Client::connect([client_address])?;
    let create = v1::CreateDatabaseRequest {
        name: "outside".to_owned(),
        ..Default::default()
    };
    client.root().create_database(create).await?;
    let name = "outside".to_owned();
    let describe = v1::DescribeDatabaseRequest { name };
    let described = client.root().describe_database(describe).await?;
    assert_eq!(described.database.ok_or("no database")?.name, "outside");
    client.close().await;
    coordinator.shutdown().await;
    println!("ok: a program built from the packages wrote to its replica and read it back");
    Ok(())
}

fn free_addresses() -> [String; 3] {
    let listeners = [(); 3].map(|()| TcpListener::bind("127.0.0.1:0").expect("a free port"));
    listeners.map(|listener| listener.local_addr().expect("an address").to_string())
}
