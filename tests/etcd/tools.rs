//! Checks the claims of docs/etcd/migration.md about etcd's own tools: mirroring in both directions, and
//! backups.
//!
//! A mirror whose destination fails is not tested.

use std::path::Path;

use tokio::process::Command;
use tokio::time::sleep;

use crate::etcdctl::Etcdctl;
use crate::response::Response;
use crate::servers::{POLL_INTERVAL, Servers};

pub(crate) async fn run(etcd_dir: &Path) -> Result<(), String> {
    let servers = Servers::start(etcd_dir).await?;
    let (etcd, quorate) = (&servers.etcd_endpoints()[0], &servers.quorate_endpoints()[0]);
    check_mirror(etcd_dir, etcd, quorate, "to_quorate").await?;
    check_mirror(etcd_dir, quorate, etcd, "to_etcd").await?;
    check_backup(&Etcdctl::new(etcd_dir, quorate)).await
}

/// Checks that a mirror copies both the existing keys and later changes.
async fn check_mirror(etcd_dir: &Path, from: &str, to: &str, name: &str) -> Result<(), String> {
    let (source, copy) = (Etcdctl::new(etcd_dir, from), Etcdctl::new(etcd_dir, to));
    for line in [format!("put {name}/stays 1"), format!("put {name}/goes 2")] {
        call(&source, &line).await?;
    }
    let arguments = ["make-mirror".to_owned(), to.to_owned()];
    // The mirror is killed when it is dropped or when etcdctl's timeout passes, which bounds the waits below.
    let mirroring = source.run(&arguments, "");
    let changing = async {
        wait_until_equal(&source, &copy).await?;
        for line in [format!("del {name}/goes"), format!("put {name}/new 3")] {
            call(&source, &line).await?;
        }
        wait_until_equal(&source, &copy).await
    };
    tokio::select! {
        ended = mirroring => Err(format!("{name}: the copy differs, and the mirror has ended: {ended:?}")),
        changed = changing => changed,
    }
}

async fn wait_until_equal(source: &Etcdctl, copy: &Etcdctl) -> Result<(), String> {
    const ALL: &str = "get --from-key !";
    let want = call(source, ALL).await?.print();
    while call(copy, ALL).await?.print() != want {
        sleep(POLL_INTERVAL).await;
    }
    Ok(())
}

async fn check_backup(quorate: &Etcdctl) -> Result<(), String> {
    let directory = tempfile::tempdir().map_err(|error| error.to_string())?;
    let file = directory.path().join("backup");
    let save = ["snapshot", "save", &file.to_string_lossy()].map(str::to_owned);
    succeeded(quorate.run(&save, "").await)?;
    let mut inspect = Command::new(env!("CARGO_BIN_EXE_quorate-under-test"));
    let inspected = inspect.args(["snapshot", "inspect"]).arg(&file).output().await;
    match inspected.map_err(|error| error.to_string())? {
        inspected if inspected.status.success() => Ok(()),
        inspected => Err(format!("etcdctl's file is not a valid backup: {inspected:?}")),
    }
}

async fn call(ctl: &Etcdctl, line: &str) -> Result<Response, String> {
    let arguments: Vec<String> = line.split(' ').map(str::to_owned).collect();
    succeeded(ctl.run(&arguments, "").await)
}

fn succeeded(response: Response) -> Result<Response, String> {
    if response.has("exit", "0") {
        Ok(response)
    } else {
        Err(format!("etcdctl failed: {response:?}"))
    }
}
