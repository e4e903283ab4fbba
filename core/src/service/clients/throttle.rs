//! Limits the rate at which each client address can guess passwords.
//!
//! Every address has a leaky bucket, measured in time. A failed attempt adds [`FAILURE_MS`] to its
//! debt. While the debt exceeds [`BURST_MS`], the address's attempts wait in a fair queue. Right
//! and wrong passwords both wait before they are checked, because a delayed reply would otherwise
//! reveal that the password is wrong.
//!
//! The `digest` scheme has no wrong passwords: each one yields an identity, which the client can
//! then try on a node. The throttle therefore remembers the recent credentials of each address.
//! Repeating one is free, a new user name is cheap, and another password for a known user name
//! counts as a failure.
//!
//! Invariant: the state is bounded by `ADDRESSES_MAX`, `CREDENTIALS_MAX` and the number of open
//! connections. An address is forgotten soon after it has paid its debt and has no connection.

mod queue;

use crate::base::fair_queue::client_key;
use crate::base::invariant::{Inconsistency, require_eq};
use crate::base::time::NS_PER_MS;
use crate::base::{ConnId, Mono, earlier};
use crate::service::tree::PathHasher;
use queue::{AttemptQueue, User};
use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::hash::BuildHasher;
use std::net::IpAddr;

/// The debt for a failed attempt, in ms.
pub const FAILURE_MS: u64 = 200;

/// The debt for a `digest` credential whose user name is new for the address, in ms.
pub const NEW_USER_MS: u64 = 10;

/// The debt above which attempts wait, in ms.
pub const BURST_MS: u64 = 5_000;

/// Interval between searches for addresses to forget, and the time for which an address is kept
/// after it has paid its debt, in ms.
pub const FORGET_MS: u64 = 2_000;

/// Maximum number of tracked addresses that have no waiting attempts. At this limit, a new address
/// evicts the one whose debt is paid earliest.
const ADDRESSES_MAX: usize = 4096;

/// Maximum number of credentials remembered for one address. Evicting them all with new user names
/// must cost an attacker more than a failed attempt.
const CREDENTIALS_MAX: usize = 256;

/// Keyed hashes of a credential.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Credential {
    user: User,
    /// 0 stands for a password that was not checked.
    whole: u32,
}

#[derive(Debug, Default)]
struct Address {
    /// When the debt will be paid.
    paid_at: Mono,
    /// The recent credentials from this address, oldest first.
    credentials: VecDeque<Credential>,
    waiting: AttemptQueue,
}

impl Address {
    /// When the next attempt may be checked.
    fn opens_at(&self) -> Mono {
        Mono(self.paid_at.0.saturating_sub(BURST_MS * NS_PER_MS))
    }

    fn remember(&mut self, credential: Credential) {
        if self.credentials.len() == CREDENTIALS_MAX {
            self.credentials.pop_front();
        }
        self.credentials.push_back(credential);
    }
}

#[derive(Debug, Default)]
pub struct Throttle {
    hasher: PathHasher,
    addresses: BTreeMap<IpAddr, Address>,
    /// The addresses with waiting attempts, by [`Address::opens_at`].
    due: BTreeSet<(Mono, IpAddr)>,
    /// When to search for addresses to forget; `None` while there are no addresses.
    forget_at: Option<Mono>,
}

impl Throttle {
    /// `hash_key` is the secret hashing key from the configuration.
    pub fn new(hash_key: u64) -> Throttle {
        Throttle {
            hasher: PathHasher(hash_key),
            ..Throttle::default()
        }
    }

    pub fn hash(&self, user: &[u8], credential: &[u8]) -> Credential {
        let [user, whole] = [user, credential].map(|text| self.hasher.hash_one(text) as u32);
        let whole = whole.max(1);
        Credential { user, whole }
    }

    /// True if a new attempt from this address has to wait.
    pub fn is_throttled(&self, addr: IpAddr, now: Mono) -> bool {
        let address = self.addresses.get(&client_key(addr));
        address.is_some_and(|address| now < address.opens_at() || !address.waiting.is_empty())
    }

    /// Decides whether a credential may bypass the queue of a throttled address, so that a client
    /// is not delayed by guesses for other users. A credential is exempt if the address has
    /// presented it before, and has presented no other password for this user. Any other password
    /// ends the exemption, even if that password is never checked, so the exemption cannot be used
    /// to test guesses.
    pub fn try_bypass(&mut self, addr: IpAddr, credential: Credential) -> bool {
        self.update(addr, |address| {
            let mut of_user = address
                .credentials
                .iter()
                .filter(|known| known.user == credential.user);
            let (Some(&only), None) = (of_user.next(), of_user.next()) else {
                return false;
            };
            if only != credential && only.whole != 0 {
                // Store a placeholder instead of the guess, because the guess must still be charged
                // when it is checked.
                address.remember(Credential { whole: 0, ..only });
            }
            only == credential
        })
    }

    /// Records a `digest` credential. If the credential is new for this address, adds to the
    /// address's debt. Returns true if the attempt counts as a failure: the credential is new, and
    /// either `is_wrong` is set or the address has presented another password for the same user.
    pub fn present(
        &mut self,
        addr: IpAddr,
        credential: Credential,
        is_wrong: bool,
        now: Mono,
    ) -> bool {
        let is_failure = self.update(addr, |address| {
            if address.credentials.contains(&credential) {
                return None;
            }
            let is_known_user = address
                .credentials
                .iter()
                .any(|known| known.user == credential.user);
            address.remember(credential);
            Some(is_wrong || is_known_user)
        });
        if let Some(is_failure) = is_failure {
            self.charge(addr, if is_failure { FAILURE_MS } else { NEW_USER_MS }, now);
        }
        is_failure == Some(true)
    }

    /// Adds to the debt of an address.
    pub fn charge(&mut self, addr: IpAddr, ms: u64, now: Mono) {
        self.forget_at.get_or_insert(now.plus_ms(FORGET_MS));
        self.update(addr, |address| {
            address.paid_at = address.paid_at.max(now).plus_ms(ms);
            address.waiting.end_turn();
        });
    }

    /// Delays an attempt for the user of this credential.
    pub fn enqueue(&mut self, addr: IpAddr, claim: Credential, conn: ConnId) {
        self.update(addr, |address| address.waiting.push(claim.user, conn));
    }

    pub fn cancel(&mut self, addr: IpAddr, conn: ConnId) {
        self.update(addr, |address| address.waiting.remove(conn));
    }

    /// The time at which [`Throttle::take_due`] or [`Throttle::forget_idle`] must next be called.
    pub fn deadline(&self) -> Option<Mono> {
        earlier(self.due.first().map(|(at, _)| *at), self.forget_at)
    }

    /// If a search is due, forgets the addresses that have no debt and are not `connected`.
    pub fn forget_idle(&mut self, now: Mono, connected: impl Iterator<Item = IpAddr>) {
        if self.forget_at.is_none_or(|at| now < at) {
            return;
        }
        let connected: BTreeSet<IpAddr> = connected.map(client_key).collect();
        self.addresses.retain(|key, address| {
            connected.contains(key) || now < address.paid_at.plus_ms(FORGET_MS)
        });
        self.forget_at = (!self.addresses.is_empty()).then(|| now.plus_ms(FORGET_MS));
    }

    /// Dequeues a connection whose attempt may be checked now.
    pub fn take_due(&mut self, now: Mono) -> Option<ConnId> {
        let &(_, addr) = self.due.first().filter(|(at, _)| *at <= now)?;
        self.update(addr, |address| address.waiting.pop())
    }

    /// Changes the state of an address, which is added if necessary, and maintains `due`.
    fn update<T>(&mut self, addr: IpAddr, change: impl FnOnce(&mut Address) -> T) -> T {
        let key = client_key(addr);
        if self.addresses.len() - self.due.len() >= ADDRESSES_MAX
            && !self.addresses.contains_key(&key)
        {
            let idle = self
                .addresses
                .iter()
                .filter(|(_, address)| address.waiting.is_empty());
            if let Some((&paid_first, _)) = idle.min_by_key(|(_, address)| address.paid_at) {
                self.addresses.remove(&paid_first);
            }
        }
        let address = self.addresses.entry(key).or_default();
        self.due.remove(&(address.opens_at(), key));
        let result = change(address);
        if !address.waiting.is_empty() {
            self.due.insert((address.opens_at(), key));
        }
        result
    }

    /// Checks that exactly the `throttled` connections, in ascending order, will become due.
    pub(crate) fn check_invariants(&self, throttled: &[ConnId]) -> Result<(), Inconsistency> {
        let mut due = BTreeSet::new();
        let mut queued = Vec::new();
        for (key, address) in &self.addresses {
            address.waiting.check_invariants()?;
            if !address.waiting.is_empty() {
                due.insert((address.opens_at(), *key));
                queued.extend(address.waiting.conns());
            }
        }
        queued.sort_unstable();
        require_eq("the addresses with attempts have a timer", &self.due, &due)?;
        require_eq(
            "the throttle queues the throttled connections",
            &queued[..],
            throttled,
        )
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::base::invariant::assert_violates;

    #[test]
    fn throttle_state_is_bounded_and_keeps_the_most_throttled_address() {
        let mut throttle = Throttle::new(1);
        let now = Mono(0);
        let guesser = IpAddr::from([192, 0, 2, 1]);
        for n in 0..1000_u32 {
            let credential = throttle.hash(b"user", &n.to_be_bytes());
            throttle.present(guesser, credential, false, now);
        }
        for n in 0..ADDRESSES_MAX as u32 + 100 {
            throttle.charge(n.to_be_bytes().into(), FAILURE_MS, now);
        }
        assert_eq!(throttle.addresses.len(), ADDRESSES_MAX);
        assert_eq!(
            throttle.addresses[&guesser].credentials.len(),
            CREDENTIALS_MAX
        );
        assert!(throttle.is_throttled(guesser, now));
    }

    #[test]
    fn corrupt_state_is_reported() {
        let check = |words, corrupt: fn(&mut Throttle)| {
            let mut throttle = Throttle::new(1);
            throttle.enqueue([10, 0, 0, 1].into(), throttle.hash(b"user", b""), ConnId(1));
            assert_eq!(throttle.check_invariants(&[ConnId(1)]), Ok(()));
            corrupt(&mut throttle);
            assert_violates(throttle.check_invariants(&[ConnId(1)]), words);
        };
        check("timer", |throttle| throttle.due.clear());
    }
}
