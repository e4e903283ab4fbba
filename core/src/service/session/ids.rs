//! Session ids.
//!
//! An id must never be given out twice, not even by a server that crashed and restarted with its
//! clock set back. The caller therefore passes randomness that differs in every process.

use crate::base::{ServerId, SessionId};

#[derive(Clone, Debug)]
pub struct SessionIds {
    server: ServerId,
    next: u64,
}

/// The bits below the server's byte.
const LOW_BITS: u64 = (1 << 56) - 1;

impl SessionIds {
    /// Creates a generator whose first id is derived from `entropy`. All shifts are unsigned, so
    /// the entropy cannot change the high byte, which identifies the server (ZOOKEEPER-1622).
    pub fn new(server: ServerId, entropy: u64) -> SessionIds {
        SessionIds {
            server,
            next: entropy & LOW_BITS,
        }
    }

    /// Returns the next free id, which is never 0 or `i64::MIN`. As in ZooKeeper, its high byte is
    /// the low byte of the server id. The exception is 0xff, which is replaced by 0, because an
    /// owner field that begins with 0xff denotes a TTL node.
    pub fn next(&mut self, taken: impl Fn(SessionId) -> bool) -> SessionId {
        let server = match self.server.0 as u8 {
            0xff => 0,
            byte => u64::from(byte),
        };
        loop {
            let id = SessionId(((server << 56) | self.next) as i64);
            self.next = self.next.wrapping_add(1) & LOW_BITS;
            if id != SessionId::NONE && id.0 != i64::MIN && !taken(id) {
                return id;
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn session_ids_contain_the_server_id_and_skip_ids_in_use() {
        let mut ids = SessionIds::new(ServerId(200), u64::MAX);
        let first = ids.next(|_| false);
        assert_eq!(first.0 as u64 >> 56, 200);
        let second = ids.next(|_| false);
        assert_eq!(
            second.0 as u64,
            200 << 56,
            "the counter wraps below the server's byte"
        );
        let mut again = SessionIds::new(ServerId(200), u64::MAX);
        assert_eq!(again.next(|id| id == first), second);
    }

    #[test]
    fn the_high_byte_is_the_low_byte_of_the_server_id() {
        for (server, byte) in [(0, 0), (254, 254), (1001, 0xe9), (255, 0), (1023, 0)] {
            let id = SessionIds::new(ServerId(server), 7).next(|_| false);
            assert_eq!(id.0 as u64 >> 56, byte, "{server}");
        }
    }

    #[test]
    fn no_server_gives_out_the_reserved_ids() {
        let mut ids = SessionIds::new(ServerId(128), 0);
        assert_ne!(ids.next(|_| false).0, i64::MIN);
    }
}
