//! A client that issues its own tickets, for tests and the fuzz target.

use crate::acceptor::{GSS_CHECKSUM, GSS_MUTUAL, GSS_REPLAY_OR_SEQUENCE};
use crate::crypto::{EncryptionType, Key, Usage};
use crate::messages::{
    ApRep, ApReq, Authenticator, EncApRepPart, EncTicketPart, EncryptedData, Message,
    PrincipalName, REPLY_TOKEN, REQUEST_TOKEN, Ticket, Typed, VERSION, frame, unframe,
};
use crate::wrap::{Sender, WrapKey};
use crate::{Acceptor, Exchange, Keytab, Mapping, Principal, Rejection, Rules, Settings, Step};
use der::Decode;
use der::asn1::{AnyRef, BitStringRef, GeneralStringRef, GeneralizedTime, OctetStringRef};
use std::time::Duration;

/// The Unix time of every exchange.
pub const NOW_S: i64 = 1_800_000_000;
pub const SERVICE: &str = "zookeeper/zk1@A";
const SEQUENCE: u32 = 0xfedc_ba98;

/// A key whose bytes all have the value `fill`.
fn key(kind: i32, fill: u8) -> Key {
    let length = EncryptionType::from_number(kind).map_or(16, EncryptionType::key_bytes);
    Key::new(kind, &vec![fill; length]).unwrap()
}

/// A keytab file with keys of [`SERVICE`] in these versions and of these types.
pub fn keytab_file(versions: &[u32], kinds: &[i32]) -> Vec<u8> {
    // The file begins with a deleted entry.
    let mut file = b"\x05\x02\xff\xff\xff\xfe\0\0".to_vec();
    for version in versions {
        for &kind in kinds {
            let length = EncryptionType::from_number(kind).map_or(16, EncryptionType::key_bytes);
            let mut entry = b"\0\x02\0\x01A\0\x09zookeeper\0\x03zk1\0\0\0\x01\0\0\0\0".to_vec();
            entry.extend([*version as u8, 0, kind as u8, 0, length as u8]);
            entry.extend(vec![*version as u8; length]);
            entry.extend(version.to_be_bytes());
            file.extend((entry.len() as u32).to_be_bytes());
            file.extend(entry);
        }
    }
    file
}

pub fn service() -> Principal {
    Principal::parse(SERVICE, "").unwrap()
}

/// An acceptor with key version 1 of all types. It removes hosts and the realm `A` from names.
pub fn acceptor(started_s: i64) -> Acceptor {
    let settings = Settings {
        mapping: Mapping {
            rules: Rules::parse("RULE:[1:$1](nobody)s/.*// DEFAULT").unwrap(),
            default_realm: "A".to_string(),
            removes_host: true,
            removes_realm: true,
        },
        clock_skew_s: 300,
    };
    let keytab = Keytab::parse(&keytab_file(&[1], &[17, 18, 19, 20]), &service());
    Acceptor::new(
        settings,
        keytab.unwrap(),
        [started_s as u8; 32],
        started_s * 1000,
    )
}

/// The parts of an exchange that a test can edit before the client encrypts or sends them.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Part {
    Ticket,
    Authenticator,
    FirstToken,
    Choice,
    LastToken,
}

impl Part {
    pub const ALL: [Part; 5] = [
        Part::Ticket,
        Part::Authenticator,
        Part::FirstToken,
        Part::Choice,
        Part::LastToken,
    ];
}

/// A client and its ticket. Times are in seconds after [`NOW_S`].
#[derive(Clone, Debug)]
pub struct Client {
    pub components: Vec<&'static str>,
    pub realm: &'static str,
    /// The realm in the authenticator, if it differs from the one in the ticket.
    pub claimed_realm: Option<&'static str>,
    pub service_host: &'static str,
    pub kind: i32,
    /// The encryption type and the key version that the ticket states.
    pub label: Option<(i32, i64)>,
    pub key_version: u8,
    pub ticket_flags: u32,
    pub transited: &'static str,
    pub start_s: i64,
    pub end_s: i64,
    pub clock_s: i64,
    pub is_mutual: bool,
    pub has_subkey: bool,
}

impl Default for Client {
    fn default() -> Client {
        Client {
            components: vec!["hbase", "n1"],
            realm: "A",
            claimed_realm: None,
            service_host: "zk1",
            kind: 18,
            label: None,
            key_version: 1,
            ticket_flags: 0,
            transited: "",
            start_s: -1000,
            end_s: 1000,
            clock_s: 0,
            is_mutual: false,
            has_subkey: true,
        }
    }
}

impl Client {
    /// Runs an exchange, in which `edit` may change every part. Returns the client's id.
    pub fn authenticate(
        &self,
        acceptor: &mut Acceptor,
        mut edit: impl FnMut(Part, &mut Vec<u8>),
    ) -> Result<String, Rejection> {
        let mut edited = |part, mut bytes| {
            edit(part, &mut bytes);
            bytes
        };
        let session_key = key(self.kind, 0xf0);
        let subkey = key(self.kind, 0xf1);
        let ticket = edited(Part::Ticket, self.ticket(&session_key)?);
        let authenticator = edited(Part::Authenticator, self.authenticator(&subkey)?);
        let request = self.request(&ticket, &authenticator, &session_key)?;
        let mut exchange = Exchange::default();
        let mut send = |token: &[u8]| acceptor.step(&mut exchange, token, NOW_S * 1000);
        let Step::Challenge(mut challenge) = send(&edited(Part::FirstToken, request))? else {
            panic!("authenticated after the first token");
        };
        let mut key = WrapKey {
            key: if self.has_subkey {
                subkey
            } else {
                session_key.clone()
            },
            is_acceptor_subkey: false,
        };
        let mut sequence = SEQUENCE;
        if let Some(reply) = unframe(REPLY_TOKEN, &challenge) {
            let part = ApRep::parse(reply)?
                .encrypted
                .decrypt(&session_key, Usage::Reply);
            let part = part.expect("the AP-REP is encrypted with the session key");
            let part = EncApRepPart::parse(&part)?;
            key.key = part.subkey.to_key()?;
            key.is_acceptor_subkey = true;
            sequence = part.sequence;
            let Step::Challenge(offer) = send(b"")? else {
                panic!("authenticated after the empty token");
            };
            challenge = offer;
        }
        key.unwrap(Sender::Acceptor, Some(sequence.into()), &challenge)?;
        let choice = edited(Part::Choice, b"\x01\0\0\0super".to_vec());
        let token = key.wrap(Sender::Initiator, SEQUENCE.into(), &choice);
        match send(&edited(Part::LastToken, token))? {
            Step::Authenticated(id) => Ok(id),
            Step::Challenge(_) => panic!("a challenge after the last token"),
        }
    }

    fn ticket(&self, session_key: &Key) -> der::Result<Vec<u8>> {
        let flags = self.ticket_flags.to_be_bytes();
        let ticket = EncTicketPart {
            flags: BitStringRef::from_bytes(&flags)?,
            key: Typed::from_key(session_key)?,
            realm: string(self.realm),
            client: name(&self.components),
            transited: Typed {
                kind: 1,
                value: OctetStringRef::new(self.transited.as_bytes())?,
            },
            auth_time: time(-2000)?,
            start_time: Some(time(self.start_s)?),
            end_time: time(self.end_s)?,
            renew_until: None,
            addresses: None,
            authorization_data: Some(AnyRef::NULL),
        };
        ticket.to_bytes()
    }

    fn authenticator(&self, subkey: &Key) -> der::Result<Vec<u8>> {
        let mut checksum = [0; 24];
        checksum[0] = 16;
        checksum[20] = GSS_REPLAY_OR_SEQUENCE | if self.is_mutual { GSS_MUTUAL } else { 0 };
        let authenticator = Authenticator {
            version: VERSION,
            realm: string(self.claimed_realm.unwrap_or(self.realm)),
            client: name(&self.components),
            checksum: Typed {
                kind: GSS_CHECKSUM,
                value: OctetStringRef::new(&checksum)?,
            },
            microseconds: 0,
            time: time(self.clock_s)?,
            subkey: self.has_subkey.then_some(Typed::from_key(subkey)?),
            sequence: Some(SEQUENCE.into()),
            authorization_data: None,
        };
        authenticator.to_bytes()
    }

    fn request(&self, ticket: &[u8], authenticator: &[u8], session: &Key) -> der::Result<Vec<u8>> {
        let ticket = key(self.kind, self.key_version).encrypt(Usage::Ticket, &[1; 16], ticket);
        let authenticator = session.encrypt(Usage::Authenticator, &[2; 16], authenticator);
        let (kind, version) = self.label.unwrap_or((self.kind, self.key_version.into()));
        let ticket = Ticket {
            version: VERSION,
            realm: string("A"),
            service: name(&["zookeeper", self.service_host]),
            encrypted: EncryptedData {
                kind,
                key_version: Some(version),
                cipher: OctetStringRef::new(&ticket)?,
            },
        };
        let ticket = ticket.to_bytes()?;
        let request = ApReq {
            version: VERSION,
            message_type: ApReq::NUMBER,
            options: BitStringRef::from_bytes(&[0; 4])?,
            ticket: AnyRef::from_der(&ticket)?,
            authenticator: EncryptedData {
                kind: self.kind,
                key_version: None,
                cipher: OctetStringRef::new(&authenticator)?,
            },
        };
        frame(REQUEST_TOKEN, &request.to_bytes()?)
    }
}

fn string(text: &str) -> GeneralStringRef<'_> {
    let any = AnyRef::new(der::Tag::GeneralString, text.as_bytes());
    any.and_then(AnyRef::decode_as).unwrap()
}

fn name<'a>(components: &[&'a str]) -> PrincipalName<'a> {
    PrincipalName {
        name_type: 1,
        components: components.iter().map(|text| string(text)).collect(),
    }
}

fn time(offset_s: i64) -> der::Result<GeneralizedTime> {
    GeneralizedTime::from_unix_duration(Duration::from_secs((NOW_S + offset_s) as u64))
}

/// Replaces `removed` bytes at the position `at` of one part of an exchange, and checks that the
/// acceptor does not panic, grants no other identity, and logs one short line.
pub fn check_edit(variant: u8, part: Part, at: usize, removed: usize, inserted: &[u8]) {
    let client = Client {
        kind: 17 + i32::from(variant & 3),
        is_mutual: variant & 4 != 0,
        has_subkey: variant & 8 != 0,
        ..Client::default()
    };
    let result = client.authenticate(&mut acceptor(NOW_S - 1000), |current, bytes| {
        if current == part {
            let start = at % bytes.len();
            let end = start.saturating_add(removed).min(bytes.len());
            bytes.splice(start..end, inserted.iter().copied());
        }
    });
    match result {
        Ok(id) => assert_eq!(id, "hbase"),
        Err(Rejection { detail, .. }) => {
            assert!(
                detail.len() < 2048 && !detail.contains(char::is_control),
                "{detail:?}"
            );
        }
    }
}
