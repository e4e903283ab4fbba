//! Keytab files in version 0x0502, which MIT Kerberos, Heimdal, Java and Active Directory write.

use crate::crypto::{EncryptionType, Key, Usage};
use crate::messages::{EncryptedData, Ticket};
use crate::{Principal, Reason, Rejection};
use std::cmp::Reverse;
use std::collections::BTreeSet;

/// Maximum number of keys that are tried on one ticket.
const ATTEMPTS_MAX: usize = 3;

/// Why a keytab cannot be used.
#[derive(PartialEq, Eq, Debug, thiserror::Error)]
pub enum KeytabError {
    #[error("the file is truncated or is not a keytab of version 0x0502: export it again")]
    Malformed,
    #[error(
        "it has no key for {service}, only for {others:?}: correct the principal in the JAAS file"
    )]
    NoKey {
        service: Principal,
        others: BTreeSet<String>,
    },
    #[error("it has no AES key for {0}: enable AES in the KDC and export the keytab again")]
    NoAesKey(Principal),
}

/// All versions of one service's AES keys. Old versions matter, because tickets outlive a rotation.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Keytab {
    service: Principal,
    keys: Vec<(u32, Key)>,
}

impl Keytab {
    /// Reads the keys of `service` from the content of a keytab file.
    pub fn parse(file: &[u8], service: &Principal) -> Result<Keytab, KeytabError> {
        let mut keys = Vec::new();
        let mut others = BTreeSet::new();
        let mut is_listed = false;
        for entry in entries(file).ok_or(KeytabError::Malformed)? {
            match entry.principal {
                Some(principal) if principal.is_same_service(service) => {
                    is_listed = true;
                    keys.extend(entry.key.map(|key| (entry.version, key)));
                }
                other => others.extend(other.map(|other| other.to_string())),
            }
        }
        let service = service.clone();
        if !is_listed {
            Err(KeytabError::NoKey { service, others })
        } else if keys.is_empty() {
            Err(KeytabError::NoAesKey(service))
        } else {
            Ok(Keytab { service, keys })
        }
    }

    /// The key versions.
    pub fn versions(&self) -> BTreeSet<u32> {
        self.keys.iter().map(|(version, _)| *version).collect()
    }

    /// Decrypts the encrypted part of a ticket for this service.
    pub(crate) fn open(&self, ticket: &Ticket<'_>) -> Result<Vec<u8>, Rejection> {
        let service = ticket.service.in_realm(ticket.realm)?;
        let own = &self.service;
        if !service.is_same_service(own) {
            return Err(Reason::WrongService.because(format!(
                "the ticket is for {service}, but this server is {own}: check the host name that \
                 the client connects to"
            )));
        }
        self.decrypt(&ticket.encrypted)
    }

    fn decrypt(&self, encrypted: &EncryptedData<'_>) -> Result<Vec<u8>, Rejection> {
        let number = encrypted.kind;
        let kind = EncryptionType::from_number(number)?;
        let wanted = encrypted.key_version.map(|version| version as u32);
        let is_wanted = |version: u32| wanted.is_none_or(|wanted| wanted == version);
        let mut keys: Vec<_> = self
            .keys
            .iter()
            .filter(|(_, key)| key.kind() == kind)
            .collect();
        // Keytabs for Active Directory often have wrong version numbers. As in Java, the newest key
        // is therefore tried even if its version differs.
        keys.sort_by_key(|(version, _)| Reverse((is_wanted(*version), *version)));
        let plain = keys
            .iter()
            .take(ATTEMPTS_MAX)
            .find_map(|(_, key)| encrypted.decrypt(key, Usage::Ticket));
        plain.ok_or_else(|| match keys.first() {
            None => Reason::UnsupportedEncryptionType.because(format!(
                "the keytab has no key of type {number}: export the keytab again"
            )),
            Some((version, _)) if is_wanted(*version) => Reason::Integrity.because(format!(
                "the ticket is corrupt, or version {version} of the key differs between the keytab \
                 and the KDC"
            )),
            Some(_) => Reason::UnknownKeyVersion.because(format!(
                "the ticket needs version {} of key type {number}, but the keytab has {:?}: update \
                 the keytab, or let the client obtain a new ticket",
                wanted.unwrap_or_default(),
                BTreeSet::from_iter(keys.iter().map(|(version, _)| version)),
            )),
        })
    }
}

/// An entry of a keytab. The principal and the key are `None` if they are unsupported.
struct Entry {
    principal: Option<Principal>,
    version: u32,
    key: Option<Key>,
}

fn entries(file: &[u8]) -> Option<Vec<Entry>> {
    let mut rest = file.strip_prefix(&[5, 2])?;
    let mut entries = Vec::new();
    while !rest.is_empty() {
        let length = i32::from_be_bytes(take(&mut rest)?);
        let record = rest.split_off(..length.unsigned_abs() as usize)?;
        match length {
            // A negative length marks a deleted entry.
            ..0 => {}
            0 => break,
            1.. => entries.push(entry(record)?),
        }
    }
    Some(entries)
}

fn entry(mut record: &[u8]) -> Option<Entry> {
    let rest = &mut record;
    let count = u16::from_be_bytes(take(rest)?);
    let realm = take_counted(rest)?;
    let components: Option<Vec<_>> = (0..count).map(|_| take_counted(rest)).collect();
    let _name_type_and_timestamp: [u8; 8] = take(rest)?;
    let [short_version] = take(rest)?;
    let kind = i16::from_be_bytes(take(rest)?);
    let key = take_counted(rest)?;
    let version = take(rest).map(u32::from_be_bytes).filter(|long| *long != 0);
    Some(Entry {
        principal: Principal::new(&components?, realm),
        version: version.unwrap_or(short_version.into()),
        key: Key::new(kind.into(), key).ok(),
    })
}

fn take<const N: usize>(rest: &mut &[u8]) -> Option<[u8; N]> {
    rest.split_off(..N)?.try_into().ok()
}

fn take_counted<'a>(rest: &mut &'a [u8]) -> Option<&'a [u8]> {
    let length = u16::from_be_bytes(take(rest)?);
    rest.split_off(..usize::from(length))
}
