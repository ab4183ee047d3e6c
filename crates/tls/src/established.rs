//! Ends an established connection when the other side's certificate is revoked, or its CA is removed.
//!
//! The certificate is verified again only after the files or the revocation list have changed, and as of the time of
//! the handshake, so its expiry ends nothing. Nor does a revocation list that is missing or invalid.
//!
//! The last step of a rotation ends every connection, and their clients dial again. Each therefore ends at a random
//! moment within [`CLOSE_WITHIN`]. If all ended at once, the leader would lose its link to every follower together, and
//! the new handshakes would compete for the CPU.

use std::io;
use std::pin::Pin;
use std::task::{Context, Poll};
use std::time::Duration;

use quorate_host::{BoxFuture, entropy};
use rustls::pki_types::{CertificateDer, UnixTime};
use rustls::{CertificateError, Error};
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::sync::watch;
use tokio::time::sleep;

pub(crate) const CLOSE_WITHIN: Duration = Duration::from_secs(2);

/// Resolves soon after `verify` rejects the `chain` of a handshake that has just ended. `changes` must date from before it.
pub(crate) fn revocation(
    chain: Option<&[CertificateDer<'static>]>,
    mut changes: watch::Receiver<()>,
    verify: impl Fn(&CertificateDer<'_>, &[CertificateDer<'_>], UnixTime) -> Result<(), Error> + Send + 'static,
) -> BoxFuture<'static, CertificateError> {
    let (chain, opened_at) = (chain.unwrap_or_default().to_vec(), UnixTime::now());
    Box::pin(async move {
        while let Some((leaf, rest)) = chain.split_first()
            && changes.changed().await.is_ok()
        {
            // An unusable revocation list gives another kind of error.
            if let Err(Error::InvalidCertificate(why)) = verify(leaf, rest, opened_at) {
                sleep(CLOSE_WITHIN.mul_f64(entropy::random_fraction())).await;
                return why;
            }
        }
        std::future::pending().await
    })
}

/// A connection whose reads and writes fail from its [`revocation`] on.
pub(crate) struct Established<S> {
    stream: S,
    /// `None` once it has resolved.
    revocation: Option<BoxFuture<'static, CertificateError>>,
}

impl<S: Unpin> Established<S> {
    pub(crate) fn new(stream: S, revocation: BoxFuture<'static, CertificateError>) -> Self {
        let revocation = Some(revocation);
        Self { stream, revocation }
    }

    fn unless_revoked(&mut self, cx: &mut Context<'_>) -> io::Result<Pin<&mut S>> {
        if let Some(revocation) = &mut self.revocation {
            let Poll::Ready(why) = revocation.as_mut().poll(cx) else {
                return Ok(Pin::new(&mut self.stream));
            };
            tracing::info!(%why, "closing a TLS connection whose certificate is no longer accepted");
            self.revocation = None;
        }
        // Not the kind of a disconnect, which would count as a crash of the other side.
        let why = "the other side's certificate is no longer accepted";
        Err(io::Error::new(io::ErrorKind::PermissionDenied, why))
    }
}

impl<S: AsyncRead + Unpin> AsyncRead for Established<S> {
    fn poll_read(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        self.unless_revoked(cx)?.poll_read(cx, buffer)
    }
}

impl<S: AsyncWrite + Unpin> AsyncWrite for Established<S> {
    fn poll_write(mut self: Pin<&mut Self>, cx: &mut Context<'_>, bytes: &[u8]) -> Poll<io::Result<usize>> {
        self.unless_revoked(cx)?.poll_write(cx, bytes)
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buffers: &[io::IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        self.unless_revoked(cx)?.poll_write_vectored(cx, buffers)
    }

    fn is_write_vectored(&self) -> bool {
        self.stream.is_write_vectored()
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_flush(cx)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_shutdown(cx)
    }
}
