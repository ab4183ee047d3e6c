//! Tests that `Client::from_env` reads the variables of the command line. Each case needs a process of its own.

use std::env;
use std::process::Command;

use quorate_client::Client;

use crate::auth::enable_auth;
use crate::test_cluster::{TestCluster, run};

const THIS_TEST: &str = "client_variables::the_rust_client_reads_the_variables_of_the_command_line";
const IN_CHILD: &str = "TEST_CLIENT_FROM_ENV";

async fn list_pools() -> Result<usize, quorate_client::Error> {
    Ok(Client::from_env()?.pools().await?.len())
}

#[tokio::test(flavor = "multi_thread")]
async fn the_rust_client_reads_the_variables_of_the_command_line() {
    if env::var_os(IN_CHILD).is_some() {
        match list_pools().await {
            Ok(count) => println!("{count} pools"),
            Err(error) => println!("{error}"),
        }
        return;
    }
    let cluster = TestCluster::start(1).await;
    let address = &cluster.local.seeds()[0];
    enable_auth(address).await;
    let directory = tempfile::tempdir().unwrap();
    std::fs::write(directory.path().join("password"), "se:cret\n").unwrap();
    for (variables, want) in [
        ("USER=root:se:cret TLS_CA=", "0 pools"),
        ("USER=root PASSWORD_FILE=password", "0 pools"),
        ("USER=", "needs a login"),
        ("SEEDS=", "QUORATE_SEEDS: not set"),
        ("PASSWORD_FILE=password", "QUORATE_USER: not set"),
        ("TLS_CA=absent.pem", "absent.pem"),
        ("TLS_CA=a TLS_CERT=b", "QUORATE_TLS_KEY: not set"),
        ("TLS_CA=a TLS_KEY=c", "QUORATE_TLS_CERT: not set"),
        ("TLS_CERT=b TLS_KEY=c", "QUORATE_TLS_CA: not set"),
    ] {
        let mut child = Command::new(env::current_exe().unwrap());
        child
            .args([THIS_TEST, "--exact", "--nocapture"])
            .current_dir(&directory);
        child.env_clear().env(IN_CHILD, "1").env("QUORATE_SEEDS", address);
        for variable in variables.split(' ') {
            let (name, value) = variable.split_once('=').unwrap();
            child.env(format!("QUORATE_{name}"), value);
        }
        let output = run(child);
        assert!(output.out.contains(want), "{variables}: {output:?}");
    }
}
