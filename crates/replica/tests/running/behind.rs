//! A follower that is far behind takes up a snapshot where it broke off.

use quorate_replica::SnapshotEvery;
use quorate_replica::machine::{Command, KvOp, KvPut, KvTxn};

use crate::harness::{Group, soon, until};

fn put(number: usize) -> Command {
    let put = KvPut {
        key: number.to_string().into(),
        value: vec![7; 8 * 1_024].into(),
        lease: 0,
        prev_kv: false,
        ignore_value: false,
        ignore_lease: false,
    };
    Command::Kv(KvTxn {
        compares: Vec::new(),
        success: vec![KvOp::Put(put)],
        failure: Vec::new(),
    })
}

#[tokio::test]
async fn a_snapshot_of_several_chunks_goes_on_where_it_broke_off() {
    for (name, had_halves) in [("half", 1), ("all of it", 2)] {
        let mut group = Group::new(3);
        group.snapshot = SnapshotEvery {
            entries: 400,
            keep: 10,
        };
        for index in 0..3 {
            group.start(index).await;
        }
        let leader = group.leader().await;
        let behind = (leader + 1) % 3;
        group.crash(behind);
        for number in 0..450 {
            group.propose(leader, put(number)).await.unwrap();
        }
        until("a purged log", || group.replica(leader).status().purged).await;
        let mut file = group.nodes[&leader].store.open_snapshot().await.unwrap().unwrap();
        let id = file.snapshot().id;
        assert!(id.bytes > 2 << 20, "{name}: {id:?}");
        let had = (id.bytes * had_halves / 2) as usize;
        let mut bytes = Vec::new();
        while bytes.len() < had {
            bytes.extend(
                file.read_range(bytes.len() as u64, had - bytes.len())
                    .await
                    .unwrap(),
            );
        }
        group.received = Some((id, bytes));
        group.start(behind).await;

        let want = group.replica(leader).read(soon()).await.unwrap();
        let got = group.replica(behind).read_anywhere(soon()).await.unwrap();
        assert_eq!(got.content_digest(), want.content_digest(), "{name}");
        assert_eq!(group.nodes[&behind].store.snapshot().unwrap().id, id, "{name}");
    }
}
