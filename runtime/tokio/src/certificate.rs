//! Reads X.509 certificate fields: the subject, host names, key usages and the CA flag.
//!
//! A malformed extension is an error and is never treated as absent, because a certificate without
//! an extension often has more rights: without extended key usage, for example, it may be used for
//! any purpose.

use rustls::pki_types::{CertificateDer, SubjectPublicKeyInfoDer, UnixTime};
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};
use x509_cert::certificate::{CertificateInner, Raw, Version};
use x509_cert::der::asn1::{BitStringRef, ObjectIdentifier};
use x509_cert::der::oid::db::rfc4519::COMMON_NAME;
use x509_cert::der::{self, Decode, Encode};
use x509_cert::ext::pkix::name::GeneralName;
use x509_cert::ext::pkix::{BasicConstraints, ExtendedKeyUsage, KeyUsage, SubjectAltName};

// Encoded object identifiers, as webpki takes them.
pub(crate) const SERVER_AUTH: &[u8] = &[43, 6, 1, 5, 5, 7, 3, 1];
pub(crate) const CLIENT_AUTH: &[u8] = &[43, 6, 1, 5, 5, 7, 3, 2];

const NETSCAPE_CERT_TYPE: ObjectIdentifier = ObjectIdentifier::new_unwrap("2.16.840.1.113730.1.1");

pub(crate) struct Certificate(CertificateInner<Raw>);

impl Certificate {
    pub(crate) fn parse(encoded: &CertificateDer<'_>) -> der::Result<Certificate> {
        CertificateInner::from_der(encoded).map(Certificate)
    }

    /// The subject, in the format that `x509` ACLs use.
    pub(crate) fn subject(&self) -> der::Result<String> {
        crate::subject::format(self.0.tbs_certificate().subject())
    }

    /// The subject alternative names or, if there are none and `uses_common_name` is set, the common
    /// name, as in ZooKeeper.
    pub(crate) fn hosts(&self, uses_common_name: bool) -> der::Result<Vec<String>> {
        let fields = self.0.tbs_certificate();
        if let Some((_, SubjectAltName(names))) = fields.get_extension()?
            && !names.is_empty()
        {
            let host = |name: &GeneralName| match name {
                GeneralName::DnsName(name) => {
                    Some(name.to_string()).filter(|name| !is_numeric(name))
                }
                GeneralName::IpAddress(ip) => address(ip.as_bytes()).map(|ip| ip.to_string()),
                _ => None,
            };
            return Ok(names.iter().filter_map(host).collect());
        }
        let last = fields
            .subject()
            .iter()
            .filter(|attribute| uses_common_name && attribute.oid == COMMON_NAME)
            .last()
            .and_then(|name| crate::subject::text(&name.value));
        Ok(last.into_iter().map(String::from).collect())
    }

    /// Whether the extended key usage allows `usage`. Without the extension, every usage is allowed.
    pub(crate) fn allows(&self, usage: &[u8]) -> der::Result<bool> {
        let allowed = self
            .0
            .tbs_certificate()
            .get_extension::<ExtendedKeyUsage>()?;
        Ok(allowed.is_none_or(|(_, allowed)| allowed.0.iter().any(|id| id.as_bytes() == usage)))
    }

    /// Whether `keyUsage` and `nsCertType`, if present, allow the key to sign a handshake for `usage`.
    pub(crate) fn signs_handshakes(&self, usage: &[u8]) -> der::Result<bool> {
        let fields = self.0.tbs_certificate();
        let bit = if usage == CLIENT_AUTH { 0x80 } else { 0x40 };
        let extensions = fields.extensions().into_iter().flatten();
        for types in extensions.filter(|extension| extension.extn_id == NETSCAPE_CERT_TYPE) {
            let types = BitStringRef::from_der(types.extn_value.as_bytes())?;
            if types.raw_bytes().first().is_none_or(|byte| byte & bit == 0) {
                return Ok(false);
            }
        }
        let usages = fields.get_extension::<KeyUsage>()?;
        Ok(usages.is_none_or(|(_, usages)| usages.digital_signature()))
    }

    /// Whether `keyUsage`, if present, allows the key to sign certificates.
    pub(crate) fn signs_certificates(&self) -> der::Result<bool> {
        let usages = self.0.tbs_certificate().get_extension::<KeyUsage>()?;
        Ok(usages.is_none_or(|(_, usages)| usages.key_cert_sign()))
    }

    /// Whether this is a CA certificate. Version 1 certificates have no such flag, and count as CAs
    /// if they are their own issuer.
    pub(crate) fn is_ca(&self) -> der::Result<bool> {
        let fields = self.0.tbs_certificate();
        let constraints = fields.get_extension::<BasicConstraints>()?;
        let is_old_root = fields.version() == Version::V1 && self.names_issuer(self);
        Ok(is_old_root || constraints.is_some_and(|(_, found)| found.ca))
    }

    /// Returns true if this certificate's issuer name equals the subject of `other`, ignoring
    /// differences in string encoding.
    pub(crate) fn names_issuer(&self, other: &Certificate) -> bool {
        let issuer = crate::subject::format(self.0.tbs_certificate().issuer());
        issuer.is_ok() && issuer == other.subject()
    }

    pub(crate) fn is_valid_at(&self, now: UnixTime) -> bool {
        let validity = self.0.tbs_certificate().validity();
        let [from, to] = [validity.not_before, validity.not_after];
        (from.to_unix_duration().as_secs()..=to.to_unix_duration().as_secs())
            .contains(&now.as_secs())
    }

    /// The end of the validity period, in Unix seconds.
    pub(crate) fn expiry(&self) -> u64 {
        let validity = self.0.tbs_certificate().validity();
        validity.not_after.to_unix_duration().as_secs()
    }

    pub(crate) fn public_key(&self) -> der::Result<SubjectPublicKeyInfoDer<'static>> {
        let key = self.0.tbs_certificate().subject_public_key_info();
        key.to_der().map(Into::into)
    }
}

/// Whether a resolver would take this DNS name for an IP address, as it does `127.1` or `0x7f.1`.
fn is_numeric(name: &str) -> bool {
    let is_number = |label: &str| match label.strip_prefix("0x") {
        Some(digits) => digits.bytes().all(|byte| byte.is_ascii_hexdigit()),
        None => label.bytes().all(|byte| byte.is_ascii_digit()),
    };
    name.contains(':') || name.to_lowercase().split('.').all(is_number)
}

fn address(bytes: &[u8]) -> Option<IpAddr> {
    let v4 = <[u8; 4]>::try_from(bytes).map(|ip| Ipv4Addr::from(ip).into());
    let v6 = || <[u8; 16]>::try_from(bytes).map(|ip| Ipv6Addr::from(ip).into());
    v4.or_else(|_| v6()).ok()
}

/// Whether a name in a certificate matches this host. A `*` matches any characters except dots.
pub(crate) fn matches_host(name: &str, host: &str) -> bool {
    let name = name.to_lowercase();
    let host = host.trim_matches(['[', ']']);
    if let Ok(ip) = host.parse::<IpAddr>() {
        return name == ip.to_string();
    }
    let host = host.trim_end_matches('.').to_lowercase();
    match name.split_once('*') {
        None => name == host,
        Some((begin, end)) => {
            let rest = host.strip_prefix(begin);
            let rest = rest.and_then(|rest| rest.strip_suffix(end));
            rest.is_some_and(|rest| !rest.contains('.'))
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use rustls::pki_types::pem::PemObject;

    /// Loads a self-signed certificate from OpenSSL with the subject `/O=An Org/CN=first/CN=zk1`.
    fn load(name: &str) -> Certificate {
        let path = format!(
            "{}/tests/certificates/{name}.pem",
            env!("CARGO_MANIFEST_DIR")
        );
        Certificate::parse(&CertificateDer::from_pem_file(path).unwrap()).unwrap()
    }

    #[test]
    fn fields_are_read_from_all_versions() {
        for (name, is_ca, allows_clients, hosts) in [
            ("version-1", true, true, "zk1"),
            ("ca", true, true, "zk1"),
            ("server", false, false, "*.example 10.0.0.1 fd00::1"),
        ] {
            let certificate = load(name);
            assert_eq!(certificate.subject().unwrap(), "CN=zk1,CN=first,O=An Org");
            assert_eq!(certificate.is_ca(), Ok(is_ca), "{name}");
            assert_eq!(certificate.allows(SERVER_AUTH), Ok(true), "{name}");
            assert_eq!(
                certificate.allows(CLIENT_AUTH),
                Ok(allows_clients),
                "{name}"
            );
            assert_eq!(certificate.hosts(true).unwrap().join(" "), hosts);
        }
    }

    #[test]
    fn malformed_extensions_grant_nothing() {
        let certificate = load("malformed-extensions");
        assert!(certificate.hosts(true).is_err() && certificate.allows(SERVER_AUTH).is_err());
    }

    #[test]
    fn addresses_in_any_notation_are_not_dns_names() {
        for name in ["127.0.0.1", "127.1", "0X7f.1", "2130706433", "::1"] {
            assert!(is_numeric(name), "{name}");
        }
        assert!(!is_numeric("server.1") && !is_numeric("1.example"));
    }

    #[test]
    fn names_are_compared_as_in_zookeeper() {
        for (name, host, same) in [
            ("zk1", "ZK1", true),
            ("zk1", "zk1.", true),
            ("zk1", "zk2", false),
            ("zk1.example", "zk1", false),
            ("*.example", "zk1.example", true),
            ("zk*.example", "zk1.example", true),
            ("*.example", "a.zk1.example", false),
            ("*.example", "example", false),
            ("*", "zk1.example", false),
            ("server.*", "server.1", true),
            ("10.0.0.1", "10.0.0.1", true),
            ("*.0.0.1", "10.0.0.1", false),
            ("fd00::1", "[FD00:0::1]", true),
            ("fd00::1", "fd00::2", false),
        ] {
            assert_eq!(matches_host(name, host), same, "{name} {host}");
        }
    }
}
