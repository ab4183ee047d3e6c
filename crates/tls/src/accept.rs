//! Accepts TLS connections.
//!
//! `accept` never waits for a handshake. The handshake runs in the task that first reads or writes the
//! stream, within [`HANDSHAKE_TIMEOUT`], so a slow client delays no other connection and that task's limits
//! also apply to it. Failed handshakes are logged with the client's address. Each listener warns at most once
//! per [`WARN_EVERY`], and repeats its last warning at most once per [`REPEAT_EVERY`].

use std::io;
use std::net::{IpAddr, SocketAddr};
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, ready};
use std::time::Duration;

use parking_lot::Mutex;
use quorate_host::{BoxFuture, Handshake, Listen, Listener, ProvedLogin, Stream};
use rustls::server::Acceptor;
use rustls::{CertificateError, InvalidMessage};
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt, ReadBuf};
use tokio::time::{Instant, timeout};
use tokio_rustls::LazyConfigAcceptor;
use tokio_rustls::server::TlsStream;

use crate::certificate::common_name;
use crate::configs::ServerSide;
use crate::established::{Established, revocation};
use crate::rules::LoadedRules;

const HANDSHAKE_TIMEOUT: Duration = Duration::from_secs(10);
/// After a failed handshake, the client has this long to read the alert, and may send `LINGER_BYTES_MAX`.
const LINGER_TIMEOUT: Duration = Duration::from_millis(500);
const LINGER_BYTES_MAX: usize = 64 * 1024;
const WARN_EVERY: Duration = Duration::from_secs(10);
const REPEAT_EVERY: Duration = Duration::from_secs(600);
/// The first byte of a client that starts TLS. No request of HTTP begins with it.
const HANDSHAKE_RECORD: u8 = 0x16;

type CurrentConfig = dyn Fn() -> Arc<ServerSide> + Send + Sync;
type CurrentOffer = dyn Fn(&Hello) -> Result<Offer, rustls::Error> + Send + Sync;
/// Returns the warning for a failed handshake, if it deserves one.
type Reason = fn(&io::Error) -> Option<String>;

/// Why a handshake has failed, and its connection if that is still open.
type Failed = (io::Error, Option<Box<Stream>>);

/// What a client has dialled.
pub(crate) struct Hello {
    pub(crate) host: Option<String>,
    pub(crate) local: Option<IpAddr>,
}

/// The configuration for one client.
#[derive(Clone)]
pub(crate) struct Offer {
    pub(crate) side: Arc<ServerSide>,
    /// The login that a client's certificate proves. Its name then means nothing, because the client has chosen it.
    pub(crate) login: Option<Arc<ProvedLogin>>,
}

impl From<Arc<ServerSide>> for Offer {
    fn from(side: Arc<ServerSide>) -> Self {
        Self { side, login: None }
    }
}

pub(crate) struct TlsListener {
    inner: Listener,
    acceptor: TlsAcceptor,
}

#[derive(Clone)]
struct TlsAcceptor {
    offer: Arc<CurrentOffer>,
    rules: LoadedRules,
    failures: Arc<FailureLog>,
    allows_plaintext: bool,
}

/// Rate-limits warnings about failed handshakes.
struct FailureLog {
    reason: Reason,
    /// The address, reason and time of the last warning.
    last: Mutex<Option<(Option<IpAddr>, String, Instant)>>,
}

impl TlsListener {
    pub(crate) fn listener(inner: Listener, rules: LoadedRules, config: Box<CurrentConfig>) -> Listener {
        let offer = Box::new(move |_: &Hello| Ok(config().into()));
        Listener::new(Self::offering(inner, rules, offer, warning_reason))
    }

    pub(crate) fn offering(
        inner: Listener,
        rules: LoadedRules,
        offer: Box<CurrentOffer>,
        reason: Reason,
    ) -> Self {
        let acceptor = TlsAcceptor {
            offer: offer.into(),
            rules,
            failures: Arc::new(FailureLog::new(reason)),
            allows_plaintext: false,
        };
        Self { inner, acceptor }
    }

    pub(crate) fn allowing_plaintext(mut self) -> Self {
        self.acceptor.allows_plaintext = true;
        self
    }
}

impl Listen for TlsListener {
    fn accept(&mut self) -> BoxFuture<'_, io::Result<Stream>> {
        Box::pin(async move {
            let stream = self.inner.accept().await?;
            let (from, socket) = (stream.remote(), stream.socket());
            let handshake = Handshake::default();
            let pending = self.acceptor.clone().accept(stream, handshake.clone());
            let accepted = Stream::new(AcceptedStream::Handshaking(Box::pin(pending)));
            let accepted = accepted.with_handshake(handshake).with_socket(socket);
            Ok(match from {
                Some(from) => accepted.coming_from(from),
                None => accepted,
            })
        })
    }

    fn local_address(&self) -> io::Result<String> {
        self.inner.local_address()
    }
}

impl TlsAcceptor {
    async fn accept(self, mut stream: Stream, handshake: Handshake) -> io::Result<Stream> {
        if self.allows_plaintext {
            let first = stream.read_u8().await?;
            stream.unread(&[first]);
            if first != HANDSHAKE_RECORD {
                return Ok(stream);
            }
        }
        let (from, changes) = (stream.remote(), self.rules.changes());
        let (stream, hello, login) = match timeout(HANDSHAKE_TIMEOUT, self.shake_hands(stream)).await? {
            Ok(established) => established,
            Err((error, stream)) => {
                self.failures.record(from, &error);
                if let Some(stream) = stream {
                    let _ = timeout(LINGER_TIMEOUT, close_gracefully(*stream)).await;
                }
                return Err(error);
            }
        };
        // After a successful handshake, rustls has a chain only if the client CA verified it.
        let chain = stream.get_ref().1.peer_certificates();
        match (chain.and_then(<[_]>::first), login) {
            (Some(_), Some(login)) => handshake.end_with_login(login),
            (leaf, _) => handshake.end(leaf.and_then(|leaf| common_name(leaf))),
        }
        let revocation = revocation(chain, changes, move |leaf, rest, at| {
            let side = (self.offer)(&hello)?.side;
            side.verifier.verify_client_cert(leaf, rest, at).map(drop)
        });
        Ok(Stream::new(Established::new(stream, revocation)))
    }

    async fn shake_hands(
        &self,
        stream: Stream,
    ) -> Result<(TlsStream<Stream>, Hello, Option<Arc<ProvedLogin>>), Failed> {
        self.rules.refresh().await;
        let local = stream.local_ip();
        let mut reading = LazyConfigAcceptor::new(Acceptor::default(), stream);
        let start = (&mut reading)
            .await
            .map_err(|error| (error, reading.take_io().map(Box::new)))?;
        let host = start.client_hello().server_name().map(str::to_owned);
        let hello = Hello { host, local };
        let Offer { side, login } = (self.offer)(&hello).map_err(|error| (io::Error::other(error), None))?;
        let established = start.into_stream(Arc::clone(&side.config)).into_fallible().await;
        let stream = established.map_err(|(error, stream)| (error, Some(Box::new(stream))))?;
        Ok((stream, hello, login))
    }
}

/// Drains the socket before closing it. Closing with unread bytes resets the connection, which can discard
/// the alert before the client reads it.
async fn close_gracefully(mut stream: Stream) -> io::Result<()> {
    stream.shutdown().await?;
    let mut left = LINGER_BYTES_MAX;
    let mut bytes = [0; 1024];
    while left > 0 {
        match stream.read(&mut bytes).await? {
            0 => break,
            read => left = left.saturating_sub(read),
        }
    }
    Ok(())
}

enum AcceptedStream {
    Handshaking(BoxFuture<'static, io::Result<Stream>>),
    Established(Stream),
    Failed,
}

impl AcceptedStream {
    fn poll_established(&mut self, cx: &mut Context<'_>) -> Poll<io::Result<Pin<&mut Stream>>> {
        if let Self::Handshaking(pending) = self {
            match ready!(pending.as_mut().poll(cx)) {
                Ok(stream) => *self = Self::Established(stream),
                Err(error) => {
                    *self = Self::Failed;
                    return Poll::Ready(Err(error));
                }
            }
        }
        Poll::Ready(match self {
            Self::Established(stream) => Ok(Pin::new(stream)),
            Self::Handshaking(_) | Self::Failed => Err(io::ErrorKind::NotConnected.into()),
        })
    }
}

impl FailureLog {
    fn new(reason: Reason) -> Self {
        let last = Mutex::default();
        Self { reason, last }
    }

    fn record(&self, from: Option<SocketAddr>, error: &io::Error) {
        let warning = (self.reason)(error).filter(|why| self.is_due(from.map(|from| from.ip()), why));
        let from = from.map_or_else(|| "unknown".to_owned(), |from| from.to_string());
        match warning {
            Some(why) => tracing::warn!(from, why, "rejected an incoming TLS connection"),
            None => tracing::debug!(from, %error, "an incoming connection closed during the TLS handshake"),
        }
    }

    fn is_due(&self, from: Option<IpAddr>, why: &str) -> bool {
        let mut last = self.last.lock();
        let is_due = last.as_ref().is_none_or(|(address, reason, logged_at)| {
            let is_same = *address == from && reason == why;
            logged_at.elapsed() >= if is_same { REPEAT_EVERY } else { WARN_EVERY }
        });
        if is_due {
            *last = Some((from, why.to_owned(), Instant::now()));
        }
        is_due
    }
}

/// Describes an error that suggests a misconfiguration. Returns `None` for others, such as a disconnect.
pub(crate) fn warning_reason(error: &io::Error) -> Option<String> {
    use rustls::Error::{
        AlertReceived, InvalidCertificate, InvalidMessage as Invalid, NoCertificatesPresented,
    };
    let inner = error.get_ref().and_then(|inner| inner.downcast_ref())?;
    Some(match inner {
        Invalid(InvalidMessage::InvalidContentType) => {
            "the client does not use TLS; enable it there".to_owned()
        }
        NoCertificatesPresented => "the client sent no certificate, and one is required; a client also withholds one from \
             another CA".to_owned(),
        InvalidCertificate(why @ CertificateError::Other(_)) => format!(
            "the client's certificate is invalid: {why}; if it is X.509 version 1 or marked as a CA, a certificate in the \
             CA file must sign it directly, or reissue it with basicConstraints=CA:FALSE"
        ),
        InvalidCertificate(
            CertificateError::UnsupportedSignatureAlgorithmContext { .. }
            | CertificateError::UnsupportedSignatureAlgorithmForPublicKeyContext { .. },
        ) => "the client's certificate is invalid: its signature is not supported; reissue it with SHA-256 or SHA-384, \
              signed by an RSA, P-256, P-384, P-521 or Ed25519 key".to_owned(),
        InvalidCertificate(CertificateError::Revoked) => "the client's certificate is revoked".to_owned(),
        InvalidCertificate(CertificateError::ApplicationVerificationFailure) => {
            "the client's certificate has none of the allowed names".to_owned()
        }
        rustls::Error::General(why) => why.clone(),
        InvalidCertificate(why) => format!("the client's certificate is invalid: {why}"),
        AlertReceived(alert) => format!("the client rejected this replica's certificate: {alert:?}"),
        other => other.to_string(),
    })
}

impl AsyncRead for AcceptedStream {
    fn poll_read(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        ready!(self.poll_established(cx))?.poll_read(cx, buffer)
    }
}

impl AsyncWrite for AcceptedStream {
    fn poll_write(mut self: Pin<&mut Self>, cx: &mut Context<'_>, bytes: &[u8]) -> Poll<io::Result<usize>> {
        ready!(self.poll_established(cx))?.poll_write(cx, bytes)
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        ready!(self.poll_established(cx))?.poll_flush(cx)
    }

    /// Before the handshake completes, no application data was sent, so no graceful shutdown is needed.
    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        match &mut *self {
            Self::Established(stream) => Pin::new(stream).poll_shutdown(cx),
            Self::Handshaking(_) | Self::Failed => {
                *self = Self::Failed;
                Poll::Ready(Ok(()))
            }
        }
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buffers: &[io::IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        ready!(self.poll_established(cx))?.poll_write_vectored(cx, buffers)
    }

    fn is_write_vectored(&self) -> bool {
        true
    }
}

#[cfg(test)]
mod tests {
    use tokio::time::advance;

    use super::*;

    #[tokio::test(start_paused = true)]
    async fn handshake_warnings_are_rate_limited() {
        let failures = FailureLog::new(warning_reason);
        let (client_a, client_b) = (
            Some(IpAddr::from([10, 0, 0, 1])),
            Some(IpAddr::from([10, 0, 0, 2])),
        );
        let cases = [
            ("the first failure", 0, client_a, "a", true),
            ("the same failure after 1 s", 1, client_a, "a", false),
            ("another client after 1 s", 1, client_b, "a", false),
            ("another client after 10 s", 10, client_b, "a", true),
            ("the same failure after 10 s", 10, client_b, "a", false),
            ("another reason after 10 s", 10, client_b, "b", true),
            ("the same failure after 600 s", 600, client_b, "b", true),
        ];
        for (case, seconds, address, why, want) in cases {
            advance(Duration::from_secs(seconds)).await;
            assert_eq!(failures.is_due(address, why), want, "{case}");
        }
    }
}
