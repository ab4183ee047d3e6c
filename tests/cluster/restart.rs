//! A killed replica releases its ports and its directory in time for an immediate restart.

use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;
use tokio::time::timeout;

use crate::support::{LONG, Running, ended};

const CROWD: usize = 400;

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn whoever_is_killed_beside_a_crowd_of_clients_can_be_started_again_at_once() {
    let cluster = Running::start(1).await;
    let replica = &cluster.processes()[0];
    let address = replica.client_address();
    let mut crowd = Vec::new();
    for _ in 0..CROWD {
        crowd.push(TcpStream::connect(&address).await.unwrap());
    }
    // The last one is served, so all are.
    let last = crowd.last_mut().unwrap();
    last.write_all(b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n\0\0\0\x04\0\0\0\0\0")
        .await
        .unwrap();
    last.read_exact(&mut [0; 9]).await.unwrap();

    replica.kill().unwrap();
    ended(replica).await;
    replica.start().unwrap();
    cluster.ready(LONG).await.unwrap();
    for mut client in crowd {
        // Broken off or ended, it makes no difference.
        let _ = timeout(LONG, client.read_to_end(&mut Vec::new()))
            .await
            .expect("closed");
    }
}
