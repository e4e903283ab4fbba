//! Signature algorithms and private keys.
//!
//! ring provides RSA, Ed25519, and P-256 and P-384 with SHA-256 and SHA-384. This module adds what
//! Java also accepts: P-521, ECDSA with SHA-512, and Java 8's encoding of ECDSA signatures.

use p521::ecdsa::signature::Signer as _;
use p521::ecdsa::signature::hazmat::PrehashVerifier;
use p521::pkcs8::EncodePrivateKey;
use ring::digest::{self, SHA256, SHA384, SHA512};
use rustls::crypto::ring::sign::any_supported_type;
use rustls::crypto::{CryptoProvider, WebPkiSupportedAlgorithms};
use rustls::pki_types::alg_id::{
    ECDSA_P256, ECDSA_P384, ECDSA_P521, ECDSA_SHA256, ECDSA_SHA384, ECDSA_SHA512,
};
use rustls::pki_types::{
    AlgorithmIdentifier, InvalidSignature, PrivateKeyDer, SignatureVerificationAlgorithm,
    SubjectPublicKeyInfoDer,
};
use rustls::sign::{Signer, SigningKey, public_key_to_spki};
use rustls::{Error, SignatureAlgorithm, SignatureScheme};
use std::sync::{Arc, LazyLock};

pub(crate) type Algorithm = &'static dyn SignatureVerificationAlgorithm;

/// The description of the supported key types, for error messages.
pub(crate) const SUPPORTED_KEYS: &str =
    "use RSA with 2048 to 4096 bits, ECDSA with P-256, P-384 or P-521, or Ed25519";

static P521_SHA512: Ecdsa = Ecdsa::new(ECDSA_P521, ECDSA_SHA512, &SHA512, verify_p521);
static P521_SHA384: Ecdsa = Ecdsa::new(ECDSA_P521, ECDSA_SHA384, &SHA384, verify_p521);
static P521_SHA256: Ecdsa = Ecdsa::new(ECDSA_P521, ECDSA_SHA256, &SHA256, verify_p521);
static P384_SHA512: Ecdsa = Ecdsa::new(ECDSA_P384, ECDSA_SHA512, &SHA512, verify_p384);
static P256_SHA512: Ecdsa = Ecdsa::new(ECDSA_P256, ECDSA_SHA512, &SHA512, verify_p256);

/// ring's cryptography with the additional signature algorithms.
pub(crate) static PROVIDER: LazyLock<CryptoProvider> = LazyLock::new(|| {
    #[expect(
        deprecated,
        reason = "its successor is a C library that takes minutes to build"
    )]
    let mut provider = rustls::crypto::ring::default_provider();
    let ring = provider.signature_verification_algorithms;
    // In TLS 1.3 a signature scheme determines the curve, and rustls uses only the scheme's first
    // algorithm. In TLS 1.2 a scheme allows any curve, so the other curves are listed after it.
    let added: [(_, &[Algorithm]); 3] = [
        (SignatureScheme::ECDSA_NISTP256_SHA256, &[&P521_SHA256]),
        (SignatureScheme::ECDSA_NISTP384_SHA384, &[&P521_SHA384]),
        (
            SignatureScheme::ECDSA_NISTP521_SHA512,
            &[&P521_SHA512, &P384_SHA512, &P256_SHA512],
        ),
    ];
    let mut all = ring.all.to_vec();
    let mut mapping = ring.mapping.to_vec();
    for (scheme, algorithms) in added {
        all.extend(algorithms);
        match mapping.iter_mut().find(|(known, _)| *known == scheme) {
            Some((_, known)) => *known = [*known, algorithms].concat().leak(),
            None => mapping.push((scheme, algorithms.to_vec().leak())),
        }
    }
    let ecdsa = [ECDSA_SHA256, ECDSA_SHA384, ECDSA_SHA512];
    for algorithm in all.clone() {
        let id = algorithm.signature_alg_id();
        if ecdsa.contains(&id) {
            let id = AlgorithmIdentifier::from_slice([id.as_ref(), &NULL].concat().leak());
            all.push(Box::leak(Box::new(Adapter {
                id,
                ..Adapter::new(algorithm)
            })));
        }
    }
    provider.signature_verification_algorithms = WebPkiSupportedAlgorithms {
        all: all.leak(),
        mapping: mapping.leak(),
    };
    provider
});

/// The encoded parameter that Java 8's `keytool` adds to the identifiers of ECDSA signatures.
const NULL: [u8; 2] = [5, 0];

/// Wraps a signature algorithm so that it accepts a different encoding of its identifier or of the
/// signed message.
#[derive(Debug)]
pub(crate) struct Adapter<'a> {
    pub(crate) algorithm: Algorithm,
    /// The identifier under which the algorithm is accepted.
    pub(crate) id: AlgorithmIdentifier,
    /// A converted message and its original. When asked to verify the converted message, the
    /// adapter verifies the original instead, because that is what the issuer signed.
    pub(crate) converted: Option<(&'a [u8], &'a [u8])>,
}

impl Adapter<'_> {
    /// Creates an adapter that changes nothing.
    pub(crate) fn new(algorithm: Algorithm) -> Self {
        Adapter {
            algorithm,
            id: algorithm.signature_alg_id(),
            converted: None,
        }
    }
}

impl SignatureVerificationAlgorithm for Adapter<'_> {
    fn verify_signature(
        &self,
        key: &[u8],
        message: &[u8],
        signature: &[u8],
    ) -> Result<(), InvalidSignature> {
        let signed = match self.converted {
            Some((converted, original)) if message == converted => original,
            Some(_) | None => message,
        };
        self.algorithm.verify_signature(key, signed, signature)
    }

    fn public_key_alg_id(&self) -> AlgorithmIdentifier {
        self.algorithm.public_key_alg_id()
    }

    fn signature_alg_id(&self) -> AlgorithmIdentifier {
        self.id
    }
}

/// Verifies a signature, given the public key, the hash and the signature.
type Verify = fn(&[u8], &[u8], &[u8]) -> Result<(), p521::ecdsa::Error>;

macro_rules! verify {
    ($name:ident, $curve:ident) => {
        fn $name(key: &[u8], hash: &[u8], signature: &[u8]) -> Result<(), p521::ecdsa::Error> {
            let signature = $curve::ecdsa::Signature::from_der(signature)?;
            $curve::ecdsa::VerifyingKey::from_sec1_bytes(key)?.verify_prehash(hash, &signature)
        }
    };
}
verify!(verify_p256, p256);
verify!(verify_p384, p384);
verify!(verify_p521, p521);

#[derive(Debug)]
struct Ecdsa {
    curve: AlgorithmIdentifier,
    signature: AlgorithmIdentifier,
    hash: &'static digest::Algorithm,
    verify: Verify,
}

impl Ecdsa {
    const fn new(
        curve: AlgorithmIdentifier,
        signature: AlgorithmIdentifier,
        hash: &'static digest::Algorithm,
        verify: Verify,
    ) -> Ecdsa {
        Ecdsa {
            curve,
            signature,
            hash,
            verify,
        }
    }
}

impl SignatureVerificationAlgorithm for Ecdsa {
    fn verify_signature(
        &self,
        key: &[u8],
        message: &[u8],
        signature: &[u8],
    ) -> Result<(), InvalidSignature> {
        let hash = digest::digest(self.hash, message);
        (self.verify)(key, hash.as_ref(), signature).map_err(|_| InvalidSignature)
    }

    fn public_key_alg_id(&self) -> AlgorithmIdentifier {
        self.curve
    }

    fn signature_alg_id(&self) -> AlgorithmIdentifier {
        self.signature
    }
}

/// Loads a private key.
///
/// # Errors
/// The type or the size of the key is not supported.
pub(crate) fn signing_key(key: &PrivateKeyDer<'_>) -> Result<Arc<dyn SigningKey>, String> {
    if let Ok(key) = any_supported_type(key) {
        return Ok(key);
    }
    // Java omits the public key, which ring requires. Re-encoding the private key adds the public
    // key.
    let der = key.secret_der();
    let completed = match (
        p256::SecretKey::from_der(der),
        p384::SecretKey::from_der(der),
    ) {
        (Ok(key), _) => key.to_pkcs8_der().ok(),
        (_, Ok(key)) => key.to_pkcs8_der().ok(),
        _ => None,
    };
    let loaded = match completed {
        Some(key) => any_supported_type(&PrivateKeyDer::Pkcs8(key.as_bytes().into())).ok(),
        None => p521::SecretKey::from_der(der)
            .ok()
            .map(|key| Arc::new(P521Key(key.into())) as Arc<dyn SigningKey>),
    };
    loaded.ok_or_else(|| format!("the private key is not supported: {SUPPORTED_KEYS}"))
}

#[derive(Clone, Debug)]
struct P521Key(p521::ecdsa::SigningKey);

impl SigningKey for P521Key {
    fn choose_scheme(&self, offered: &[SignatureScheme]) -> Option<Box<dyn Signer>> {
        let is_offered = offered.contains(&self.scheme());
        is_offered.then(|| Box::new(self.clone()) as Box<dyn Signer>)
    }

    fn public_key(&self) -> Option<SubjectPublicKeyInfoDer<'_>> {
        let point = self.0.verifying_key().to_sec1_point(false);
        Some(public_key_to_spki(&ECDSA_P521, point))
    }

    fn algorithm(&self) -> SignatureAlgorithm {
        SignatureAlgorithm::ECDSA
    }
}

impl Signer for P521Key {
    fn sign(&self, message: &[u8]) -> Result<Vec<u8>, Error> {
        let signature: Result<p521::ecdsa::Signature, _> = self.0.try_sign(message);
        let signature = signature.map_err(|error| Error::General(error.to_string()))?;
        Ok(signature.to_der().as_bytes().to_vec())
    }

    fn scheme(&self) -> SignatureScheme {
        SignatureScheme::ECDSA_NISTP521_SHA512
    }
}
