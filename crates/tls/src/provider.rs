//! The rustls crypto provider: ring, plus the curve P-521, which etcd accepts and ring lacks.

use std::sync::{Arc, LazyLock};

use p521::SecretKey;
use p521::ecdsa::signature::hazmat::PrehashVerifier;
use p521::ecdsa::{DerSignature, VerifyingKey};
use ring::digest::{self, SHA256, SHA384, SHA512};
use rustls::crypto::{CryptoProvider, KeyProvider, WebPkiSupportedAlgorithms};
use rustls::pki_types::{
    AlgorithmIdentifier, InvalidSignature, PrivateKeyDer, SignatureVerificationAlgorithm,
    SubjectPublicKeyInfoDer, alg_id,
};
use rustls::sign::{Signer, SigningKey, public_key_to_spki};
use rustls::{Error, SignatureAlgorithm, SignatureScheme};

use crate::lenient::Algorithms;

const P521_SCHEME: SignatureScheme = SignatureScheme::ECDSA_NISTP521_SHA512;
static P521_SHA256: P521Verifier = P521Verifier(&SHA256, alg_id::ECDSA_SHA256);
static P521_SHA384: P521Verifier = P521Verifier(&SHA384, alg_id::ECDSA_SHA384);
static P521_SHA512: P521Verifier = P521Verifier(&SHA512, alg_id::ECDSA_SHA512);
static P521_ALGORITHMS: [&dyn SignatureVerificationAlgorithm; 3] = [&P521_SHA256, &P521_SHA384, &P521_SHA512];

static PROVIDER: LazyLock<Arc<CryptoProvider>> = LazyLock::new(|| {
    #[expect(
        deprecated,
        reason = "ring has no post-quantum key exchange, but needs only a C compiler"
    )]
    let ring = rustls::crypto::ring::default_provider();
    let WebPkiSupportedAlgorithms { all, mapping } = ring.signature_verification_algorithms;
    // In TLS 1.2 an ECDSA scheme names only the hash, so the key may be on any curve. TLS 1.3 uses only the
    // first algorithm of each scheme.
    let with_p521 = |&(scheme, algorithms): &(SignatureScheme, Algorithms)| -> (_, Algorithms) {
        let p521 = match scheme {
            SignatureScheme::ECDSA_NISTP256_SHA256 => &P521_ALGORITHMS[..1],
            SignatureScheme::ECDSA_NISTP384_SHA384 => &P521_ALGORITHMS[1..2],
            _ => &[],
        };
        (scheme, [algorithms, p521].concat().leak())
    };
    let mapping = mapping
        .iter()
        .map(with_p521)
        .chain([(P521_SCHEME, &P521_ALGORITHMS[2..])]);
    Arc::new(CryptoProvider {
        signature_verification_algorithms: WebPkiSupportedAlgorithms {
            all: [all, &P521_ALGORITHMS].concat().leak(),
            mapping: Vec::from_iter(mapping).leak(),
        },
        key_provider: Box::leak(Box::new(KeyProviderWithP521(ring.key_provider))),
        ..ring
    })
});

/// Returns this crate's provider. The process-wide default is not used, because other code may have set it.
pub(crate) fn provider() -> Arc<CryptoProvider> {
    Arc::clone(&PROVIDER)
}

/// Whether the cipher suite with this IANA name is implemented.
#[must_use]
pub fn has_cipher_suite(name: &str) -> bool {
    let mut suites = PROVIDER.cipher_suites.iter();
    // rustls writes `TLS13_` where IANA writes `TLS_`.
    suites.any(|suite| {
        suite
            .suite()
            .as_str()
            .is_some_and(|own| own.replace("TLS13_", "TLS_") == name)
    })
}

#[derive(Debug)]
struct P521Verifier(&'static digest::Algorithm, AlgorithmIdentifier);

impl SignatureVerificationAlgorithm for P521Verifier {
    fn verify_signature(&self, key: &[u8], message: &[u8], signature: &[u8]) -> Result<(), InvalidSignature> {
        let key = VerifyingKey::from_sec1_bytes(key).map_err(|_| InvalidSignature)?;
        let signature = DerSignature::try_from(signature).map_err(|_| InvalidSignature)?;
        let hash = digest::digest(self.0, message);
        key.verify_prehash(hash.as_ref(), &signature)
            .map_err(|_| InvalidSignature)
    }

    fn public_key_alg_id(&self) -> AlgorithmIdentifier {
        alg_id::ECDSA_P521
    }

    fn signature_alg_id(&self) -> AlgorithmIdentifier {
        self.1
    }
}

#[derive(Debug)]
struct KeyProviderWithP521(&'static dyn KeyProvider);

impl KeyProvider for KeyProviderWithP521 {
    fn load_private_key(&self, der: PrivateKeyDer<'static>) -> Result<Arc<dyn SigningKey>, Error> {
        self.0.load_private_key(der.clone_key()).or_else(|error| {
            let key = SecretKey::from_der(der.secret_der()).map_err(|_| error)?;
            Ok(Arc::new(P521Key(key.into())) as _)
        })
    }
}

#[derive(Debug, Clone)]
struct P521Key(p521::ecdsa::SigningKey);

impl SigningKey for P521Key {
    fn choose_scheme(&self, offered: &[SignatureScheme]) -> Option<Box<dyn Signer>> {
        offered
            .contains(&P521_SCHEME)
            .then(|| Box::new(self.clone()) as _)
    }

    fn public_key(&self) -> Option<SubjectPublicKeyInfoDer<'_>> {
        let point = self.0.verifying_key().to_sec1_point(false);
        Some(public_key_to_spki(&alg_id::ECDSA_P521, point.as_bytes()))
    }

    fn algorithm(&self) -> SignatureAlgorithm {
        SignatureAlgorithm::ECDSA
    }
}

impl Signer for P521Key {
    fn sign(&self, message: &[u8]) -> Result<Vec<u8>, Error> {
        let signature: Result<DerSignature, _> = p521::ecdsa::signature::Signer::try_sign(&self.0, message);
        let signature = signature.map_err(|error| Error::General(error.to_string()))?;
        Ok(signature.as_bytes().to_vec())
    }

    fn scheme(&self) -> SignatureScheme {
        P521_SCHEME
    }
}
