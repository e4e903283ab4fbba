//! Client identities, and the permissions that an ACL grants them.
//!
//! The supported schemes are `world`, `ip`, `x509`, `digest`, `sasl` and the pseudo scheme `auth`.
//! Every connection has an `ip` identity, and a connection with a client certificate also has an
//! `x509` identity. A connection with the identity `super` passes every check, and the SASL user
//! `super` matches every `sasl` entry.
//!
//! In ZooKeeper: `ZooKeeperServer.checkACL`, `PrepRequestProcessor.fixupACL`,
//! `DigestAuthenticationProvider`, `IPAuthenticationProvider`, `X509AuthenticationProvider`.

pub mod grants;
pub mod gssapi;
pub mod ip;
pub mod sasl;

use crate::base::Limit;
use crate::base::limits::{ACL_ENTRIES_MAX, IDENTITIES_BYTES_MAX, IDENTITIES_MAX};
use crate::base::work::Meter;
use crate::proto::{Acl, AuthPacket, ErrorCode, Id, perms};
use crate::service::tree::AclList;
use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use sha1::{Digest, Sha1};
use std::collections::BTreeSet;
use std::fmt;
use std::net::IpAddr;
use std::sync::Arc;

/// The authentication settings from the server's configuration.
#[derive(Clone, PartialEq, Eq, Default)]
pub struct Accounts {
    /// `NAME:base64(SHA1("NAME:PASSWORD"))` of the superuser, who passes every ACL check. `None` if
    /// there is no such user.
    pub super_digest: Option<String>,
    /// The certificate subject of a superuser.
    pub super_subject: Option<String>,
    /// `skipACL=yes`: every client passes every ACL.
    pub skips_acls: bool,
    /// The SASL ids of superusers.
    pub sasl_super_users: BTreeSet<String>,
    /// The users of SASL's mechanism DIGEST-MD5, which is disabled if there are none.
    pub passwords: sasl::Passwords,
    /// SASL's mechanism GSSAPI. If it is present, it is the only mechanism.
    pub gssapi: Option<gssapi::SharedAcceptor>,
    /// Clients must authenticate with one of these schemes before sending any other request. If it
    /// is empty, authentication is optional.
    pub required_schemes: Vec<String>,
    /// A random secret from which SASL nonces and the passwords of new sessions are derived.
    pub secret: u128,
    /// Gives new sessions the passwords that ZooKeeper would compute, so that the sessions survive
    /// a migration to ZooKeeper.
    pub computed_passwords: bool,
}

impl Accounts {
    /// True when a client with these identities may send requests.
    pub fn admits(&self, identities: &Identities) -> bool {
        let is_required = |id: &Id| self.requires(&id.scheme);
        self.required_schemes.is_empty() || identities.iter().any(is_required)
    }

    /// The error with which a failed SASL exchange ends.
    pub fn sasl_failure(&self) -> ErrorCode {
        if self.requires("sasl") {
            ErrorCode::SessionClosedRequireSaslAuth
        } else {
            ErrorCode::AuthFailed
        }
    }

    pub fn requires(&self, scheme: &str) -> bool {
        self.required_schemes
            .iter()
            .any(|required| required == scheme)
    }
}

impl fmt::Debug for Accounts {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_list().entries(self.passwords.keys()).finish()
    }
}

/// The identities of one connection, shared by its requests. A clone does not see later additions.
/// All versions share the text of each identity, so pending requests retain only pointers.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct Identities(Arc<Vec<Arc<Id>>>);

impl Identities {
    /// The initial identities of a connection: only its IP address.
    pub fn of_address(addr: IpAddr) -> Identities {
        // An IPv4 client on an IPv6 socket still matches IPv4 entries.
        let id = Id::new("ip", addr.to_canonical().to_string());
        Identities(Arc::new(vec![Arc::new(id)]))
    }

    /// Adds an identity unless it is already present.
    pub fn add(&mut self, id: Id) {
        if self.iter().all(|known| *known != id) {
            Arc::make_mut(&mut self.0).push(Arc::new(id));
        }
    }

    /// Adds an identity that the client has authenticated as, and `super` if it is a superuser's.
    ///
    /// # Errors
    /// If there would be too many identities. The caller must close the connection.
    pub fn add_verified(&mut self, id: Id, accounts: &Accounts) -> Result<(), Limit> {
        self.add(id);
        promote(self, accounts);
        if self.len() > IDENTITIES_MAX || self.bytes() > IDENTITIES_BYTES_MAX {
            return Err(Limit::Identities);
        }
        Ok(())
    }

    pub fn iter(&self) -> impl Iterator<Item = &Id> {
        self.0.iter().map(Arc::as_ref)
    }

    pub fn len(&self) -> usize {
        self.0.len()
    }

    pub fn bytes(&self) -> usize {
        self.0.iter().map(|id| id.scheme.len() + id.id.len()).sum()
    }

    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }
}

impl FromIterator<Id> for Identities {
    fn from_iter<T: IntoIterator<Item = Id>>(ids: T) -> Identities {
        Identities(Arc::new(ids.into_iter().map(Arc::new).collect()))
    }
}

/// Checks that the ACL grants one of the `perms_needed` bits to one of the identities.
///
/// # Errors
/// [`ErrorCode::NoAuth`] when it does not.
pub fn check(
    acl: &AclList,
    perms_needed: i32,
    identities: &Identities,
    meter: &Meter,
) -> Result<(), ErrorCode> {
    let suffices = |perms: i32| perms & perms_needed != 0;
    let granted = acl.is_empty()
        || suffices(acl.perms_of_anyone())
        || identities.iter().any(|id| id.scheme == "super")
        || identities
            .iter()
            .any(|id| acl.perms_of(id, meter).is_some_and(suffices));
    if granted {
        Ok(())
    } else {
        Err(ErrorCode::NoAuth)
    }
}

/// An upper bound for the size of the result of [`normalise`], in bytes. It can far exceed the size
/// of the request, because each `auth` entry stands for all of the requester's identities.
pub fn normalised_bytes_max(acl: &[Acl], requester: &Identities) -> usize {
    let all = requester.len() * size_of::<Acl>() + requester.bytes();
    let bytes = |entry: &Acl| match &*entry.id.scheme {
        "auth" => all,
        _ => size_of::<Acl>() + entry.id.id.len(),
    };
    acl.iter().map(bytes).sum()
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum AclError {
    /// The ACL is empty, or has an unknown scheme, a malformed id, or `auth` from a client without
    /// an identity it could stand for.
    Invalid,
    /// The ACL has more than [`ACL_ENTRIES_MAX`] entries.
    TooLong,
}

/// Returns the ACL as it will be stored: without duplicates, and with the client's identities in
/// place of `auth`.
pub fn normalise(acl: &[Acl], requester: &Identities) -> Result<Vec<Acl>, AclError> {
    let mut stored: Vec<Acl> = Vec::new();
    let mut seen: BTreeSet<(i32, &Id)> = BTreeSet::new();
    for entry in acl {
        if stored.len() > ACL_ENTRIES_MAX {
            break;
        }
        if !seen.insert((entry.perms, &entry.id)) {
            continue;
        }
        match &*entry.id.scheme {
            "world" if entry.id.id == "anyone" => stored.push(entry.clone()),
            "auth" => {
                let mut proved = requester
                    .iter()
                    .filter(|id| ["digest", "sasl", "x509"].contains(&&*id.scheme))
                    .peekable();
                if proved.peek().is_none() {
                    return Err(AclError::Invalid);
                }
                for id in proved {
                    if seen.insert((entry.perms, id)) {
                        stored.push(Acl::new(entry.perms, id.clone()));
                    }
                }
            }
            "digest" if is_digest_id(&entry.id.id) => stored.push(entry.clone()),
            "ip" if ip::is_valid(&entry.id.id) => stored.push(entry.clone()),
            "sasl" | "x509" => stored.push(entry.clone()),
            _ => return Err(AclError::Invalid),
        }
    }
    if stored.len() > ACL_ENTRIES_MAX {
        Err(AclError::TooLong)
    } else if stored.is_empty() {
        Err(AclError::Invalid)
    } else {
        Ok(stored)
    }
}

/// True for `user:digest` with both parts non-empty.
fn is_digest_id(id: &str) -> bool {
    let mut parts = id.split(':');
    matches!(
        (parts.next(), parts.next(), parts.next()),
        (Some(user), Some(hash), None) if !user.is_empty() && !hash.is_empty()
    )
}

/// Returns the identity that an auth packet adds, if any.
///
/// # Errors
/// [`ErrorCode::AuthFailed`] for an unknown scheme or a null credential. A wrong password is not an
/// error: it yields a different identity.
pub fn identify(identities: &Identities, packet: &AuthPacket) -> Result<Option<Id>, ErrorCode> {
    match (packet.scheme.as_deref(), &packet.auth) {
        (Some("digest"), Some(credential)) => Ok(Some(Id::new("digest", digest_id(credential)))),
        (Some("ip"), _) => Ok(None),
        // The certificate was checked when the client connected.
        (Some("x509"), _) if identities.iter().any(|id| id.scheme == "x509") => Ok(None),
        _ => Err(ErrorCode::AuthFailed),
    }
}

/// `user:base64(SHA1("user:password"))`. Malformed UTF-8 is replaced before hashing, as in Java.
pub fn digest_id(credential: &[u8]) -> String {
    let credential = String::from_utf8_lossy(credential);
    let user = credential.split(':').next().unwrap_or_default();
    let hash = STANDARD.encode(Sha1::digest(credential.as_bytes()));
    format!("{user}:{hash}")
}

/// Adds the identity `super` if the client has a superuser's digest, certificate or SASL id, or if
/// ACLs are skipped.
pub fn promote(identities: &mut Identities, accounts: &Accounts) {
    let promoted = identities.iter().find_map(|id| match &*id.scheme {
        "digest" if accounts.super_digest.as_deref() == Some(&*id.id) => Some(Id::new("super", "")),
        "x509" if accounts.super_subject.as_deref() == Some(&*id.id) => {
            Some(Id::new("super", &id.id))
        }
        "sasl" if accounts.sasl_super_users.contains(&*id.id) => Some(Id::new("super", "")),
        _ => None,
    });
    if let Some(id) = promoted.or_else(|| accounts.skips_acls.then(|| Id::new("super", ""))) {
        identities.add(id);
    }
}

/// Returns the ACL with its digests hidden, for clients without ADMIN permission (CVE-2019-0201).
pub fn redact(acl: &[Acl]) -> Vec<Acl> {
    acl.iter()
        .map(|entry| {
            let mut entry = entry.clone();
            if entry.id.scheme == "digest" {
                let user = entry.id.id.split(':').next().unwrap_or_default();
                entry.id.id = format!("{user}:x").into();
            }
            entry
        })
        .collect()
}

/// True when the identities may administer a node with this ACL.
pub fn is_admin(acl: &AclList, identities: &Identities, meter: &Meter) -> bool {
    check(acl, perms::ADMIN, identities, meter).is_ok()
}

#[cfg(test)]
mod tests {
    use super::*;
    use bytes::Bytes;

    fn check(acl: &[Acl], perms: i32, ids: &Identities) -> Result<(), ErrorCode> {
        super::check(&AclList::new(acl), perms, ids, &Meter::default())
    }

    fn add_digest(ids: &mut Identities, credential: &str) -> Result<(), Limit> {
        let packet = AuthPacket {
            scheme: Some("digest".into()),
            auth: Some(credential.to_owned().into()),
        };
        let id = identify(ids, &packet).unwrap().unwrap();
        ids.add_verified(id, &Accounts::default())
    }

    fn digest(credential: &str) -> Identities {
        let mut ids = Identities::of_address("10.0.0.1".parse().unwrap());
        add_digest(&mut ids, credential).unwrap();
        ids
    }

    #[test]
    fn digest_matches_the_example_in_the_documentation() {
        assert_eq!(
            digest_id(b"super:admin"),
            "super:xQJmxLMiHGwaqBvst5y6rkB6HQs="
        );
    }

    #[test]
    fn the_configured_super_user_may_do_everything() {
        let nobody = [Acl::new(0, Id::anyone())];
        let accounts = Accounts {
            super_digest: Some(digest_id(b"super:admin")),
            super_subject: Some("CN=root".to_string()),
            ..Accounts::default()
        };
        let mut ids = digest("super:guess");
        promote(&mut ids, &accounts);
        assert_eq!(check(&nobody, perms::READ, &ids), Err(ErrorCode::NoAuth));
        let mut ids = digest("super:admin");
        promote(&mut ids, &accounts);
        assert_eq!(check(&nobody, perms::READ, &ids), Ok(()));
        for (scheme, expected) in [("x509", Ok(())), ("sasl", Err(ErrorCode::NoAuth))] {
            let mut ids = Identities::from_iter([Id::new(scheme, "CN=root")]);
            promote(&mut ids, &accounts);
            assert_eq!(check(&nobody, perms::READ, &ids), expected);
        }
    }

    #[test]
    fn sasl_super_users_differ_in_what_they_match() {
        let accounts = Accounts {
            sasl_super_users: ["admin".to_string()].into(),
            ..Accounts::default()
        };
        let entry = |scheme, perms| [Acl::new(perms, Id::new(scheme, "kafka"))];
        let acls = [
            entry("sasl", perms::READ),
            entry("sasl", perms::WRITE),
            entry("x509", perms::READ),
        ];
        for (scheme, user, expected) in [
            ("sasl", "admin", [true, true, true]),
            ("sasl", "super", [true, false, false]),
            ("sasl", "super@OTHER", [false; 3]),
            ("x509", "admin", [false; 3]),
            ("x509", "super", [false; 3]),
        ] {
            let mut ids = Identities::from_iter([Id::new(scheme, user)]);
            promote(&mut ids, &accounts);
            let granted = acls
                .each_ref()
                .map(|acl| check(acl, perms::READ, &ids).is_ok());
            assert_eq!(granted, expected, "{scheme}:{user}");
        }
    }

    #[test]
    fn the_number_of_identities_is_limited() {
        let mut ids = Identities::default();
        let mut add = |credential: String| add_digest(&mut ids, &credential);
        for i in 0..IDENTITIES_MAX {
            assert_eq!(add(format!("u{i}:p")), Ok(()));
        }
        assert_eq!(add("u1:p".into()), Ok(()), "a duplicate does not count");
        assert_eq!(add("one:more".into()), Err(Limit::Identities));
    }

    #[test]
    fn a_superuser_has_no_more_identities_than_every_leader_decodes() {
        let accounts = Accounts {
            sasl_super_users: ["admin".to_string()].into(),
            ..Accounts::default()
        };
        for (others, expected) in [(15, Ok(17)), (16, Err(Limit::Identities))] {
            let mut ids: Identities = (0..others)
                .map(|n| Id::new("sasl", format!("u{n}")))
                .collect();
            let added = ids.add_verified(Id::new("sasl", "admin"), &accounts);
            assert_eq!(added.map(|()| ids.len()), expected);
        }
    }

    #[test]
    fn a_mapped_address_is_an_ipv4_address() {
        let ids = Identities::of_address("::ffff:10.1.2.3".parse().unwrap());
        let acl = [Acl::new(perms::READ, Id::new("ip", "10.1.0.0/16"))];
        assert_eq!(check(&acl, perms::READ, &ids), Ok(()));
    }

    #[test]
    fn an_empty_list_grants_everything() {
        assert_eq!(check(&[], perms::ADMIN, &Identities::default()), Ok(()));
    }

    #[test]
    fn one_matching_permission_bit_is_enough() {
        let ids = Identities::of_address("10.0.0.1".parse().unwrap());
        let acl = [Acl::new(perms::READ, Id::anyone())];
        assert_eq!(check(&acl, perms::READ | perms::ADMIN, &ids), Ok(()));
        assert_eq!(check(&acl, perms::ADMIN, &ids), Err(ErrorCode::NoAuth));
    }

    #[test]
    fn an_identity_has_the_permissions_of_all_its_entries_and_no_others() {
        let ids = digest("u:p");
        let me = digest_id(b"u:p");
        let acl = [
            Acl::new(perms::READ, Id::new("digest", &me)),
            Acl::new(perms::ADMIN, Id::new("sasl", &me)),
            Acl::new(perms::ADMIN, Id::new("digest", digest_id(b"u:q"))),
            Acl::new(perms::CREATE, Id::new("ip", "10.0.0.0/8")),
            Acl::new(perms::ADMIN, Id::new("ip", "10.0.0.2")),
            Acl::new(perms::DELETE, Id::new("ip", "10.0.0.1")),
            Acl::new(perms::WRITE, Id::new("digest", &me)),
        ];
        for needed in [perms::READ, perms::WRITE, perms::CREATE, perms::DELETE] {
            assert_eq!(check(&acl, needed, &ids), Ok(()));
        }
        assert_eq!(check(&acl, perms::ADMIN, &ids), Err(ErrorCode::NoAuth));
    }

    #[test]
    fn auth_is_replaced_by_the_identities_of_the_client() {
        let requester = digest("u:p");
        let stored = normalise(&Acl::creator_all(), &requester).unwrap();
        assert_eq!(
            stored,
            [Acl::new(perms::ALL, Id::new("digest", digest_id(b"u:p")))]
        );
        assert_eq!(check(&stored, perms::READ, &requester), Ok(()));
        assert_eq!(
            check(&stored, perms::READ, &digest("u:q")),
            Err(ErrorCode::NoAuth)
        );
        let nobody = Identities::of_address("10.0.0.1".parse().unwrap());
        for others in [Vec::new(), Acl::read_only()] {
            let acl = [Acl::creator_all(), others].concat();
            assert_eq!(normalise(&acl, &nobody), Err(AclError::Invalid));
        }
    }

    #[test]
    fn malformed_acls_are_rejected() {
        let ids = digest("u:p");
        for id in [
            Id::new("world", "someone"),
            Id::new("digest", "nocolon"),
            Id::new("digest", "a:b:c"),
            Id::new("ip", "10.0.0.1/33"),
            Id::new("super", ""),
            Id::new("", ""),
        ] {
            let acl = [Acl::new(perms::ALL, id.clone())];
            assert_eq!(normalise(&acl, &ids), Err(AclError::Invalid), "{id:?}");
        }
        assert_eq!(normalise(&[], &ids), Err(AclError::Invalid));
    }

    #[test]
    fn unknown_schemes_and_null_credentials_fail() {
        let ids = Identities::default();
        let nothing = Some(Bytes::new());
        for (scheme, auth) in [
            (Some("world"), None),
            (Some("digest"), None),
            (Some("x"), nothing),
            (None, None),
        ] {
            let packet = AuthPacket {
                scheme: scheme.map(str::to_owned),
                auth,
            };
            assert_eq!(identify(&ids, &packet), Err(ErrorCode::AuthFailed));
        }
    }

    #[test]
    fn an_x509_packet_needs_a_certificate_and_adds_no_identity() {
        let packet = AuthPacket {
            scheme: Some("x509".into()),
            auth: Some("CN=root".into()),
        };
        let mut ids = digest("u:p");
        assert_eq!(identify(&ids, &packet), Err(ErrorCode::AuthFailed));
        ids.add(Id::new("x509", "CN=client"));
        assert_eq!(identify(&ids, &packet), Ok(None));
    }

    #[test]
    fn redaction_hides_the_hash_and_keeps_the_user() {
        let acl = [
            Acl::new(perms::ALL, Id::new("digest", "u:hash")),
            Acl::open()[0].clone(),
        ];
        let shown = redact(&acl);
        assert_eq!(shown[0].id.id, "u:x");
        assert_eq!(shown[1], acl[1]);
    }
}
