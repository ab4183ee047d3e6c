//! Certificate revocation lists, with etcd's semantics.
//!
//! The file is read for each new connection, and while it is unusable every certificate is rejected. Only
//! serial numbers count: the file is trusted like the CA file, so its issuer, signature and dates are not
//! checked. webpki's revocation checks would accept certificates that etcd rejects, and cannot read the
//! version 1 lists that `openssl ca` writes.

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use arc_swap::ArcSwap;
use der::asn1::AnyRef;
use der::{Decode, Tag, Tagged};
use rustls::pki_types::CertificateDer;
use rustls::{CertificateError, Error};
use tokio::sync::Mutex;

use crate::certificate::{children, serial_number};
use crate::error::{FileKind, TlsError};
use crate::pem::PemFile;

type Serials = BTreeSet<Vec<u8>>;

pub(crate) struct RevocationList {
    kind: FileKind,
    path: PathBuf,
    /// The revoked serial numbers, or why the file is unusable.
    serials: ArcSwap<Result<Serials, String>>,
    /// The content behind `serials`. Locked during a read, so a hung file system blocks only one thread.
    content: Arc<Mutex<Option<PemFile>>>,
    reads_started: AtomicU64,
}

impl std::fmt::Debug for RevocationList {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_tuple("RevocationList").field(&self.path).finish()
    }
}

impl RevocationList {
    pub(crate) fn load(kind: FileKind, path: &Path) -> Result<Self, TlsError> {
        let content = PemFile::read(kind, path)?;
        Ok(Self {
            kind,
            path: path.to_owned(),
            serials: ArcSwap::from_pointee(Ok(parse(&content)?)),
            content: Arc::new(Mutex::new(Some(content))),
            reads_started: AtomicU64::new(0),
        })
    }

    /// Waits for a read of the file that started after this call. Concurrent callers share one.
    pub(crate) async fn refresh(self: Arc<Self>) {
        let before = self.reads_started.load(Ordering::SeqCst);
        let mut content = Arc::clone(&self.content).lock_owned().await;
        if self.reads_started.load(Ordering::SeqCst) == before {
            // This fails only if the runtime shuts down.
            let _ = tokio::task::spawn_blocking(move || self.read(&mut content)).await;
        }
    }

    fn read(&self, content: &mut Option<PemFile>) {
        self.reads_started.fetch_add(1, Ordering::SeqCst);
        let found = PemFile::read(self.kind, &self.path);
        let serials = match &found {
            Ok(found) if content.as_ref() == Some(found) => return,
            Ok(found) => parse(found).map_err(|error| error.line()),
            Err(error) => Err(error.line()),
        };
        if let Ok(serials) = &serials {
            tracing::info!(path = %self.path.display(), revoked = serials.len(), "loaded the revocation list");
        }
        *content = found.ok();
        self.serials.store(Arc::new(serials));
    }

    pub(crate) fn check(&self, certificate: &CertificateDer<'_>) -> Result<(), Error> {
        let serial = serial_number(certificate).ok_or(CertificateError::BadEncoding)?;
        match &*self.serials.load_full() {
            Ok(serials) if serials.contains(without_padding(serial)) => Err(CertificateError::Revoked.into()),
            Ok(_) => Ok(()),
            Err(why) => Err(Error::General(why.clone())),
        }
    }
}

fn parse(file: &PemFile) -> Result<Serials, TlsError> {
    let mut serials = Serials::new();
    for list in file.revocation_lists()? {
        serials.extend(revoked_serials(&list).ok_or_else(|| file.bad_content("holds no valid list"))?);
    }
    Ok(serials)
}

/// Reads a `CertificateList` (RFC 5280, section 5.1); `None` if it is anything else.
fn revoked_serials(der: &[u8]) -> Option<Vec<Vec<u8>>> {
    let [signed, _algorithm, _signature] = children(AnyRef::from_der(der).ok()?)?[..] else {
        return None;
    };
    let mut fields = children(signed)?.into_iter().peekable();
    let mut take = |tags: &[Tag]| fields.next_if(|field| tags.contains(&field.tag()));
    let _version = take(&[Tag::Integer]);
    let _algorithm = take(&[Tag::Sequence])?;
    let _issuer = take(&[Tag::Sequence])?;
    let _this_update = take(&[Tag::UtcTime, Tag::GeneralizedTime])?;
    let _next_update = take(&[Tag::UtcTime, Tag::GeneralizedTime]);
    let entries = take(&[Tag::Sequence]).map_or(Some(Vec::new()), children)?;
    let _extensions = fields.next_if(|field| field.tag().is_context_specific());
    if fields.next().is_some() {
        return None;
    }
    entries
        .into_iter()
        .map(|entry| {
            let serial = *children(entry)?.first()?;
            (serial.tag() == Tag::Integer).then(|| without_padding(serial.value()).to_vec())
        })
        .collect()
}

fn without_padding(serial: &[u8]) -> &[u8] {
    &serial[serial.iter().take_while(|byte| **byte == 0).count()..]
}
