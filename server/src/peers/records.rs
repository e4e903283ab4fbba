//! The record layer of a link that is authenticated by password.
//!
//! The stream of frames is split into records, and each record is encrypted with ChaCha20-Poly1305.
//! Its nonce is its sequence number, so a modified, lost, replayed or reordered record closes the
//! link. The reader returns only verified bytes, because the server counts even a partly received
//! frame as a heartbeat from the peer. The layout is in `docs/internals/formats.md`.

use bytes::{Buf, BufMut, BytesMut};
use chacha20poly1305::{AeadInOut, ChaCha20Poly1305, KeyInit, Nonce, Tag};
use std::pin::{Pin, pin};
use std::task::{Context, Poll, ready};
use std::{fmt, io};
use tokio::io::{AsyncRead, AsyncReadExt, ReadBuf};

/// Largest plaintext of a record, in bytes. It is small, because a slow link must deliver a whole
/// record within the leader timeout.
const RECORD_BYTES_MAX: usize = 4096;
const LENGTH_BYTES: usize = 2;
const TAG_BYTES: usize = 16;

/// Size of the buffer for received records, in bytes.
const READ_BYTES: usize = 64 << 10;

/// The key and the next sequence number of one direction of a link.
pub(crate) struct RecordCipher {
    cipher: ChaCha20Poly1305,
    sequence: u64,
}

impl RecordCipher {
    /// Creates a cipher. `key` must be used for only one direction of one link.
    pub(crate) fn new(key: [u8; 32]) -> RecordCipher {
        RecordCipher {
            cipher: ChaCha20Poly1305::new(&key.into()),
            sequence: 0,
        }
    }

    fn next_nonce(&mut self) -> Nonce {
        let mut nonce = [0; 12];
        nonce[4..].copy_from_slice(&self.sequence.to_be_bytes());
        self.sequence += 1;
        nonce.into()
    }

    /// Replaces the bytes from offset `from` on with records.
    pub(crate) fn encrypt(&mut self, out: &mut Vec<u8>, from: usize) {
        for text in out.split_off(from).chunks_mut(RECORD_BYTES_MAX) {
            let nonce = self.next_nonce();
            let tag = self
                .cipher
                .encrypt_inout_detached(&nonce, &[], (&mut *text).into());
            out.put_u16(text.len() as u16);
            out.put_slice(text);
            out.put_slice(&tag.expect("a record is short enough"));
        }
    }

    /// Removes the first record from `received` and returns its plaintext, or `None` if the record
    /// is incomplete.
    fn decrypt(&mut self, received: &mut BytesMut) -> io::Result<Option<BytesMut>> {
        let invalid = || {
            let text = "a record was corrupted or forged in transit";
            io::Error::new(io::ErrorKind::InvalidData, text)
        };
        let Some(length) = received.first_chunk().copied().map(u16::from_be_bytes) else {
            return Ok(None);
        };
        let length = usize::from(length);
        if length > RECORD_BYTES_MAX {
            return Err(invalid());
        }
        if received.len() < LENGTH_BYTES + length + TAG_BYTES {
            return Ok(None);
        }
        received.advance(LENGTH_BYTES);
        let mut text = received.split_to(length);
        let mut tag = Tag::default();
        received.copy_to_slice(&mut tag);
        let nonce = self.next_nonce();
        let verified = self
            .cipher
            .decrypt_inout_detached(&nonce, &[], text.as_mut().into(), &tag);
        verified.map(|()| Some(text)).map_err(|_| invalid())
    }
}

/// Omits the key.
impl fmt::Debug for RecordCipher {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("RecordCipher").field(&self.sequence).finish()
    }
}

/// The read half of a link. Without a cipher, it passes the bytes through.
pub(crate) struct RecordReader<R> {
    read: R,
    cipher: Option<RecordCipher>,
    received: BytesMut,
    /// The rest of the last verified record.
    text: BytesMut,
}

impl<R> RecordReader<R> {
    pub(crate) fn new(read: R, cipher: Option<RecordCipher>) -> RecordReader<R> {
        RecordReader {
            read,
            cipher,
            received: BytesMut::new(),
            text: BytesMut::new(),
        }
    }
}

impl<R: AsyncRead + Unpin> AsyncRead for RecordReader<R> {
    fn poll_read(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        out: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        let this = self.get_mut();
        let Some(cipher) = &mut this.cipher else {
            return Pin::new(&mut this.read).poll_read(cx, out);
        };
        let capacity = out.remaining();
        while out.remaining() > 0 {
            if !this.text.is_empty() {
                let count = this.text.len().min(out.remaining());
                out.put_slice(&this.text.split_to(count));
            } else if let Some(text) = cipher.decrypt(&mut this.received)? {
                this.text = text;
            } else if out.remaining() < capacity {
                break;
            } else {
                // Release the last record, so that the buffer can be reused.
                this.text = BytesMut::new();
                this.received.reserve(READ_BYTES - this.received.len());
                if ready!(pin!(this.read.read_buf(&mut this.received)).poll(cx))? == 0 {
                    break;
                }
            }
        }
        Poll::Ready(Ok(()))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use tokio::io::{AsyncWriteExt, duplex};

    fn records(text: &[u8]) -> Vec<u8> {
        let mut out = text.to_vec();
        RecordCipher::new([1; 32]).encrypt(&mut out, 0);
        out
    }

    /// Reads a stream that arrives in pieces of 7 bytes. Returns what was read before any error.
    async fn read(stream: &[u8]) -> Vec<u8> {
        let (mut near, far) = duplex(7);
        let writing = async move { drop(near.write_all(stream).await) };
        let reading = async move {
            let mut text = Vec::new();
            let cipher = RecordCipher::new([1; 32]);
            let mut reader = RecordReader::new(far, Some(cipher));
            let _failed = reader.read_to_end(&mut text).await;
            text
        };
        tokio::join!(writing, reading).1
    }

    #[tokio::test]
    async fn only_whole_records_in_their_order_are_read() {
        let text = b"plaintext".repeat(1000);
        let stream = records(&text);
        assert!(!stream.windows(9).any(|window| window == b"plaintext"));
        assert_eq!(read(&stream).await, text);
        let (first, rest) = stream.split_at(LENGTH_BYTES + RECORD_BYTES_MAX + TAG_BYTES);
        assert_eq!(read(&[first, first].concat()).await.len(), RECORD_BYTES_MAX);
        assert_eq!(read(rest).await, []);
        assert_eq!(read(&first[..first.len() - 1]).await, []);
    }

    #[tokio::test]
    async fn every_flipped_bit_is_detected() {
        let stream = records(b"message");
        for bit in 0..stream.len() * 8 {
            let mut changed = stream.clone();
            changed[bit / 8] ^= 1 << (bit % 8);
            assert_eq!(read(&changed).await, [], "bit {bit}");
        }
    }
}
