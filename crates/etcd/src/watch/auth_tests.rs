//! Watches on a replica whose local state is older than the cluster's.

use quorate_replica::Unavailable;
use tonic::Code;

use super::testing::{on, serve};
use crate::auth::testing::{as_root, enable};
use crate::testing::{Memory, put_command};

#[tokio::test(start_paused = true)]
async fn a_lagging_replica_checks_a_new_watch_against_the_current_state() {
    let served = serve(Memory::new()).await;
    served.node.lags(false);
    enable(&served.node);
    let reason = served.client().refused(on("a", "")).await;
    assert!(reason.ends_with("user name is empty"), "{reason}");
}

#[tokio::test(start_paused = true)]
async fn a_watch_created_without_a_leader_ends_when_authentication_turns_out_to_be_on() {
    let served = serve(Memory::new()).await;
    served.node.breaks(Unavailable::TimedOut);
    let mut client = served.client();
    client.create(on("a", "")).await;
    served.node.works();
    served.node.put(&[("a", "public")]);
    assert_eq!(client.next().await.events.len(), 1);

    enable(&served.node);
    served
        .node
        .wrote([as_root(&served.node, put_command("a", "secret"))]);
    let (code, message) = client.end().await;
    assert_eq!(code, Code::Unavailable);
    assert!(message.contains("authentication was enabled"), "{message}");
}
