//! The hello: the first message in either direction of a connection between servers.
//!
//! It detects mistakes, such as a wrong address or two versions. The status that follows
//! it names the ensemble. It does not protect against attackers. The layout is in `docs/FORMATS.md`.

use bytes::{Buf, BufMut};
use gamekeeper_core::base::ServerId;
use gamekeeper_core::replication::zab::LinkKind;
use std::io;
use thiserror::Error;

/// The first bytes of a hello.
pub const HELLO_MAGIC: u32 = u32::from_be_bytes(*b"GKPW");

/// The first three bytes of a TLS connection: a handshake, in the format of TLS 1.0.
const TLS_BEGIN: u32 = 0x16_03_01;

/// Version of the protocol between servers. Servers with different versions do not connect.
pub const PEER_WIRE_VERSION: u16 = 8;

/// Bytes.
pub const HELLO_BYTES: usize = 24;

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Hello {
    /// True in the hello of the server that dialled, false in the answer.
    pub dialled: bool,
    pub from: ServerId,
    pub to: ServerId,
    /// What the link is for.
    pub kind: LinkKind,
}

/// Why a hello was refused.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Error)]
pub enum HelloError {
    /// Something else than a server connects to this port.
    #[error("it does not begin with a server's hello")]
    Magic,
    #[error("it uses TLS and this server does not: sslQuorum must be the same on all")]
    Tls,
    #[error("its hello does not match its checksum")]
    Checksum,
    #[error(
        "it uses version {0} of the protocol between servers and this server version {PEER_WIRE_VERSION}"
    )]
    Version(u16),
    #[error("it asks for a link of unknown kind {0}")]
    Kind(u8),
    /// The `dialled` flag is wrong.
    #[error("it confuses the two ends of the connection")]
    Side,
    #[error("it wants server {to} and this is server {me}")]
    Addressee { to: ServerId, me: ServerId },
    /// This server itself, or not the one that was dialled.
    #[error("server {0} is not expected here")]
    Stranger(ServerId),
    #[error("it answers for another kind of link")]
    OtherKind,
}

/// Why there is no link with another server.
#[derive(Debug, Error)]
pub(crate) enum LinkError {
    #[error("{0}")]
    Io(io::Error),
    #[error("it has closed the connection; if it is a server of this ensemble, its log says why")]
    Closed,
    /// The time limit passed.
    #[error("no answer within {0} ms")]
    Silence(u64),
    /// The other side is not the server that was dialled.
    #[error("{0}")]
    Hello(#[from] HelloError),
    /// It may be another server, or a client.
    #[error(
        "its certificate names {named}, and that of server {peer} must name {host} or server.{peer} \
         (ssl.quorum.hostnameVerification=false switches this off)"
    )]
    Certificate {
        peer: ServerId,
        host: String,
        named: String,
    },
}

impl From<io::Error> for LinkError {
    fn from(error: io::Error) -> LinkError {
        match error.kind() {
            io::ErrorKind::UnexpectedEof | io::ErrorKind::ConnectionReset => LinkError::Closed,
            _ => LinkError::Io(error),
        }
    }
}

impl LinkError {
    /// False when nobody answers, or something that is no server: that is normal.
    pub(crate) fn is_mistake(&self) -> bool {
        match self {
            LinkError::Silence(_) | LinkError::Closed => false,
            // A certificate was refused.
            LinkError::Io(error) => error.kind() == io::ErrorKind::InvalidData,
            LinkError::Hello(_) | LinkError::Certificate { .. } => true,
        }
    }
}

impl Hello {
    pub fn encode(&self) -> [u8; HELLO_BYTES] {
        let mut bytes = [0; HELLO_BYTES];
        let mut out = &mut bytes[..];
        out.put_u32(HELLO_MAGIC);
        out.put_u16(PEER_WIRE_VERSION);
        out.put_u8(kind_byte(self.kind));
        out.put_u8(u8::from(self.dialled));
        out.put_u16(self.from.0);
        out.put_u16(self.to.0);
        out.put_u64(0);
        let crc = crc32fast::hash(&bytes[..HELLO_BYTES - 4]);
        bytes[HELLO_BYTES - 4..].copy_from_slice(&crc.to_be_bytes());
        bytes
    }

    /// The magic number is checked first and the version before the checksum, so that the error is
    /// the most helpful one.
    pub fn decode(bytes: &[u8; HELLO_BYTES]) -> Result<Hello, HelloError> {
        let mut input = &bytes[..];
        match input.get_u32() {
            HELLO_MAGIC => {}
            begin if begin >> 8 == TLS_BEGIN => return Err(HelloError::Tls),
            _ => return Err(HelloError::Magic),
        }
        let version = input.get_u16();
        if version != PEER_WIRE_VERSION {
            return Err(HelloError::Version(version));
        }
        let (kind, side) = (input.get_u8(), input.get_u8());
        let (from, to) = (ServerId(input.get_u16()), ServerId(input.get_u16()));
        let _reserved = input.get_u64();
        if input.get_u32() != crc32fast::hash(&bytes[..HELLO_BYTES - 4]) {
            return Err(HelloError::Checksum);
        }
        if side > 1 {
            return Err(HelloError::Side);
        }
        Ok(Hello {
            dialled: side == 1,
            from,
            to,
            kind: kind_of(kind)?,
        })
    }

    /// Checks the hello of a server that has dialled this one. It need not be a member.
    pub fn check_dialled(&self, me: ServerId) -> Result<(), HelloError> {
        if !self.dialled {
            Err(HelloError::Side)
        } else if self.to != me {
            Err(HelloError::Addressee { to: self.to, me })
        } else if self.from == me {
            Err(HelloError::Stranger(self.from))
        } else {
            Ok(())
        }
    }

    /// The expected answer to this hello.
    pub fn answer(&self) -> Hello {
        Hello {
            dialled: false,
            from: self.to,
            to: self.from,
            kind: self.kind,
        }
    }

    pub fn check_answer(&self, answer: &Hello) -> Result<(), HelloError> {
        let wanted = self.answer();
        if answer.dialled {
            Err(HelloError::Side)
        } else if answer.from != wanted.from {
            Err(HelloError::Stranger(answer.from))
        } else if answer.to != wanted.to {
            Err(HelloError::Addressee {
                to: answer.to,
                me: wanted.to,
            })
        } else if answer.kind != wanted.kind {
            Err(HelloError::OtherKind)
        } else {
            Ok(())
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
        }
    }

    #[test]
    fn hello_comes_back_as_written_and_every_flipped_bit_is_detected() {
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
        let mut later = hello().encode();
        later[5] = 9;
        assert_eq!(Hello::decode(&later), Err(HelloError::Version(9)));
    }

    #[test]
    fn only_another_server_that_wants_this_one_is_let_in() {
        let check = |hello: Hello| hello.check_dialled(ME);
        let (to, me) = (ServerId(3), ME);
        for (said, expected) in [
            (hello(), Ok(())),
            (hello().answer(), Err(HelloError::Side)),
            (
                Hello { to, ..hello() },
                Err(HelloError::Addressee { to, me }),
            ),
            (
                Hello {
                    from: ME,
                    ..hello()
                },
                Err(HelloError::Stranger(ME)),
            ),
        ] {
            assert_eq!(check(said), expected, "{said:?}");
        }
    }

    #[test]
    fn answer_must_come_from_the_one_that_was_dialled() {
        let good = hello().answer();
        let election = LinkKind::Election;
        assert_eq!(hello().check_answer(&good), Ok(()));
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
            assert!(hello().check_answer(&bad).is_err(), "{bad:?}");
        }
    }
}
