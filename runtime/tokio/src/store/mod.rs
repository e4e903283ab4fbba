//! Key stores and trust stores: PEM, JKS and PKCS12.
//!
//! The content of a file determines its format. Names and `type` settings are unreliable, because
//! Java reads both JKS and PKCS12 under either type, and `keytool` has written PKCS12 by default
//! since Java 9.

mod encryption;
mod jks;
mod pem;
mod pkcs12;

use crate::certificate::Certificate;
use crate::signature::signing_key;
use gamekeeper_text::{CREDENTIALS_BYTES_MAX, SETTINGS_BYTES_MAX};
use rustls::pki_types::{CertificateDer, PrivateKeyDer, UnixTime};
use rustls::sign::CertifiedKey;
use std::fmt;
use std::path::PathBuf;

/// A key store or a trust store.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Store {
    pub path: PathBuf,
    /// The password of the store and of its keys.
    pub password: Password,
}

#[derive(Clone, PartialEq, Eq)]
pub enum Password {
    Text(String),
    /// A file that contains the password.
    File(PathBuf),
}

impl fmt::Debug for Password {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Password::Text(_) => f.write_str("Text(..)"),
            Password::File(path) => f.debug_tuple("File").field(path).finish(),
        }
    }
}

/// The content of a store's file, and its password.
#[derive(PartialEq, Eq)]
pub(crate) struct Source {
    bytes: Vec<u8>,
    password: String,
}

impl fmt::Debug for Source {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Source(..)")
    }
}

/// Why a store cannot be used.
#[derive(PartialEq, Eq, Debug)]
enum Error {
    Password,
    /// The store is intact, but the password does not decrypt a key.
    KeyPassword,
    Malformed,
    /// The store has no entries, or no trusted certificate.
    Empty,
    /// The text says what is wrong and what to do.
    Other(String),
}

impl From<der::Error> for Error {
    fn from(_: der::Error) -> Error {
        Error::Malformed
    }
}

impl fmt::Display for Error {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Error::Password => {
                "the password is wrong or missing, or the file is corrupt: check the store's \
                 password and passwordPath settings"
            }
            Error::KeyPassword => {
                "the password does not decrypt the private key: encrypt the key with the password \
                 that the store's password or passwordPath setting specifies"
            }
            Error::Malformed => {
                "the file is not a valid PEM, JKS or PKCS12 store: if Java can read it, convert it \
                 with `keytool -importkeystore -deststoretype PKCS12`"
            }
            Error::Empty => {
                "the store is empty or has no trusted certificate: a trust store needs the CA's \
                 certificate, and a key store needs a key and its certificate"
            }
            Error::Other(text) => text,
        })
    }
}

type Result<T> = std::result::Result<T, Error>;

/// The entries of a store.
#[derive(Default)]
struct Contents {
    /// A key that cannot be decrypted does not prevent the use of other entries.
    keys: Vec<Result<PrivateKeyDer<'static>>>,
    certificates: Vec<Entry>,
}

struct Entry {
    certificate: CertificateDer<'static>,
    role: Role,
}

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Role {
    /// The certificate of a key entry.
    Own,
    /// A certificate that only completes a chain.
    Issuer,
    Trusted,
}

impl Store {
    /// The store at `path`, with the values of ZooKeeper's `password` and `passwordPath` settings.
    /// `passwordPath` takes precedence. If neither is set, the password is empty.
    pub fn new(path: &str, password: Option<&str>, password_path: Option<&str>) -> Store {
        Store {
            path: path.into(),
            password: match password_path {
                Some(file) => Password::File(file.into()),
                None => Password::Text(password.unwrap_or_default().to_string()),
            },
        }
    }

    /// Prefixes an error with the path of the store.
    pub(crate) fn describe(&self, error: &dyn fmt::Display) -> String {
        format!("{}: {error}", self.path.display())
    }

    /// Describes an error in the content of the store.
    fn explain(&self, error: &Error, source: &Source) -> String {
        let text = self.describe(error);
        let is_password = matches!(error, Error::Password | Error::KeyPassword);
        if is_password && source.password.ends_with([' ', '\t', '\r', '\n']) {
            format!(
                "{text}. The password ends with a space or a tab, or its file has an empty line"
            )
        } else {
            text
        }
    }

    /// Reads the store's file and its password.
    pub(crate) fn read(&self) -> std::result::Result<Source, String> {
        self.read_files().map_err(|error| self.describe(&error))
    }

    /// The private key and its certificate chain. Among several keys, the first usable one with a
    /// currently valid certificate is preferred.
    pub(crate) fn key_in(&self, source: &Source) -> std::result::Result<CertifiedKey, String> {
        let key = Contents::parse(&source.bytes, &source.password).and_then(Contents::key);
        key.map_err(|error| self.explain(&error, source))
    }

    /// The trusted certificates.
    pub(crate) fn trusted_in(
        &self,
        source: &Source,
        may_be_empty: bool,
    ) -> std::result::Result<Vec<CertificateDer<'static>>, String> {
        match Contents::parse(&source.bytes, &source.password).and_then(Contents::trusted) {
            Err(Error::Empty) if may_be_empty => Ok(Vec::new()),
            trusted => trusted.map_err(|error| self.explain(&error, source)),
        }
    }

    fn read_files(&self) -> Result<Source> {
        let bytes = gamekeeper_text::read_bytes(&self.path, CREDENTIALS_BYTES_MAX);
        let bytes = bytes.map_err(|error| Error::Other(format!("cannot read it: {error}")))?;
        let password = match &self.password {
            Password::Text(text) => text.clone(),
            Password::File(path) => {
                let text = gamekeeper_text::read(path, SETTINGS_BYTES_MAX).map_err(|error| {
                    let path = path.display();
                    Error::Other(format!("cannot read its password from {path}: {error}"))
                })?;
                let line = text.strip_suffix('\n').unwrap_or(&text);
                line.strip_suffix('\r').unwrap_or(line).to_string()
            }
        };
        Ok(Source { bytes, password })
    }
}

impl Contents {
    fn parse(bytes: &[u8], password: &str) -> Result<Contents> {
        match bytes {
            _ if bytes.starts_with(&jks::MAGIC) => jks::read(bytes, password),
            // A DER `SEQUENCE` of 128 bytes or more. Text never begins with these bytes.
            [0x30, 0x80..=0x84, ..] => pkcs12::read(bytes, password),
            _ => match gamekeeper_text::decode(bytes) {
                Ok(text) => pem::read(&text, password),
                Err(error) => Err(Error::Other(format!(
                    "{}. As PEM, {error}",
                    Error::Malformed
                ))),
            },
        }
    }

    fn add(&mut self, certificate: &[u8], role: Role) {
        let certificate = CertificateDer::from(certificate.to_vec());
        self.certificates.push(Entry { certificate, role });
    }

    /// As in Java, the certificate of a key entry is trusted, but the rest of its chain is not.
    fn trusted(self) -> Result<Vec<CertificateDer<'static>>> {
        // `openssl pkcs12 -export -nokeys` does not mark certificates as trusted. If a store has
        // neither keys nor marked certificates, all of its certificates are therefore trusted.
        let is_unmarked = |entry: &Entry| entry.role == Role::Issuer;
        let trusts_all = self.keys.is_empty() && self.certificates.iter().all(is_unmarked);
        let trusted: Vec<_> = self
            .certificates
            .into_iter()
            .filter(|entry| trusts_all || !is_unmarked(entry))
            .map(|entry| entry.certificate)
            .collect();
        if trusted.is_empty() {
            return Err(Error::Empty);
        }
        Ok(trusted)
    }

    fn key(mut self) -> Result<CertifiedKey> {
        self.certificates.sort_by_key(|entry| entry.role);
        let parsed = self.certificates.iter().filter_map(|entry| {
            let parsed = Certificate::parse(&entry.certificate).ok()?;
            Some((&entry.certificate, parsed))
        });
        let parsed: Vec<_> = parsed.collect();
        let now = UnixTime::now();
        let certified = self.keys.into_iter().map(|key| {
            let key = signing_key(&key?).map_err(Error::Other)?;
            let is_own = |(_, certificate): &&(_, Certificate)| {
                certificate.public_key().ok() == key.public_key().map(|key| key.into_owned())
            };
            let Some(own) = parsed.iter().find(is_own) else {
                let why = "the store has no certificate for its private key: add the certificate";
                return Err(Error::Other(why.to_string()));
            };
            let is_valid = own.1.is_valid_at(now);
            Ok((CertifiedKey::new(chain(own, &parsed), key), is_valid))
        });
        let best = certified.min_by_key(|certified| match certified {
            Ok((_, true)) => 0,
            Ok((_, false)) => 1,
            Err(_) => 2,
        });
        let why = "the store has no private key: a key store needs the key and its certificate";
        let (key, _) = best.ok_or_else(|| Error::Other(why.to_string()))??;
        Ok(key)
    }
}

type Parsed<'a> = (&'a CertificateDer<'static>, Certificate);

/// The certificate `own`, followed by its direct and indirect issuers among `all`.
fn chain(own: &Parsed<'_>, all: &[Parsed<'_>]) -> Vec<CertificateDer<'static>> {
    let mut chain = vec![own];
    let mut next = 0;
    while let Some(&(_, issued)) = chain.get(next).as_ref() {
        let issuers = all.iter().filter(|(_, other)| issued.names_issuer(other));
        for issuer in issuers {
            if chain.iter().all(|(known, _)| *known != issuer.0) {
                chain.push(issuer);
            }
        }
        next += 1;
    }
    chain.iter().map(|(der, _)| (*der).clone()).collect()
}

/// A password in UTF-16, big-endian, as JKS and PKCS12 hash it.
fn utf16(password: &str) -> Vec<u8> {
    password.encode_utf16().flat_map(u16::to_be_bytes).collect()
}

#[cfg(test)]
mod tests;
