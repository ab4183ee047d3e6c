//! Authenticates a caller as the user named by the common name of its verified client certificate.
//!
//! The services identify a caller by the token in the request's metadata, and pass that token on to each
//! other. So a request that has a certificate and no token gets a token here. The token holds a secret that
//! never leaves this process, so no client can forge one.

use http::{HeaderValue, Request};
use quorate_host::{CertificateName, entropy};
use quorate_kv::KvCaller;

use super::token::HEADERS;

/// Issues and parses tokens of the form `SECRET/NAME`: a random secret and the common name, both in hex.
pub(super) struct CertificateTokens {
    secret: u128,
}

impl CertificateTokens {
    pub(super) fn new() -> Self {
        Self {
            secret: entropy::random_u128(),
        }
    }

    /// Gives the request a token for its certificate. As in etcd, the client's own token takes precedence.
    pub(super) fn attach<B>(&self, request: &mut Request<B>) {
        if HEADERS
            .iter()
            .any(|header| request.headers().contains_key(*header))
        {
            return;
        }
        let Some(name) = request
            .extensions()
            .get::<CertificateName>()
            .map(CertificateName::as_str)
        else {
            return;
        };
        let token = format!(
            "{:x}/{}",
            self.secret,
            base16ct::lower::encode_string(name.as_bytes())
        );
        let mut token = HeaderValue::try_from(token).expect("hexadecimal digits are a valid header value");
        token.set_sensitive(true);
        request.headers_mut().insert(HEADERS[0], token);
    }

    /// The user, if this process issued the token for a certificate.
    pub(super) fn caller(&self, token: &str) -> Option<KvCaller> {
        let (secret, name) = token.split_once('/')?;
        if u128::from_str_radix(secret, 16).ok()? != self.secret {
            return None;
        }
        Some(KvCaller {
            user: String::from_utf8(base16ct::lower::decode_vec(name).ok()?).ok()?,
            // Use the highest auth revision, so that a password change never invalidates this caller.
            revision: u64::MAX,
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn request(name: &str) -> Request<()> {
        let mut request = Request::new(());
        request.extensions_mut().insert(CertificateName::new(name));
        request
    }

    #[test]
    fn only_the_process_that_saw_the_certificate_accepts_its_token() {
        let tokens = CertificateTokens::new();
        let mut request = request("zoë / ops");
        tokens.attach(&mut request);
        let token = request.headers()["token"].to_str().unwrap();
        assert_eq!(tokens.caller(token).unwrap().user, "zoë / ops");
        assert_eq!(CertificateTokens::new().caller(token), None);
        for other in ["", "/", "/726f6f74", "0/726f6f74"] {
            assert_eq!(tokens.caller(other), None, "{other}");
        }
    }

    #[test]
    fn a_request_with_a_token_or_without_a_certificate_is_unchanged() {
        let tokens = CertificateTokens::new();
        for header in HEADERS {
            let mut request = request("root");
            request
                .headers_mut()
                .insert(header, HeaderValue::from_static("client-token"));
            let before = request.headers().clone();
            tokens.attach(&mut request);
            assert_eq!(*request.headers(), before);
        }
        let mut anonymous = Request::new(());
        tokens.attach(&mut anonymous);
        assert!(anonymous.headers().is_empty());
    }
}
