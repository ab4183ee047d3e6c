//! What a replica states about the client of a call that it forwards.
//!
//! The statement is the request's whole path, which the forwarding replica builds. No header of a client affects it.

use http::{Request, Uri};
use prost::Message;
use quorate_host::{CertificateName, Connection, Encrypted, ServedConnection};

use crate::access::WorkersOnly;

/// The extension of a request that a replica's own process has made. A client cannot add an extension.
#[derive(Debug, Clone, Copy)]
pub struct FromProgram;

/// This is a format between releases.
#[derive(Clone, PartialEq, Message)]
struct Envelope {
    #[prost(string, tag = "1")]
    method: String,
    #[prost(string, optional, tag = "2")]
    address: Option<String>,
    #[prost(string, optional, tag = "3")]
    certificate_name: Option<String>,
    #[prost(bool, tag = "4")]
    is_from_program: bool,
    #[prost(bool, tag = "5")]
    is_workers_only: bool,
    #[prost(bool, tag = "6")]
    is_encrypted: bool,
}

/// Returns `None` if the method's name is too long for a path.
pub(super) fn seal<B>(request: &mut Request<B>) -> Option<()> {
    let extensions = std::mem::take(request.extensions_mut());
    let envelope = Envelope {
        is_from_program: extensions.get::<FromProgram>().is_some(),
        is_workers_only: extensions.get::<WorkersOnly>().is_some(),
        is_encrypted: extensions.get::<Encrypted>().is_some(),
        method: request.uri().path().to_owned(),
        address: (extensions.get().and_then(Connection::remote)).map(|address| address.to_string()),
        certificate_name: extensions.get().map(CertificateName::as_str).map(str::to_owned),
    };
    let encoded = base16ct::lower::encode_string(&envelope.encode_to_vec());
    *request.uri_mut() = format!("http://replica/{encoded}").parse().ok()?;
    Some(())
}

/// Makes `request` look like one from the client. The result stands for the client's connection during the call.
pub(super) fn open<B>(request: &mut Request<B>) -> Option<ServedConnection> {
    let encoded = base16ct::lower::decode_vec(request.uri().path().strip_prefix('/')?).ok()?;
    let envelope = Envelope::decode(&encoded[..]).ok()?;
    *request.uri_mut() = Uri::builder().path_and_query(envelope.method).build().ok()?;
    if let Some(verified) = envelope.certificate_name {
        request.extensions_mut().insert(CertificateName::new(&verified));
    }
    if envelope.is_encrypted {
        request.extensions_mut().insert(Encrypted);
    }
    if envelope.is_from_program {
        request.extensions_mut().insert(FromProgram);
    }
    if envelope.is_workers_only {
        request.extensions_mut().insert(WorkersOnly::Port);
    }
    let served = ServedConnection::forwarded(envelope.address.and_then(|address| address.parse().ok()));
    request.extensions_mut().insert(served.connection());
    Some(served)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_client_cannot_send_an_envelope_of_its_own() {
        let mut request = Request::post("/a.B/C").body(()).unwrap();
        request.extensions_mut().insert(CertificateName::new("root"));
        seal(&mut request).unwrap();
        let mut forged = Request::post(request.uri()).body(()).unwrap();
        seal(&mut forged).unwrap();
        open(&mut forged).unwrap();
        assert_eq!(forged.uri().path(), request.uri().path());
        assert!(forged.extensions().get::<CertificateName>().is_none());

        open(&mut request).unwrap();
        assert_eq!(request.uri().path(), "/a.B/C");
        assert_eq!(
            request.extensions().get().map(CertificateName::as_str),
            Some("root")
        );
    }
}
