//! The handshake between servers, with optional password authentication (`quorum.auth.*`).
//!
//! ```text
//! dialler                                  acceptor
//! hello ─────────────────────────────────►
//!       ◄───────────────────────────────── hello, nonce
//! nonce, hash of the user name, proof ───►
//!       ◄───────────────────────────────── proof
//! ```
//!
//! The two proofs and the two encryption keys, one for each direction, are HMACs of the handshake
//! transcript under the user's key, each with its own label. The nonces prevent replay, and the
//! labels prevent reflection. A host that relays the handshake gains nothing, because the hellos
//! name both servers and all later bytes are encrypted. The dialler sends its proof first, so a
//! host that merely connects receives nothing against which it could test passwords offline.
//!
//! The layout is in `docs/internals/formats.md`. In ZooKeeper: `SaslQuorumAuthLearner` and
//! `SaslQuorumAuthServer`, which use DIGEST-MD5 and do not protect later messages.

use super::error::{AuthError, LinkError};
use super::hello::{HELLO_BYTES, Hello};
use super::records::RecordCipher;
use crate::credentials::{Block, Login, PeerAuth, hash_of, keyed};
use gamekeeper_core::base::{Mono, Now};
use gamekeeper_core::service::clients::throttle::{FAILURE_MS, Throttle};
use hmac::{Hmac, Mac};
use sha2::Sha256;
use std::net::IpAddr;
use std::sync::{Mutex, PoisonError};
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt};

/// Limits the failed authentications of each source address, to the same rate as for clients.
#[derive(Debug, Default)]
pub(crate) struct Failures(Mutex<Throttle>);

impl Failures {
    /// Runs `check` unless the address has failed too often. Delaying the response instead would
    /// not slow down a host that opens many connections.
    pub(crate) fn throttle<T>(
        &self,
        addr: IpAddr,
        now: Mono,
        check: impl FnOnce() -> Result<T, AuthError>,
    ) -> Result<T, AuthError> {
        // The throttle groups IPv6 addresses by /64, so an attacker in the members' subnet could
        // lock the members out. Passing a hash of the address instead gives each address its own
        // budget.
        let hash = hash_of(&addr.to_canonical().to_string());
        let addr = IpAddr::from(std::array::from_fn::<u8, 16, _>(|at| hash[at]));
        let mut throttle = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        if throttle.is_throttled(addr, now) {
            return Err(AuthError::Throttled);
        }
        check().inspect_err(|_| throttle.charge(addr, FAILURE_MS, now))
    }
}

/// The keys of one end of a link. Both are `None` if the link is not authenticated by password.
#[derive(Debug, Default)]
pub(crate) struct LinkKeys {
    pub(crate) send: Option<RecordCipher>,
    pub(crate) receive: Option<RecordCipher>,
}

/// The values that are derived from a transcript.
#[derive(Clone, Copy)]
enum Label {
    DiallerProof = 1,
    AcceptorProof = 2,
    DiallerKey = 3,
    AcceptorKey = 4,
}

/// An HMAC over the hellos, the nonces and the hash of the user name, keyed with the user's key.
/// Each of these inputs has a fixed length.
struct Transcript(Hmac<Sha256>);

impl Transcript {
    fn new(
        login: &Login,
        [hello, reply]: [Hello; 2],
        acceptor_nonce: &Block,
        dialler_nonce: &Block,
    ) -> Transcript {
        let mut mac = keyed(&login.key);
        // Version 14 computes the transcript without this flag.
        let is_guess = false;
        mac.update(&Hello { is_guess, ..hello }.encode());
        mac.update(&reply.encode());
        mac.update(acceptor_nonce);
        mac.update(dialler_nonce);
        mac.update(&hash_of(&login.user));
        Transcript(mac)
    }

    fn labelled(&self, label: Label) -> Hmac<Sha256> {
        self.0.clone().chain_update([label as u8])
    }

    fn derive(&self, label: Label) -> Block {
        self.labelled(label).finalize().into_bytes().into()
    }

    /// Compares in constant time.
    fn is_proof_valid(&self, label: Label, proof: &Block) -> bool {
        self.labelled(label).verify_slice(proof).is_ok()
    }

    fn keys(&self, send: Label, receive: Label) -> LinkKeys {
        let key = |label| Some(RecordCipher::new(self.derive(label)));
        LinkKeys {
            send: key(send),
            receive: key(receive),
        }
    }
}

pub(super) async fn receive<const N: usize>(
    read: &mut (impl AsyncRead + Unpin),
) -> Result<[u8; N], LinkError> {
    let mut bytes = [0; N];
    read.read_exact(&mut bytes).await?;
    Ok(bytes)
}

pub(super) async fn send(
    write: &mut (impl AsyncWrite + Unpin),
    parts: &[&[u8]],
) -> Result<(), LinkError> {
    write.write_all(&parts.concat()).await?;
    Ok(write.flush().await?)
}

/// Performs the handshake of the dialling server. `hello` must ask for authentication if `auth` has
/// a login. Returns the reply and the keys.
pub(crate) async fn dial(
    read: &mut (impl AsyncRead + Unpin),
    write: &mut (impl AsyncWrite + Unpin),
    hello: Hello,
    auth: Option<&PeerAuth>,
    now: Now,
) -> Result<(Hello, LinkKeys), LinkError> {
    let login = auth.and_then(|auth| Some((auth.login.as_ref()?, &auth.nonces)));
    send(write, &[&hello.encode()]).await?;
    let reply = Hello::decode(&receive::<HELLO_BYTES>(read).await?)?;
    hello.check_reply(&reply)?;
    let (login, nonces) = match (login, reply.authenticates) {
        (None, false) => return Ok((reply, LinkKeys::default())),
        (None, true) => return Err(AuthError::Demanded(hello.to).into()),
        (Some(_), false) => return Err(AuthError::Disabled(hello.to).into()),
        (Some(login), true) => login,
    };
    let nonce = nonces.generate(now);
    let transcript = Transcript::new(login, [hello, reply], &receive(read).await?, &nonce);
    let proof = transcript.derive(Label::DiallerProof);
    send(write, &[&nonce, &hash_of(&login.user), &proof]).await?;
    match receive(read).await {
        Ok(proof) if transcript.is_proof_valid(Label::AcceptorProof, &proof) => Ok((
            reply,
            transcript.keys(Label::DiallerKey, Label::AcceptorKey),
        )),
        Ok(_) => Err(AuthError::Impostor(login.user.clone()).into()),
        Err(LinkError::Closed) => Err(AuthError::Rejected(login.user.clone()).into()),
        Err(error) => Err(error),
    }
}

/// Performs the rest of the accepting server's handshake, after the caller has checked `hello`.
/// `source` is the dialler's address.
pub(crate) async fn accept(
    read: &mut (impl AsyncRead + Unpin),
    write: &mut (impl AsyncWrite + Unpin),
    hello: Hello,
    auth: Option<&PeerAuth>,
    failures: &Failures,
    source: IpAddr,
    clock: impl Fn() -> Now,
) -> Result<LinkKeys, LinkError> {
    let peer = hello.from;
    let auth = auth.filter(|auth| hello.authenticates || auth.is_required);
    // Reply even if the servers disagree on authentication, so that the dialler can log the reason.
    let reply = Hello {
        authenticates: auth.is_some(),
        ..hello.reply()
    };
    let version = reply.versions.negotiate(hello.versions);
    let agreed_auth = if hello.authenticates && version.is_ok() {
        auth
    } else {
        None
    };
    let Some(auth) = agreed_auth else {
        send(write, &[&reply.encode()]).await?;
        version?;
        return match (hello.authenticates, reply.authenticates) {
            (false, false) => Ok(LinkKeys::default()),
            (false, true) => Err(AuthError::Required(peer).into()),
            (true, _) => Err(AuthError::Disabled(hello.to).into()),
        };
    };
    let nonce = auth.nonces.generate(clock());
    send(write, &[&reply.encode(), &nonce]).await?;
    let dialler_nonce = receive(read).await?;
    let user: Block = receive(read).await?;
    let proof: Block = receive(read).await?;
    let transcript = failures.throttle(source, clock().mono, || {
        let login = auth
            .accepted
            .get(&user)
            .ok_or(AuthError::UnknownUser(peer))?;
        let transcript = Transcript::new(login, [hello, reply], &nonce, &dialler_nonce);
        if !transcript.is_proof_valid(Label::DiallerProof, &proof) {
            let user = login.user.clone();
            return Err(AuthError::WrongPassword { peer, user });
        }
        Ok(transcript)
    })?;
    send(write, &[&transcript.derive(Label::AcceptorProof)]).await?;
    Ok(transcript.keys(Label::AcceptorKey, Label::DiallerKey))
}

#[cfg(test)]
mod tests;
