//! A replica that runs as its own user: root's commands on its directory, an overlay, a limit on processes,
//! and a volume that its backups have filled.

use std::fs;
use std::os::unix::fs::{PermissionsExt, chown};
use std::process::{Command, Output};
use std::time::Duration;

use quorate_api::etcdserverpb::kv_client::KvClient;
use quorate_api::etcdserverpb::{DeleteRangeRequest, PutRequest, RangeRequest};
use quorate_local::{Cluster, ClusterConfig, Process};
use quorate_testkit::tmpfs::Tmpfs;
use tempfile::TempDir;
use tonic::transport::{Channel, Endpoint};

use crate::Test;
use crate::support::{LONG_TIMEOUT, WAIT};

pub(crate) const TESTS: &[Test] = &[
    ("a_dry_run_by_root_changes_nothing", || with_host(dry_runs)),
    ("what_root_writes_belongs_to_the_replicas_user", || {
        with_host(writes)
    }),
    ("data_in_the_lower_layer_of_an_overlay_is_recovered", || {
        with_host(overlay)
    }),
    ("a_replica_that_can_start_no_thread_goes_on", || {
        with_host(thread_limit)
    }),
    ("a_volume_that_backups_have_filled_recovers", || {
        with_host(full_backup_volume)
    }),
];

const USER: u32 = 61_003;
const RECOVER: &str = "./quorate recover --force-new-cluster --name a --data-dir $DATA";
const FORK: &str = "./quorate fork --from a --name a --replicas a=127.0.0.1:1/2/3 --data-dir $DATA";
/// Longer than Tokio keeps an idle thread.
const IDLE: Duration = Duration::from_secs(12);

struct Host {
    cluster: Cluster,
    directory: TempDir,
}

fn as_user() -> String {
    format!("setpriv --reuid={USER} --regid={USER} --clear-groups")
}

/// Runs `test` beside a running replica that has the key `first`.
fn with_host(test: impl AsyncFnOnce(&Host)) {
    let directory = tempfile::tempdir().unwrap();
    let (binary, wrapper) = (directory.path().join("quorate"), directory.path().join("as-user"));
    // The user may be unable to reach the build directory.
    fs::copy(env!("CARGO_BIN_EXE_quorate-under-test"), &binary).unwrap();
    let script = format!("#!/bin/sh\nexec {} {} \"$@\"\n", as_user(), binary.display());
    fs::write(&wrapper, script).unwrap();
    fs::set_permissions(&wrapper, fs::Permissions::from_mode(0o755)).unwrap();
    let home = directory.path().join("a");
    fs::create_dir(&home).unwrap();
    for path in [directory.path(), &home] {
        chown(path, Some(USER), Some(USER)).unwrap();
    }
    let config = ClusterConfig::new(wrapper, directory.path()).replicas(1);
    tokio::runtime::Runtime::new().unwrap().block_on(Box::pin(async {
        let cluster = Cluster::start(config.argument("--snapshot-every=20"))
            .await
            .unwrap();
        let host = Host { cluster, directory };
        host.cluster.ready(LONG_TIMEOUT).await.unwrap();
        host.put("first", 1).await;
        test(&host).await;
        host.stop().await;
    }));
}

impl Host {
    fn replica(&self) -> &Process {
        &self.cluster.processes()[0]
    }

    fn keys(&self) -> KvClient<Channel> {
        let endpoint = Endpoint::from_shared(format!("http://{}", self.replica().client_address()));
        KvClient::new(endpoint.unwrap().timeout(LONG_TIMEOUT).connect_lazy())
    }

    async fn put(&self, key: &'static str, bytes: usize) {
        let request = PutRequest {
            key: key.into(),
            value: vec![b'v'; bytes].into(),
            ..PutRequest::default()
        };
        let put = self.keys().put(request).await;
        assert!(put.is_ok(), "{put:?}: {}", self.replica().log_tail());
    }

    async fn stop(&self) {
        self.replica().terminate().unwrap();
        self.replica().exited().await;
    }

    async fn start_with_its_data(&self) {
        self.replica().start().unwrap();
        self.cluster.ready(LONG_TIMEOUT).await.unwrap();
        let request = RangeRequest {
            key: "first".into(),
            ..RangeRequest::default()
        };
        assert_eq!(self.keys().range(request).await.unwrap().into_inner().count, 1);
    }

    /// Runs a shell script as root.
    fn run(&self, script: &str) -> Output {
        let replica = self.replica();
        let port = |address: String| address.rsplit(':').next().unwrap().to_owned();
        let (peers, liveness) = (port(replica.peer_address()), port(replica.liveness_address()));
        let mut shell = Command::new("sh");
        shell.args(["-ec", script]).current_dir(self.directory.path());
        shell.env("DATA", replica.data_dir());
        shell.env(
            "LIST",
            format!("a={}/{peers}/{liveness}", replica.client_address()),
        );
        shell.env("QUORATE_SEEDS", replica.client_address());
        shell.output().unwrap()
    }

    fn succeeds(&self, script: &str) -> String {
        let output = self.run(script);
        assert!(output.status.success(), "{script}: {output:?}");
        String::from_utf8(output.stdout).unwrap()
    }

    fn fails(&self, script: &str, want: &str) {
        let output = self.run(script);
        let has_reason = String::from_utf8_lossy(&output.stderr).contains(want);
        assert!(!output.status.success() && has_reason, "{script}: {output:?}");
    }

    fn assert_user_owns_all(&self, after: &str) {
        let others = self.succeeds(&format!("find $DATA -mindepth 1 ! -uid {USER}"));
        assert_eq!(others, "", "after {after}");
    }
}

async fn dry_runs(host: &Host) {
    host.stop().await;
    let files = || host.succeeds("find $DATA -printf '%p %U %s %T@\\n' | sort");
    let before = files();
    for command in [RECOVER, &format!("{RECOVER} --salvage"), FORK] {
        host.fails(command, "nothing was changed; add --yes");
        assert_eq!(files(), before, "{command}");
    }
    // Without a lock file and a temporary directory, the command has to write in the data directory.
    host.fails(&format!("rm $DATA/LOCK; TMPDIR=missing {RECOVER}"), "add --yes");
    host.assert_user_owns_all("a dry run");
    host.start_with_its_data().await;
}

async fn writes(host: &Host) {
    host.succeeds("./quorate snapshot save backup");
    let restore = "./quorate snapshot restore backup --name a --replicas $LIST --data-dir $DATA";
    for script in [
        format!("{RECOVER} --yes"),
        format!("{FORK} --yes; {RECOVER} --replicas $LIST --yes"),
        format!("rm -r $DATA/*; {restore}"),
        format!("rm -r $DATA; {restore}"),
    ] {
        host.stop().await;
        host.succeeds(&script);
        host.assert_user_owns_all(&script);
        host.start_with_its_data().await;
    }

    host.stop().await;
    host.replica()
        .start_with(&host.directory.path().join("quorate"))
        .unwrap();
    host.cluster.ready(LONG_TIMEOUT).await.unwrap();
    write_until_a_snapshot(host).await;
    host.stop().await;
    host.assert_user_owns_all("a replica that ran as root");

    host.succeeds(&format!("chown 0 $DATA; chmod 777 $DATA; {RECOVER} --yes"));
    host.start_with_its_data().await;
}

async fn overlay(host: &Host) {
    host.stop().await;
    let layers = Tmpfs::new(256).unwrap();
    // The mount ends with its namespace, so the result is copied out.
    host.succeeds(&format!(
        "L={}; cp -a $DATA $L/lower; mkdir $L/upper $L/work; chown {USER} $L/upper
         unshare --mount sh -ec \"mount -t overlay -o lowerdir=$L/lower,upperdir=$L/upper,workdir=$L/work,redirect_dir=off none $DATA
             {RECOVER} --yes; cp -a $DATA recovered\"
         rm -r $DATA; mv recovered $DATA; diff -r $L/lower/log $DATA/before-*/log",
        layers.path().display()
    ));
    host.start_with_its_data().await;
}

async fn write_until_a_snapshot(host: &Host) {
    let snapshots = || host.succeeds("find $DATA/snapshots -name '*.snap'");
    let before = snapshots();
    WAIT.until("a new snapshot", async || {
        host.put("other", 1).await;
        snapshots() != before
    })
    .await;
}

async fn thread_limit(host: &Host) {
    tokio::time::sleep(IDLE).await;
    let pid = host.replica().pid().unwrap();
    host.succeeds(&format!("{} prlimit --pid {pid} --nproc=1", as_user()));
    for _ in 0..2 {
        let prefix = DeleteRangeRequest {
            key: "o".into(),
            range_end: "p".into(),
            ..DeleteRangeRequest::default()
        };
        host.keys().delete_range(prefix).await.unwrap();
        write_until_a_snapshot(host).await;
    }
    host.succeeds("./quorate snapshot save backup");
}

async fn full_backup_volume(host: &Host) {
    // A backup has the value twice, so the volume holds three.
    host.put("large", 1_000_000).await;
    let volume = Tmpfs::new(7).unwrap();
    let save = |keep| {
        format!(
            "./quorate snapshot save {} --keep {keep}",
            volume.path().display()
        )
    };
    let backups = || host.succeeds(&format!("ls {}", volume.path().display()));
    for _ in 0..3 {
        host.succeeds(&save(24));
    }
    let full = backups();
    for keep in [24, 3] {
        host.fails(&save(keep), "lower --keep below 3");
        assert_eq!(backups(), full);
    }
    // The limit on file sizes kills this save while it writes.
    assert!(
        !host
            .run(&format!("ulimit -c 0; ulimit -f 1000; {}", save(2)))
            .status
            .success()
    );
    assert_eq!(backups().matches(".tmp").count(), 1);
    host.succeeds(&save(2));
    let after = backups();
    assert_eq!(after.lines().count(), 2, "{after}");
    assert_eq!(after.lines().next(), full.lines().last());
}
