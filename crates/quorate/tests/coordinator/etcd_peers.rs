//! A new replica stops if etcd runs at a peer's address.

use quorate::{Network, Tcp};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio_util::task::AbortOnDropHandle;

use crate::cluster::{Cluster, with_timeout};

#[tokio::test]
async fn a_replica_with_a_secret_also_finds_etcd() {
    let mut listener = Tcp.listen("127.0.0.1:0").await.unwrap();
    let mut cluster = Cluster::unstarted(3).await;
    cluster.members[1].peer_address = listener.local_address().unwrap();
    let _etcd = AbortOnDropHandle::new(tokio::spawn(async move {
        while let Ok(mut stream) = listener.accept().await {
            let mut request = [0; 4096];
            let _ = stream.read(&mut request).await;
            let response = match request.starts_with(b"GET /members ") {
                true => "HTTP/1.1 200 OK\r\nX-Etcd-Cluster-Id: 1\r\n\r\n",
                false => "HTTP/1.1 400 Bad Request\r\n\r\n",
            };
            let _ = stream.write_all(response.as_bytes()).await;
        }
    }));
    let directory = tempfile::tempdir().unwrap();
    let secret = directory.path().join("secret");
    std::fs::write(&secret, "0123456789abcdef0123456789abcdef").unwrap();
    let builder = cluster.builder(0).data_dir(directory.path().join("data"));
    let coordinator = builder.secret_file(secret).start().await.unwrap();
    let fault = quorate::format_error_chain(&*with_timeout(coordinator.fault()).await);
    assert!(fault.contains("etcd runs at the peer address"), "{fault}");
    with_timeout(coordinator.shutdown()).await;
}
