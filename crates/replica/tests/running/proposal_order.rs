//! Proposals reach the log in the order in which they arrived, also when an election delays them.

use std::time::Duration;

use quorate_replica::{Profile, Replica};
use quorate_types::Index;
use tokio::task::JoinHandle;
use tokio::time::sleep;

use crate::harness::{database, in_30s, until};
use crate::held_network::HeldNetwork;
use crate::paused;

/// The replica that wins the election.
const NEW: usize = 1;
/// Writes that arrive during the election, which must stay within one election timeout.
const HELD: usize = 25;
/// The pause between writes, which is long enough to spread them over many batches.
const GAP: Duration = Duration::from_millis(4);

fn write(replica: &Replica, number: usize) -> JoinHandle<Index> {
    let (replica, command) = (replica.clone(), database(&format!("db{number}")));
    tokio::spawn(async move { replica.propose(&command, None, in_30s()).await.unwrap().index })
}

#[test]
fn writes_held_during_an_election_keep_their_order() {
    paused::run(async {
        let network = HeldNetwork::new();
        let replicas = paused::cluster(&network, &[Profile::Zone; 3]).await;
        let (old, new) = (replicas[0].clone(), &replicas[NEW]);

        // The candidate does not receive its votes yet.
        network.hold(|flow| flow.caller == NEW && flow.is_response);
        let (_, node) = new.identity().unwrap();
        tokio::spawn(async move { old.transfer_leadership(Some(node), in_30s()).await });
        let leadership = new.leadership();
        until("an election", || {
            leadership.borrow().leader.is_none().then_some(())
        })
        .await;

        let mut writes = Vec::new();
        for number in 0..HELD {
            writes.push(write(new, number));
            sleep(GAP).await;
        }
        assert!(!writes.iter().any(JoinHandle::is_finished), "writes must wait");

        // Later writes must not overtake them either.
        network.hold(|_| false);
        for number in HELD..HELD + 5 {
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
