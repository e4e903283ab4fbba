//! Java's JKS format: a list of entries, followed by a SHA-1 hash that includes the password.
//!
//! In Java: `JavaKeyStore` and `KeyProtector`.

use super::encryption::Encrypted;
use super::{Contents, Error, Result, Role, utf16};
use der::Decode;
use ring::digest::{SHA1_FOR_LEGACY_USE_ONLY, SHA1_OUTPUT_LEN, digest};
use rustls::pki_types::PrivateKeyDer;

pub(super) const MAGIC: [u8; 4] = [0xfe, 0xed, 0xfe, 0xed];

/// The constant that the format hashes between the password and the entries.
const HASHED_CONSTANT: &[u8] = b"Mighty Aphrodite";

const KEY_ENTRY: usize = 1;
const TRUSTED_ENTRY: usize = 2;

type Hash = [u8; SHA1_OUTPUT_LEN];

pub(super) fn read(bytes: &[u8], password: &str) -> Result<Contents> {
    let password = utf16(password);
    let (body, hash): (_, &Hash) = bytes.split_last_chunk().ok_or(Error::Malformed)?;
    // As in Java, the certificates can be read without a password.
    if !password.is_empty() && sha1(&[&password, HASHED_CONSTANT, body]) != *hash {
        return Err(Error::Password);
    }
    let mut reader = Reader(body);
    reader.take(MAGIC.len())?;
    let version = reader.number(4)?;
    let certificate = |reader: &mut Reader<'_>, contents: &mut Contents, role| {
        if version > 1 {
            let _type = reader.field(2)?;
        }
        reader.field(4).map(|der| contents.add(der, role))
    };
    let mut contents = Contents::default();
    for _ in 0..reader.number(4)? {
        let kind = reader.number(4)?;
        let _alias = reader.field(2)?;
        let _created = reader.take(8)?;
        match kind {
            KEY_ENTRY => {
                contents.keys.push(decrypt(reader.field(4)?, &password));
                for position in 0..reader.number(4)? {
                    let role = if position == 0 {
                        Role::Own
                    } else {
                        Role::Issuer
                    };
                    certificate(&mut reader, &mut contents, role)?;
                }
            }
            TRUSTED_ENTRY => certificate(&mut reader, &mut contents, Role::Trusted)?,
            _ => return Err(Error::Malformed),
        }
    }
    Ok(contents)
}

/// Decrypts a key, which is stored between a salt and a hash of the plaintext. The key stream is a
/// chain of hashes that starts from the salt.
fn decrypt(protected: &[u8], password: &[u8]) -> Result<PrivateKeyDer<'static>> {
    let encrypted = Encrypted::from_der(protected)?;
    let data = encrypted.data.as_bytes();
    let (salt, rest): (&Hash, _) = data.split_first_chunk().ok_or(Error::Malformed)?;
    let (ciphertext, hash): (_, &Hash) = rest.split_last_chunk().ok_or(Error::Malformed)?;
    let stream = std::iter::successors(Some(*salt), |last| Some(sha1(&[password, last])));
    let key: Vec<u8> = ciphertext
        .iter()
        .zip(stream.skip(1).flatten())
        .map(|(byte, mask)| byte ^ mask)
        .collect();
    if sha1(&[password, &key]) != *hash {
        return Err(Error::KeyPassword);
    }
    Ok(PrivateKeyDer::Pkcs8(key.into()))
}

fn sha1(parts: &[&[u8]]) -> Hash {
    let hash = digest(&SHA1_FOR_LEGACY_USE_ONLY, &parts.concat());
    hash.as_ref().try_into().expect("the length of SHA-1")
}

struct Reader<'a>(&'a [u8]);

impl<'a> Reader<'a> {
    fn take(&mut self, bytes: usize) -> Result<&'a [u8]> {
        self.0.split_off(..bytes).ok_or(Error::Malformed)
    }

    /// Reads a big-endian number of `bytes` bytes.
    fn number(&mut self, bytes: usize) -> Result<usize> {
        Ok(self
            .take(bytes)?
            .iter()
            .fold(0, |number, byte| number << 8 | usize::from(*byte)))
    }

    /// Reads a field that begins with its length in `length_bytes` bytes.
    fn field(&mut self, length_bytes: usize) -> Result<&'a [u8]> {
        let length = self.number(length_bytes)?;
        self.take(length)
    }
}
