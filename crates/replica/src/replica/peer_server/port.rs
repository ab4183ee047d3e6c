//! Accepts connections on the peer port, and closes them when the replica stops.
//!
//! tonic would leave them open until the process exits. Where several replicas run in one process, a peer
//! would then keep calling a stopped replica instead of dialling its replacement.

use std::io;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};
use std::time::Duration;

use futures_util::StreamExt;
use parking_lot::Mutex;
use quorate_host::http2::{CHANNEL, PENDING_RESETS_MAX};
use quorate_host::{Listener, Stream, incoming};
use quorate_types::limits::PEER_MESSAGE_BYTES_MAX;
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, ReadBuf};
use tokio::sync::{OwnedSemaphorePermit, Semaphore, mpsc};
use tokio::time::{Instant, sleep, timeout};
use tokio_stream::wrappers::ReceiverStream;
use tokio_util::sync::{CancellationToken, WaitForCancellationFutureOwned};
use tokio_util::task::TaskTracker;
use tokio_util::task::task_tracker::TaskTrackerToken;
use tonic::transport::server::Connected;

use super::call_connections::{self, read_caller};
use super::service::{PeerService, RemoteAddress};
use crate::base::tasks::TaskGroup;
use crate::consensus::transport::wire::peer_server::PeerServer;

/// The limit on open connections. Further ones are closed at once. A peer needs only a few.
const CONNECTIONS_MAX: usize = 1_024;
const PREFACE_TIMEOUT: Duration = Duration::from_secs(10);
/// The HTTP/2 connection preface (RFC 9113, section 3.4). tonic would wait for it forever, because its pings
/// start only afterwards.
const PREFACE: &[u8; 24] = b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n";
/// The pause after a failed accept. If file descriptors have run out, the next one would fail at once.
const ACCEPT_PAUSE: Duration = Duration::from_millis(5);
/// The first byte of a TLS handshake. A port with TLS has consumed the handshake before the preface is read.
const TLS_START: &[u8] = &[0x16];
const TLS_WARNING_INTERVAL: Duration = Duration::from_secs(600);

/// Warns of callers that use TLS at a port without it. They dial several times a second.
#[derive(Clone, Default)]
struct TlsWarning(Arc<Mutex<Option<Instant>>>);

impl TlsWarning {
    fn log_if_due(&self, stream: &Stream) {
        let mut logged_at = self.0.lock();
        if logged_at.is_none_or(|time| time.elapsed() >= TLS_WARNING_INTERVAL) {
            *logged_at = Some(Instant::now());
            tracing::warn!(
                from = stream.remote().map(tracing::field::display),
                "a caller at the peer port uses a secret or TLS, and this replica uses neither; give every replica \
                 the same secret, open_peer_port and TLS settings"
            );
        }
    }
}

pub(crate) fn serve(
    service: PeerService,
    listener: Listener,
    task_group: &TaskGroup,
) -> impl Future<Output = ()> + Send + 'static {
    let (stop, tasks) = (task_group.stop_token(), task_group.tracker());
    async move {
        let calls = PeerServer::new(service.clone())
            .max_decoding_message_size(PEER_MESSAGE_BYTES_MAX)
            .max_encoding_message_size(PEER_MESSAGE_BYTES_MAX);
        let server = tonic::transport::Server::builder()
            .initial_stream_window_size(CHANNEL.stream_window)
            .initial_connection_window_size(CHANNEL.connection_window)
            .http2_max_local_error_reset_streams(CHANNEL.error_resets_max)
            .http2_max_pending_accept_reset_streams(Some(PENDING_RESETS_MAX))
            .http2_keepalive_interval(Some(Duration::from_secs(2)))
            .http2_keepalive_timeout(Some(Duration::from_secs(2)))
            .add_service(calls);
        // If the channel is full, a connection waits in its own task.
        let (grpc, checked) = mpsc::channel(1);
        let permits = Arc::new(Semaphore::new(CONNECTIONS_MAX));
        let tls_warning = TlsWarning::default();
        let accepting = incoming(listener).for_each(async |accepted| match accepted {
            Ok(stream) => match Arc::clone(&permits).try_acquire_owned() {
                Ok(permit) => {
                    let connection = Connection::new(stream, permit, &stop, &tasks);
                    tasks.spawn(dispatch(
                        connection,
                        service.clone(),
                        grpc.clone(),
                        tls_warning.clone(),
                    ));
                }
                Err(_) => tracing::debug!("too many connections on the peer port; closed a new one"),
            },
            Err(error) => {
                tracing::debug!(%error, "could not accept a peer connection");
                sleep(ACCEPT_PAUSE).await;
            }
        });
        let connections = ReceiverStream::new(checked).map(io::Result::Ok);
        // Streams between peers never end by themselves, so the server is dropped rather than drained.
        tokio::select! {
            served = server.serve_with_incoming(connections) => {
                if let Err(error) = served {
                    tracing::error!(%error, "the peer service stopped");
                }
            }
            () = accepting => {}
            () = stop.cancelled() => {}
        }
    }
}

async fn dispatch(
    mut connection: Connection,
    service: PeerService,
    grpc: mpsc::Sender<Connection>,
    tls_warning: TlsWarning,
) {
    let Some(preface) = read_preface(&mut connection).await else {
        return;
    };
    if preface == TLS_START {
        tls_warning.log_if_due(&connection.stream);
    } else if preface == PREFACE {
        connection.stream.unread(PREFACE);
        let _ = grpc.send(connection).await;
    } else if let Ok(Err(error)) = timeout(PREFACE_TIMEOUT, accept_calls(connection, &service)).await {
        tracing::debug!(%error, "rejected a connection for forwarded calls");
    }
}

async fn accept_calls(mut connection: Connection, service: &PeerService) -> io::Result<()> {
    let caller = read_caller(&mut connection).await?;
    let admitted = service.admit_member(&caller.request(caller.to, ()));
    let (_, from) = admitted.map_err(io::Error::other)?;
    let socket = connection.stream.socket();
    let stream = Stream::new(connection).with_socket(socket);
    service.call_connections.accept(from, stream).await
}

/// Reads the preface of one of the port's protocols, or the start of TLS. A wrong first byte fails at once.
async fn read_preface(connection: &mut (impl AsyncRead + Unpin)) -> Option<&'static [u8]> {
    let reading = async {
        let first = connection.read_u8().await.ok()?;
        let known: [&[u8]; 3] = [PREFACE, call_connections::MAGIC, TLS_START];
        let preface = known.into_iter().find(|preface| preface[0] == first)?;
        let mut rest = vec![0; preface.len() - 1];
        connection.read_exact(&mut rest).await.ok()?;
        (rest == preface[1..]).then_some(preface)
    };
    timeout(PREFACE_TIMEOUT, reading).await.ok()?
}

/// An accepted connection that breaks when the replica stops.
struct Connection {
    stream: Stream,
    stopped: Pin<Box<WaitForCancellationFutureOwned>>,
    _permit: OwnedSemaphorePermit,
    _alive: TaskTrackerToken,
}

impl Connection {
    fn new(
        stream: Stream,
        permit: OwnedSemaphorePermit,
        stop: &CancellationToken,
        tasks: &TaskTracker,
    ) -> Self {
        Self {
            stream,
            stopped: Box::pin(stop.clone().cancelled_owned()),
            _permit: permit,
            _alive: tasks.token(),
        }
    }

    /// Fails once the replica stops, and wakes the task then.
    fn poll_stopped(&mut self, cx: &mut Context<'_>) -> io::Result<()> {
        match self.stopped.as_mut().poll(cx) {
            Poll::Ready(()) => Err(io::Error::new(
                io::ErrorKind::ConnectionAborted,
                "this replica has stopped",
            )),
            Poll::Pending => Ok(()),
        }
    }

    fn or_stopped<T>(&mut self, written: Poll<io::Result<T>>, cx: &mut Context<'_>) -> Poll<io::Result<T>> {
        if written.is_pending() {
            self.poll_stopped(cx)?;
        }
        written
    }
}

impl Connected for Connection {
    type ConnectInfo = RemoteAddress;

    fn connect_info(&self) -> Self::ConnectInfo {
        RemoteAddress(self.stream.remote())
    }
}

impl AsyncRead for Connection {
    fn poll_read(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        self.poll_stopped(cx)?;
        Pin::new(&mut self.stream).poll_read(cx, buffer)
    }
}

impl AsyncWrite for Connection {
    fn poll_write(mut self: Pin<&mut Self>, cx: &mut Context<'_>, bytes: &[u8]) -> Poll<io::Result<usize>> {
        let written = Pin::new(&mut self.stream).poll_write(cx, bytes);
        self.or_stopped(written, cx)
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        let written = Pin::new(&mut self.stream).poll_flush(cx);
        self.or_stopped(written, cx)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_shutdown(cx)
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buffers: &[io::IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        let written = Pin::new(&mut self.stream).poll_write_vectored(cx, buffers);
        self.or_stopped(written, cx)
    }

    fn is_write_vectored(&self) -> bool {
        self.stream.is_write_vectored()
    }
}

#[cfg(test)]
mod tests {
    use quorate_host::{Network, Tcp};
    use tokio::io::{AsyncWriteExt, duplex};

    use super::*;

    fn connection(stream: Stream, task_group: &TaskGroup) -> Connection {
        let permit = Arc::new(Semaphore::new(1)).try_acquire_owned().unwrap();
        Connection::new(stream, permit, &task_group.stop_token(), &task_group.tracker())
    }

    #[tokio::test(start_paused = true)]
    async fn only_known_protocols_are_accepted_and_silent_connections_time_out() {
        let no_wait = Duration::ZERO;
        let cases: [(&str, &[u8], bool, Duration); 9] = [
            ("forwarded calls", call_connections::MAGIC, true, no_wait),
            ("HTTP/1", b"GET / HTTP/1.1", false, no_wait),
            ("HTTP/2", PREFACE, true, no_wait),
            ("an unknown protocol", b"Q", false, no_wait),
            ("nothing", b"", false, PREFACE_TIMEOUT),
            ("one byte", b"P", false, PREFACE_TIMEOUT),
            ("truncated preface", &PREFACE[..23], false, PREFACE_TIMEOUT),
            ("HTTP/1", b"POST / HTTP/1.1\r\nHost: a\r\n\r\n", false, no_wait),
            ("TLS", &[0x16, 3, 1], true, no_wait),
        ];
        for (name, sent, want, want_after) in cases {
            let (mut near, mut far) = duplex(64);
            far.write_all(sent).await.unwrap();
            let begun = Instant::now();
            assert_eq!(
                (read_preface(&mut near).await.is_some(), begun.elapsed()),
                (want, want_after),
                "{name}"
            );
        }
    }

    #[tokio::test(start_paused = true)]
    async fn a_blocked_write_fails_when_the_replica_stops() {
        let ((near, _far), task_group) = (duplex(1), TaskGroup::default());
        let mut connection = connection(Stream::new(near), &task_group);
        let writer = tokio::spawn(async move { connection.write_all(b"two").await });
        task_group.cancel_and_join().await;
        assert!(writer.is_finished());
        assert_eq!(
            writer.await.unwrap().unwrap_err().kind(),
            io::ErrorKind::ConnectionAborted
        );
    }

    #[tokio::test]
    async fn stopping_a_replica_breaks_its_connections_and_waits_for_them() {
        let mut listener = Tcp.listen("127.0.0.1:0").await.expect("a free port");
        let address = listener.local_address().expect("an address");
        let (dialed, accepted) = futures_util::future::join(Tcp.dial(&address), listener.accept()).await;
        let task_group = TaskGroup::default();
        let mut connection = connection(accepted.expect("accepted"), &task_group);
        let mut dialed = dialed.expect("dialed");
        dialed.write_all(b"ping").await.expect("written");
        let mut four = [0; 4];
        connection.read_exact(&mut four).await.expect("read");
        assert_eq!(&four, b"ping");

        // Like hyper, the reader waits for more bytes, is woken by the error, and drops the connection.
        let reader = tokio::spawn(async move { connection.read(&mut [0; 4]).await });
        task_group.cancel_and_join().await;
        assert!(reader.is_finished(), "`end` waits for the connection");
        let error = reader.await.expect("no panic").expect_err("the read fails");
        assert_eq!(error.kind(), io::ErrorKind::ConnectionAborted);
        assert_eq!(dialed.read(&mut four).await.expect("a clean close"), 0);
    }
}
