//! The end of the handshake at a [guessed address](gamekeeper_core::base::identity).
//!
//! The dialling server sends what it expects, and the accepting server replies whether it is that process.
//! Neither state machine sees the link before then, so a server of another deployment gets no status. The
//! layout is in `docs/internals/formats.md`.

use super::auth::{receive, send};
use super::error::LinkError;
use crate::credentials::{Block, hash_of};
use bytes::{Buf, BufMut};
use gamekeeper_core::base::identity::{Expectation, Identity, OwnIdentity};
use gamekeeper_core::base::{EnsembleId, Incarnation, ProcessId};
use gamekeeper_core::members::Member;
use std::io;
use tokio::io::{AsyncRead, AsyncWrite};

const BODY_BYTES: usize = 5 * 8 + 1 + size_of::<Block>();
const GUESS_BYTES: usize = BODY_BYTES + 4;

/// The replies differ in every bit, because they have no checksum.
const ACCEPTED: u8 = 0xff;
const REJECTED: u8 = 0;

/// What the dialling server sends.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) struct Guess {
    expectation: Expectation,
    /// The hash of the dialled `host:port`.
    name: Block,
}

impl Guess {
    pub(super) fn new(expectation: Expectation, name: &str) -> Guess {
        let name = hash_of(name);
        Guess { expectation, name }
    }

    pub(super) fn is_met_by(&self, own: &OwnIdentity) -> bool {
        let has_name = own.line.as_ref().is_some_and(|line| self.names(line));
        own.meets(&self.expectation, has_name)
    }

    /// False if the own line of a server shows that the dial was meant for another one.
    pub(super) fn may_mean(&self, own: &OwnIdentity) -> bool {
        own.line
            .as_ref()
            .is_some_and(|line| line.is_wildcard() || self.names(line))
    }

    /// True if the ensemble of the expected process is known to have another voter.
    pub(super) fn has_other_voters(&self) -> bool {
        self.expectation
            .reached
            .is_some_and(|peer| peer.has_other_voters)
    }

    fn names(&self, line: &Member) -> bool {
        !line.is_wildcard() && hash_of(&line.name()) == self.name
    }

    fn encode(&self) -> [u8; GUESS_BYTES] {
        let Expectation { reached, inbound } = self.expectation;
        let mut bytes = [0; GUESS_BYTES];
        let mut out = &mut bytes[..];
        for id in [
            inbound.map(ProcessId::to_wire),
            reached.map(|peer| peer.process.to_wire()),
            reached.map(|peer| peer.incarnation.to_wire()),
            reached.and_then(|peer| peer.ensemble.map(EnsembleId::to_wire)),
            reached.and_then(|peer| peer.deployment.map(ProcessId::to_wire)),
        ] {
            out.put_i64(id.unwrap_or(0));
        }
        out.put_u8(self.has_other_voters().into());
        out.put_slice(&self.name);
        let crc = crc32fast::hash(&bytes[..BODY_BYTES]);
        bytes[BODY_BYTES..].copy_from_slice(&crc.to_be_bytes());
        bytes
    }

    /// `None` if the checksum is wrong.
    fn decode(bytes: &[u8; GUESS_BYTES]) -> Option<Guess> {
        let mut input = &bytes[..];
        let inbound = ProcessId::from_wire(input.get_i64());
        let process = ProcessId::from_wire(input.get_i64());
        let incarnation = Incarnation::from_wire(input.get_i64());
        let ensemble = EnsembleId::from_wire(input.get_i64());
        let deployment = ProcessId::from_wire(input.get_i64());
        let has_other_voters = input.get_u8() != 0;
        let mut name = Block::default();
        input.copy_to_slice(&mut name);
        let reached = process
            .zip(incarnation)
            .map(|(process, incarnation)| Identity {
                process,
                incarnation,
                ensemble,
                deployment,
                has_other_voters,
            });
        let expectation = Expectation { reached, inbound };
        (input.get_u32() == crc32fast::hash(&bytes[..BODY_BYTES]))
            .then_some(Guess { expectation, name })
    }

    /// The dialling server's part. Fails unless the expected process is at the other end.
    pub(super) async fn confirm(
        &self,
        read: &mut (impl AsyncRead + Unpin),
        write: &mut (impl AsyncWrite + Unpin),
    ) -> Result<(), LinkError> {
        send(write, &[&self.encode()]).await?;
        match receive(read).await? {
            [ACCEPTED] => Ok(()),
            _ => Err(LinkError::Unexpected),
        }
    }

    pub(super) async fn read(read: &mut (impl AsyncRead + Unpin)) -> Result<Guess, LinkError> {
        let text = "checksum mismatch in the peer's expectation";
        Guess::decode(&receive(read).await?)
            .ok_or_else(|| io::Error::new(io::ErrorKind::InvalidData, text).into())
    }
}

/// Replies to a [`Guess`].
pub(super) async fn reply(
    write: &mut (impl AsyncWrite + Unpin),
    is_accepted: bool,
) -> Result<(), LinkError> {
    send(write, &[&[if is_accepted { ACCEPTED } else { REJECTED }]]).await
}

#[cfg(test)]
mod tests {
    use super::*;
    use gamekeeper_core::base::ServerId;
    use gamekeeper_core::members::Members;

    const REACHED: Identity = Identity {
        process: ProcessId::new(1),
        incarnation: Incarnation::new(2),
        ensemble: Some(EnsembleId::new(3)),
        deployment: Some(ProcessId::new(4)),
        has_other_voters: true,
    };

    #[test]
    fn a_guess_round_trips_and_every_bit_flip_is_detected() {
        for (reached, inbound) in [(Some(REACHED), None), (None, Some(ProcessId::new(5)))] {
            let guess = Guess::new(Expectation { reached, inbound }, "zk1:2888");
            assert_eq!(Guess::decode(&guess.encode()), Some(guess));
            for bit in 0..GUESS_BYTES * 8 {
                let mut changed = guess.encode();
                changed[bit / 8] ^= 1 << (bit % 8);
                assert_eq!(Guess::decode(&changed), None, "bit {bit}");
            }
        }
    }

    #[test]
    fn a_wildcard_line_may_be_meant_but_proves_nothing() {
        let expectation = Expectation {
            reached: Some(REACHED),
            inbound: None,
        };
        let guess = Guess::new(expectation, "zk1:2888");
        for (host, is_met, may_mean) in [
            ("zk1", true, true),
            ("0.0.0.0", false, true),
            ("staging1", false, false),
        ] {
            let line = format!("server.1={host}:2888:3888");
            let mut file = Members::parse([line.as_str()]).expect("it parses");
            let own = OwnIdentity {
                identity: Identity {
                    process: ProcessId::new(9),
                    deployment: None,
                    ..REACHED
                },
                retired: Vec::new(),
                line: file.0.remove(&ServerId(1)),
            };
            assert_eq!(guess.is_met_by(&own), is_met, "{host}");
            assert_eq!(guess.may_mean(&own), may_mean, "{host}");
        }
    }
}
