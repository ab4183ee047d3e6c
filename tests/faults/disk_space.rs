//! Full volumes, filled by the replicas' own writes or by another file. No replica stops, no acknowledged write is
//! lost, and writes resume by themselves once there is room.

use std::collections::BTreeSet;

use quorate_api::etcdserverpb::kv_client::KvClient;
use quorate_api::etcdserverpb::maintenance_client::MaintenanceClient;
use quorate_api::etcdserverpb::{
    AlarmRequest, CompactionRequest, DefragmentRequest, DeleteRangeRequest, PutRequest, RangeRequest,
};
use quorate_client::{Client, v1};
use tokio::time::timeout;
use tonic::{Code, Request, Status};

use crate::Test;
use crate::support::{LONG_TIMEOUT, TestCluster, WAIT, with_cluster};
use crate::volumes::{Volume, config_on};

pub(crate) const TESTS: &[Test] = &[
    ("another_file_fills_the_leaders_volume", || {
        file_fills_one(Volume::tmpfs)
    }),
    ("another_file_fills_all_volumes", || file_fills_all(Volume::tmpfs)),
    ("puts_fill_the_leaders_volume", || puts_fill_one(Volume::tmpfs)),
    ("puts_fill_all_volumes", || puts_fill_all(Volume::tmpfs)),
    ("a_snapshot_does_not_fit_in_a_catch_up", || {
        catch_up(Volume::tmpfs)
    }),
    (
        "a_small_volume_takes_many_times_its_size_in_writes",
        small_volumes,
    ),
];

pub(crate) const LOOP_DEVICE_TESTS: &[Test] = &[
    ("another_file_fills_the_leaders_volume_on_ext4", || {
        file_fills_one(Volume::ext4)
    }),
    ("another_file_fills_all_volumes_on_ext4", || {
        file_fills_all(Volume::ext4)
    }),
    ("puts_fill_the_leaders_volume_on_ext4", || {
        puts_fill_one(Volume::ext4)
    }),
    ("puts_fill_all_volumes_on_ext4", || puts_fill_all(Volume::ext4)),
    ("a_snapshot_does_not_fit_in_a_catch_up_on_ext4", || {
        catch_up(Volume::ext4)
    }),
];

pub(crate) const XFS_AND_BTRFS_TESTS: &[Test] = &[
    ("another_file_fills_the_leaders_volume_on_xfs", || {
        file_fills_one(Volume::xfs)
    }),
    ("another_file_fills_all_volumes_on_xfs", || {
        file_fills_all(Volume::xfs)
    }),
    ("puts_fill_the_leaders_volume_on_xfs", || {
        puts_fill_one(Volume::xfs)
    }),
    ("puts_fill_all_volumes_on_xfs", || puts_fill_all(Volume::xfs)),
    ("a_snapshot_does_not_fit_in_a_catch_up_on_xfs", || {
        catch_up(Volume::xfs)
    }),
    ("another_file_fills_the_leaders_volume_on_btrfs", || {
        file_fills_one(Volume::btrfs)
    }),
    ("another_file_fills_all_volumes_on_btrfs", || {
        file_fills_all(Volume::btrfs)
    }),
    ("puts_fill_the_leaders_volume_on_btrfs", || {
        puts_fill_one(Volume::btrfs)
    }),
    ("puts_fill_all_volumes_on_btrfs", || puts_fill_all(Volume::btrfs)),
    ("a_snapshot_does_not_fit_in_a_catch_up_on_btrfs", || {
        catch_up(Volume::btrfs)
    }),
];

const SMALL: usize = 100;
const LARGE: usize = 128 * 1024;

/// Puts numbered keys, and remembers which were acknowledged.
struct Writer<'a> {
    cluster: &'a TestCluster,
    next: u64,
    acknowledged: BTreeSet<Vec<u8>>,
}

impl<'a> Writer<'a> {
    fn new(cluster: &'a TestCluster) -> Self {
        Self {
            cluster,
            next: 0,
            acknowledged: BTreeSet::new(),
        }
    }

    async fn put(&mut self, host: usize, bytes: usize) -> Result<(), Status> {
        self.next += 1;
        let key = format!("k{}", self.next).into_bytes();
        let request = PutRequest {
            key: key.clone().into(),
            value: vec![b'v'; bytes].into(),
            ..PutRequest::default()
        };
        KvClient::new(self.cluster.channel(host)).put(request).await?;
        self.acknowledged.insert(key);
        Ok(())
    }

    async fn put_many(&mut self, host: usize, bytes: usize, count: usize) {
        for _ in 0..count {
            self.put(host, bytes).await.unwrap();
        }
    }

    /// Puts until the first failure, which must be etcd's `NOSPACE`. A leader hands over just before the alarm, and
    /// the one put that is then in flight has an unknown outcome, because the alarm rejects its resend.
    async fn put_until_rejected(&mut self, host: usize, bytes: usize) {
        let failed = async || self.put(host, bytes).await.err();
        let mut status = WAIT.until("a put is rejected", failed).await;
        if status.message() == "etcdserver: request timed out" {
            self.resolve_last_put(host).await;
            status = self.put(host, bytes).await.unwrap_err();
        }
        assert_no_space(&status);
    }

    /// Counts the last put as acknowledged if it has taken effect.
    async fn resolve_last_put(&mut self, host: usize) {
        let key = format!("k{}", self.next).into_bytes();
        let request = RangeRequest {
            key: key.clone().into(),
            ..RangeRequest::default()
        };
        let found = KvClient::new(self.cluster.channel(host)).range(request).await;
        if found.unwrap().into_inner().count == 1 {
            self.acknowledged.insert(key);
        }
    }

    async fn put_until_accepted(&mut self, host: usize) {
        let accepted = async || self.put(host, SMALL).await.inspect_err(assert_no_space).is_ok();
        WAIT.until("a put is accepted", accepted).await;
    }

    /// Deletes all keys, and their history.
    async fn delete_all(&mut self, host: usize) {
        let mut kv = KvClient::new(self.cluster.channel(host));
        let request = DeleteRangeRequest {
            key: "k".into(),
            range_end: "l".into(),
            ..DeleteRangeRequest::default()
        };
        let deleted = kv.delete_range(request).await.unwrap().into_inner();
        assert_eq!(
            deleted.deleted as usize,
            std::mem::take(&mut self.acknowledged).len()
        );
        let request = CompactionRequest {
            revision: deleted.header.unwrap().revision,
            physical: true,
        };
        kv.compact(request).await.unwrap();
    }

    /// Checks that a linearizable read at `host` returns exactly the acknowledged keys.
    async fn check(&self, host: usize) {
        let request = RangeRequest {
            key: "k".into(),
            range_end: "l".into(),
            keys_only: true,
            ..RangeRequest::default()
        };
        let found = KvClient::new(self.cluster.channel(host)).range(request).await;
        let keys = found
            .unwrap()
            .into_inner()
            .kvs
            .into_iter()
            .map(|row| row.key.to_vec());
        assert_eq!(BTreeSet::from_iter(keys), self.acknowledged, "at host {host}");
    }

    /// Waits until all replicas are ready and none warns of its disk, and checks each one's keys.
    async fn check_recovered(&mut self) {
        self.cluster.leader().await;
        for host in 0..3 {
            let is_quiet = |status: &v1::StatusResponse| !warns(status, "disk space");
            self.cluster
                .wait_for_status(host, "the warnings end", is_quiet)
                .await;
        }
        for host in 0..3 {
            self.put(host, SMALL).await.unwrap();
            self.check(host).await;
        }
    }
}

fn assert_no_space(status: &Status) {
    let want = (
        Code::ResourceExhausted,
        "etcdserver: mvcc: database space exceeded",
    );
    assert_eq!((status.code(), status.message()), want);
}

fn warns(status: &v1::StatusResponse, text: &str) -> bool {
    status.warnings.iter().any(|warning| warning.contains(text))
}

async fn wait_for_warning(cluster: &TestCluster, host: usize, text: &str) {
    cluster
        .wait_for_status(host, text, |status| warns(status, text))
        .await;
}

async fn kill(cluster: &TestCluster, host: usize) {
    cluster.processes()[host].kill_without_waiting().unwrap();
    cluster.processes()[host].exited(LONG_TIMEOUT).await.unwrap();
}

/// Whether even a serializable read gets the error after which etcd's Go client tries another replica.
async fn sends_go_client_away(cluster: &TestCluster, host: usize) -> bool {
    let mut request = Request::new(RangeRequest {
        key: "absent".into(),
        serializable: true,
        ..RangeRequest::default()
    });
    request
        .metadata_mut()
        .insert("client-api-version", "3.6".parse().unwrap());
    let response = KvClient::new(cluster.channel(host)).range(request).await;
    response.is_err_and(|status| status.message() == "there is no connection available")
}

/// Checks that a session can be opened and a role won, and that `host` lists the alarm.
async fn check_work_during_alarm(cluster: &TestCluster, host: usize) {
    let client = Client::connect(cluster.seeds()).unwrap();
    let worker = v1::Worker {
        kind: v1::WorkerKind::QueryNode.into(),
        name: "worker".to_owned(),
        address: "worker:1".to_owned(),
        ..Default::default()
    };
    let session = client.session(worker, LONG_TIMEOUT).open().await.unwrap();
    let candidate = client.roles().campaign("role", "holder").start().await.unwrap();
    let mut states = candidate.state();
    let granted = states.wait_for(|state| state.grant().is_some());
    timeout(LONG_TIMEOUT, granted).await.unwrap().unwrap();
    candidate.resign().await.unwrap();
    session.close().await.unwrap();
    client.close().await;

    wait_for_warning(cluster, host, "puts are rejected").await;
    let mut maintenance = MaintenanceClient::new(cluster.channel(host));
    let alarms = maintenance.alarm(AlarmRequest::default()).await.unwrap();
    assert_eq!(alarms.get_ref().alarms.len(), 1);
}

fn file_fills_one(volume: fn(u32) -> Volume) {
    let volumes = [128; 3].map(volume);
    with_cluster(config_on(&volumes), async |cluster| {
        let (full, mut writer) = (cluster.leader().await, Writer::new(cluster));
        let load = cluster.start_workload().await;
        volumes[full].fill_except(0);
        // The other program keeps taking whatever becomes free.
        for _ in 0..10 {
            writer.put_many(full, SMALL, 10).await;
            volumes[full].fill_except(0);
        }
        wait_for_warning(cluster, full, "disk space is short").await;
        let leader = cluster
            .wait_for_new_leader(full, &cluster.hosts_except(&[]))
            .await;
        writer.put_many(full, SMALL, 10).await;

        // The full replica is now part of the only majority.
        kill(cluster, leader).await;
        cluster
            .wait_for_new_leader(leader, &cluster.hosts_except(&[leader]))
            .await;
        writer.put_until_rejected(full, SMALL).await;
        writer.check(full).await;
        cluster.processes()[leader].start().unwrap();
        writer.put_until_accepted(full).await;

        volumes[full].free();
        writer.check_recovered().await;
        load.progress(100, LONG_TIMEOUT).await.unwrap();
        cluster.check_workload(load).await;
    });
}

fn file_fills_all(volume: fn(u32) -> Volume) {
    let volumes = [128; 3].map(volume);
    with_cluster(config_on(&volumes), async |cluster| {
        let (leader, mut writer) = (cluster.leader().await, Writer::new(cluster));
        for (host, volume) in volumes.iter().enumerate() {
            volume.fill_except(20);
            wait_for_warning(cluster, host, "disk space is running low").await;
        }
        writer.put_many(leader, SMALL, 20).await;

        volumes.iter().for_each(|volume| volume.fill_except(0));
        writer.put_until_rejected(leader, SMALL).await;
        for host in 0..3 {
            wait_for_warning(cluster, host, "disk space is short").await;
        }
        let leader = cluster.leader().await;
        kill(cluster, leader).await;
        let next = cluster
            .wait_for_new_leader(leader, &cluster.hosts_except(&[leader]))
            .await;
        check_work_during_alarm(cluster, next).await;
        volumes.iter().for_each(|volume| volume.fill_except(0));
        cluster.processes()[leader].start().unwrap();
        cluster.leader().await;
        for host in 0..3 {
            writer.check(host).await;
        }
        writer.delete_all(leader).await;

        volumes.iter().for_each(Volume::free);
        writer.check_recovered().await;
    });
}

fn puts_fill_one(volume: fn(u32) -> Volume) {
    let volumes = [768; 3].map(volume);
    with_cluster(config_on(&volumes), async |cluster| {
        let (full, mut writer) = (cluster.leader().await, Writer::new(cluster));
        let other = cluster.hosts_except(&[full])[0];
        volumes[full].fill_except(16);
        WAIT.until("the log waits for room", async || {
            writer.put_many(other, LARGE, 10).await;
            cluster.processes()[full].log().contains("its reserve is used up")
        })
        .await;
        WAIT.until("the full replica sends its clients away", async || {
            writer.put_many(other, SMALL, 10).await;
            sends_go_client_away(cluster, full).await
        })
        .await;
        let leader = cluster.ready(&cluster.hosts_except(&[full])).await;
        assert_ne!(leader, full);

        // Without the leader, no majority can store a vote. The election ends once there is room.
        kill(cluster, leader).await;
        volumes[full].free();
        cluster
            .wait_for_new_leader(leader, &cluster.hosts_except(&[leader]))
            .await;
        writer.check(full).await;
        cluster.processes()[leader].start().unwrap();
        writer.check_recovered().await;
    });
}

fn puts_fill_all(volume: fn(u32) -> Volume) {
    let volumes = [96; 3].map(volume);
    with_cluster(config_on(&volumes), async |cluster| {
        let mut writer = Writer::new(cluster);
        for _ in 0..2 {
            writer.put_until_rejected(0, LARGE).await;
            assert!(writer.acknowledged.len() * LARGE > 12 << 20, "rejected too early");
            let leader = cluster.leader().await;
            kill(cluster, leader).await;
            let next = cluster
                .wait_for_new_leader(leader, &cluster.hosts_except(&[leader]))
                .await;
            writer.check(next).await;
            cluster.processes()[leader].start().unwrap();
            cluster.leader().await;
            writer.check(leader).await;

            writer.delete_all(leader).await;
            writer.put_until_accepted(0).await;
            writer.check_recovered().await;
            let has_shrunk = async || volumes.iter().all(|volume| volume.data_bytes() < 5 << 20);
            WAIT.until("the space returns", has_shrunk).await;
        }
    });
}

fn catch_up(volume: fn(u32) -> Volume) {
    let volumes = [256; 3].map(volume);
    with_cluster(config_on(&volumes), async |cluster| {
        let (leader, mut writer) = (cluster.leader().await, Writer::new(cluster));
        let behind = cluster.hosts_except(&[leader])[0];
        let others = cluster.hosts_except(&[behind]);
        kill(cluster, behind).await;
        writer.put_many(leader, LARGE, 160).await;
        for host in &others {
            let mut maintenance = MaintenanceClient::new(cluster.channel(*host));
            maintenance.defragment(DefragmentRequest {}).await.unwrap();
        }
        // The snapshot has 40 MiB, because the history repeats the values.
        volumes[behind].fill_except(24);
        cluster.processes()[behind].start().unwrap();
        WAIT.until("the replica starts", async || cluster.try_status(behind).await)
            .await;
        wait_for_warning(cluster, behind, "disk space is short").await;
        writer.put_many(leader, SMALL, 20).await;
        assert!(
            volumes[behind].data_bytes() < 1 << 20,
            "no part of the snapshot stays"
        );

        let leader = cluster.ready(&others).await;
        kill(cluster, leader).await;
        volumes[behind].free();
        cluster
            .wait_for_new_leader(leader, &cluster.hosts_except(&[leader]))
            .await;
        writer.check(behind).await;
        cluster.processes()[leader].start().unwrap();
        writer.check_recovered().await;
    });
}

/// The log alone would outgrow these volumes before its first ordinary purge.
fn small_volumes() {
    let volumes = [48; 3].map(Volume::tmpfs);
    with_cluster(config_on(&volumes), async |cluster| {
        let mut writer = Writer::new(cluster);
        for _ in 0..80 {
            writer.put_many(0, LARGE, 10).await;
            writer.delete_all(0).await;
        }
        writer.check_recovered().await;
    });
}
