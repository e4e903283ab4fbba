//! Password-based encryption and MACs: PBES2 and PBMAC1 (RFC 8018), and the older schemes of PKCS12
//! (RFC 7292), which Java 8 and OpenSSL 1 write.
//!
//! Some of these ciphers are weak. They only decrypt the operator's own files.

use super::{Error, Result, utf16};
use cbc::cipher::block_padding::Pkcs7;
use cbc::cipher::{BlockCipherDecrypt, BlockModeDecrypt, KeyInit, KeyIvInit};
use der::Sequence;
use der::asn1::{Any, ObjectIdentifier as Oid, OctetString};
use ring::{digest, hmac, pbkdf2};
use rustls::pki_types::PrivateKeyDer;
use std::fmt::Display;
use std::num::NonZeroU32;

const PBKDF2: Oid = Oid::new_unwrap("1.2.840.113549.1.5.12");
const PBES2: Oid = Oid::new_unwrap("1.2.840.113549.1.5.13");
const PBMAC1: Oid = Oid::new_unwrap("1.2.840.113549.1.5.14");

/// The ciphers of PBES2.
const CIPHERS: [(Oid, Cipher); 4] = [
    (Oid::new_unwrap("2.16.840.1.101.3.4.1.2"), Cipher::Aes128),
    (Oid::new_unwrap("2.16.840.1.101.3.4.1.22"), Cipher::Aes192),
    (Oid::new_unwrap("2.16.840.1.101.3.4.1.42"), Cipher::Aes256),
    (Oid::new_unwrap("1.2.840.113549.3.7"), Cipher::TripleDes),
];

/// The schemes of PKCS12, which derive their keys with SHA-1.
const OLD_SCHEMES: [(Oid, Cipher); 3] = [
    (
        Oid::new_unwrap("1.2.840.113549.1.12.1.3"),
        Cipher::TripleDes,
    ),
    (Oid::new_unwrap("1.2.840.113549.1.12.1.5"), Cipher::Rc2(16)),
    (Oid::new_unwrap("1.2.840.113549.1.12.1.6"), Cipher::Rc2(5)),
];

/// A hash function, with the identifiers of the function and of its HMAC.
struct Hash {
    ids: [Oid; 2],
    hmac: &'static hmac::Algorithm,
    pbkdf2: &'static pbkdf2::Algorithm,
}

const fn hash(
    ids: [&str; 2],
    hmac: &'static hmac::Algorithm,
    pbkdf2: &'static pbkdf2::Algorithm,
) -> Hash {
    let ids = [Oid::new_unwrap(ids[0]), Oid::new_unwrap(ids[1])];
    Hash { ids, hmac, pbkdf2 }
}

static HASHES: [Hash; 4] = [
    hash(
        ["1.3.14.3.2.26", "1.2.840.113549.2.7"],
        &hmac::HMAC_SHA1_FOR_LEGACY_USE_ONLY,
        &pbkdf2::PBKDF2_HMAC_SHA1,
    ),
    hash(
        ["2.16.840.1.101.3.4.2.1", "1.2.840.113549.2.9"],
        &hmac::HMAC_SHA256,
        &pbkdf2::PBKDF2_HMAC_SHA256,
    ),
    hash(
        ["2.16.840.1.101.3.4.2.2", "1.2.840.113549.2.10"],
        &hmac::HMAC_SHA384,
        &pbkdf2::PBKDF2_HMAC_SHA384,
    ),
    hash(
        ["2.16.840.1.101.3.4.2.3", "1.2.840.113549.2.11"],
        &hmac::HMAC_SHA512,
        &pbkdf2::PBKDF2_HMAC_SHA512,
    ),
];
static SHA1: &Hash = &HASHES[0];

/// Maximum iterations of a key derivation, as in Java. A corrupt count must not stall handshakes.
const ITERATIONS_MAX: u32 = 5_000_000;

/// A password, encoded both for PBES2 and for the PKCS12 schemes.
pub(super) struct Secret<'a> {
    utf8: &'a str,
    utf16: Vec<u8>,
}

impl Secret<'_> {
    /// OpenSSL's encoding of an absent password. Unlike an empty password, it has no terminator.
    pub(super) const ABSENT: Secret<'static> = Secret {
        utf8: "",
        utf16: Vec::new(),
    };
}

impl<'a> From<&'a str> for Secret<'a> {
    fn from(utf8: &'a str) -> Secret<'a> {
        let utf16 = [utf16(utf8), vec![0, 0]].concat();
        Secret { utf8, utf16 }
    }
}

/// `AlgorithmIdentifier`.
#[derive(Sequence)]
pub(super) struct Algorithm {
    id: Oid,
    parameters: Option<Any>,
}

/// `EncryptedPrivateKeyInfo`.
#[derive(Sequence)]
pub(super) struct Encrypted {
    algorithm: Algorithm,
    pub(super) data: OctetString,
}

/// The parameters of PBES2 and PBMAC1.
#[derive(Sequence)]
struct Scheme {
    derivation: Algorithm,
    function: Algorithm,
}

/// The parameters of PBKDF2. The schemes of PKCS12 have only the first two fields.
#[derive(Sequence)]
struct Derivation {
    salt: OctetString,
    iterations: u32,
    key_bytes: Option<u8>,
    hash: Option<Algorithm>,
}

impl Encrypted {
    pub(super) fn key(&self, secret: &Secret<'_>) -> Result<PrivateKeyDer<'static>> {
        decrypted_key(self.algorithm.decrypt(secret, self.data.as_bytes()))
    }
}

/// Parses a decrypted key. A parse failure is reported as a wrong password, because decrypting with
/// a wrong password can still produce valid padding.
pub(super) fn decrypted_key(bytes: Result<Vec<u8>>) -> Result<PrivateKeyDer<'static>> {
    match bytes.map(PrivateKeyDer::try_from) {
        Ok(Ok(key)) => Ok(key),
        Ok(Err(_)) | Err(Error::Password) => Err(Error::KeyPassword),
        Err(error) => Err(error),
    }
}

impl Algorithm {
    fn parameters(&self) -> Result<&Any> {
        self.parameters.as_ref().ok_or(Error::Malformed)
    }

    fn cipher(&self, ciphers: &[(Oid, Cipher)]) -> Result<Cipher> {
        let found = ciphers.iter().find(|(id, _)| *id == self.id);
        Ok(found.ok_or_else(|| unsupported(self.id))?.1)
    }

    fn hash(&self) -> Result<&'static Hash> {
        let found = HASHES.iter().find(|hash| hash.ids.contains(&self.id));
        found.ok_or_else(|| unsupported(self.id))
    }

    /// Derives a key with PBKDF2. The length is `key_bytes` unless the parameters have one.
    fn derive(&self, secret: &Secret<'_>, key_bytes: usize) -> Result<Vec<u8>> {
        if self.id != PBKDF2 {
            return Err(unsupported(self.id));
        }
        let given: Derivation = self.parameters()?.decode_as()?;
        let hash = given.hash.as_ref().map_or(Ok(SHA1), Algorithm::hash)?;
        let mut key = vec![0; given.key_bytes.map_or(key_bytes, usize::from)];
        let salt = given.salt.as_bytes();
        let password = secret.utf8.as_bytes();
        pbkdf2::derive(
            *hash.pbkdf2,
            bounded(given.iterations)?,
            salt,
            password,
            &mut key,
        );
        Ok(key)
    }

    pub(super) fn decrypt(&self, secret: &Secret<'_>, data: &[u8]) -> Result<Vec<u8>> {
        if self.id == PBES2 {
            let scheme: Scheme = self.parameters()?.decode_as()?;
            let cipher = scheme.function.cipher(&CIPHERS)?;
            let key = scheme.derivation.derive(secret, cipher.key_bytes())?;
            return cipher.decrypt(&key, scheme.function.parameters()?.value(), data);
        }
        let cipher = self.cipher(&OLD_SCHEMES)?;
        let given: Derivation = self.parameters()?.decode_as()?;
        let salt = given.salt.as_bytes();
        let iterations = bounded(given.iterations)?;
        let derive = |purpose, bytes| derive_pkcs12(SHA1, secret, salt, iterations, purpose, bytes);
        let key = derive(Purpose::Key, cipher.key_bytes());
        cipher.decrypt(&key, &derive(Purpose::Iv, 8), data)
    }
}

/// Verifies the MAC of a PKCS12 file over `data`.
pub(super) fn verify_mac(
    mac: &Encrypted,
    salt: &[u8],
    iterations: u32,
    secret: &Secret<'_>,
    data: &[u8],
) -> Result<()> {
    let expected = mac.data.as_bytes();
    let key = if mac.algorithm.id == PBMAC1 {
        let scheme: Scheme = mac.algorithm.parameters()?.decode_as()?;
        let key = scheme.derivation.derive(secret, expected.len())?;
        hmac::Key::new(*scheme.function.hash()?.hmac, &key)
    } else {
        let hash = mac.algorithm.hash()?;
        let iterations = bounded(iterations)?;
        let bytes = hash.hmac.digest_algorithm().output_len();
        let key = derive_pkcs12(hash, secret, salt, iterations, Purpose::Mac, bytes);
        hmac::Key::new(*hash.hmac, &key)
    };
    hmac::verify(&key, data, expected).map_err(|_| Error::Password)
}

fn bounded(iterations: u32) -> Result<NonZeroU32> {
    let iterations = NonZeroU32::new(iterations).filter(|count| count.get() <= ITERATIONS_MAX);
    iterations.ok_or(Error::Malformed)
}

pub(super) fn unsupported(algorithm: impl Display) -> Error {
    Error::Other(format!(
        "the algorithm {algorithm} that protects the store is not supported: encrypt the store with \
         PBKDF2, SHA-256 and AES-CBC, the defaults of current versions of keytool and OpenSSL"
    ))
}

#[derive(Clone, Copy)]
enum Purpose {
    Key = 1,
    Iv = 2,
    Mac = 3,
}

/// The key derivation of RFC 7292, appendix B.2.
fn derive_pkcs12(
    hash: &Hash,
    secret: &Secret<'_>,
    salt: &[u8],
    iterations: NonZeroU32,
    purpose: Purpose,
    bytes: usize,
) -> Vec<u8> {
    let hash = hash.hmac.digest_algorithm();
    let block = hash.block_len();
    let fill = |part: &[u8]| -> Vec<u8> {
        let length = part.len().next_multiple_of(block);
        part.iter().copied().cycle().take(length).collect()
    };
    let mut input = [vec![purpose as u8; block], fill(salt), fill(&secret.utf16)].concat();
    let mut derived = Vec::new();
    while derived.len() < bytes {
        let first = digest::digest(hash, &input);
        let last = (1..iterations.get()).fold(first, |last, _| digest::digest(hash, last.as_ref()));
        derived.extend(last.as_ref());
        // Add the hash and 1 to each block of the salt and the password, as big-endian numbers.
        let addend = fill(last.as_ref());
        for number in input.chunks_mut(block).skip(1) {
            let mut carry = true;
            for (digit, added) in number.iter_mut().zip(&addend).rev() {
                (*digit, carry) = digit.carrying_add(*added, carry);
            }
        }
    }
    derived.truncate(bytes);
    derived
}

/// A block cipher in CBC mode.
#[derive(Clone, Copy)]
pub(super) enum Cipher {
    Aes128,
    Aes192,
    Aes256,
    TripleDes,
    /// RC2 with a key of this many bytes.
    Rc2(usize),
}

impl Cipher {
    pub(super) fn key_bytes(self) -> usize {
        match self {
            Cipher::Aes128 => 16,
            Cipher::Aes192 | Cipher::TripleDes => 24,
            Cipher::Aes256 => 32,
            Cipher::Rc2(bytes) => bytes,
        }
    }

    pub(super) fn decrypt(self, key: &[u8], iv: &[u8], data: &[u8]) -> Result<Vec<u8>> {
        fn with<C: BlockCipherDecrypt + KeyInit>(
            key: &[u8],
            iv: &[u8],
            data: &[u8],
        ) -> Result<Vec<u8>> {
            let mode = cbc::Decryptor::<C>::new_from_slices(key, iv);
            let plain = mode
                .map_err(|_| Error::Malformed)?
                .decrypt_padded_vec::<Pkcs7>(data);
            plain.map_err(|_| Error::Password)
        }
        match self {
            Cipher::Aes128 => with::<aes::Aes128Dec>(key, iv, data),
            Cipher::Aes192 => with::<aes::Aes192Dec>(key, iv, data),
            Cipher::Aes256 => with::<aes::Aes256Dec>(key, iv, data),
            Cipher::TripleDes => with::<des::TdesEde3>(key, iv, data),
            Cipher::Rc2(_) => with::<rc2::Rc2>(key, iv, data),
        }
    }
}
