//! Certificate revocation lists, with etcd's semantics.
//!
//! The file is read for each new connection, and while it is unusable every new one is rejected. It is also read
//! periodically, for the established ones. Only serial numbers count: the file is trusted like the CA file, so its issuer, signature and dates are not
//! checked. webpki's revocation checks would accept certificates that etcd rejects, and cannot read the
//! version 1 lists that `openssl ca` writes.
//!
//! A replica that was accepted before is exempt from an unusable file, and checked against the last valid
//! one. etcd's members keep their connections in that case, whereas replicas open new ones after an election.

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use arc_swap::{ArcSwap, ArcSwapOption};
use rustls::pki_types::CertificateDer;
use rustls::{CertificateError, Error};
use tokio::sync::{Mutex, watch};
use x509_parser::prelude::{CertificateRevocationList, FromDer};

use crate::certificate::serial_number;
use crate::error::{FileKind, TlsError};
use crate::pem::PemFile;

type Serials = BTreeSet<Vec<u8>>;

pub(crate) struct RevocationList {
    kind: FileKind,
    path: PathBuf,
    /// The serial numbers in the last valid file.
    serials: ArcSwap<Serials>,
    /// Why the file is unusable now.
    error: ArcSwapOption<String>,
    /// The certificates of the replicas that were accepted.
    known_peers: parking_lot::Mutex<BTreeSet<Vec<u8>>>,
    /// The last content. Locked during a read, so a hung file system blocks only one thread.
    content: Arc<Mutex<Option<PemFile>>>,
    reads_started: AtomicU64,
    changed: watch::Sender<()>,
}

impl std::fmt::Debug for RevocationList {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_tuple("RevocationList").field(&self.path).finish()
    }
}

impl RevocationList {
    pub(crate) fn load(kind: FileKind, path: &Path, changed: watch::Sender<()>) -> Result<Self, TlsError> {
        let content = PemFile::read(kind, path)?;
        Ok(Self {
            kind,
            path: path.to_owned(),
            serials: ArcSwap::from_pointee(parse(&content)?),
            error: ArcSwapOption::empty(),
            known_peers: parking_lot::Mutex::default(),
            content: Arc::new(Mutex::new(Some(content))),
            reads_started: AtomicU64::new(0),
            changed,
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
        *content = found.ok();
        match serials {
            Ok(serials) => {
                tracing::info!(path = %self.path.display(), revoked = serials.len(), "loaded the revocation list");
                self.serials.store(Arc::new(serials));
                self.error.store(None);
                self.changed.send_replace(());
            }
            Err(why) => {
                if self.error.swap(Some(Arc::new(why.clone()))).is_none() {
                    tracing::error!(why, "the revocation list is unusable");
                }
            }
        }
    }

    pub(crate) fn check(&self, leaf: &CertificateDer<'_>, rest: &[CertificateDer<'_>]) -> Result<(), Error> {
        // In the reverse order of `read`, so that a cleared error implies the new serial numbers.
        let (error, serials) = (self.error.load_full(), self.serials.load_full());
        for certificate in rest.iter().chain([leaf]) {
            let serial = serial_number(certificate).ok_or(CertificateError::BadEncoding)?;
            if serials.contains(without_padding(serial)) {
                return Err(CertificateError::Revoked.into());
            }
        }
        let mut known_peers = self.known_peers.lock();
        if let Some(why) = error
            && !known_peers.contains(&leaf[..])
        {
            return Err(Error::General(why.to_string()));
        }
        if self.kind == FileKind::PeerCrl {
            known_peers.insert(leaf.to_vec());
        }
        Ok(())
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
    let (rest, list) = CertificateRevocationList::from_der(der).ok()?;
    let entries = list.iter_revoked_certificates();
    let serials = entries.map(|entry| without_padding(entry.raw_serial()).to_vec());
    rest.is_empty().then(|| serials.collect())
}

fn without_padding(serial: &[u8]) -> &[u8] {
    &serial[serial.iter().take_while(|byte| **byte == 0).count()..]
}

#[cfg(test)]
mod tests {
    use rcgen::{
        CertificateParams, CertificateRevocationListParams, Issuer, KeyIdMethod, KeyPair, RevokedCertParams,
        date_time_ymd,
    };

    use super::*;

    #[test]
    fn a_damaged_entry_makes_the_list_invalid_and_not_shorter() {
        let revoked = |serial: u64| RevokedCertParams {
            serial_number: serial.into(),
            revocation_time: date_time_ymd(2020, 1, 1),
            reason_code: None,
            invalidity_date: None,
        };
        let params = CertificateRevocationListParams {
            this_update: date_time_ymd(2020, 1, 1),
            next_update: date_time_ymd(2021, 1, 1),
            crl_number: 1.into(),
            issuing_distribution_point: None,
            revoked_certs: vec![revoked(7), revoked(200)],
            key_identifier_method: KeyIdMethod::Sha256,
        };
        let issuer = Issuer::new(CertificateParams::default(), KeyPair::generate().unwrap());
        let der = params.signed_by(&issuer).unwrap().der().to_vec();
        assert_eq!(revoked_serials(&der), Some(vec![vec![7], vec![200]]));
        for at in 0..der.len() {
            assert_eq!(revoked_serials(&der[..at]), None, "cut off at {at}");
            let mut damaged = der.clone();
            damaged[at] ^= 1;
            assert!(
                revoked_serials(&damaged).is_none_or(|serials| serials.len() == 2),
                "byte {at}"
            );
        }
    }
}
