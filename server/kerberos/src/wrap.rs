//! Wrap tokens without confidentiality (RFC 4121, section 4.2.6.2), the only kind that SASL's
//! negotiation uses.

use crate::crypto::{Key, Usage};
use crate::{Reason, Rejection};
use subtle::ConstantTimeEq;

const FLAG_SENT_BY_ACCEPTOR: u8 = 1;
const FLAG_ACCEPTOR_SUBKEY: u8 = 4;

#[derive(Clone, Copy)]
pub(crate) enum Sender {
    Initiator,
    Acceptor,
}

impl Sender {
    fn usage(self) -> Usage {
        match self {
            Sender::Initiator => Usage::InitiatorWrap,
            Sender::Acceptor => Usage::AcceptorWrap,
        }
    }
}

/// The key that protects the wrap tokens of one exchange.
#[derive(Debug)]
pub(crate) struct WrapKey {
    pub key: Key,
    pub is_acceptor_subkey: bool,
}

impl WrapKey {
    /// Builds the header for the checksum calculation, in which the fields for the checksum length
    /// and the rotation count are zero.
    fn header(&self, sender: Sender, sequence: u64) -> [u8; 16] {
        let mut flags = match sender {
            Sender::Initiator => 0,
            Sender::Acceptor => FLAG_SENT_BY_ACCEPTOR,
        };
        if self.is_acceptor_subkey {
            flags |= FLAG_ACCEPTOR_SUBKEY;
        }
        let mut header = [0; 16];
        header[..4].copy_from_slice(&[5, 4, flags, 0xff]);
        header[8..].copy_from_slice(&sequence.to_be_bytes());
        header
    }

    pub(crate) fn wrap(&self, sender: Sender, sequence: u64, message: &[u8]) -> Vec<u8> {
        let mut header = self.header(sender, sequence);
        let checksum = self.key.checksum(sender.usage(), &[message, &header]);
        header[5] = checksum.len() as u8;
        [&header, message, &checksum].concat()
    }

    /// Verifies a token, and its sequence number if one is expected. Returns the message.
    pub(crate) fn unwrap(
        &self,
        sender: Sender,
        expected_sequence: Option<u64>,
        token: &[u8],
    ) -> Result<Vec<u8>, Rejection> {
        let malformed = || Reason::Malformed.because("expected a wrap token for this exchange");
        let (header, body) = token.split_first_chunk::<16>().ok_or_else(malformed)?;
        let [_, _, _, _, c0, c1, r0, r1, sequence @ ..] = *header;
        let sequence = expected_sequence.unwrap_or(u64::from_be_bytes(sequence));
        let expected = self.header(sender, sequence);
        let checksum_bytes = self.key.kind().checksum_bytes();
        if header[..4] != expected[..4]
            || header[8..] != expected[8..]
            || usize::from(u16::from_be_bytes([c0, c1])) != checksum_bytes
            || body.len() < checksum_bytes
        {
            return Err(malformed());
        }
        let mut message = body.to_vec();
        message.rotate_left(usize::from(u16::from_be_bytes([r0, r1])) % body.len());
        let checksum = message.split_off(body.len() - checksum_bytes);
        let expected = self.key.checksum(sender.usage(), &[&message, &expected]);
        if expected.ct_eq(&checksum).into() {
            Ok(message)
        } else {
            Err(Reason::Integrity.because("the wrap token is corrupt or from another exchange"))
        }
    }
}
