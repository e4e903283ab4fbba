//! Certificate verification. A certificate is accepted if a CA in the trust store has signed it or,
//! as in Java, if it is in the trust store itself.
//!
//! The host name is verified later, once the peer has identified itself.

use crate::certificate::{CLIENT_AUTH, Certificate, SERVER_AUTH, matches_host};
use crate::tls::{PeerCertificate, TlsFiles};
use rustls::client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier};
use rustls::crypto::{WebPkiSupportedAlgorithms, verify_tls12_signature, verify_tls13_signature};
use rustls::pki_types::{CertificateDer, ServerName, UnixTime};
use rustls::server::danger::{ClientCertVerified, ClientCertVerifier};
use rustls::{
    CertificateError, DigitallySignedStruct, DistinguishedName, Error, InvalidMessage, OtherError,
    RootCertStore, SignatureScheme,
};
use std::io;
use std::sync::Arc;
use webpki::{EndEntityCert, KeyUsage};

/// The certificates of a trust store.
#[derive(Debug)]
pub(crate) struct Trust {
    listed: Vec<CertificateDer<'static>>,
    /// The listed certificates that are CAs.
    ca_store: RootCertStore,
    /// Hints that let a client choose among its certificates.
    subjects: Vec<DistinguishedName>,
    algorithms: WebPkiSupportedAlgorithms,
    peer: PeerCertificate,
    members: bool,
    names: bool,
}

/// The names in the peer's certificate.
#[derive(Debug)]
pub struct Identity {
    pub(crate) subject: Option<String>,
    /// `None` if the certificate is valid for every host.
    hosts: Option<Vec<String>>,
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
        algorithms: WebPkiSupportedAlgorithms,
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
            algorithms,
            peer: files.peer,
            members: files.members,
            names: files.names,
        })
    }

    /// Extracts the identity from the certificate chain that the peer presented. A certificate that
    /// cannot be parsed has no subject and names no host.
    pub(crate) fn identity(&self, chain: Option<&[CertificateDer<'static>]>) -> Option<Identity> {
        let certificate = chain?.first()?;
        let any_host = !self.names || self.listed.contains(certificate);
        let parsed = Certificate::parse(certificate).ok();
        let hosts = parsed.as_ref().and_then(|parsed| parsed.hosts().ok());
        Some(Identity {
            subject: parsed.and_then(|parsed| parsed.subject().ok()),
            hosts: (!any_host).then(|| hosts.unwrap_or_default()),
        })
    }

    fn verify(
        &self,
        certificate: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        now: UnixTime,
        usage: &'static [u8],
    ) -> Result<(), Error> {
        let parsed = EndEntityCert::try_from(certificate).map_err(rejected)?;
        let listed = self.listed.contains(certificate);
        // A member uses the same certificate to accept and to make connections.
        let usages: &[&'static [u8]] = if self.members {
            &[SERVER_AUTH, CLIENT_AUTH]
        } else {
            &[usage]
        };
        for usage in usages {
            if !listed {
                let verified = parsed.verify_for_usage(
                    self.algorithms.all,
                    &self.ca_store.roots,
                    intermediates,
                    now,
                    KeyUsage::required_if_present(usage),
                    None,
                    None,
                );
                verified.map_err(rejected)?;
                continue;
            }
            let allows = Certificate::parse(certificate).and_then(|parsed| parsed.allows(usage));
            if !allows.map_err(malformed)? {
                return Err(CertificateError::InvalidPurpose.into());
            }
        }
        Ok(())
    }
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
        verify_tls12_signature(message, certificate, signed, &self.algorithms)
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signed: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        verify_tls13_signature(message, certificate, signed, &self.algorithms)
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
        verify_tls12_signature(message, certificate, signed, &self.algorithms)
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signed: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        verify_tls13_signature(message, certificate, signed, &self.algorithms)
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
        Some(Error::InvalidCertificate(CertificateError::InvalidPurpose)) => {
            "the extendedKeyUsage of the peer's certificate does not allow this use: clients need \
             clientAuth, servers need serverAuth, and ensemble members need both"
        }
        _ => return error,
    };
    io::Error::new(error.kind(), text)
}
