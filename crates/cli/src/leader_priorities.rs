//! Fetches the members' leader priorities, for `quorate status` and `quorate leader transfer`.

use std::collections::BTreeMap;
use std::time::Duration;

use quorate_client::Client;
use quorate_types::NodeId;

const TIMEOUT: Duration = Duration::from_secs(2);

/// By node id.
pub(crate) type LeaderPriorities = BTreeMap<u64, i32>;

/// Empty if `node` does not respond, which must not fail the command.
pub(crate) async fn known_to(client: &Client, node: NodeId) -> LeaderPriorities {
    let listed = client
        .with_deadline(TIMEOUT)
        .cluster()
        .leader_priorities(node)
        .await;
    listed
        .into_iter()
        .flatten()
        .map(|entry| (entry.node_id, entry.priority))
        .collect()
}
