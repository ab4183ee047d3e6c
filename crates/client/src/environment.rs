//! Reads the variables that the command line and the clients of all languages share.

use std::env::{self, VarError};

use quorate_tls::ClientFiles;

use crate::error::Error;

/// An empty variable counts as unset.
pub(crate) fn variable(name: &str) -> Result<Option<String>, Error> {
    match env::var(name) {
        Ok(value) => Ok(Some(value).filter(|value| !value.trim().is_empty())),
        Err(VarError::NotPresent) => Ok(None),
        Err(VarError::NotUnicode(_)) => Err(Error::invalid(name, "the value is not UTF-8")),
    }
}

pub(crate) fn seeds() -> Result<String, Error> {
    const NAME: &str = "QUORATE_SEEDS";
    let why = "not set; give the addresses of the replicas, separated by commas";
    variable(NAME)?.ok_or_else(|| Error::invalid(NAME, why))
}

pub(crate) fn tls_files() -> Result<Option<ClientFiles>, Error> {
    const CA: &str = "QUORATE_TLS_CA";
    const CERT: &str = "QUORATE_TLS_CERT";
    const KEY: &str = "QUORATE_TLS_KEY";
    let missing = |name: &str, set: &str| Error::invalid(name, format!("not set, although {set} is"));
    let identity = match (variable(CERT)?, variable(KEY)?) {
        (Some(cert), Some(key)) => Some((cert.into(), key.into())),
        (Some(_), None) => return Err(missing(KEY, CERT)),
        (None, Some(_)) => return Err(missing(CERT, KEY)),
        (None, None) => None,
    };
    match variable(CA)? {
        Some(ca) => Ok(Some(ClientFiles {
            ca: ca.into(),
            identity,
        })),
        None if identity.is_some() => Err(missing(CA, CERT)),
        None => Ok(None),
    }
}
