//! Dials TLS connections.
//!
//! A returned connection has verified the server. A network error keeps its kind, and a handshake error gets
//! a message that explains the problem. Between replicas, a failed handshake is also logged, once per address
//! and reason, because the caller would only see an unresponsive peer.

use std::collections::BTreeMap;
use std::io;
use std::net::SocketAddr;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};

use parking_lot::Mutex;
use quorate_host::{BoxFuture, Listener, Network, Stream};
use rustls::pki_types::{InvalidDnsNameError, ServerName};
use rustls::{AlertDescription, CertificateError, InvalidMessage};
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio_rustls::TlsConnector;
use tokio_rustls::client::TlsStream;

use crate::configs::ClientSide;
use crate::established::{Established, revocation};
use crate::rules::LoadedRules;

type CurrentConfig = dyn Fn() -> Arc<ClientSide> + Send + Sync;
type WrapListener = Box<dyn Fn(Listener) -> Listener + Send + Sync>;
type Explain = fn(io::Error) -> io::Error;

pub(crate) struct TlsNetwork {
    inner: Arc<dyn Network>,
    config: Arc<CurrentConfig>,
    rules: LoadedRules,
    /// The host that every server's certificate must name, in place of the dialled one.
    expected_host: Option<String>,
    explain: Explain,
    /// Set only for a replica's network, which can listen and which logs failed handshakes.
    wrap_listener: Option<WrapListener>,
    logged: Mutex<BTreeMap<String, String>>, // The last logged error for each address.
}

impl TlsNetwork {
    pub(crate) fn new(
        inner: Arc<dyn Network>,
        config: Box<CurrentConfig>,
        wrap_listener: Option<WrapListener>,
    ) -> Self {
        Self {
            inner,
            config: config.into(),
            rules: LoadedRules::default(),
            expected_host: None,
            explain: explain_tls_error,
            wrap_listener,
            logged: Mutex::default(),
        }
    }

    /// Refreshes these rules, which the configuration checks, before each handshake. A change of them also applies to
    /// the established connections.
    pub(crate) fn refreshing(self, rules: LoadedRules) -> Self {
        Self { rules, ..self }
    }

    pub(crate) fn expecting_host(self, host: String) -> Self {
        let expected_host = Some(host);
        Self {
            expected_host,
            ..self
        }
    }

    pub(crate) fn explaining(self, explain: Explain) -> Self {
        Self { explain, ..self }
    }

    async fn connect(&self, dialled: &str, name: &str) -> io::Result<Stream> {
        let host = server_name(self.expected_host.as_deref().unwrap_or_else(|| host_of(name)))
            .map_err(|_| io::Error::new(io::ErrorKind::InvalidInput, format!("{name} has no host")))?;
        let stream = self.inner.dial(dialled).await?;
        let socket = stream.socket();
        self.rules.refresh().await;
        let (changes, config) = (self.rules.changes(), Arc::clone(&self.config));
        let connector = TlsConnector::from(Arc::clone(&config().config));
        let connected = connector
            .connect(host.clone(), stream)
            .await
            .map_err(self.explain);
        self.log_result(name, connected.as_ref().err());
        let stream = connected?;
        let chain = stream.get_ref().1.peer_certificates();
        let revocation = revocation(chain, changes, move |leaf, rest, at| {
            config()
                .verifier
                .verify_server_cert(leaf, rest, &host, &[], at)
                .map(drop)
        });
        Ok(
            Stream::new(Established::new(VerifiedStream(stream, self.explain), revocation))
                .with_socket(socket),
        )
    }

    fn log_result(&self, address: &str, error: Option<&io::Error>) {
        if self.wrap_listener.is_none() {
            return;
        }
        let mut logged = self.logged.lock();
        let Some(error) = error else {
            logged.remove(address);
            return;
        };
        let why = error.to_string();
        if logged.get(address) != Some(&why) {
            tracing::warn!(address, why, "cannot open a TLS connection to a replica");
            logged.insert(address.to_owned(), why);
        }
    }
}

impl Network for TlsNetwork {
    fn resolve<'a>(&'a self, address: &'a str) -> BoxFuture<'a, io::Result<Vec<SocketAddr>>> {
        self.inner.resolve(address)
    }

    fn dial<'a>(&'a self, address: &'a str) -> BoxFuture<'a, io::Result<Stream>> {
        Box::pin(self.connect(address, address))
    }

    /// Dials an already resolved address, and verifies the certificate against `name`.
    fn dial_place<'a>(&'a self, resolved: SocketAddr, name: &'a str) -> BoxFuture<'a, io::Result<Stream>> {
        Box::pin(async move { self.connect(&resolved.to_string(), name).await })
    }

    /// Checks only that something listens at the address. Skips the TLS handshake, which would be slower.
    fn knock(&self, resolved: SocketAddr) -> BoxFuture<'_, io::Result<()>> {
        self.inner.knock(resolved)
    }

    fn listen<'a>(&'a self, address: &'a str) -> BoxFuture<'a, io::Result<Listener>> {
        Box::pin(async move {
            match &self.wrap_listener {
                Some(wrap_listener) => Ok(wrap_listener(self.inner.listen(address).await?)),
                None => Err(io::Error::new(
                    io::ErrorKind::Unsupported,
                    "a client's network does not listen",
                )),
            }
        })
    }
}

/// The host of `host:port`, without the brackets of an IPv6 address.
pub(crate) fn host_of(address: &str) -> &str {
    let host = address.rsplit_once(':').map_or(address, |(host, _)| host);
    host.strip_prefix('[')
        .and_then(|host| host.strip_suffix(']'))
        .unwrap_or(host)
}

/// Converts a host to the form used in certificates: an IP address, or a DNS name without a trailing dot.
pub(crate) fn server_name(host: &str) -> Result<ServerName<'static>, InvalidDnsNameError> {
    ServerName::try_from(host.strip_suffix('.').unwrap_or(host).to_owned())
}

/// Replaces a TLS error's message with one that says what to fix. The result is never `ConnectionRefused`,
/// because the server was reached.
pub(crate) fn explain_tls_error(error: io::Error) -> io::Error {
    use AlertDescription as Alert;
    use rustls::Error::{AlertReceived, InvalidCertificate, InvalidMessage as Invalid};
    let inner = error.get_ref().and_then(|inner| inner.downcast_ref());
    let message = match inner {
        Some(Invalid(InvalidMessage::InvalidContentType)) => {
            "the other side does not speak TLS; turn TLS on there, or off here".to_owned()
        }
        Some(InvalidCertificate(CertificateError::UnknownIssuer)) => {
            "the other side's certificate is not accepted: UnknownIssuer (the CA given here has not signed it; for a \
             cluster without certificates of its own, `quorate secret ca` prints the current one)"
                .to_owned()
        }
        Some(InvalidCertificate(CertificateError::ApplicationVerificationFailure)) => {
            "the other side's certificate has none of the allowed names".to_owned()
        }
        Some(InvalidCertificate(why)) => format!("the other side's certificate is not accepted: {why}"),
        Some(AlertReceived(Alert::CertificateRequired)) => {
            "the other side asks for a certificate, and none was given".to_owned()
        }
        Some(AlertReceived(Alert::UnknownCA)) => {
            "the other side does not trust the CA of this side's certificate".to_owned()
        }
        Some(AlertReceived(Alert::CertificateExpired)) => {
            "the other side finds this side's certificate expired".to_owned()
        }
        Some(AlertReceived(Alert::CertificateRevoked)) => {
            "the other side finds this side's certificate revoked".to_owned()
        }
        Some(AlertReceived(Alert::AccessDenied)) => {
            "the other side does not allow the name in this side's certificate".to_owned()
        }
        Some(rustls::Error::General(why)) => why.clone(),
        Some(AlertReceived(alert)) => format!("the other side ended TLS: {alert:?}"),
        Some(other) => format!("TLS failed: {other}"),
        None if is_closed(&error) => {
            "the other side closed the connection during the TLS handshake; check that it has TLS enabled".to_owned()
        }
        None => return error,
    };
    io::Error::new(io::ErrorKind::InvalidData, message)
}

/// Whether a handshake has failed because the other side closed the connection.
pub(crate) fn is_closed(error: &io::Error) -> bool {
    use io::ErrorKind::{BrokenPipe, ConnectionRefused, ConnectionReset, UnexpectedEof};
    matches!(
        error.kind(),
        UnexpectedEof | ConnectionReset | ConnectionRefused | BrokenPipe
    )
}

/// A connection to a verified server. In TLS 1.3 the client does not wait for its own certificate to be
/// accepted, so a rejection only shows up on the first read.
struct VerifiedStream(TlsStream<Stream>, Explain);

impl AsyncRead for VerifiedStream {
    fn poll_read(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        let explain = self.1;
        Pin::new(&mut self.0).poll_read(cx, buffer).map_err(|error| {
            // Only TLS errors are explained. Others, such as a closed connection, pass through unchanged.
            if error.kind() == io::ErrorKind::InvalidData {
                explain(error)
            } else {
                error
            }
        })
    }
}

impl AsyncWrite for VerifiedStream {
    quorate_host::forward_writes!(0);
}
