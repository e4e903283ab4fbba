//! The ASN.1 types of RFC 4120, section 5, and the framing of GSS-API tokens (RFC 4121, section
//! 4.1). Fields that the acceptor does not interpret have the type `AnyRef`.

use crate::crypto::{Key, Usage};
use crate::{Principal, Reason, Rejection};
use der::asn1::{AnyRef, BitStringRef, GeneralStringRef, GeneralizedTime, OctetStringRef};
use der::{Decode, Encode, Sequence, Tag, TagNumber, Tagged};

pub(crate) const VERSION: i32 = 5;

/// The object identifier 1.2.840.113554.1.2.2 of the Kerberos mechanism, in DER.
const MECHANISM: &[u8] = b"\x06\x09\x2a\x86\x48\x86\xf7\x12\x01\x02\x02";
pub(crate) const REQUEST_TOKEN: [u8; 2] = [1, 0];
pub(crate) const REPLY_TOKEN: [u8; 2] = [2, 0];

/// A sequence that is wrapped in an application tag.
pub(crate) trait Message<'a>: Decode<'a, Error = der::Error> + Encode {
    const NUMBER: u8;

    fn parse(bytes: &'a [u8]) -> der::Result<Self> {
        Self::from_any(AnyRef::from_der(bytes)?)
    }

    fn from_any(any: AnyRef<'a>) -> der::Result<Self> {
        any.tag().assert_eq(application(Self::NUMBER))?;
        Self::from_der(any.value())
    }

    fn to_bytes(&self) -> der::Result<Vec<u8>> {
        AnyRef::new(application(Self::NUMBER), &self.to_der()?)?.to_der()
    }
}

fn application(number: u8) -> Tag {
    Tag::Application {
        constructed: true,
        number: TagNumber(number.into()),
    }
}

/// Wraps a message in a GSS-API token.
pub(crate) fn frame(token_id: [u8; 2], message: &[u8]) -> der::Result<Vec<u8>> {
    AnyRef::new(application(0), &[MECHANISM, &token_id, message].concat())?.to_der()
}

/// The message in a GSS-API token. `None` for a token of another mechanism or kind.
pub(crate) fn unframe(token_id: [u8; 2], token: &[u8]) -> Option<&[u8]> {
    let any = AnyRef::from_der(token).ok()?;
    any.tag().assert_eq(application(0)).ok()?;
    any.value().strip_prefix(MECHANISM)?.strip_prefix(&token_id)
}

#[derive(Sequence)]
pub(crate) struct PrincipalName<'a> {
    #[asn1(context_specific = "0")]
    pub name_type: i32,
    #[asn1(context_specific = "1")]
    pub components: Vec<GeneralStringRef<'a>>,
}

impl PrincipalName<'_> {
    pub(crate) fn in_realm(&self, realm: GeneralStringRef<'_>) -> Result<Principal, Rejection> {
        let components: Vec<_> = self
            .components
            .iter()
            .map(|component| component.as_bytes())
            .collect();
        Principal::new(&components, realm.as_bytes()).ok_or_else(|| {
            let name = [&components.join(&b'/'), realm.as_bytes()].join(&b'@');
            Reason::UnsupportedPrincipal.because(format!(
                "{} must have one or two components of printable UTF-8 without '/', '@' or '\\'",
                name[..name.len().min(200)].escape_ascii()
            ))
        })
    }
}

/// A type number with bytes: the structure of `EncryptionKey`, `Checksum` and `TransitedEncoding`.
#[derive(Sequence)]
pub(crate) struct Typed<'a> {
    #[asn1(context_specific = "0")]
    pub kind: i32,
    #[asn1(context_specific = "1")]
    pub value: &'a OctetStringRef,
}

impl<'a> Typed<'a> {
    pub(crate) fn from_key(key: &'a Key) -> der::Result<Typed<'a>> {
        Ok(Typed {
            kind: key.kind() as i32,
            value: OctetStringRef::new(key.bytes())?,
        })
    }

    pub(crate) fn to_key(&self) -> Result<Key, Rejection> {
        Key::new(self.kind, self.value.as_bytes())
    }
}

#[derive(Sequence)]
pub(crate) struct EncryptedData<'a> {
    #[asn1(context_specific = "0")]
    pub kind: i32,
    /// Signed, because some implementations encode 32-bit numbers that way.
    #[asn1(context_specific = "1", optional = "true")]
    pub key_version: Option<i64>,
    #[asn1(context_specific = "2")]
    pub cipher: &'a OctetStringRef,
}

impl EncryptedData<'_> {
    pub(crate) fn decrypt(&self, key: &Key, usage: Usage) -> Option<Vec<u8>> {
        if self.kind != key.kind() as i32 {
            return None;
        }
        key.decrypt(usage, self.cipher.as_bytes())
    }
}

#[derive(Sequence)]
pub(crate) struct ApReq<'a> {
    #[asn1(context_specific = "0")]
    pub version: i32,
    #[asn1(context_specific = "1")]
    pub message_type: u8,
    #[asn1(context_specific = "2")]
    pub options: BitStringRef<'a>,
    #[asn1(context_specific = "3")]
    pub ticket: AnyRef<'a>,
    #[asn1(context_specific = "4")]
    pub authenticator: EncryptedData<'a>,
}

impl<'a> Message<'a> for ApReq<'a> {
    const NUMBER: u8 = 14;
}

#[derive(Sequence)]
pub(crate) struct Ticket<'a> {
    #[asn1(context_specific = "0")]
    pub version: i32,
    #[asn1(context_specific = "1")]
    pub realm: GeneralStringRef<'a>,
    #[asn1(context_specific = "2")]
    pub service: PrincipalName<'a>,
    #[asn1(context_specific = "3")]
    pub encrypted: EncryptedData<'a>,
}

impl<'a> Message<'a> for Ticket<'a> {
    const NUMBER: u8 = 1;
}

#[derive(Sequence)]
pub(crate) struct EncTicketPart<'a> {
    #[asn1(context_specific = "0")]
    pub flags: BitStringRef<'a>,
    #[asn1(context_specific = "1")]
    pub key: Typed<'a>,
    #[asn1(context_specific = "2")]
    pub realm: GeneralStringRef<'a>,
    #[asn1(context_specific = "3")]
    pub client: PrincipalName<'a>,
    #[asn1(context_specific = "4")]
    pub transited: Typed<'a>,
    #[asn1(context_specific = "5")]
    pub auth_time: GeneralizedTime,
    #[asn1(context_specific = "6", optional = "true")]
    pub start_time: Option<GeneralizedTime>,
    #[asn1(context_specific = "7")]
    pub end_time: GeneralizedTime,
    #[asn1(context_specific = "8", optional = "true")]
    pub renew_until: Option<AnyRef<'a>>,
    #[asn1(context_specific = "9", optional = "true")]
    pub addresses: Option<AnyRef<'a>>,
    #[asn1(context_specific = "10", optional = "true")]
    pub authorization_data: Option<AnyRef<'a>>,
}

impl<'a> Message<'a> for EncTicketPart<'a> {
    const NUMBER: u8 = 3;
}

#[derive(Sequence)]
pub(crate) struct Authenticator<'a> {
    #[asn1(context_specific = "0")]
    pub version: i32,
    #[asn1(context_specific = "1")]
    pub realm: GeneralStringRef<'a>,
    #[asn1(context_specific = "2")]
    pub client: PrincipalName<'a>,
    /// Optional in Kerberos, but required by GSS-API.
    #[asn1(context_specific = "3")]
    pub checksum: Typed<'a>,
    #[asn1(context_specific = "4")]
    pub microseconds: u32,
    #[asn1(context_specific = "5")]
    pub time: GeneralizedTime,
    #[asn1(context_specific = "6", optional = "true")]
    pub subkey: Option<Typed<'a>>,
    /// Signed, because some implementations encode 32-bit numbers that way.
    #[asn1(context_specific = "7", optional = "true")]
    pub sequence: Option<i64>,
    #[asn1(context_specific = "8", optional = "true")]
    pub authorization_data: Option<AnyRef<'a>>,
}

impl<'a> Message<'a> for Authenticator<'a> {
    const NUMBER: u8 = 2;
}

#[derive(Sequence)]
pub(crate) struct ApRep<'a> {
    #[asn1(context_specific = "0")]
    pub version: i32,
    #[asn1(context_specific = "1")]
    pub message_type: u8,
    #[asn1(context_specific = "2")]
    pub encrypted: EncryptedData<'a>,
}

impl<'a> Message<'a> for ApRep<'a> {
    const NUMBER: u8 = 15;
}

#[derive(Sequence)]
pub(crate) struct EncApRepPart<'a> {
    #[asn1(context_specific = "0")]
    pub time: GeneralizedTime,
    #[asn1(context_specific = "1")]
    pub microseconds: u32,
    #[asn1(context_specific = "2")]
    pub subkey: Typed<'a>,
    #[asn1(context_specific = "3")]
    pub sequence: u32,
}

impl<'a> Message<'a> for EncApRepPart<'a> {
    const NUMBER: u8 = 27;
}
