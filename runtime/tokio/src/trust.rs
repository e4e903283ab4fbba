//! Certificate verification. A certificate is accepted if a CA in the trust store has signed it or,
//! as in Java, if it is in the trust store itself.
//!
//! The host name is verified later, once the peer has identified itself.

use crate::certificate::{CLIENT_AUTH, Certificate, SERVER_AUTH, matches_host};
use crate::signature::{PROVIDER, SUPPORTED_KEYS};
use crate::tls::{PeerCertificate, TlsFiles};
use crate::version1::Version3;
use rustls::client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier};
use rustls::crypto::{WebPkiSupportedAlgorithms, verify_tls12_signature, verify_tls13_signature};
use rustls::pki_types::{CertificateDer, ServerName, SignatureVerificationAlgorithm, UnixTime};
use rustls::server::danger::{ClientCertVerified, ClientCertVerifier};
use rustls::{
    CertificateError, DigitallySignedStruct, DistinguishedName, Error, InvalidMessage, OtherError,
    PeerIncompatible, RootCertStore, SignatureScheme,
};
use std::collections::BTreeSet;
use std::io;
use std::sync::Arc;
use webpki::{EndEntityCert, KeyUsage, VerifiedPath};

/// The certificates of a trust store.
#[derive(Debug)]
pub(crate) struct Trust {
    pub(crate) listed: Vec<CertificateDer<'static>>,
    /// The certificates in the trust store that are CAs.
    ca_store: RootCertStore,
    /// Hints that let a client choose among its certificates.
    subjects: Vec<DistinguishedName>,
    algorithms: WebPkiSupportedAlgorithms,
    peer: PeerCertificate,
    members: bool,
}

/// The names in the peer's certificate.
#[derive(Debug)]
pub struct Identity {
    pub(crate) subject: Option<String>,
    /// `None` if the certificate is valid for every host.
    pub(crate) hosts: Option<Vec<String>>,
}

impl Identity {
    /// Checks that the certificate names one of the `wanted` hosts.
    ///
    /// # Errors
    /// The certificate names none of them. The error lists the hosts that it does name.
    pub(crate) fn check(&self, wanted: &[&str]) -> Result<(), String> {
        let Some(hosts) = &self.hosts else {
            return Ok(());
        };
        let is_wanted = |name: &String| wanted.iter().any(|host| matches_host(name, host));
        if hosts.iter().any(is_wanted) {
            Ok(())
        } else if hosts.is_empty() {
            Err("no host".to_string())
        } else {
            Err(hosts.join(", "))
        }
    }
}

impl Trust {
    /// # Errors
    /// A certificate cannot be read.
    pub(crate) fn new(
        listed: Vec<CertificateDer<'static>>,
        files: &TlsFiles,
    ) -> Result<Trust, Error> {
        let mut all = RootCertStore::empty();
        for certificate in &listed {
            all.add(certificate.clone())?;
        }
        let subjects = all.subjects();
        let mut ca_store = RootCertStore::empty();
        for (root, certificate) in all.roots.into_iter().zip(&listed) {
            let is_ca = Certificate::parse(certificate).and_then(|parsed| parsed.is_ca());
            if is_ca.map_err(malformed)? {
                ca_store.roots.push(root);
            }
        }
        Ok(Trust {
            ca_store,
            subjects,
            listed,
            algorithms: PROVIDER.signature_verification_algorithms,
            peer: files.peer,
            members: files.members,
        })
    }

    /// Extracts the identity from the chain that the peer presented, which is not empty. A
    /// certificate that cannot be parsed has no subject and names no host.
    pub(crate) fn identity(&self, chain: &[CertificateDer<'_>], any_host: bool) -> Identity {
        let parsed = Certificate::parse(&chain[0]).ok();
        // webpki applies name constraints only to the subject alternative names.
        let uses_common_name = !chain.iter().any(|one| self.is_constrained(one));
        let hosts = parsed
            .as_ref()
            .and_then(|parsed| parsed.hosts(uses_common_name).ok());
        Identity {
            subject: parsed.and_then(|parsed| parsed.subject().ok()),
            hosts: (!any_host).then(|| hosts.unwrap_or_default()),
        }
    }

    /// True if the certificate has name constraints, or if its stated issuer is a trusted CA with
    /// name constraints.
    fn is_constrained(&self, certificate: &CertificateDer<'_>) -> bool {
        let own = webpki::anchor_from_trusted_cert(certificate);
        let is_issuer = |subject: &[u8]| {
            Version3::new(certificate).is_ok_and(|converted| {
                let parsed = EndEntityCert::try_from(&converted.certificate);
                parsed.is_ok_and(|parsed| parsed.issuer() == subject)
            })
        };
        let mut roots = self.ca_store.roots.iter();
        own.is_ok_and(|own| own.name_constraints.is_some())
            || roots.any(|root| root.name_constraints.is_some() && is_issuer(&root.subject))
    }

    fn verify(
        &self,
        certificate: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        now: UnixTime,
        usage: &'static [u8],
    ) -> Result<(), Error> {
        let converted = Version3::new(certificate).map_err(malformed)?;
        let parsed = EndEntityCert::try_from(&converted.certificate).map_err(rejected)?;
        let adapted: Vec<_> = self
            .algorithms
            .all
            .iter()
            .map(|one| converted.adapt(*one))
            .collect();
        let algorithms: Vec<&dyn SignatureVerificationAlgorithm> =
            adapted.iter().map(|one| one as _).collect();
        let intermediates = without_repeated_subjects(intermediates);
        let listed = self.listed.iter().any(|listed| listed == certificate);
        // A member uses the same certificate to accept and to make connections.
        let usages: &[&'static [u8]] = if self.members {
            &[SERVER_AUTH, CLIENT_AUTH]
        } else {
            &[usage]
        };
        for usage in usages {
            if !listed {
                let verified = parsed.verify_for_usage(
                    &algorithms,
                    &self.ca_store.roots,
                    &intermediates,
                    now,
                    KeyUsage::required_if_present(usage),
                    None,
                    Some(&check_issuers),
                );
                verified.map_err(rejected)?;
            }
            let allows = Certificate::parse(certificate).and_then(|parsed| {
                if listed {
                    parsed.allows(usage)
                } else {
                    parsed.signs_handshakes(usage)
                }
            });
            if !allows.map_err(malformed)? {
                return Err(CertificateError::InvalidPurpose.into());
            }
        }
        Ok(())
    }
}

/// Checks the `keyUsage` of the intermediate certificates, which webpki ignores.
fn check_issuers(path: &VerifiedPath<'_>) -> Result<(), webpki::Error> {
    let may_sign = path.intermediate_certificates().all(|issuer| {
        Certificate::parse(&issuer.der()).and_then(|parsed| parsed.signs_certificates()) == Ok(true)
    });
    may_sign
        .then_some(())
        .ok_or(webpki::Error::EndEntityUsedAsCa)
}

/// Drops the certificates that repeat the subject of an earlier one. As an exception, the first
/// such certificate in the chain is kept, because it may link a CA's new key to its old one.
/// Repeated subjects multiply the possible certification paths, so a peer could use them to make
/// one handshake verify a hundred signatures.
fn without_repeated_subjects<'a>(chain: &'a [CertificateDer<'_>]) -> Vec<CertificateDer<'a>> {
    let mut subjects = BTreeSet::new();
    let mut may_repeat = true;
    chain
        .iter()
        .filter(|certificate| {
            webpki::anchor_from_trusted_cert(certificate).is_ok_and(|parsed| {
                subjects.insert(parsed.subject.to_vec()) || std::mem::take(&mut may_repeat)
            })
        })
        .map(|certificate| certificate.as_ref().into())
        .collect()
}

impl ClientCertVerifier for Trust {
    fn offer_client_auth(&self) -> bool {
        self.peer != PeerCertificate::Ignored
    }

    fn client_auth_mandatory(&self) -> bool {
        self.peer == PeerCertificate::Needed
    }

    fn root_hint_subjects(&self) -> &[DistinguishedName] {
        &self.subjects
    }

    fn verify_client_cert(
        &self,
        certificate: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        now: UnixTime,
    ) -> Result<ClientCertVerified, Error> {
        self.verify(certificate, intermediates, now, CLIENT_AUTH)?;
        Ok(ClientCertVerified::assertion())
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signed: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        let converted = Version3::new(certificate).map_err(malformed)?;
        verify_tls12_signature(message, &converted.certificate, signed, &self.algorithms)
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signed: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        let converted = Version3::new(certificate).map_err(malformed)?;
        verify_tls13_signature(message, &converted.certificate, signed, &self.algorithms)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.algorithms.supported_schemes()
    }
}

impl ServerCertVerifier for Trust {
    fn verify_server_cert(
        &self,
        certificate: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        _name: &ServerName<'_>,
        _ocsp: &[u8],
        now: UnixTime,
    ) -> Result<ServerCertVerified, Error> {
        self.verify(certificate, intermediates, now, SERVER_AUTH)?;
        Ok(ServerCertVerified::assertion())
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signed: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        let converted = Version3::new(certificate).map_err(malformed)?;
        verify_tls12_signature(message, &converted.certificate, signed, &self.algorithms)
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signed: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        let converted = Version3::new(certificate).map_err(malformed)?;
        verify_tls13_signature(message, &converted.certificate, signed, &self.algorithms)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.algorithms.supported_schemes()
    }
}

fn malformed(error: x509_cert::der::Error) -> Error {
    CertificateError::Other(OtherError(Arc::new(error))).into()
}

fn rejected(error: webpki::Error) -> Error {
    Error::InvalidCertificate(match error {
        webpki::Error::UnknownIssuer => CertificateError::UnknownIssuer,
        webpki::Error::CertExpired { .. } => CertificateError::Expired,
        webpki::Error::CertNotValidYet { .. } => CertificateError::NotValidYet,
        webpki::Error::RequiredEkuNotFoundContext(_) => CertificateError::InvalidPurpose,
        other => CertificateError::Other(OtherError(Arc::new(other))),
    })
}

/// Replaces a known TLS error with an actionable message.
pub(crate) fn explained(error: io::Error) -> io::Error {
    let cause = error.get_ref().and_then(|cause| cause.downcast_ref());
    let text = match cause {
        Some(Error::InvalidMessage(InvalidMessage::InvalidContentType)) => {
            "the peer does not use TLS"
        }
        Some(Error::AlertReceived(_)) => "the peer rejected the TLS connection; check its log",
        Some(Error::NoCertificatesPresented) => "the peer presented no certificate",
        Some(Error::InvalidCertificate(CertificateError::UnknownIssuer)) => {
            "the trust store has neither the peer's certificate nor a CA (CA:TRUE) that signed it"
        }
        Some(Error::InvalidCertificate(CertificateError::Expired)) => {
            "the peer's certificate has expired"
        }
        Some(Error::InvalidCertificate(CertificateError::NotValidYet)) => {
            "the peer's certificate is not valid yet: check the clocks"
        }
        Some(Error::InvalidCertificate(CertificateError::InvalidPurpose)) => {
            "the extendedKeyUsage of the peer's certificate does not allow this use: clients need \
             clientAuth, servers need serverAuth, and ensemble members need both unless this \
             server has ssl.quorum.client.keyStore.location; likewise for nsCertType, \
             and a keyUsage must include digitalSignature"
        }
        Some(Error::InvalidCertificate(CertificateError::BadSignature)) => &format!(
            "the peer's signature does not match its certificate, or its key is not supported: \
             {SUPPORTED_KEYS}"
        ),
        Some(Error::InvalidCertificate(CertificateError::Other(OtherError(cause)))) => {
            &match cause.downcast_ref() {
                Some(cause) => explained_path(cause),
                None => format!("the peer's certificate is malformed: {cause}"),
            }
        }
        Some(Error::PeerIncompatible(PeerIncompatible::NoSignatureSchemesInCommon)) => {
            "the peer supports no signature algorithm for the local key and the enabled cipher suites"
        }
        Some(Error::PeerIncompatible(reason)) => &format!(
            "no TLS version, cipher suite or key exchange is enabled on both sides ({reason:?}): \
             compare the enabledProtocols and ciphersuites settings"
        ),
        _ => return error,
    };
    io::Error::new(error.kind(), text)
}

/// Explains why no path leads from the peer's certificate to the trust store.
fn explained_path(error: &webpki::Error) -> String {
    let reason = match error {
        webpki::Error::CaUsedAsEndEntity => {
            "it is a CA certificate: issue one with basicConstraints=CA:FALSE, or add this one to \
             the trust store"
        }
        webpki::Error::EndEntityUsedAsCa | webpki::Error::UnsupportedCertVersion => {
            "an intermediate certificate is not a version 3 certificate with CA:TRUE, or its \
             keyUsage lacks keyCertSign"
        }
        webpki::Error::UnsupportedSignatureAlgorithmContext(_) => {
            "its chain has an unsupported signature, such as one with SHA-1 or DSA: sign it with \
             SHA-256, SHA-384 or SHA-512"
        }
        webpki::Error::UnsupportedSignatureAlgorithmForPublicKeyContext(_) => {
            &format!("the key of its CA is not supported: {SUPPORTED_KEYS}")
        }
        webpki::Error::InvalidSignatureForPublicKey => {
            "it was not signed by the trusted CA of that name, or the CA has an RSA key of fewer \
             than 2048 bits"
        }
        webpki::Error::UnsupportedCriticalExtension => {
            "it has an unknown critical extension: issue it without that extension"
        }
        other => &other.to_string(),
    };
    format!("the peer's certificate was rejected: {reason}")
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::tls::Store;

    fn certificates(name: &str) -> Vec<CertificateDer<'static>> {
        let path = format!("{}/tests/stores/{name}", env!("CARGO_MANIFEST_DIR"));
        Store::new(&path, Some("secret"), None).trusted().unwrap()
    }

    #[test]
    fn ecdsa_signature_of_java_8_is_verified() {
        let trust = Trust::new(certificates("java-ca.jks"), &TlsFiles::default()).unwrap();
        let verify = |der: &[u8]| trust.verify(&der.into(), &[], UnixTime::now(), CLIENT_AUTH);
        let mut issued = certificates("java-issued.pem")[0].to_vec();
        assert_eq!(verify(&issued), Ok(()));
        *issued.last_mut().unwrap() ^= 1;
        assert!(verify(&issued).is_err());
    }

    #[test]
    fn only_one_subject_of_a_chain_may_repeat() {
        let distinct = certificates("openssl-no-key.p12");
        let chain = [&distinct[..], &distinct, &distinct].concat();
        assert_eq!(without_repeated_subjects(&chain), chain[..=distinct.len()]);
    }
}
