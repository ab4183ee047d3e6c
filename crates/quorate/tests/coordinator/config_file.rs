//! Tests starting a replica from `quorate.toml`, and the errors for an invalid file.

use std::sync::Arc;

use quorate::Builder;
use quorate_client::Client;

use crate::cluster::{ReservedPorts, with_timeout};

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_replica_starts_from_a_file_and_serves() {
    let directory = tempfile::tempdir().unwrap();
    let (file, data) = (
        directory.path().join("quorate.toml"),
        directory.path().join("data"),
    );
    let network = Arc::new(ReservedPorts::default());
    let member = network.member("a").await;
    let clients = &member.client_address;
    let [peers, liveness] =
        [&member.peer_address, &member.liveness_address].map(|address| address.rsplit_once(':').unwrap().1);
    let text = format!(
        "name = 'overridden'
         replicas = ['a={clients}/{peers}/{liveness}']
         data_dir = {data:?}
         bind = '127.0.0.1'
         http = '127.0.0.1:0'
         log_format = 'json'"
    );
    std::fs::write(&file, text).unwrap();

    let builder = Builder::from_config_file(&file).unwrap();
    let coordinator = builder.name("a").network(network).start().await.unwrap();
    with_timeout(coordinator.ready()).await.unwrap();
    assert!(coordinator.http_address().is_some() && data.is_dir());
    let client = Client::connect([clients.clone()]).unwrap();
    let leader = client.ready().await.unwrap().node;
    let status = client.cluster().status(leader).await.unwrap();
    assert_eq!(status.topology.unwrap().members[0].name, "a");
    client.close().await;
    with_timeout(coordinator.shutdown()).await;
}

#[test]
fn an_error_names_the_file_and_the_cause() {
    let directory = tempfile::tempdir().unwrap();
    let file = directory.path().join("quorate.toml");
    let cases = [
        (None, "cannot read the configuration file FILE: No such file"),
        (
            Some("nmae = 'a'"),
            "unknown key \"nmae\" in line 2 of FILE; did you mean name?",
        ),
        (
            Some("profile = 'fast'"),
            "invalid value \"fast\" for profile in line 2 of FILE: choose lan",
        ),
        (
            Some("log = 'loud'"),
            "invalid value \"loud\" for log in line 2 of FILE",
        ),
    ];
    for (line, want) in cases {
        if let Some(line) = line {
            std::fs::write(&file, format!("replicas = 'a=127.0.0.1'\n{line}")).unwrap();
        }
        let error = Builder::from_config_file(&file).map(drop).expect_err(want);
        let message = error.to_string().replace(file.to_str().unwrap(), "FILE");
        assert!(message.starts_with(want), "{message}");
    }
}
