//! Encodes and decodes messages, and remembers recent statuses. Every server repeats its status on every election
//! link once per tick, and a status with all its addresses is expensive to convert.

use super::message::Message;
use super::status::Status;
use super::wire::{self, MessageError};
use bytes::Bytes;
use std::collections::VecDeque;
use std::sync::Arc;

/// How many servers' statuses are remembered.
const STATUSES_MAX: usize = 32;

/// The last status of each server, the local one included, with its encoding.
#[derive(Debug, Default)]
pub struct StatusCache(VecDeque<(Arc<Status>, Bytes)>);

impl StatusCache {
    pub fn encode(&mut self, message: &Message) -> Bytes {
        let Message::Status(status) = message else {
            return wire::encode(message);
        };
        if let Some((_, bytes)) = self.0.iter().find(|(known, _)| Arc::ptr_eq(known, status)) {
            return bytes.clone();
        }
        let bytes = wire::encode(message);
        self.insert(status, bytes.clone());
        bytes
    }

    /// # Errors
    /// If the message is malformed.
    pub fn decode(&mut self, bytes: &Bytes) -> Result<Message, MessageError> {
        if let Some((status, _)) = self.0.iter().find(|(_, known)| known == bytes) {
            return Ok(Message::Status(status.clone()));
        }
        let message = wire::decode(bytes)?;
        if let Message::Status(status) = &message {
            // Copy the bytes, because a slice would keep the link's whole read buffer alive.
            self.insert(status, Bytes::copy_from_slice(bytes));
        }
        Ok(message)
    }

    fn insert(&mut self, status: &Arc<Status>, bytes: Bytes) {
        self.0
            .retain(|(known, _)| known.replica.server != status.replica.server);
        self.0.truncate(STATUSES_MAX - 1);
        self.0.push_front((status.clone(), bytes));
    }
}
