//! Framing: how frames are found in, and written to, byte streams.
//!
//! The layout is specified in `docs/internals/formats.md`. Clients use ZooKeeper's framing: a
//! length and the data, without a checksum. Between servers, after a `hello` in each direction,
//! every frame has a checksum that covers its sequence number. A corrupted, lost, duplicated or
//! reordered frame therefore closes the link and is never delivered. (ZooKeeper relies on TCP for
//! this.)
//!
//! A length is checked before it is used.

use bytes::{Buf, BufMut, Bytes};
use crc32fast::Hasher;
use gamekeeper_core::proto::{DecodeError, OpCode, Request, RequestHeader, frame_bytes};
use std::io;
use thiserror::Error;

/// Why a stream cannot be read further.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Error)]
pub enum FrameError {
    /// The frame length is invalid. ZooKeeper logs this as "Len error".
    #[error("{}", describe_length(*length))]
    Length { length: i64 },
    /// The frame's content or sequence number differs from what was sent.
    #[error("checksum mismatch in frame {sequence}")]
    Checksum {
        /// The frame's sequence number, counted from 0.
        sequence: u64,
    },
}

/// Why reading has ended.
#[derive(Debug, Error)]
pub(crate) enum ReadEnd {
    /// The driver has closed the connection, or the driver has exited.
    #[error("closed by this server")]
    ClosedLocally,
    #[error("closed by the other side")]
    Eof,
    #[error("{0}")]
    Io(#[from] io::Error),
    /// The data is malformed.
    #[error("{0}")]
    Wire(#[from] FrameError),
}

fn describe_length(length: i64) -> String {
    let bytes = i32::try_from(length).unwrap_or_default().to_be_bytes();
    match str::from_utf8(&bytes) {
        Ok(word) if word.chars().all(|c| c.is_ascii_graphic()) => {
            format!("received {word:?}, which is neither a request nor a known four-letter command")
        }
        Ok(_) | Err(_) => format!("frame length {length} is out of range"),
    }
}

/// The result of looking for frames at the start of a buffer.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct WholeFrames {
    /// Total length of the complete, valid frames.
    pub whole: usize,
    /// Length of the next frame as far as it is known, header included, or the error in that frame.
    pub next: Result<usize, FrameError>,
}

/// Client frames: length and payload.
#[derive(Clone, Copy, Debug)]
pub struct ClientFraming {
    /// Largest payload, bytes.
    pub bytes_max: usize,
}

impl ClientFraming {
    /// Finds the complete frames at the start of `bytes`. The next call must start after them.
    pub fn find_frames(&mut self, bytes: &[u8]) -> WholeFrames {
        let mut whole = 0;
        loop {
            let rest = &bytes[whole..];
            // An empty frame is invalid too, because it cannot contain a request header.
            match frame_bytes(rest, 1..=self.bytes_max) {
                Ok(frame) if frame <= rest.len() => whole += frame,
                next => {
                    let next = next.map_err(|length| FrameError::Length {
                        length: length.into(),
                    });
                    return WholeFrames { whole, next };
                }
            }
        }
    }
}

/// The opcode of a request whose first bytes, from its length on, are `start`.
pub(crate) fn peek_op(start: &[u8]) -> Option<OpCode> {
    let (header, _) = RequestHeader::split(start.get(size_of::<i32>()..)?).ok()?;
    OpCode::from_wire(header.op)
}

/// Removes the first frame from a batch that [`ClientFraming`] has checked.
pub fn take_client_frame(batch: &mut Bytes) -> Option<Bytes> {
    if batch.is_empty() {
        return None;
    }
    let length = batch.get_i32();
    Some(batch.split_to(length as usize))
}

fn has_op(frame: &[u8], op: OpCode) -> bool {
    frame.get(4..8) == Some(&op.to_wire().to_be_bytes()[..])
}

pub(crate) fn is_authentication(frame: &[u8]) -> bool {
    has_op(frame, OpCode::Auth) || has_op(frame, OpCode::Sasl)
}

/// The payload of the first frame of a batch that [`ClientFraming`] has checked.
pub(crate) fn peek_client_frame(batch: &[u8]) -> Option<&[u8]> {
    let (length, rest) = batch.split_first_chunk()?;
    rest.get(..i32::from_be_bytes(*length) as usize)
}

pub(crate) fn is_ping(frame: &[u8]) -> bool {
    has_op(frame, OpCode::Ping)
}

/// True for a request that may end its connection, so that no later ping may be answered first.
fn is_ping_barrier(frame: &Bytes) -> bool {
    let decoded = RequestHeader::split(frame).map(|(header, _)| Request::decode(header.op, &[]));
    matches!(decoded, Err(_) | Ok(Err(DecodeError::Unimplemented(_))))
        || has_op(frame, OpCode::CloseSession)
        || is_authentication(frame)
}

/// Removes the pings that precede the first barrier in a batch, and returns their number. The other
/// frames are copied, so that they do not keep a read buffer full of pings in memory.
pub(crate) fn remove_pings(batch: &mut Bytes, has_barrier: &mut bool) -> usize {
    let mut rest = Vec::with_capacity(batch.len());
    let mut pings = 0;
    while let Some(frame) = take_client_frame(batch) {
        *has_barrier |= is_ping_barrier(&frame);
        if !*has_barrier && has_op(&frame, OpCode::Ping) {
            pings += 1;
        } else {
            put_client_frame(&mut rest, &frame);
        }
    }
    *batch = rest.into();
    pings
}

/// Appends a client frame.
pub fn put_client_frame(out: &mut Vec<u8>, payload: &[u8]) {
    put_client_length(out, payload.len());
    out.put_slice(payload);
}

/// Appends the header of a client frame.
pub(crate) fn put_client_length(out: &mut Vec<u8>, bytes: usize) {
    out.put_i32(i32::try_from(bytes).expect("a reply fits its length field"));
}

/// How much of a message a frame between servers holds. Whole messages may come between the parts of
/// another.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum FrameKind {
    Whole = 0,
    Part = 1,
    LastPart = 2,
}

/// The bits of the length in the first word of a peer frame. The kind is above them.
const LENGTH_BITS: u32 = 30;

/// Returns the kind and the payload length in the first word of a peer frame, if the kind is valid.
pub fn split_peer_word(word: u32) -> Option<(FrameKind, usize)> {
    let kind = match word >> LENGTH_BITS {
        0 => FrameKind::Whole,
        1 => FrameKind::Part,
        2 => FrameKind::LastPart,
        _ => return None,
    };
    Some((kind, (word % (1 << LENGTH_BITS)) as usize))
}

/// Frames between servers: the kind and length, their complement, a checksum and the payload. The
/// complement reveals a corrupt length immediately. Without it, the receiver would keep waiting for
/// the rest of an overlong frame, and would take the bytes of later frames as a sign that the link
/// is healthy.
#[derive(Clone, Copy, Debug)]
pub struct PeerFraming {
    /// Largest payload, bytes.
    pub bytes_max: usize,
    /// Number of frames found so far.
    pub sequence: u64,
}

/// Bytes before a peer's payload.
pub const PEER_HEADER_BYTES: usize = 12;

impl PeerFraming {
    /// Finds the complete frames at the start of `bytes`. The next call must start after them.
    pub fn find_frames(&mut self, bytes: &[u8]) -> WholeFrames {
        let mut whole = 0;
        loop {
            let rest = &bytes[whole..];
            let Some(mut header) = rest.get(..PEER_HEADER_BYTES) else {
                let next = Ok(PEER_HEADER_BYTES);
                return WholeFrames { whole, next };
            };
            let word = header.get_u32();
            let complement = header.get_u32();
            let crc = header.get_u32();
            if word != !complement {
                let sequence = self.sequence;
                let next = Err(FrameError::Checksum { sequence });
                return WholeFrames { whole, next };
            }
            let valid = split_peer_word(word).filter(|(_, length)| *length <= self.bytes_max);
            let Some((_, length)) = valid else {
                let length = word.into();
                let next = Err(FrameError::Length { length });
                return WholeFrames { whole, next };
            };
            let frame = PEER_HEADER_BYTES + length;
            let Some(payload) = rest.get(PEER_HEADER_BYTES..frame) else {
                let next = Ok(frame);
                return WholeFrames { whole, next };
            };
            if peer_checksum(self.sequence, word, payload) != crc {
                let sequence = self.sequence;
                let next = Err(FrameError::Checksum { sequence });
                return WholeFrames { whole, next };
            }
            self.sequence += 1;
            whole += frame;
        }
    }
}

/// Removes the first frame from a batch that [`PeerFraming`] has checked.
pub fn take_peer_frame(batch: &mut Bytes) -> Option<(FrameKind, Bytes)> {
    if batch.is_empty() {
        return None;
    }
    let (kind, length) = split_peer_word(batch.get_u32()).expect("the frame has been checked");
    batch.advance(PEER_HEADER_BYTES - 4);
    Some((kind, batch.split_to(length)))
}

/// Appends a peer frame with the given sequence number.
pub fn put_peer_frame(out: &mut Vec<u8>, sequence: u64, kind: FrameKind, payload: &[u8]) {
    assert!(
        payload.len() < 1 << LENGTH_BITS,
        "a message fits its length field"
    );
    let word = ((kind as u32) << LENGTH_BITS) | payload.len() as u32;
    out.put_u32(word);
    out.put_u32(!word);
    out.put_u32(peer_checksum(sequence, word, payload));
    out.put_slice(payload);
}

fn peer_checksum(sequence: u64, word: u32, payload: &[u8]) -> u32 {
    let mut header = [0; 12];
    header[..8].copy_from_slice(&sequence.to_be_bytes());
    header[8..].copy_from_slice(&word.to_be_bytes());
    let mut hasher = Hasher::new();
    hasher.update(&header);
    hasher.update(payload);
    hasher.finalize()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn client(bytes: &[u8]) -> WholeFrames {
        ClientFraming { bytes_max: 10 }.find_frames(bytes)
    }

    const NEW_LINK: PeerFraming = PeerFraming {
        bytes_max: 10,
        sequence: 0,
    };

    fn peer(bytes: &[u8]) -> WholeFrames {
        let mut framing = NEW_LINK;
        framing.find_frames(bytes)
    }

    fn too_long(length: i64) -> Result<usize, FrameError> {
        Err(FrameError::Length { length })
    }

    #[test]
    fn client_frame_length_is_validated_as_in_zookeeper() {
        for (length, expected) in [
            (1, Ok(5)),
            (10, Ok(14)),
            (11, too_long(11)),
            (0, too_long(0)),
            (-1, too_long(-1)),
            (i32::MIN, too_long(i64::from(i32::MIN))),
            (i32::from_be_bytes(*b"ruok"), too_long(0x7275_6f6b)),
        ] {
            let found = client(&length.to_be_bytes());
            assert_eq!((found.whole, found.next), (0, expected), "{length}");
        }
    }

    #[test]
    fn valid_frames_before_an_invalid_one_are_kept() {
        let mut bytes = Vec::new();
        put_client_frame(&mut bytes, b"one");
        put_client_frame(&mut bytes, b"two");
        bytes.extend([0xff; 9]);
        let found = client(&bytes);
        assert_eq!((found.whole, found.next), (14, too_long(-1)));
        let mut batch = Bytes::copy_from_slice(&bytes[..found.whole]);
        assert_eq!(take_client_frame(&mut batch).as_deref(), Some(&b"one"[..]));
        assert_eq!(take_client_frame(&mut batch).as_deref(), Some(&b"two"[..]));
        assert_eq!(take_client_frame(&mut batch), None);
    }

    #[test]
    fn stream_split_at_any_offset_yields_the_same_frames() {
        let mut stream = Vec::new();
        for (sequence, payload) in [&b"a"[..], b"", b"ten bytes."].iter().enumerate() {
            put_peer_frame(&mut stream, sequence as u64, FrameKind::Whole, payload);
        }
        for at in 0..=stream.len() {
            let mut framing = NEW_LINK;
            let first = framing.find_frames(&stream[..at]);
            let second = framing.find_frames(&stream[first.whole..]);
            assert_eq!(first.whole + second.whole, stream.len(), "split at {at}");
            let missing = first.next.expect("the stream is valid");
            assert!(
                missing > at - first.whole,
                "split at {at}: the next frame must be incomplete"
            );
        }
    }

    #[test]
    fn every_flipped_bit_of_a_peer_frame_is_detected() {
        let mut frame = Vec::new();
        put_peer_frame(&mut frame, 0, FrameKind::Whole, b"message");
        put_peer_frame(&mut frame, 1, FrameKind::Whole, b"x");
        let first = frame.len() - PEER_HEADER_BYTES - 1;
        for bit in 0..first * 8 {
            let mut changed = frame.clone();
            changed[bit / 8] ^= 1 << (bit % 8);
            assert_eq!(peer(&changed).whole, 0, "bit {bit}");
            assert!(peer(&changed).next.is_err(), "bit {bit} waits for more");
        }
    }

    #[test]
    fn lost_duplicated_and_reordered_frames_are_detected() {
        let frames = [0, 1, 2].map(|sequence| {
            let mut frame = Vec::new();
            put_peer_frame(&mut frame, sequence, FrameKind::Whole, b"same");
            frame
        });
        for (order, good) in [
            ([0, 1, 2], 3),
            ([0, 2, 1], 1),
            ([0, 0, 1], 1),
            ([1, 2, 0], 0),
        ] {
            let stream: Vec<u8> = order.iter().flat_map(|&n| frames[n].clone()).collect();
            assert_eq!(peer(&stream).whole, good * frames[0].len(), "{order:?}");
        }
    }
}
