//! Reads X.509 certificate fields: host names, extended key usage and the CA flag.
//!
//! webpki has already parsed every certificate, so the input is well-formed.

use crate::subject::{Element, elements};
use rustls::pki_types::CertificateDer;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};

// Object identifiers.
const COMMON_NAME: &[u8] = &[85, 4, 3];
const ALTERNATIVE_NAMES: &[u8] = &[85, 29, 17];
const BASIC_CONSTRAINTS: &[u8] = &[85, 29, 19];
const EXTENDED_KEY_USAGE: &[u8] = &[85, 29, 37];
pub(crate) const SERVER_AUTH: &[u8] = &[43, 6, 1, 5, 5, 7, 3, 1];
pub(crate) const CLIENT_AUTH: &[u8] = &[43, 6, 1, 5, 5, 7, 3, 2];

const VERSION: u8 = 0xa0;
const EXTENSIONS: u8 = 0xa3;
const DNS_NAME: u8 = 0x82;
const IP_ADDRESS: u8 = 0x87;

/// The fields of the signed part (`tbsCertificate`).
fn fields<'a>(certificate: &'a CertificateDer<'_>) -> Vec<Element<'a>> {
    let whole = elements(certificate).next();
    let signed = whole.and_then(|whole| elements(whole.content).next());
    signed.map_or(Vec::new(), |signed| elements(signed.content).collect())
}

/// The elements of an extension's value; `None` without the extension.
fn extension<'a>(certificate: &'a CertificateDer<'_>, id: &[u8]) -> Option<Vec<Element<'a>>> {
    let fields = fields(certificate);
    let extensions = fields.iter().find(|field| field.tag == EXTENSIONS)?;
    let all = elements(extensions.content).next()?;
    let mut all = elements(all.content).map(|extension| elements(extension.content));
    // An optional `critical` flag may come between the id and the value.
    let value = all.find_map(|mut parts| {
        parts
            .next()
            .filter(|part| part.content == id)
            .and(parts.last())
    })?;
    let value = elements(value.content).next()?;
    Some(elements(value.content).collect())
}

/// The subject alternative names or, if there are none, the common name, as in ZooKeeper.
pub(crate) fn hosts(certificate: &CertificateDer<'_>) -> Vec<String> {
    let text = |name: &Element<'_>| String::from_utf8_lossy(name.content).into_owned();
    let alternatives = extension(certificate, ALTERNATIVE_NAMES).unwrap_or_default();
    if !alternatives.is_empty() {
        let host = |name: &Element<'_>| match name.tag {
            DNS_NAME => Some(text(name)),
            IP_ADDRESS => address(name.content).map(|ip| ip.to_string()),
            _ => None,
        };
        return alternatives.iter().filter_map(host).collect();
    }
    let fields = fields(certificate);
    // Version, serial number, algorithm, issuer and validity precede the subject.
    let parts = fields
        .get(5)
        .into_iter()
        .flat_map(|subject| elements(subject.content));
    let attributes = parts.flat_map(|part| elements(part.content));
    let names = attributes.filter_map(|attribute| {
        let mut attribute = elements(attribute.content);
        attribute
            .next()
            .filter(|kind| kind.content == COMMON_NAME)
            .and(attribute.next())
    });
    names.last().iter().map(text).collect()
}

fn address(bytes: &[u8]) -> Option<IpAddr> {
    let v4 = <[u8; 4]>::try_from(bytes).map(|ip| Ipv4Addr::from(ip).into());
    let v6 = || <[u8; 16]>::try_from(bytes).map(|ip| Ipv6Addr::from(ip).into());
    v4.or_else(|_| v6()).ok()
}

/// Whether a name in a certificate matches this host. A `*` matches any characters except dots.
pub(crate) fn is_host(name: &str, host: &str) -> bool {
    let (name, host) = (name.to_lowercase(), host.trim_matches(['[', ']']));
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

/// Whether the extended key usage allows `usage`. Without the extension, every usage is allowed.
pub(crate) fn allows(certificate: &CertificateDer<'_>, usage: &[u8]) -> bool {
    let allowed = extension(certificate, EXTENDED_KEY_USAGE);
    allowed.is_none_or(|allowed| allowed.iter().any(|allowed| allowed.content == usage))
}

/// Whether this is a CA certificate. Version 1 certificates have no such flag and count as CAs.
pub(crate) fn is_authority(certificate: &CertificateDer<'_>) -> bool {
    let constraints = extension(certificate, BASIC_CONSTRAINTS).unwrap_or_default();
    let old = || fields(certificate).iter().all(|field| field.tag != VERSION);
    constraints
        .iter()
        .any(|flag| flag.tag == 1 && flag.content != [0])
        || old()
}

#[cfg(test)]
mod tests {
    use super::*;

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
            assert_eq!(is_host(name, host), same, "{name} {host}");
        }
    }
}
