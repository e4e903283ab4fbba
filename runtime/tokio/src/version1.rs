//! X.509 version 1 certificates, which `openssl x509 -req` creates if it is given no extensions.
//!
//! webpki reads only version 3. A version 1 certificate means the same as a version 3 certificate
//! without extensions, so webpki validates a copy with a version field, and the issuer's signature
//! is verified over the original bytes. Only the peer's own certificate is converted, so a version 1
//! certificate can never act as an intermediate CA.

use crate::signature::{Adapter, Algorithm};
use der::asn1::Any;
use der::{Decode, Encode, Sequence, Tag};
use rustls::pki_types::CertificateDer;

/// The encoded version field of a version 3 certificate.
const VERSION_3: [u8; 5] = [0xa0, 3, 2, 1, 2];

#[derive(Sequence)]
struct Signed {
    fields: Any,
    algorithm: Any,
    signature: Any,
}

/// A certificate in the form that webpki reads.
#[derive(Debug)]
pub(crate) struct Version3 {
    pub(crate) certificate: CertificateDer<'static>,
    /// The signed part of `certificate`.
    fields: Vec<u8>,
    /// The signed part of the original certificate.
    original: Vec<u8>,
}

impl Version3 {
    /// Converts a certificate without a version field, and copies any other.
    pub(crate) fn new(certificate: &CertificateDer<'_>) -> der::Result<Version3> {
        let mut signed = Signed::from_der(certificate)?;
        let original = signed.fields.to_der()?;
        if signed.fields.value().first() != VERSION_3.first() {
            let fields = [&VERSION_3, signed.fields.value()].concat();
            signed.fields = Any::new(Tag::Sequence, fields)?;
        }
        Ok(Version3 {
            certificate: signed.to_der()?.into(),
            fields: signed.fields.to_der()?,
            original,
        })
    }

    /// Adapts an algorithm so that it verifies this certificate's signature over the original.
    pub(crate) fn adapt(&self, algorithm: Algorithm) -> Adapter<'_> {
        Adapter {
            converted: Some((&self.fields, &self.original)),
            ..Adapter::new(algorithm)
        }
    }
}
