//! The four AES encryption types: those with SHA-1 (RFC 3961, RFC 3962) and with SHA-2 (RFC 8009).

use crate::{Reason, Rejection};
use aes::cipher::BlockCipherEncrypt;
use aes::{Aes128, Aes256};
use cts::{CbcCs3, Decrypt, Encrypt, KeyInit, KeyIvInit};
use hmac::{Hmac, Mac};
use sha1::Sha1;
use sha2::{Sha256, Sha384};
use std::fmt;
use subtle::ConstantTimeEq;

const BLOCK_BYTES: usize = 16;
const ZERO_IV: [u8; BLOCK_BYTES] = [0; BLOCK_BYTES];

/// An encryption type. The discriminant is its assigned number.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum EncryptionType {
    Aes128Sha1 = 17,
    Aes256Sha1 = 18,
    Aes128Sha256 = 19,
    Aes256Sha384 = 20,
}

impl EncryptionType {
    pub(crate) fn from_number(number: i32) -> Result<EncryptionType, Rejection> {
        let name = match number {
            17 => return Ok(EncryptionType::Aes128Sha1),
            18 => return Ok(EncryptionType::Aes256Sha1),
            19 => return Ok(EncryptionType::Aes128Sha256),
            20 => return Ok(EncryptionType::Aes256Sha384),
            1..=3 => "DES",
            16 => "3DES",
            23 | 24 => "RC4",
            25 | 26 => "Camellia",
            _ => "unknown",
        };
        Err(Reason::UnsupportedEncryptionType.because(format!(
            "type {number} ({name}) is not supported: enable AES for the client and the service in \
             the KDC"
        )))
    }

    pub(crate) fn key_bytes(self) -> usize {
        match self {
            EncryptionType::Aes128Sha1 | EncryptionType::Aes128Sha256 => 16,
            EncryptionType::Aes256Sha1 | EncryptionType::Aes256Sha384 => 32,
        }
    }

    pub(crate) fn checksum_bytes(self) -> usize {
        match self {
            EncryptionType::Aes128Sha1 | EncryptionType::Aes256Sha1 => 12,
            EncryptionType::Aes128Sha256 => 16,
            EncryptionType::Aes256Sha384 => 24,
        }
    }

    fn is_sha2(self) -> bool {
        self == EncryptionType::Aes128Sha256 || self == EncryptionType::Aes256Sha384
    }

    fn hmac(self, key: &[u8], parts: &[&[u8]]) -> Vec<u8> {
        match self {
            EncryptionType::Aes128Sha1 | EncryptionType::Aes256Sha1 => {
                mac::<Hmac<Sha1>>(key, parts)
            }
            EncryptionType::Aes128Sha256 => mac::<Hmac<Sha256>>(key, parts),
            EncryptionType::Aes256Sha384 => mac::<Hmac<Sha384>>(key, parts),
        }
    }
}

/// A key usage number, which separates the keys of different messages (RFC 4120, section 7.5.1,
/// and RFC 4121, section 2).
#[derive(Clone, Copy, Debug)]
pub(crate) enum Usage {
    Ticket = 2,
    Authenticator = 11,
    Reply = 12,
    AcceptorWrap = 22,
    InitiatorWrap = 24,
}

/// What a derived key is for. The discriminant is the last byte of the derivation constant.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Purpose {
    Checksum = 0x99,
    Encryption = 0xaa,
    Integrity = 0x55,
}

/// A base key, whose length is the one that its type requires.
#[derive(Clone, PartialEq, Eq)]
pub(crate) struct Key {
    kind: EncryptionType,
    bytes: Vec<u8>,
}

impl fmt::Debug for Key {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.kind.fmt(f)
    }
}

impl Key {
    pub(crate) fn new(number: i32, bytes: &[u8]) -> Result<Key, Rejection> {
        let kind = EncryptionType::from_number(number)?;
        if bytes.len() != kind.key_bytes() {
            let detail = format!("a key of type {number} has {} bytes", bytes.len());
            return Err(Reason::Malformed.because(detail));
        }
        let bytes = bytes.to_vec();
        Ok(Key { kind, bytes })
    }

    pub(crate) fn kind(&self) -> EncryptionType {
        self.kind
    }

    pub(crate) fn bytes(&self) -> &[u8] {
        &self.bytes
    }

    /// Encrypts a non-empty message. The confounder must be unpredictable.
    pub(crate) fn encrypt(
        &self,
        usage: Usage,
        confounder: &[u8; BLOCK_BYTES],
        message: &[u8],
    ) -> Vec<u8> {
        let plain = [confounder, message].concat();
        let mut sealed = plain.clone();
        encrypt_cts(&self.derive(usage, Purpose::Encryption), &mut sealed);
        sealed.extend(self.integrity_tag(usage, &plain, &sealed));
        sealed
    }

    /// Decrypts a message. `None` if its integrity check fails, or if it is empty, which no
    /// Kerberos message is.
    pub(crate) fn decrypt(&self, usage: Usage, sealed: &[u8]) -> Option<Vec<u8>> {
        let length = sealed.len().checked_sub(self.kind.checksum_bytes());
        let (cipher, tag) = sealed.split_at(length.filter(|&length| length > BLOCK_BYTES)?);
        let mut plain = cipher.to_vec();
        decrypt_cts(&self.derive(usage, Purpose::Encryption), &mut plain);
        let is_intact = bool::from(self.integrity_tag(usage, &plain, cipher).ct_eq(tag));
        is_intact.then(|| plain.split_off(BLOCK_BYTES))
    }

    /// The keyed checksum of the concatenated parts.
    pub(crate) fn checksum(&self, usage: Usage, parts: &[&[u8]]) -> Vec<u8> {
        self.tag(usage, Purpose::Checksum, parts)
    }

    fn integrity_tag(&self, usage: Usage, plain: &[u8], cipher: &[u8]) -> Vec<u8> {
        if self.kind.is_sha2() {
            self.tag(usage, Purpose::Integrity, &[&ZERO_IV, cipher])
        } else {
            self.tag(usage, Purpose::Integrity, &[plain])
        }
    }

    fn tag(&self, usage: Usage, purpose: Purpose, parts: &[&[u8]]) -> Vec<u8> {
        let mut tag = self.kind.hmac(&self.derive(usage, purpose), parts);
        tag.truncate(self.kind.checksum_bytes());
        tag
    }

    fn derive(&self, usage: Usage, purpose: Purpose) -> Vec<u8> {
        let constant = [0, 0, 0, usage as u8, purpose as u8];
        if !self.kind.is_sha2() {
            return derive_with_aes(&self.bytes, &constant);
        }
        let length = match purpose {
            Purpose::Encryption => self.kind.key_bytes(),
            Purpose::Checksum | Purpose::Integrity => self.kind.checksum_bytes(),
        };
        let counter = 1u32.to_be_bytes();
        let bits = (8 * length as u32).to_be_bytes();
        let mut key = self
            .kind
            .hmac(&self.bytes, &[&counter, &constant, &[0], &bits]);
        key.truncate(length);
        key
    }
}

/// A pseudorandom function: HMAC-SHA-256 of the concatenated parts.
pub(crate) fn prf(secret: &[u8], parts: &[&[u8]]) -> [u8; 32] {
    let output = mac::<Hmac<Sha256>>(secret, parts);
    output.try_into().expect("SHA-256 has 32 bytes")
}

fn mac<M: Mac + KeyInit>(key: &[u8], parts: &[&[u8]]) -> Vec<u8> {
    let mut mac = M::new_from_slice(key).expect("HMAC accepts keys of any length");
    parts.iter().for_each(|part| mac.update(part));
    mac.finalize().into_bytes().to_vec()
}

const KEY_LENGTH: &str = "an AES key has 16 or 32 bytes";

/// The function DK of RFC 3961, section 5.1.
fn derive_with_aes(key: &[u8], constant: &[u8]) -> Vec<u8> {
    let mut block = aes::Block::from(n_fold::<BLOCK_BYTES>(constant));
    let mut derived = Vec::new();
    while derived.len() < key.len() {
        match Aes128::new_from_slice(key) {
            Ok(aes) => aes.encrypt_block(&mut block),
            Err(_) => Aes256::new_from_slice(key)
                .expect(KEY_LENGTH)
                .encrypt_block(&mut block),
        }
        derived.extend_from_slice(&block);
    }
    derived
}

/// The function n-fold of RFC 3961, section 5.1. It repeats the input, rotating each copy right by
/// 13 more bits than the previous one. It then splits the result into `N`-byte pieces and returns
/// their ones' complement sum.
fn n_fold<const N: usize>(input: &[u8]) -> [u8; N] {
    let bits = 8 * input.len();
    let bit_at = |position: usize| {
        let rotation = 13 * (position / bits) % bits;
        let source = (position + bits - rotation) % bits;
        u32::from(input[source / 8] >> (7 - source % 8) & 1)
    };
    let mut length = N;
    while !length.is_multiple_of(input.len()) {
        length += N;
    }
    let mut sums = [0; N];
    for position in 0..8 * length {
        sums[position / 8 % N] += bit_at(position) << (7 - position % 8);
    }
    while let Some(at) = sums.iter().position(|&sum| sum > 0xff) {
        sums[(at + N - 1) % N] += sums[at] >> 8;
        sums[at] &= 0xff;
    }
    sums.map(|sum| sum as u8)
}

/// Encrypts more than one block with CBC and ciphertext stealing.
fn encrypt_cts(key: &[u8], text: &mut [u8]) {
    let done = match CbcCs3::<Aes128>::new_from_slices(key, &ZERO_IV) {
        Ok(mode) => mode.encrypt(text),
        Err(_) => CbcCs3::<Aes256>::new_from_slices(key, &ZERO_IV)
            .expect(KEY_LENGTH)
            .encrypt(text),
    };
    done.expect("the text is longer than a block");
}

/// The inverse of [`encrypt_cts`].
fn decrypt_cts(key: &[u8], text: &mut [u8]) {
    let done = match CbcCs3::<Aes128>::new_from_slices(key, &ZERO_IV) {
        Ok(mode) => mode.decrypt(text),
        Err(_) => CbcCs3::<Aes256>::new_from_slices(key, &ZERO_IV)
            .expect(KEY_LENGTH)
            .decrypt(text),
    };
    done.expect("the text is longer than a block");
}

#[cfg(test)]
mod tests {
    use super::*;

    fn hex(text: &str) -> Vec<u8> {
        let byte = |at| u8::from_str_radix(&text[at..at + 2], 16).unwrap();
        (0..text.len()).step_by(2).map(byte).collect()
    }

    #[test]
    fn n_fold_matches_rfc_3961() {
        assert_eq!(n_fold::<8>(b"012345")[..], hex("be072631276b1955"));
        assert_eq!(n_fold::<7>(b"password")[..], hex("78a07b6caf85fa"));
        let expected = hex("59e4a8ca7c0385c3c37b3f6d2000247cb6e6bd5b3e");
        assert_eq!(n_fold::<21>(b"password")[..], expected);
        let expected = hex("6b65726265726f737b9b5b2b93132b93");
        assert_eq!(n_fold::<16>(b"kerberos")[..], expected);
    }

    /// The last step of string-to-key derives the key from the output of PBKDF2.
    #[test]
    fn key_derivation_matches_rfc_3962() {
        let pbkdf2 = hex("cdedb5281bb2f801565a1122b25635150ad1f7a04bb9f3a333ecc0e2e1f70837");
        let expected = hex("42263c6e89f4fc28b8df68ee09799f15");
        assert_eq!(derive_with_aes(&pbkdf2[..16], b"kerberos"), expected);
        let expected = hex("fe697b52bc0d3ce14432ba036a92e65bbb52280990a2fa27883998d72af30161");
        assert_eq!(derive_with_aes(&pbkdf2, b"kerberos"), expected);
    }

    #[test]
    fn ciphertext_stealing_matches_rfc_3962() {
        for expected in [
            "c6353568f2bf8cb4d8a580362da7ff7f97",
            "fc00783e0efdb2c1d445d4c8eff7ed2297687268d6ecccc0c07b25e25ecfe5",
            "39312523a78662d5be7fcbcc98ebf5a897687268d6ecccc0c07b25e25ecfe584",
        ] {
            let plain = &b"I would like the General Gau's C"[..expected.len() / 2];
            let mut text = plain.to_vec();
            encrypt_cts(b"chicken teriyaki", &mut text);
            assert_eq!(text, hex(expected));
            decrypt_cts(b"chicken teriyaki", &mut text);
            assert_eq!(text, plain);
        }
    }

    /// Each test vector is a confounder followed by the ciphertext. The plaintext bytes are 0, 1, 2
    /// and so on.
    #[test]
    fn encryption_and_checksums_match_rfc_8009() {
        let aes128 = [
            "7bca285e2fd4130fb55b1a5c83bc5b24\
             84d7f30754ed987bab0bf3506beb09cfb55402cef7e6877ce99e247e52d16ed4421dfdf8976c",
            "56ab21713ff62c0a1457200f6fa9948f\
             3517d640f50ddc8ad3628722b3569d2ae07493fa8263254080ea65c1008e8fc2\
             95fb4852e7d83e1e7c48c37eebe6b0d3",
            "a7a4e29a4728ce10664fb64e49ad3fac\
             720f73b18d9859cd6ccb4346115cd336c70f58edc0c4437c5573544c31c813bc\
             e1e6d072c186b39a413c2f92ca9b8334a287ffcbfc",
        ];
        let aes256 = [
            "b80d3251c1f6471494256ffe712d0b9a\
             4ed7b37c2bcac8f74f23c1cf07e62bc7b75fb3f637b9f559c7f664f69eab7b60\
             92237526ea0d1f61cb20d69d10f2",
            "53bf8a0d105265d4e276428624ce5e63\
             bc47ffec7998eb91e8115cf8d19dac4bbbe2e163e87dd37f49beca92027764f6\
             8cf51f14d798c2273f35df574d1f932e40c4ff255b36a266",
            "763e65367e864f02f55153c7e3b58af1\
             40013e2df58e8751957d2878bcd2d6fe101ccfd556cb1eae79db3c3ee86429f2\
             b2a602ac86fef6ecb647d6295fae077a1feb517508d2c16b4192e01f62",
        ];
        let message: Vec<u8> = (0..21).collect();
        for (number, key, checksum, vectors) in [
            (
                19,
                "3705d96080c17728a0e800eab6e0d23c",
                "d78367186643d67b411cba9139fc1dee",
                aes128,
            ),
            (
                20,
                "6d404d37faf79f9df0d33568d320669800eb4836472ea8a026d16b7182460c52",
                "45ee791567eefca37f4ac1e0222de80d43c3bfa06699672a",
                aes256,
            ),
        ] {
            let key = Key::new(number, &hex(key)).unwrap();
            assert_eq!(key.checksum(Usage::Ticket, &[&message]), hex(checksum));
            for (vector, length) in vectors.map(hex).iter().zip([6, 16, 21]) {
                let (confounder, sealed) = vector.split_first_chunk().unwrap();
                let plain = &message[..length];
                assert_eq!(key.encrypt(Usage::Ticket, confounder, plain), sealed);
                assert_eq!(key.decrypt(Usage::Ticket, sealed).unwrap(), plain);
                assert_eq!(key.decrypt(Usage::Authenticator, sealed), None);
            }
        }
    }

    /// RFC 3962 has no vector for a whole message, so these are ciphertexts of MIT Kerberos.
    #[test]
    fn decryption_with_sha1_matches_another_implementation() {
        for (number, key, sealed) in [
            (
                17,
                "9062430c8cda3388922e6d6a509f5b7a",
                "68fb9679601f45c78857b2bf820fd6e53eca8d42fd4b1d7024a09205abb7cd2ec26c355d2f",
            ),
            (
                18,
                "b1ae4cd8462aff1677053cc9279aac30b796fb81ce21474dd3ddbcfea4ec76d7",
                "09957aa25fcaf88f7b39e4406e633012d5fea21853f6478da7065caef41fd454a40824eec5",
            ),
        ] {
            let key = Key::new(number, &hex(key)).unwrap();
            let plain = key.decrypt(Usage::Ticket, &hex(sealed));
            assert_eq!(plain.unwrap(), b"9 bytesss");
        }
    }
}
