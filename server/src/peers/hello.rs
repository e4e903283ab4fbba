//! The hello: the first message in either direction of a connection between servers.
//!
//! The hello negotiates the protocol version, and detects misconfiguration, such as a wrong
//! address. The ensemble is identified by the status message that follows. The hello does not
//! authenticate the peer; passwords and TLS do. The layout is in `docs/internals/formats.md`, and
//! is the same in every release.

use crate::config::HostConfig;
use bytes::{Buf, BufMut};
use gamekeeper_core::base::ServerId;
use gamekeeper_core::replication::zab::LinkKind;
use std::fmt;
use thiserror::Error;

/// The first bytes of a hello.
pub const HELLO_MAGIC: u32 = u32::from_be_bytes(*b"GKPW");

/// The first version in which a dial to a guessed address names the process that it expects.
const EXPECTATION_VERSION: u16 = 15;

/// The first three bytes of a TLS connection: a handshake, in the format of TLS 1.0.
const TLS_PREFIX: u32 = 0x16_03_01;

/// The versions of the peer protocol that a server speaks.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Versions {
    pub oldest: u16,
    pub newest: u16,
}

impl Versions {
    /// The versions of this release. They must include the newest version of the previous release.
    pub const SUPPORTED: Versions = Versions {
        oldest: 14,
        newest: 15,
    };

    /// Returns the version of a link, which is the newest one that both servers speak.
    pub fn negotiate(self, peer: Versions) -> Result<u16, HelloError> {
        let version = self.newest.min(peer.newest);
        if version < self.oldest.max(peer.oldest) {
            return Err(HelloError::Version { own: self, peer });
        }
        Ok(version)
    }
}

impl fmt::Display for Versions {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if self.oldest == self.newest {
            write!(f, "version {}", self.newest)
        } else {
            write!(f, "versions {} to {}", self.oldest, self.newest)
        }
    }
}

/// Length of an encoded hello.
pub const HELLO_BYTES: usize = 24;

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Hello {
    /// True in the hello of the server that dialled, false in the reply.
    pub dialled: bool,
    pub from: ServerId,
    pub to: ServerId,
    /// The purpose of the link.
    pub kind: LinkKind,
    /// The dialling server asks for password authentication, or the reply agrees to it.
    pub authenticates: bool,
    /// The sender's protocol versions.
    pub versions: Versions,
    /// The dialling server has guessed the address. Version 14 ignores this flag.
    pub is_guess: bool,
}

/// Why a hello was rejected.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Error)]
pub enum HelloError {
    /// The other side is not a Gamekeeper server.
    #[error("the connection does not begin with a Gamekeeper hello")]
    Magic,
    #[error("the peer uses TLS and this server does not: set sslQuorum identically on all servers")]
    Tls,
    #[error("checksum mismatch in the peer's hello")]
    Checksum,
    #[error(
        "the peer speaks protocol {peer}, but this server speaks {own}: upgrade or roll back one \
         release at a time"
    )]
    Version { own: Versions, peer: Versions },
    #[error("the peer requested unknown link kind {0}")]
    Kind(u8),
    /// The `dialled` flag is wrong.
    #[error("the peer's hello has the wrong direction flag")]
    Direction,
    #[error("the peer's hello is addressed to server {to}, but this is server {me}")]
    Addressee { to: ServerId, me: ServerId },
    /// The sender has this server's own id, or is not the server that was dialled.
    #[error("the peer has the unexpected server id {0}")]
    UnexpectedPeer(ServerId),
    #[error("the peer replied with a different link kind")]
    OtherKind,
    #[error("the peer's hello has the unknown authentication method {0}")]
    Method(u8),
}

impl Hello {
    /// The hello with which a server dials another.
    pub(crate) fn dialling(config: &HostConfig, to: ServerId, kind: LinkKind) -> Hello {
        Hello {
            dialled: true,
            from: config.me,
            to,
            kind,
            authenticates: config
                .peer_auth
                .as_ref()
                .is_some_and(|auth| auth.login.is_some()),
            versions: Versions::SUPPORTED,
            is_guess: false,
        }
    }

    pub fn encode(&self) -> [u8; HELLO_BYTES] {
        let mut bytes = [0; HELLO_BYTES];
        let mut out = &mut bytes[..];
        out.put_u32(HELLO_MAGIC);
        out.put_u16(self.versions.newest);
        out.put_u8(kind_byte(self.kind));
        out.put_u8(u8::from(self.dialled));
        out.put_u16(self.from.0);
        out.put_u16(self.to.0);
        out.put_u8(u8::from(self.authenticates));
        out.put_u16(self.versions.oldest);
        out.put_u8(u8::from(self.is_guess));
        let crc = crc32fast::hash(&bytes[..HELLO_BYTES - 4]);
        bytes[HELLO_BYTES - 4..].copy_from_slice(&crc.to_be_bytes());
        bytes
    }

    /// Decodes a hello. Checks the magic number before the checksum, so that the most helpful
    /// error is reported.
    pub fn decode(bytes: &[u8; HELLO_BYTES]) -> Result<Hello, HelloError> {
        let mut input = &bytes[..];
        match input.get_u32() {
            HELLO_MAGIC => {}
            begin if begin >> 8 == TLS_PREFIX => return Err(HelloError::Tls),
            _ => return Err(HelloError::Magic),
        }
        let newest = input.get_u16();
        let kind = input.get_u8();
        let direction = input.get_u8();
        let from = ServerId(input.get_u16());
        let to = ServerId(input.get_u16());
        let method = input.get_u8();
        let oldest = input.get_u16();
        let is_guess = input.get_u8() != 0;
        input.advance(4);
        if input.get_u32() != crc32fast::hash(&bytes[..HELLO_BYTES - 4]) {
            return Err(HelloError::Checksum);
        }
        if direction > 1 {
            return Err(HelloError::Direction);
        }
        if method > 1 {
            return Err(HelloError::Method(method));
        }
        Ok(Hello {
            authenticates: method == 1,
            dialled: direction == 1,
            from,
            to,
            kind: kind_of(kind)?,
            versions: Versions { oldest, newest },
            is_guess,
        })
    }

    /// Checks the hello of a server that has dialled this one. That server need not be a member.
    pub fn check_dialled(&self, me: ServerId) -> Result<(), HelloError> {
        if !self.dialled {
            Err(HelloError::Direction)
        } else if self.to != me {
            Err(HelloError::Addressee { to: self.to, me })
        } else if self.from == me {
            Err(HelloError::UnexpectedPeer(self.from))
        } else {
            Ok(())
        }
    }

    /// This release's reply to this hello.
    pub fn reply(&self) -> Hello {
        Hello {
            dialled: false,
            from: self.to,
            to: self.from,
            versions: Versions::SUPPORTED,
            is_guess: false,
            ..*self
        }
    }

    /// True if an expectation follows the handshake of this hello and its `reply`.
    pub(crate) fn has_expectation(&self, reply: &Hello) -> bool {
        let version = self.versions.negotiate(reply.versions);
        self.is_guess && version.is_ok_and(|version| version >= EXPECTATION_VERSION)
    }

    pub fn check_reply(&self, reply: &Hello) -> Result<(), HelloError> {
        let wanted = self.reply();
        if reply.dialled {
            Err(HelloError::Direction)
        } else if reply.from != wanted.from {
            Err(HelloError::UnexpectedPeer(reply.from))
        } else if reply.to != wanted.to {
            Err(HelloError::Addressee {
                to: reply.to,
                me: wanted.to,
            })
        } else if reply.kind != wanted.kind {
            Err(HelloError::OtherKind)
        } else {
            self.versions.negotiate(reply.versions).map(drop)
        }
    }
}

fn kind_byte(kind: LinkKind) -> u8 {
    match kind {
        LinkKind::Election => 1,
        LinkKind::Learner => 2,
    }
}

fn kind_of(byte: u8) -> Result<LinkKind, HelloError> {
    match byte {
        1 => Ok(LinkKind::Election),
        2 => Ok(LinkKind::Learner),
        other => Err(HelloError::Kind(other)),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const ME: ServerId = ServerId(2);

    fn hello() -> Hello {
        Hello {
            dialled: true,
            from: ServerId(1),
            to: ME,
            kind: LinkKind::Learner,
            authenticates: true,
            versions: Versions {
                oldest: 11,
                newest: 300,
            },
            is_guess: true,
        }
    }

    #[test]
    fn hello_round_trips_and_every_bit_flip_is_detected() {
        let bytes = hello().encode();
        assert_eq!(Hello::decode(&bytes), Ok(hello()));
        for bit in 0..HELLO_BYTES * 8 {
            let mut changed = bytes;
            changed[bit / 8] ^= 1 << (bit % 8);
            assert!(Hello::decode(&changed).is_err(), "bit {bit}");
        }
    }

    #[test]
    fn magic_is_checked_before_the_checksum() {
        assert_eq!(
            Hello::decode(b"GET / HTTP/1.1\r\nHost: zk"),
            Err(HelloError::Magic)
        );
        assert_eq!(
            Hello::decode(b"\x16\x03\x01 \x00 the rest is secret"),
            Err(HelloError::Tls)
        );
    }

    #[test]
    fn both_servers_choose_the_newest_common_version() {
        let range = |(oldest, newest)| Versions { oldest, newest };
        for (a, b, expected) in [
            ((11, 11), (11, 12), Some(11)),
            ((11, 13), (12, 14), Some(13)),
            ((11, 11), (12, 13), None),
            ((11, 13), (13, 11), None),
        ] {
            assert_eq!(range(a).negotiate(range(b)).ok(), expected);
            assert_eq!(range(b).negotiate(range(a)).ok(), expected);
        }
    }

    #[test]
    fn only_another_server_that_addresses_this_one_is_accepted() {
        let check = |hello: Hello| hello.check_dialled(ME);
        let to = ServerId(3);
        let me = ME;
        for (received, expected) in [
            (hello(), Ok(())),
            (hello().reply(), Err(HelloError::Direction)),
            (
                Hello { to, ..hello() },
                Err(HelloError::Addressee { to, me }),
            ),
            (
                Hello {
                    from: ME,
                    ..hello()
                },
                Err(HelloError::UnexpectedPeer(ME)),
            ),
        ] {
            assert_eq!(check(received), expected, "{received:?}");
        }
    }

    #[test]
    fn reply_must_come_from_the_dialled_server() {
        let good = hello().reply();
        let election = LinkKind::Election;
        assert_eq!(hello().check_reply(&good), Ok(()));
        for bad in [
            hello(),
            Hello {
                from: ServerId(3),
                ..good
            },
            Hello {
                to: ServerId(3),
                ..good
            },
            Hello {
                kind: election,
                ..good
            },
        ] {
            assert!(hello().check_reply(&bad).is_err(), "{bad:?}");
        }
    }
}
