//! The handshake of a connection that carries clients' calls from another member. `peer.proto` describes it.
//!
//! Such a connection leaves the consensus thread after the handshake, and never gets the `Peer` service.

use std::io;
use std::sync::{Arc, OnceLock};

use bytes::{Buf, BufMut};
use quorate_host::Stream;
use quorate_types::{BootId, ClusterId, Incarnation, NodeId};
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWriteExt};
use tokio::sync::mpsc;

use crate::consensus::transport::caller::Caller;

pub(super) const MAGIC: &[u8; 8] = b"CALLS/1\n";
const CALLER_BYTES: usize = 64;
const ACCEPTED: u8 = 1;

/// The channel to the server that takes over these connections, each with the member that dialled. Cheap to clone.
#[derive(Clone, Default)]
pub(crate) struct CallConnections(Arc<OnceLock<mpsc::Sender<(NodeId, Stream)>>>);

impl CallConnections {
    pub(crate) fn set(&self, server: mpsc::Sender<(NodeId, Stream)>) {
        let _ = self.0.set(server);
    }

    /// Closes the connection if the server is not running.
    pub(super) async fn accept(&self, from: NodeId, mut stream: Stream) -> io::Result<()> {
        let place = self.0.get().and_then(|server| server.try_reserve().ok());
        let place = place.ok_or_else(|| io::Error::other("this replica serves no clients"))?;
        stream.write_u8(ACCEPTED).await?;
        stream.flush().await?;
        place.send((from, stream));
        Ok(())
    }
}

pub(crate) async fn introduce(stream: &mut Stream, caller: Caller) -> io::Result<()> {
    let mut hello = MAGIC.to_vec();
    hello.put_u128(caller.cluster.0);
    hello.put_u64(caller.from.0);
    hello.put_u64(caller.to.0);
    hello.put_u128(caller.boot.0);
    hello.put_u128(caller.incarnation.0);
    stream.write_all(&hello).await?;
    stream.flush().await?;
    match stream.read_u8().await {
        Ok(ACCEPTED) => Ok(()),
        _ => Err(io::Error::other("it is starting or stopping")),
    }
}

/// Reads what follows [`MAGIC`].
pub(super) async fn read_caller(stream: &mut (impl AsyncRead + Unpin)) -> io::Result<Caller> {
    let mut bytes = [0; CALLER_BYTES];
    stream.read_exact(&mut bytes).await?;
    let mut bytes = &bytes[..];
    Ok(Caller {
        cluster: ClusterId(bytes.get_u128()),
        from: NodeId(bytes.get_u64()),
        to: NodeId(bytes.get_u64()),
        boot: BootId(bytes.get_u128()),
        incarnation: Incarnation(bytes.get_u128()),
    })
}
