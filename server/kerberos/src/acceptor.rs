//! The authentication exchange with one client, and the checks of its ticket (RFC 4120, section
//! 3.2.3).
//!
//! With mutual authentication the acceptor chooses a random subkey, so the client's last token
//! cannot come from a recording. Without mutual authentication, as with ZooKeeper's Java client,
//! the acceptor contributes no random value to the exchange, and only the replay cache prevents a
//! replay.

use crate::crypto::{Key, Usage, prf};
use crate::messages::{
    ApRep, ApReq, Authenticator, EncApRepPart, EncTicketPart, EncryptedData, Message, REPLY_TOKEN,
    REQUEST_TOKEN, Ticket, Typed, VERSION, frame, unframe,
};
use crate::replay::{Freshness, ReplayCache};
use crate::wrap::{Sender, WrapKey};
use crate::{Keytab, Mapping, Principal, Reason, Rejection};
use der::asn1::{GeneralizedTime, OctetStringRef};
use std::mem;

/// Maximum size of a token. Active Directory's largest tokens have 65,535 bytes.
pub const TOKEN_BYTES_MAX: usize = 64 << 10;

/// Bit positions in a ticket's flags.
const TICKET_INVALID: usize = 7;
const TICKET_TRANSIT_CHECKED: usize = 12;

/// The type of the checksum that carries the GSS-API flags. The next constants are the flag bits.
pub(crate) const GSS_CHECKSUM: i32 = 0x8003;
pub(crate) const GSS_MUTUAL: u8 = 2;
pub(crate) const GSS_REPLAY_OR_SEQUENCE: u8 = 4 | 8;

/// SASL's bit for "no security layer", and the message that offers only this option, with
/// ZooKeeper's buffer size.
const NO_LAYER: u8 = 1;
const OFFER: [u8; 4] = [NO_LAYER, 1, 0, 0];

const SECOND_US: i64 = 1_000_000;

#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Settings {
    pub mapping: Mapping,
    /// The greatest accepted difference between the clocks of a client and this server.
    pub clock_skew_s: u32,
}

/// The state that all exchanges of a server share.
pub struct Acceptor {
    settings: Settings,
    keytab: Keytab,
    replays: ReplayCache,
    seed: [u8; 32],
    /// The number of values derived from the seed so far.
    derived: u64,
}

/// The progress of one client's authentication. The default value awaits the first token.
#[derive(Debug, Default)]
pub struct Exchange(Stage);

#[derive(Debug, Default)]
enum Stage {
    #[default]
    Initial,
    /// The client is verifying the AP-REP.
    AwaitsEmptyToken(Context),
    AwaitsChoice(Context),
}

#[derive(Debug)]
struct Context {
    client: Principal,
    key: WrapKey,
    own_sequence: u64,
    /// `None` if the client has not asked for sequence numbers to be checked.
    client_sequence: Option<u64>,
}

/// The result of an accepted token.
#[derive(PartialEq, Eq, Debug)]
pub enum Step {
    /// The exchange continues with this token for the client.
    Challenge(Vec<u8>),
    /// The client has authenticated, and has this id in ACLs.
    Authenticated(String),
}

impl Acceptor {
    /// Creates an acceptor. `seed` must be random and secret. `now_ms` is the Unix time.
    pub fn new(settings: Settings, keytab: Keytab, seed: [u8; 32], now_ms: i64) -> Acceptor {
        let secret = prf(&seed, &[b"replay cache"]);
        Acceptor {
            settings,
            keytab,
            replays: ReplayCache::new(secret, now_ms.saturating_mul(1000)),
            seed,
            derived: 0,
        }
    }

    /// Replaces the service's keys. Exchanges in progress and the replay cache are not affected.
    pub fn set_keytab(&mut self, keytab: Keytab) {
        self.keytab = keytab;
    }

    /// Handles a client's next token at the Unix time `now_ms`. After a rejection or a success, the
    /// exchange is back in its initial state.
    pub fn step(
        &mut self,
        exchange: &mut Exchange,
        token: &[u8],
        now_ms: i64,
    ) -> Result<Step, Rejection> {
        let stage = mem::take(&mut exchange.0);
        if token.len() > TOKEN_BYTES_MAX {
            let detail = format!(
                "{} bytes exceed the limit of {TOKEN_BYTES_MAX}",
                token.len()
            );
            return Err(Reason::Malformed.because(detail));
        }
        let context = match stage {
            Stage::Initial => match self.accept(token, now_ms.saturating_mul(1000))? {
                (context, None) => context,
                (context, Some(reply)) => {
                    exchange.0 = Stage::AwaitsEmptyToken(context);
                    return Ok(Step::Challenge(reply));
                }
            },
            Stage::AwaitsEmptyToken(context) if token.is_empty() => context,
            Stage::AwaitsEmptyToken(_) => {
                return Err(Reason::Malformed.because("expected an empty token after the AP-REP"));
            }
            Stage::AwaitsChoice(context) => return self.finish(&context, token),
        };
        let offer = context
            .key
            .wrap(Sender::Acceptor, context.own_sequence, &OFFER);
        exchange.0 = Stage::AwaitsChoice(context);
        Ok(Step::Challenge(offer))
    }

    /// Verifies an AP-REQ. Also returns the AP-REP if the client wants mutual authentication.
    fn accept(
        &mut self,
        token: &[u8],
        now_us: i64,
    ) -> Result<(Context, Option<Vec<u8>>), Rejection> {
        let request = ApReq::parse(unframe(REQUEST_TOKEN, token).ok_or_else(|| {
            let detail = "expected an AP-REQ: the client must use the SASL mechanism GSSAPI";
            Reason::Malformed.because(detail)
        })?)?;
        let ticket = Ticket::from_any(request.ticket)?;
        if [request.version, ticket.version] != [VERSION; 2]
            || request.message_type != ApReq::NUMBER
        {
            return Err(Reason::Malformed.because("expected an AP-REQ of Kerberos 5"));
        }
        let ticket = self.keytab.open(&ticket)?;
        let ticket = EncTicketPart::parse(&ticket)?;
        let client = ticket.client.in_realm(ticket.realm)?;
        self.check_ticket(&ticket, &client, now_us)?;

        let session_key = ticket.key.to_key()?;
        let authenticator = request
            .authenticator
            .decrypt(&session_key, Usage::Authenticator);
        let authenticator = authenticator.ok_or_else(|| {
            Reason::Integrity.because(format!("the authenticator of {client} is corrupt"))
        })?;
        let authenticator = Authenticator::parse(&authenticator)?;
        let time_us = self.check_authenticator(&authenticator, &client, now_us)?;
        // The AP-REQ's options also have a flag for mutual authentication. It is ignored, because
        // the options have no integrity protection.
        let flags = gss_flags(&authenticator.checksum)?;
        let is_mutual = flags & GSS_MUTUAL != 0;
        let key = match &authenticator.subkey {
            Some(subkey) => subkey.to_key()?,
            None => session_key.clone(),
        };

        let cipher = request.authenticator.cipher.as_bytes();
        match self.replays.record(&client, time_us, cipher, now_us) {
            Freshness::Replayed => {
                let detail = format!("the authenticator of {client} has been used before");
                return Err(Reason::Replay.because(detail));
            }
            Freshness::Unknown if !is_mutual => {
                return Err(Reason::PossibleReplay.because(format!(
                    "the authenticator of {client} predates this server's start or the oldest \
                     cache entry: if this persists, synchronise the client's clock"
                )));
            }
            Freshness::Fresh | Freshness::Unknown => {}
        }

        let sequence = u64::from(authenticator.sequence.unwrap_or(0) as u32);
        let mut context = Context {
            client,
            key: WrapKey {
                key,
                is_acceptor_subkey: false,
            },
            own_sequence: sequence,
            client_sequence: (flags & GSS_REPLAY_OR_SEQUENCE != 0).then_some(sequence),
        };
        let reply = is_mutual.then(|| self.reply(&mut context, &authenticator, &session_key));
        Ok((context, reply.transpose()?))
    }

    fn skew_us(&self) -> i64 {
        i64::from(self.settings.clock_skew_s) * SECOND_US
    }

    fn check_ticket(
        &self,
        ticket: &EncTicketPart<'_>,
        client: &Principal,
        now_us: i64,
    ) -> Result<(), Rejection> {
        let has_flag = |position| ticket.flags.get(position) == Some(true);
        let invalid = |why| Reason::InvalidTicket.because(format!("the ticket of {client} {why}"));
        let start = ticket.start_time.unwrap_or(ticket.auth_time);
        if has_flag(TICKET_INVALID) || unix_us(start) - self.skew_us() > now_us {
            Err(invalid("is not valid yet: check this server's clock"))
        } else if unix_us(ticket.end_time) + self.skew_us() < now_us {
            let end = ticket.end_time.to_date_time();
            Err(Reason::Expired.because(format!("the ticket of {client} expired at {end}")))
        } else if !ticket.transited.value.is_empty() && !has_flag(TICKET_TRANSIT_CHECKED) {
            Err(invalid(
                "has transited realms that the KDC has not approved",
            ))
        } else if client.is_anonymous() {
            Err(invalid("is anonymous"))
        } else {
            Ok(())
        }
    }

    /// Returns the authenticator's timestamp.
    fn check_authenticator(
        &self,
        authenticator: &Authenticator<'_>,
        client: &Principal,
        now_us: i64,
    ) -> Result<i64, Rejection> {
        let claimed = authenticator.client.in_realm(authenticator.realm)?;
        if claimed != *client {
            let detail = format!("{claimed} presented the ticket of {client}");
            return Err(Reason::InvalidTicket.because(detail));
        }
        let microseconds = i64::from(authenticator.microseconds);
        if authenticator.version != VERSION || microseconds >= SECOND_US {
            return Err(Reason::Malformed.because("expected an authenticator of Kerberos 5"));
        }
        let time_us = unix_us(authenticator.time) + microseconds;
        let ahead_us = time_us.saturating_sub(now_us);
        if ahead_us.saturating_abs() > self.skew_us() {
            return Err(Reason::ClockSkew.because(format!(
                "the clock of {client} differs by {:+} s, and the limit is {} s: synchronise the \
                 clocks",
                ahead_us / SECOND_US,
                self.settings.clock_skew_s
            )));
        }
        Ok(time_us)
    }

    /// Builds the AP-REP, and switches the context to the subkey and sequence number in it.
    fn reply(
        &mut self,
        context: &mut Context,
        authenticator: &Authenticator<'_>,
        session_key: &Key,
    ) -> Result<Vec<u8>, Rejection> {
        let kind = context.key.key.kind();
        let subkey = Key::new(kind as i32, &self.random::<32>()[..kind.key_bytes()])?;
        // Some implementations mishandle sequence numbers with the top bits set.
        let sequence = u32::from_be_bytes(self.random()) >> 2;
        let part = EncApRepPart {
            time: authenticator.time,
            microseconds: authenticator.microseconds,
            subkey: Typed::from_key(&subkey)?,
            sequence,
        };
        let sealed = session_key.encrypt(Usage::Reply, &self.random(), &part.to_bytes()?);
        let reply = ApRep {
            version: VERSION,
            message_type: ApRep::NUMBER,
            encrypted: EncryptedData {
                kind: session_key.kind() as i32,
                key_version: None,
                cipher: OctetStringRef::new(&sealed)?,
            },
        };
        context.key = WrapKey {
            key: subkey,
            is_acceptor_subkey: true,
        };
        context.own_sequence = sequence.into();
        Ok(frame(REPLY_TOKEN, &reply.to_bytes()?)?)
    }

    /// Verifies the client's choice of a security layer. The authorization id that follows the
    /// choice is ignored, because the client can put any name there.
    fn finish(&self, context: &Context, token: &[u8]) -> Result<Step, Rejection> {
        let choice = context
            .key
            .unwrap(Sender::Initiator, context.client_sequence, token)?;
        let client = &context.client;
        if !matches!(choice[..], [NO_LAYER, _, _, _, ..]) {
            let detail = format!("{client} requires a SASL security layer: use TLS instead");
            return Err(Reason::Malformed.because(detail));
        }
        let id = self.settings.mapping.id(client);
        if id.is_empty() {
            let detail = format!("security.auth_to_local maps {client} to an empty name");
            return Err(Reason::UnsupportedPrincipal.because(detail));
        }
        Ok(Step::Authenticated(id))
    }

    /// Generates at most 32 unpredictable bytes.
    fn random<const N: usize>(&mut self) -> [u8; N] {
        self.derived += 1;
        let bytes = prf(&self.seed, &[&self.derived.to_be_bytes()]);
        *bytes.first_chunk().expect("at most 32 bytes")
    }
}

/// The low byte of the flags in an authenticator's checksum (RFC 4121, section 4.1.1). The channel
/// bindings before them and the delegated credentials after them are not used.
fn gss_flags(checksum: &Typed<'_>) -> Result<u8, Rejection> {
    let value = checksum.value.as_bytes();
    if checksum.kind == GSS_CHECKSUM && value.len() >= 24 && value[..4] == [16, 0, 0, 0] {
        Ok(value[20])
    } else {
        Err(Reason::Malformed.because("the authenticator has no GSS-API checksum"))
    }
}

fn unix_us(time: GeneralizedTime) -> i64 {
    // The year has four digits, so this cannot overflow.
    time.to_unix_duration().as_secs() as i64 * SECOND_US
}
