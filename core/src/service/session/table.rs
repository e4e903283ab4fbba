//! The replicated table of open sessions.

use crate::base::SessionId;
use crate::proto::Password;
use crate::service::tree::digest::Mix;
use std::collections::BTreeMap;
use std::ops::Bound::{Excluded, Unbounded};

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
struct OpenSession {
    timeout_ms: u32,
    /// `None` means that the session has the password from [`Password::computed`].
    password: Option<Password>,
}

/// A session as a snapshot stores it.
pub struct StoredSession {
    pub id: SessionId,
    pub timeout_ms: u32,
    pub password: Option<Password>,
}

/// The open sessions. Only committed transactions change it, so it is equal on every server at the
/// same zxid.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct SessionTable {
    sessions: BTreeMap<SessionId, OpenSession>,
    digest: u64,
}

impl SessionTable {
    /// Adds or replaces a session. Without a password it has the one that ZooKeeper computes.
    pub fn open(&mut self, session: SessionId, timeout_ms: u32, password: Option<Password>) {
        let new = OpenSession {
            timeout_ms,
            password,
        };
        if let Some(old) = self.sessions.insert(session, new) {
            self.digest = self.digest.wrapping_sub(hash(session, old));
        }
        self.digest = self.digest.wrapping_add(hash(session, new));
    }

    /// Removes a session, if it exists.
    pub fn close(&mut self, session: SessionId) {
        if let Some(old) = self.sessions.remove(&session) {
            self.digest = self.digest.wrapping_sub(hash(session, old));
        }
    }

    pub fn contains(&self, session: SessionId) -> bool {
        self.sessions.contains_key(&session)
    }

    /// The password of an open session.
    pub fn password(&self, session: SessionId) -> Password {
        let stored = self.sessions.get(&session).and_then(|open| open.password);
        stored.unwrap_or_else(|| Password::computed(session))
    }

    /// Every session with its timeout in ms, in order of the ids.
    pub fn iter(&self) -> impl Iterator<Item = (SessionId, u32)> + '_ {
        self.stored()
            .map(|session| (session.id, session.timeout_ms))
    }

    /// The entry of [`SessionTable::iter`] that follows `after`, or the first one.
    pub fn session_after(&self, after: Option<SessionId>) -> Option<(SessionId, u32)> {
        self.sessions
            .range((after.map_or(Unbounded, Excluded), Unbounded))
            .next()
            .map(|(session, open)| (*session, open.timeout_ms))
    }

    /// Like [`SessionTable::iter`], with the stored passwords.
    pub fn stored(&self) -> impl Iterator<Item = StoredSession> + '_ {
        self.sessions.iter().map(|(session, open)| StoredSession {
            id: *session,
            timeout_ms: open.timeout_ms,
            password: open.password,
        })
    }

    pub fn len(&self) -> usize {
        self.sessions.len()
    }

    pub fn is_empty(&self) -> bool {
        self.sessions.is_empty()
    }

    /// The digest of the table. Equal tables have equal digests.
    pub fn digest(&self) -> u64 {
        self.digest
    }
}

const TAG_SESSION: u64 = 5;

/// Like the tree's digest, but with a tag of its own.
fn hash(session: SessionId, open: OpenSession) -> u64 {
    let mix = Mix::new(TAG_SESSION)
        .long(session.0)
        .word(u64::from(open.timeout_ms));
    match open.password {
        Some(password) => mix.bytes(&password.to_bytes()).finish(),
        None => mix.finish(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_digest_depends_on_the_entries_only() {
        let mut a = SessionTable::default();
        let password = |n| Some(Password::new(n, SessionId(1)));
        a.open(SessionId(1), 4000, None);
        a.open(SessionId(2), 5000, None);
        a.open(SessionId(1), 6000, password(1));
        let mut b = SessionTable::default();
        b.open(SessionId(1), 6000, password(1));
        b.open(SessionId(3), 1, None);
        b.open(SessionId(2), 5000, None);
        assert_ne!(a.digest(), b.digest());
        b.close(SessionId(3));
        b.close(SessionId(3));
        assert_eq!(a, b);
        assert_eq!(a.digest(), b.digest());
        b.open(SessionId(1), 6000, password(2));
        assert_ne!(a, b);
        assert_ne!(a.digest(), b.digest());
    }

    /// Snapshots written by versions that stored no passwords contain this digest.
    #[test]
    fn the_digest_without_passwords_is_backward_compatible() {
        let mut table = SessionTable::default();
        table.open(SessionId(7), 4000, None);
        assert_eq!(table.digest(), 0xfaf6_90da_ea5a_12e8);
    }
}
