//! Proposals reach the log in the order in which they arrived, also when an election delays them.

use std::time::Duration;

use quorate_replica::{Profile, Replica};
use quorate_test_network::TestNetwork;
use quorate_types::Index;
use tokio::task::JoinHandle;
use tokio::time::sleep;

use crate::harness::{WAIT, create_database, in_30s};
use crate::paused;

const NEW_LEADER: usize = 1;
/// The number of writes sent during the election. Sending them must take less than an election timeout.
const DELAYED_WRITES: usize = 25;
/// The pause between writes, which is long enough to spread them over many batches.
const WRITE_INTERVAL: Duration = Duration::from_millis(4);

fn write(replica: &Replica, number: usize) -> JoinHandle<Index> {
    let (replica, command) = (replica.clone(), create_database(&format!("db{number}")));
    tokio::spawn(async move { replica.propose(&command, None, in_30s()).await.unwrap().index })
}

#[test]
fn writes_delayed_by_an_election_keep_their_order() {
    paused::run(async {
        let network = TestNetwork::new();
        let replicas = paused::cluster(&network, &[Profile::Zone; 3]).await;
        let (old, new) = (replicas[0].clone(), &replicas[NEW_LEADER]);

        // The candidate does not receive its votes yet.
        network.block(|flow| flow.caller == NEW_LEADER && flow.is_response);
        let (_, node) = new.identity().unwrap();
        tokio::spawn(async move { old.transfer_leadership(Some(node), in_30s()).await });
        let leadership = new.leadership();
        WAIT.until("an election", async || leadership.borrow().leader.is_none())
            .await;

        let mut writes = Vec::new();
        for number in 0..DELAYED_WRITES {
            writes.push(write(new, number));
            sleep(WRITE_INTERVAL).await;
        }
        assert!(!writes.iter().any(JoinHandle::is_finished), "writes must wait");

        // Let the election finish. Later writes must not overtake the delayed writes.
        network.unblock_all();
        for number in DELAYED_WRITES..DELAYED_WRITES + 5 {
            writes.push(write(new, number));
            sleep(Duration::from_millis(1)).await;
        }
        let mut indexes = Vec::new();
        for written in writes {
            indexes.push(written.await.unwrap());
        }
        assert!(indexes.is_sorted(), "{indexes:?}");
    });
}
