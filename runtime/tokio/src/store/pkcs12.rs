//! PKCS12 (RFC 7292) in DER: groups of entries ("bags"), which may be encrypted, and a MAC.

use super::encryption::{Algorithm, Encrypted, Secret, verify_mac};
use super::{Contents, Error, Result, Role};
use der::asn1::{Any, ObjectIdentifier as Oid, OctetString};
use der::{Decode, Encode, Sequence};
use rustls::pki_types::PrivateKeyDer;

const DATA: Oid = Oid::new_unwrap("1.2.840.113549.1.7.1");
const ENCRYPTED_DATA: Oid = Oid::new_unwrap("1.2.840.113549.1.7.6");
const KEY_BAG: Oid = Oid::new_unwrap("1.2.840.113549.1.12.10.1.1");
const ENCRYPTED_KEY_BAG: Oid = Oid::new_unwrap("1.2.840.113549.1.12.10.1.2");
const CERTIFICATE_BAG: Oid = Oid::new_unwrap("1.2.840.113549.1.12.10.1.3");
const X509: Oid = Oid::new_unwrap("1.2.840.113549.1.9.22.1");
/// The attribute that links a certificate to its key.
const LOCAL_KEY_ID: Oid = Oid::new_unwrap("1.2.840.113549.1.9.21");
/// The attribute with which Java marks a trusted certificate.
const TRUSTED_KEY_USAGE: Oid = Oid::new_unwrap("2.16.840.1.113894.746875.1.1");

#[derive(Sequence)]
struct Pfx {
    version: u8,
    content: Typed,
    mac: Option<Mac>,
}

/// A value with its type. `ContentInfo`, `SafeBag` and `CertBag` all have this form.
#[derive(Sequence)]
struct Typed {
    kind: Oid,
    #[asn1(context_specific = "0")]
    value: Any,
    /// An ASN.1 `SET`. It is not decoded as a set, because some tools omit the sorting that DER
    /// requires.
    attributes: Option<Any>,
}

#[derive(Sequence)]
struct Attribute {
    kind: Oid,
    values: Any,
}

#[derive(Sequence)]
struct Mac {
    /// `DigestInfo` has the same form as `EncryptedPrivateKeyInfo`.
    digest: Encrypted,
    salt: OctetString,
    iterations: Option<u32>,
}

#[derive(Sequence)]
struct EncryptedData {
    version: u8,
    content: EncryptedContent,
}

#[derive(Sequence)]
struct EncryptedContent {
    kind: Oid,
    algorithm: Algorithm,
    #[asn1(context_specific = "0", tag_mode = "IMPLICIT")]
    data: OctetString,
}

pub(super) fn read(bytes: &[u8], password: &str) -> Result<Contents> {
    let pfx = Pfx::from_der(bytes)?;
    let groups = pfx.content.value.decode_as::<OctetString>()?;
    let read = |secret: &Secret<'_>| {
        if let Some(Mac {
            digest,
            salt,
            iterations,
        }) = &pfx.mac
        {
            let salt = salt.as_bytes();
            let iterations = iterations.unwrap_or(1);
            verify_mac(digest, salt, iterations, secret, groups.as_bytes())?;
        }
        read_groups(groups.as_bytes(), secret)
    };
    match read(&password.into()) {
        Err(Error::Password) if password.is_empty() => read(&Secret::ABSENT),
        contents => contents,
    }
}

fn read_groups(groups: &[u8], secret: &Secret<'_>) -> Result<Contents> {
    let mut contents = Contents::default();
    for group in Vec::<Typed>::from_der(groups)? {
        let bags = match group.kind {
            DATA => Vec::<Typed>::from_der(group.value.decode_as::<OctetString>()?.as_bytes())?,
            ENCRYPTED_DATA => {
                let EncryptedData { content, .. } = group.value.decode_as()?;
                let bags = content.algorithm.decrypt(secret, content.data.as_bytes())?;
                Vec::from_der(&bags).map_err(|_| Error::Password)?
            }
            _ => return Err(Error::Malformed),
        };
        for bag in bags {
            read_bag(&bag, secret, &mut contents)?;
        }
    }
    Ok(contents)
}

/// Adds a key or a certificate. Other entries, such as secret keys, are skipped.
fn read_bag(bag: &Typed, secret: &Secret<'_>, contents: &mut Contents) -> Result<()> {
    match bag.kind {
        KEY_BAG => {
            let key = PrivateKeyDer::Pkcs8(bag.value.to_der()?.into());
            contents.keys.push(Ok(key));
        }
        ENCRYPTED_KEY_BAG => {
            let key: Encrypted = bag.value.decode_as()?;
            contents.keys.push(key.key(secret));
        }
        CERTIFICATE_BAG => {
            let certificate: Typed = bag.value.decode_as()?;
            if certificate.kind == X509 {
                let der = certificate.value.decode_as::<OctetString>()?;
                contents.add(der.as_bytes(), role(bag)?);
            }
        }
        _ => {}
    }
    Ok(())
}

fn role(bag: &Typed) -> Result<Role> {
    let mut rest = bag.attributes.as_ref().map_or(&[][..], Any::value);
    let mut role = Role::Issuer;
    while !rest.is_empty() {
        let attribute;
        (attribute, rest) = Attribute::from_der_partial(rest)?;
        match attribute.kind {
            LOCAL_KEY_ID => return Ok(Role::Own),
            TRUSTED_KEY_USAGE => role = Role::Trusted,
            _ => {}
        }
    }
    Ok(role)
}
