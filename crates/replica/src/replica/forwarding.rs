//! What `quorate-server` needs to forward calls. These are not methods, because those of [`Replica`] are stable.

use std::io;

use quorate_host::Stream;
use quorate_types::NodeId;
use tokio::sync::mpsc;

use super::handle::Replica;
use super::peer_server::call_connections::introduce;
use crate::consensus::transport::caller::Caller;

/// Sets where the connections go that other members open with [`dial_for_calls`]. Only the first call counts.
pub fn accept_call_connections(replica: &Replica, server: mpsc::Sender<(NodeId, Stream)>) {
    replica.inner().call_connections.set(server);
}

/// Connects to the peer port of the member `to`, and waits until that has accepted this replica.
pub async fn dial_for_calls(replica: &Replica, to: NodeId) -> io::Result<Stream> {
    let not_member = || io::Error::other("it is not a member of this cluster");
    let consensus = &replica
        .inner()
        .bootstrap
        .components()
        .ok_or_else(not_member)?
        .consensus;
    let member = consensus.member(to).ok_or_else(not_member)?;
    let member = consensus.peer_table.moves.moved(&member).unwrap_or(member);
    let mut stream = consensus.peers.network().dial(&member.peer_address).await?;
    introduce(
        &mut stream,
        Caller {
            to,
            ..consensus.peers.me
        },
    )
    .await?;
    Ok(stream)
}
