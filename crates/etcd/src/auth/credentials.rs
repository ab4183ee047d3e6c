//! The headers that identify a request's caller.

use quorate_kv::KvCaller;
use quorate_machine::StateImage;
use ring::digest::{SHA256, digest};
use tonic::metadata::{AsciiMetadataValue, MetadataMap};

use super::token::{self, Token};
use crate::proxy;

const BEARER: &str = "Bearer ";
/// Marks a later step of a call that was admitted. Its value is a secret of this process, so no client can set it.
pub(super) const ADMITTED_HEADER: &str = "quorate-admitted";

/// The request's auth token and proxy headers. Never log them.
#[derive(Clone, Default, PartialEq, Eq)]
pub(crate) struct Credentials {
    pub(super) token: Option<Box<str>>,
    /// See [`ADMITTED_HEADER`].
    pub(super) admitted: Option<AsciiMetadataValue>,
    /// The id with which a proxy deduplicates a write; see [`proxy::REQUEST_ID_HEADER`].
    pub(super) request_id: Option<AsciiMetadataValue>,
    /// See [`proxy::REQUIRED_LEASES_HEADER`].
    pub(super) required_leases: Option<AsciiMetadataValue>,
    /// See [`proxy::LEASE_SECRET_HEADER`].
    pub(super) lease_secret: Option<AsciiMetadataValue>,
    /// A proxy renews this lease id to end its keepalive stream; see [`proxy::END_MARKER_HEADER`].
    pub(crate) end_stream_lease: Option<i64>,
}

impl Credentials {
    pub(crate) fn of(metadata: &MetadataMap) -> Self {
        let token = token::HEADERS.iter().find_map(|key| metadata.get(*key));
        let token = token.and_then(|token| token.to_str().ok());
        let end_marker = metadata.get(proxy::END_MARKER_HEADER);
        Self {
            token: token.map(|token| token.strip_prefix(BEARER).unwrap_or(token).into()),
            admitted: metadata.get(ADMITTED_HEADER).cloned(),
            request_id: metadata.get(proxy::REQUEST_ID_HEADER).cloned(),
            required_leases: metadata.get(proxy::REQUIRED_LEASES_HEADER).cloned(),
            lease_secret: metadata.get(proxy::LEASE_SECRET_HEADER).cloned(),
            end_stream_lease: end_marker.and_then(|marker| marker.to_str().ok()?.parse().ok()),
        }
    }

    pub(crate) fn has_request_id(&self) -> bool {
        self.request_id.is_some()
    }

    pub(crate) fn lease_secret_hash(&self) -> Option<u64> {
        let hash = digest(&SHA256, self.lease_secret.as_ref()?.as_bytes());
        Some(u64::from_be_bytes(*hash.as_ref().first_chunk()?))
    }

    /// Whether the lease was granted with the caller's secret.
    pub(crate) fn has_secret_of(&self, image: &StateImage, lease: i64) -> bool {
        self.lease_secret_hash()
            .is_some_and(|hash| image.kv_leases().secret_hash(lease) == Some(hash))
    }

    /// The stored user that the token names, however old the token is, and even if the password has changed since.
    pub(super) fn signed_user(&self, image: &StateImage) -> Option<KvCaller> {
        let token = token::verify(image.kv_auth().signing_key()?, self.token.as_deref()?)?;
        Some(KvCaller {
            revision: u64::MAX,
            ..token.caller
        })
    }

    /// A stored user's token, if authentication is on and the user's password is unchanged. It may have expired.
    pub(super) fn verified_token(&self, image: &StateImage) -> Option<Token> {
        let auth = image.kv_auth();
        let token = token::verify(auth.signing_key()?, self.token.as_deref()?)?;
        (auth.is_on() && auth.current_user(&token.caller).is_some()).then_some(token)
    }
}
