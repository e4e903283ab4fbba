//! Splits a byte stream into frames: 4 bytes of length, then the data.

use crate::limits::REPLY_BYTES_MAX;
use bytes::{Buf, Bytes, BytesMut};
use gamekeeper_protocol::{FRAME_HEADER_BYTES, frame_bytes};
use thiserror::Error;

/// An invalid length.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Error)]
#[error("frame length {0} is outside 0..={REPLY_BYTES_MAX}")]
pub struct BadLength(pub i32);

/// Buffers received bytes and returns complete frames.
#[derive(Debug, Default)]
pub struct FrameDecoder {
    bytes: BytesMut,
}

impl FrameDecoder {
    /// Adds received bytes.
    pub fn feed(&mut self, bytes: &[u8]) {
        self.bytes.extend_from_slice(bytes);
    }

    /// Returns the next frame without its length prefix, or `None` if no frame is complete.
    ///
    /// # Errors
    ///
    /// The length is invalid. The caller must close the connection.
    pub fn next_frame(&mut self) -> Result<Option<Bytes>, BadLength> {
        let length = frame_bytes(&self.bytes, 0..=REPLY_BYTES_MAX).map_err(BadLength)?;
        if self.bytes.len() < length {
            return Ok(None);
        }
        let mut frame = self.bytes.split_to(length).freeze();
        frame.advance(FRAME_HEADER_BYTES);
        Ok(Some(frame))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn frames_are_complete_however_the_bytes_arrive() {
        let stream = [0, 0, 0, 2, 7, 8, 0, 0, 0, 0, 0, 0, 0, 1, 9];
        for chunk in 1..=stream.len() {
            let mut frame_decoder = FrameDecoder::default();
            let mut frames = Vec::new();
            for part in stream.chunks(chunk) {
                frame_decoder.feed(part);
                while let Some(frame) = frame_decoder.next_frame().expect("valid lengths") {
                    frames.push(frame.to_vec());
                }
            }
            assert_eq!(frames, vec![vec![7, 8], vec![], vec![9]]);
        }
    }

    #[test]
    fn an_invalid_length_is_an_error() {
        for bad in [-1, i32::MAX] {
            let mut frame_decoder = FrameDecoder::default();
            frame_decoder.feed(&i32::to_be_bytes(bad));
            assert_eq!(frame_decoder.next_frame(), Err(BadLength(bad)));
        }
    }
}
