//! A process without free file descriptors. The store must continue or wait, and never report a fault.

use std::fs::File;
use std::pin::pin;
use std::time::Duration;

use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};
use tokio::time::timeout;

use crate::disk_faults::run;
use crate::support::{
    Storage, append, entry_of, pos, purge, raw_snapshot, read_all, records, small_chunks, write_snapshot,
};
use crate::trials::Test;

pub(crate) const TESTS: &[Test] = &[
    ("the_store_works_while_connections_take_every_descriptor", || {
        run(without_hanging(works_on_its_reserve()))
    }),
    ("without_a_reserve_the_store_waits_for_a_descriptor", || {
        run(without_hanging(waits()))
    }),
    ("a_store_that_waits_for_a_descriptor_can_close", || {
        run(without_hanging(closes()))
    }),
    #[cfg(target_os = "linux")]
    ("peers_connect_while_connections_take_every_descriptor", || {
        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build();
        runtime.unwrap().block_on(without_hanging(peers_connect()));
    }),
];

const WAIT: Duration = Duration::from_millis(300);

async fn without_hanging(test: impl Future<Output = ()>) {
    timeout(Duration::from_secs(300), test).await.unwrap();
}

/// Restores the limit when it is dropped.
struct LoweredLimit(Rlimit);

impl LoweredLimit {
    fn to(files: u64) -> Self {
        let before = getrlimit(Resource::Nofile);
        setrlimit(
            Resource::Nofile,
            Rlimit {
                current: Some(files),
                ..before
            },
        )
        .unwrap();
        Self(before)
    }
}

impl Drop for LoweredLimit {
    fn drop(&mut self) {
        setrlimit(Resource::Nofile, self.0).unwrap();
    }
}

fn whole_chunk(index: u64) -> Vec<quorate_store::Entry> {
    vec![entry_of(1, index, small_chunks().chunk_bytes)]
}

async fn works_on_its_reserve() {
    let storages = [Storage::disk(), Storage::disk()];
    let (leader, follower) = (storages[0].open().await, storages[1].open().await);
    let limit = LoweredLimit::to(256);
    let mut connections = Vec::new();
    let mut take_every_descriptor =
        || connections.extend(std::iter::from_fn(|| File::open("/dev/null").ok()));
    for index in 0..120 {
        take_every_descriptor();
        append(&leader, whole_chunk(index)).await.unwrap();
        // Between two purges, the log has more chunks than the reserve has descriptors.
        if index % 40 == 35 {
            write_snapshot(&leader, Some(pos(1, index)), &records(10))
                .await
                .unwrap();
            purge(&leader, pos(1, index)).await.unwrap();
            take_every_descriptor();
            let (id, bytes) = raw_snapshot(&leader).await;
            let mut receiver = follower.receive_snapshot(id).await.unwrap();
            receiver.write(0, bytes).await.unwrap();
            assert_eq!(receiver.finish().await.unwrap().id, id);
        }
    }
    drop((connections, limit));
    leader.close().await;
    let reopened = storages[0].open().await;
    assert_eq!(
        read_all(&reopened).await,
        Vec::from_iter((116..120).flat_map(whole_chunk))
    );
}

async fn waits() {
    let storage = Storage::disk();
    let store = storage.open().await;
    append(&store, whole_chunk(0)).await.unwrap();
    // Even a reserved descriptor is above this limit.
    let limit = LoweredLimit::to(0);
    let records = records(10);
    let mut appended = pin!(append(&store, whole_chunk(1)));
    let mut written = pin!(write_snapshot(&store, Some(pos(1, 0)), &records));
    assert!(timeout(WAIT, &mut appended).await.is_err());
    assert!(timeout(WAIT, &mut written).await.is_err());
    drop(limit);
    appended.await.unwrap();
    written.await.unwrap();
    assert!(store.fault().borrow().is_none());
}

async fn closes() {
    let storage = Storage::disk();
    let store = storage.open().await;
    append(&store, whole_chunk(0)).await.unwrap();
    let limit = LoweredLimit::to(0);
    assert!(timeout(WAIT, append(&store, whole_chunk(1))).await.is_err());
    store.close().await;
    drop(limit);
    assert_eq!(read_all(&storage.open().await).await[..1], whole_chunk(0));
}

/// This tests the other reserve here, because only this program runs one test at a time. It needs
/// Linux, which keeps a connection in the backlog when `accept` finds no descriptor.
#[cfg(target_os = "linux")]
async fn peers_connect() {
    use quorate_host::{Network, Tcp};

    let _limit = LoweredLimit::to(256);
    let network = Tcp.first_to_end().unwrap();
    let mut listener = network.listen("127.0.0.1:0").await.unwrap();
    let address = listener.local_address().unwrap();
    let (mut peers, mut connections) = (Vec::new(), Vec::new());
    for _ in 0..12 {
        peers.push(tokio::try_join!(listener.accept(), network.dial(&address)).unwrap());
        connections.extend(std::iter::from_fn(|| File::open("/dev/null").ok()));
        assert!(Tcp.dial(&address).await.is_err());
    }
}
