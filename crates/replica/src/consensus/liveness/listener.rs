//! Accepts liveness links (TCP connections that detect crashes), and answers their handshakes and probes.
//!
//! An unidentified connection costs at most 64 bytes and ten seconds. Peers of another cluster, and
//! connections beyond [`CONNECTIONS_MAX`], are rejected. Peers interpret a closed port as a crash, so the
//! replica opens this listener first and closes it last.

use std::io;
use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use quorate_host::{Listener, Stream};
use quorate_types::{ClusterId, NodeId};
use tokio::io::AsyncReadExt;
use tokio::sync::watch;
use tokio::task::JoinSet;
use tokio::time::{sleep, timeout};
use tokio_util::sync::CancellationToken;

use super::ProcessIdentity;
use super::hello::{self, FRAME_BYTES, Frame, HELLO_BYTES, send};
use super::peer_table::PeerTable;

/// A cluster of five needs four connections. The remainder allows for overlapping reconnects.
const CONNECTIONS_MAX: usize = 64;
/// It includes the TLS handshake.
const HANDSHAKE_TIMEOUT: Duration = Duration::from_secs(10);
/// A connection that is silent for this long is closed, because its other end has gone without closing it.
const SILENCE_MAX: Duration = Duration::from_secs(30);

/// A callback for each member that connects before this replica has a cluster. It gets the member's identity
/// and source IP address.
pub(crate) type OnDialBeforeJoin = Arc<dyn Fn(ProcessIdentity, Option<IpAddr>) + Send + Sync>;

/// Accepts links until `stop`. Handshakes get no response while the replica has no cluster (`me` is `None`).
pub(crate) async fn serve(
    mut listener: Listener,
    me: watch::Receiver<Option<ProcessIdentity>>,
    on_dial_before_join: OnDialBeforeJoin,
    peer_table: Arc<PeerTable>,
    stop: CancellationToken,
) {
    let mut connections = JoinSet::new();
    // The last foreign replica that was logged. It dials several times a second, and one warning is enough.
    let last_warned = Arc::new(Mutex::new(None));
    loop {
        let accepted = tokio::select! {
            accepted = listener.accept() => accepted,
            Some(_) = connections.join_next() => continue,
            () = stop.cancelled() => break,
        };
        let stream = match accepted {
            Ok(stream) => stream,
            Err(error) => {
                tracing::warn!(%error, "the liveness listener could not accept a connection");
                // Out of file descriptors, most likely: do not spin on it.
                sleep(Duration::from_millis(50)).await;
                continue;
            }
        };
        if connections.len() < CONNECTIONS_MAX {
            connections.spawn(serve_link(
                stream,
                me.clone(),
                Arc::clone(&on_dial_before_join),
                Arc::clone(&peer_table),
                Arc::clone(&last_warned),
            ));
        }
    }
    connections.shutdown().await;
}

async fn serve_link(
    mut stream: Stream,
    me: watch::Receiver<Option<ProcessIdentity>>,
    on_dial_before_join: OnDialBeforeJoin,
    peer_table: Arc<PeerTable>,
    last_warned: Arc<Mutex<Option<(ClusterId, NodeId)>>>,
) {
    let theirs = match timeout(HANDSHAKE_TIMEOUT, read_hello(&mut stream)).await {
        Ok(Ok(theirs)) => theirs,
        Ok(Err(error)) => {
            tracing::debug!(%error, "a connection to the liveness port failed the handshake");
            return;
        }
        Err(_) => return,
    };
    let (me, source) = (*me.borrow(), stream.remote().map(|remote| remote.ip()));
    let Some(me) = me else {
        on_dial_before_join(theirs, source);
        return;
    };
    let sent = timeout(HANDSHAKE_TIMEOUT, send(&mut stream, &hello::encode_hello(&me))).await;
    if !matches!(sent, Ok(Ok(()))) {
        return;
    }
    if theirs.cluster != me.cluster {
        let foreign = Some((theirs.cluster, theirs.node));
        let mut last_warned = last_warned.lock();
        if std::mem::replace(&mut *last_warned, foreign) != foreign {
            tracing::warn!(
                cluster = %theirs.cluster, node = theirs.node.0,
                "a replica of another cluster connected to the liveness port; check its replica list"
            );
        }
        return;
    }
    let _open = peer_table.track_connection(theirs.boot); // `boot` identifies one run of the peer's process.
    let mut frame = [0; FRAME_BYTES];
    while let Ok(Ok(_)) = timeout(SILENCE_MAX, stream.read_exact(&mut frame)).await {
        // Note the peer's IP address on every frame, to dial it there if its host name resolves wrongly.
        if let Some(source) = source {
            peer_table.peer_ips.add_hint(theirs.node, source);
        }
        if let Some(Frame::Probe(number)) = hello::decode_frame(&frame) {
            let response = hello::encode_frame(Frame::ProbeResponse(number));
            if !matches!(
                timeout(SILENCE_MAX, send(&mut stream, &response)).await,
                Ok(Ok(()))
            ) {
                return;
            }
        }
    }
}

async fn read_hello(stream: &mut Stream) -> io::Result<ProcessIdentity> {
    let mut theirs = [0; HELLO_BYTES];
    stream.read_exact(&mut theirs).await?;
    hello::decode_hello(&theirs).map_err(io::Error::other)
}
