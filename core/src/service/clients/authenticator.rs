//! Authenticates a server's clients: handles auth packets and SASL tokens, and passes the frames
//! that test a password through the [`Throttle`].

use super::conn::{Conn, ConnectionStage};
use super::throttle::{Credential, FAILURE_MS, Throttle};
use crate::base::event::Notice;
use crate::base::limits::CREDENTIAL_BYTES_MAX;
use crate::base::{ConnId, Limit, Mono, Offender};
use crate::jute::{Reader, Record};
use crate::proto::{
    AuthPacket, ConnectRequest, ErrorCode, Id, OpCode, Password, Request, RequestHeader,
};
use crate::service::auth::gssapi::{Acceptor, Step};
use crate::service::auth::{self, Accounts, digest_id, sasl};
use crate::service::database::Database;
use bytes::Bytes;
use std::net::IpAddr;

/// An authentication attempt: a frame that tests a password.
#[derive(Clone, Copy, Debug)]
pub enum Attempt {
    Digest {
        credential: Credential,
        /// The user is the superuser, and the password is wrong.
        is_wrong: bool,
    },
    /// A SASL token. It counts as a failure if the server closes the connection in response.
    Sasl {
        /// The user that a DIGEST-MD5 response names. All other tokens have the empty name.
        claim: Credential,
    },
    /// A connect request with the wrong password for an open session. A request with the right
    /// password is never delayed, because the session could expire meanwhile. This is safe because
    /// a 128-bit password cannot be guessed.
    WrongSessionPassword,
}

/// Why a client's connection must be closed.
#[derive(Debug)]
pub struct Denial {
    /// The error for the client. `None` if a later attempt can succeed, because clients treat an
    /// error as final.
    pub code: Option<ErrorCode>,
    pub notice: Notice,
}

impl Denial {
    fn unauthenticated(c: &Conn, code: ErrorCode) -> Denial {
        let addr = c.addr;
        let reason = "the client is not authenticated";
        Denial {
            code: Some(code),
            notice: Notice::ClientRejected { addr, reason },
        }
    }

    fn by_limit(c: &Conn, code: ErrorCode, limit: Limit) -> Denial {
        Denial {
            code: Some(code),
            notice: Notice::LimitExceeded(limit, Offender::Address(c.addr)),
        }
    }
}

#[derive(Debug)]
pub struct Authenticator {
    accounts: Accounts,
    throttle: Throttle,
    /// SASL challenges sent so far.
    nonces: u64,
}

impl Authenticator {
    pub fn new(accounts: Accounts, hash_key: u64) -> Authenticator {
        Authenticator {
            accounts,
            throttle: Throttle::new(hash_key),
            nonces: 0,
        }
    }

    pub fn accounts(&self) -> &Accounts {
        &self.accounts
    }

    pub fn throttle(&self) -> &Throttle {
        &self.throttle
    }

    /// Checks that a client may send a request, before the request is decoded.
    pub fn check_request(&self, c: &Conn, op: i32, body: &[u8]) -> Result<(), Denial> {
        if op == OpCode::Auth.to_wire() {
            if body.len() > CREDENTIAL_BYTES_MAX {
                return Err(Denial::by_limit(
                    c,
                    ErrorCode::AuthFailed,
                    Limit::CredentialSize,
                ));
            }
        } else if op != OpCode::Sasl.to_wire() && !self.accounts.admits(&c.identities) {
            return Err(Denial::unauthenticated(
                c,
                ErrorCode::SessionClosedRequireSaslAuth,
            ));
        }
        Ok(())
    }

    /// Adds an identity that the client has proved.
    pub fn grant(&self, c: &mut Conn, id: Id) -> Result<(), Limit> {
        c.identities.add_verified(id, &self.accounts)
    }

    pub fn authenticate(&self, c: &mut Conn, packet: &AuthPacket) -> Result<(), Denial> {
        match auth::identify(&c.identities, packet) {
            Ok(Some(id)) => self
                .grant(c, id)
                .map_err(|limit| Denial::by_limit(c, ErrorCode::AuthFailed, limit)),
            Ok(None) => Ok(()),
            Err(code) => Err(Denial::unauthenticated(c, code)),
        }
    }

    pub fn has_sasl(&self) -> bool {
        self.accounts.gssapi.is_some() || !self.accounts.passwords.is_empty()
    }

    /// Advances a SASL exchange with the body of a request, and returns the token for the client.
    /// The last token of GSSAPI is null (`None`); the Java client waits for it.
    pub fn step_sasl(
        &mut self,
        c: &mut Conn,
        body: &[u8],
        wall_ms: i64,
    ) -> Result<Option<Bytes>, Denial> {
        let token = Reader::new(body).slice().ok().flatten().unwrap_or_default();
        match &self.accounts.gssapi {
            Some(acceptor) => self.step_gssapi(c, &*acceptor.0, token, wall_ms),
            None => self.step_digest_md5(c, token).map(Some),
        }
    }

    fn step_digest_md5(&mut self, c: &mut Conn, token: &[u8]) -> Result<Bytes, Denial> {
        let Some(nonce) = c.sasl_nonce.take() else {
            self.nonces += 1;
            let nonce = sasl::nonce(self.accounts.secret, self.nonces);
            return Ok(sasl::challenge(c.sasl_nonce.insert(nonce)));
        };
        let code = self.accounts.sasl_failure();
        match sasl::verify(&self.accounts.passwords, &nonce, token) {
            Some((user, proof)) => self.grant_sasl(c, &user).map(|()| proof),
            None if token.len() > CREDENTIAL_BYTES_MAX => {
                Err(Denial::by_limit(c, code, Limit::CredentialSize))
            }
            None => Err(Denial::unauthenticated(c, code)),
        }
    }

    fn step_gssapi(
        &self,
        c: &mut Conn,
        acceptor: &dyn Acceptor,
        token: &[u8],
        wall_ms: i64,
    ) -> Result<Option<Bytes>, Denial> {
        let mut exchange = c.gssapi.take().unwrap_or_else(|| acceptor.begin());
        match exchange.step(token, wall_ms) {
            Ok(Step::Challenge(token)) => {
                c.gssapi = Some(exchange);
                Ok(Some(token))
            }
            Ok(Step::Authenticated(user)) => self.grant_sasl(c, &user).map(|()| None),
            Err(rejection) => Err(Denial {
                code: (!rejection.is_transient).then(|| self.accounts.sasl_failure()),
                notice: Notice::KerberosRejected {
                    addr: c.addr,
                    reason: rejection.reason,
                    detail: rejection.detail,
                },
            }),
        }
    }

    fn grant_sasl(&self, c: &mut Conn, user: &str) -> Result<(), Denial> {
        let granted = self.grant(c, Id::new("sasl", user));
        granted.map_err(|limit| Denial::by_limit(c, self.accounts.sasl_failure(), limit))
    }

    /// The attempt that a client's next frame makes, if any.
    pub fn attempt_in(&self, c: &Conn, frame: &Bytes, database: &Database) -> Option<Attempt> {
        match c.stage {
            ConnectionStage::New | ConnectionStage::Queued { .. } => {
                let request = ConnectRequest::from_slice(frame).ok()?;
                let sessions = database.sessions();
                let given = Password::given(request.password.as_deref());
                let is_wrong = sessions.contains(request.session)
                    && given != sessions.password(request.session);
                is_wrong.then_some(Attempt::WrongSessionPassword)
            }
            ConnectionStage::Open(_) => self.attempt_in_request(frame),
            ConnectionStage::Handshaking { .. }
            | ConnectionStage::Closing(_)
            | ConnectionStage::Disconnected(_) => None,
        }
    }

    fn attempt_in_request(&self, frame: &Bytes) -> Option<Attempt> {
        let (header, body) = RequestHeader::split(frame).ok()?;
        if header.op == OpCode::Sasl.to_wire() {
            // An empty token only asks for a challenge.
            let token = Reader::new(body).slice().ok()??;
            let user = sasl::claimed_user(token).unwrap_or_default();
            let claim = self.throttle.hash(user.as_bytes(), b"");
            return (!token.is_empty()).then_some(Attempt::Sasl { claim });
        }
        if header.op != OpCode::Auth.to_wire() || body.len() > CREDENTIAL_BYTES_MAX {
            return None;
        }
        let Request::Auth(packet) = Request::decode(header.op, body).ok()? else {
            return None;
        };
        if packet.scheme.as_deref() != Some("digest") {
            return None;
        }
        let id = digest_id(&packet.auth?);
        let (user, _) = id.split_once(':')?;
        let is_wrong = self
            .accounts
            .super_digest
            .as_deref()
            .is_some_and(|right| right != id && right.split(':').next() == Some(user));
        Some(Attempt::Digest {
            credential: self.throttle.hash(user.as_bytes(), id.as_bytes()),
            is_wrong,
        })
    }

    /// Queues the attempt if its address is throttled, and returns whether it did.
    pub fn try_delay(&mut self, conn: ConnId, c: &Conn, attempt: Attempt, now: Mono) -> bool {
        let addr = c.addr.ip();
        if !self.throttle.is_throttled(addr, now)
            || matches!(attempt, Attempt::Digest { credential, .. }
                if self.throttle.try_bypass(addr, credential))
        {
            return false;
        }
        let claim = match attempt {
            Attempt::Digest { credential, .. } => credential,
            Attempt::Sasl { claim } => claim,
            Attempt::WrongSessionPassword => self.throttle.hash(b":session", b""),
        };
        self.throttle.enqueue(addr, claim, conn);
        true
    }

    /// Removes the delayed attempt of a closed connection.
    pub fn cancel(&mut self, conn: ConnId, c: &Conn) {
        if c.throttled_frame.is_some() {
            self.throttle.cancel(c.addr.ip(), conn);
        }
    }

    /// Forgets idle addresses, and dequeues a connection whose attempt may be checked now.
    pub fn take_due(
        &mut self,
        now: Mono,
        connected: impl Iterator<Item = IpAddr>,
    ) -> Option<ConnId> {
        self.throttle.forget_idle(now, connected);
        self.throttle.take_due(now)
    }

    /// Charges an address for an attempt that has been checked. If the attempt counts as a failure,
    /// returns the reason.
    pub fn charge(
        &mut self,
        addr: IpAddr,
        attempt: Attempt,
        is_connected: bool,
        now: Mono,
    ) -> Option<&'static str> {
        let reason = match attempt {
            Attempt::Digest {
                credential,
                is_wrong,
            } => {
                let is_failure = self.throttle.present(addr, credential, is_wrong, now);
                return is_failure.then_some(if is_wrong {
                    "wrong password for the super user"
                } else {
                    "this address has used another password for the same digest user"
                });
            }
            Attempt::Sasl { .. } if is_connected => return None,
            Attempt::Sasl { .. } => "the SASL token was rejected",
            Attempt::WrongSessionPassword => "wrong session password",
        };
        self.charge_failure(addr, now);
        Some(reason)
    }

    pub fn charge_failure(&mut self, addr: IpAddr, now: Mono) {
        self.throttle.charge(addr, FAILURE_MS, now);
    }
}
