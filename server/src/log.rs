//! The operator's log: structured events, rate-limited where a remote host can trigger them.
//!
//! Normal request handling writes only to the audit log, unless a request is slow.

use gamekeeper_core::base::event::{DiskCondition, Notice, Role};
use gamekeeper_core::base::text::escape;
use gamekeeper_core::base::time::NS_PER_MS;
use gamekeeper_core::base::{Event, Limit, Mono, Now, Offender, Problem};
use gamekeeper_core::members::{MemberEntries, id_list};
use std::collections::BTreeMap;
use std::fmt::Display;
use std::net::SocketAddr;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use tracing::{error, info, warn};

/// Maximum messages of one kind per minute, so that clients can neither fill the disk nor drown out
/// other messages.
const MESSAGES_PER_MINUTE_MAX: u32 = 10;

/// Maximum length of logged text that a remote host can influence, in bytes before escaping.
const REMOTE_TEXT_BYTES_MAX: usize = 1000;

/// How often each limit was exceeded. Global, because a process runs one server.
static EXCEEDED: [AtomicU64; Limit::ALL.len()] = [const { AtomicU64::new(0) }; Limit::ALL.len()];

/// The number of rejections and disconnections by a limit, including those that were not logged.
pub fn exceeded_count(limit: Limit) -> u64 {
    EXCEEDED[limit as usize].load(Relaxed)
}

/// Truncates and escapes text that a remote host can influence.
pub(crate) fn printable(text: &dyn Display) -> String {
    let text = text.to_string();
    escape(&text[..text.floor_char_boundary(REMOTE_TEXT_BYTES_MAX)]).into_owned()
}

/// A rate limiter. For each kind of message it holds the start of the current window and the
/// message count.
#[derive(Debug, Default)]
pub(crate) struct RateLimiter(BTreeMap<&'static str, (Mono, u32)>);

impl RateLimiter {
    pub(crate) fn rejected(&mut self, now: Now, addr: SocketAddr, reason: &dyn Display) {
        if self.allow(now, "rejected_client") {
            info!(%addr, reason = %printable(reason), "rejected a client");
        }
    }

    /// Counts and logs a rejection or disconnection by a limit.
    pub(crate) fn exceeded(&mut self, now: Now, limit: Limit, offender: Offender) {
        EXCEEDED[limit as usize].fetch_add(1, Relaxed);
        let (limit, setting, effect) = (limit.name(), limit.setting(), limit.effect());
        if !self.allow(now, limit) {
            return;
        }
        match offender {
            Offender::Address(addr) => warn!(%addr, %limit, setting, "{effect}"),
            Offender::Session(session) => warn!(%session, %limit, setting, "{effect}"),
            Offender::Peer(peer) => warn!(%peer, %limit, setting, "{effect}"),
        }
    }

    pub(crate) fn allow(&mut self, now: Now, kind: &'static str) -> bool {
        let (since, lines) = self.0.entry(kind).or_default();
        if now.mono.ms_since(*since) >= 60_000 {
            if *lines > MESSAGES_PER_MINUTE_MAX {
                let count = *lines - MESSAGES_PER_MINUTE_MAX;
                info!(%kind, count, "suppressed repeated log messages");
            }
            *since = now.mono;
            *lines = 0;
        }
        *lines += 1;
        *lines <= MESSAGES_PER_MINUTE_MAX
    }
}

/// Logs an event. Events that matter to an operator are logged at `info` or above.
pub(crate) fn log(now: Now, event: &Event, limiter: &mut RateLimiter) {
    match event {
        Event::Notice(Notice::ClientRejected { addr, reason }) => {
            limiter.rejected(now, *addr, reason)
        }
        Event::Notice(Notice::AuthFailed { addr, reason }) => {
            if limiter.allow(now, "auth_failed") {
                warn!(%addr, reason, "authentication failed");
            }
        }
        Event::Notice(Notice::AuthThrottled(addr)) => {
            if limiter.allow(now, "auth_throttled") {
                warn!(%addr, "throttling authentication: this address has tried too many passwords");
            }
        }
        Event::Notice(Notice::Problem(
            problem @ (Problem::BootstrapWaits(_) | Problem::BootstrapListens),
        )) => {
            info!(reason = %problem, "waiting to bootstrap");
        }
        Event::Notice(Notice::Problem(problem)) => warn!(%problem, "membership problem"),
        Event::Notice(Notice::LearnerUp(peer)) => info!(%peer, "learner caught up"),
        Event::Notice(Notice::RoleEnded(reason)) => info!(reason, "starting an election"),
        Event::Notice(Notice::ContactLost(true)) => {
            if limiter.allow(now, "contact_lost") {
                warn!(
                    "lost contact with the leader or the quorum; check the network and the other servers"
                );
            }
        }
        Event::Notice(Notice::ContactLost(false)) => {
            if limiter.allow(now, "contact_regained") {
                info!("in contact with the leader and the quorum again");
            }
        }
        Event::Notice(Notice::LearnerDown(peer)) => warn!(%peer, "learner disconnected"),
        Event::Notice(Notice::EpochRejected {
            server,
            epoch,
            known,
        }) => {
            if limiter.allow(now, "rejected_epoch") {
                error!(
                    peer = %server,
                    %epoch,
                    known_epoch = %known,
                    "rejected a peer whose epoch no majority can have accepted; its data is \
                     corrupt or it does not belong to this ensemble"
                );
            }
        }
        Event::Notice(Notice::KerberosRejected {
            addr,
            reason,
            detail,
        }) => {
            // Each reason has its own limit, so that malformed tokens cannot hide the other reasons.
            if limiter.allow(now, reason) {
                warn!(%addr, reason, %detail, "rejected a Kerberos token");
            }
        }
        Event::Notice(Notice::QuotaExceeded(path)) => {
            if limiter.allow(now, "quota_exceeded") {
                warn!(path = %printable(path), "quota exceeded");
            }
        }
        Event::Notice(Notice::LimitExceeded(limit, offender)) => {
            limiter.exceeded(now, *limit, *offender);
        }
        Event::Notice(Notice::DiskFull(true)) => {
            error!("the disk is full; waiting for free space");
        }
        Event::Notice(Notice::DiskLow(true)) => {
            if limiter.allow(now, "disk_low") {
                warn!("disk space is below the reserve; delete znodes or add disk space");
            }
        }
        Event::Notice(Notice::DiskLow(false)) => {
            if limiter.allow(now, "disk_not_low") {
                info!("disk space is above the reserve again");
            }
        }
        Event::Notice(Notice::GrowthRejected(true)) => {
            if limiter.allow(now, "growth_rejected") {
                error!(
                    "rejecting writes that grow the data, because no quorum has disk space for \
                     them; delete znodes or add disk space"
                );
            }
        }
        Event::Notice(Notice::GrowthRejected(false)) => {
            if limiter.allow(now, "growth_accepted") {
                info!("accepting all writes again");
            }
        }
        Event::Notice(Notice::Corruption(site)) => {
            warn!(file = %site.file, offset = site.offset, "found corrupt or missing data");
        }
        Event::Notice(Notice::SlowRequest(slow)) => {
            if limiter.allow(now, "slow_request") {
                warn!(
                    addr = %slow.addr,
                    session = %slow.session,
                    op = ?slow.op,
                    // A string value is quoted, so a path cannot imitate other fields.
                    path = printable(&slow.path.as_deref().unwrap_or_default()).as_str(),
                    request_bytes = slow.request_bytes,
                    response_bytes = slow.response_bytes,
                    latency_ms = slow.latency_ms,
                    "slow request"
                );
            }
        }
        Event::Notice(Notice::Warning(message)) => {
            if limiter.allow(now, message) {
                warn!("{message}");
            }
        }
        // The binary writes the audit log.
        Event::Notice(Notice::DigestMismatch(problem)) => error!(%problem, "digest mismatch"),
        Event::Notice(Notice::Audited(_)) => {}
        Event::Notice(Notice::DiskFull(false)) => info!("disk space is available again"),
        Event::Recovered {
            snapshot,
            last,
            current,
            condition,
            ..
        } => {
            let elapsed_ms = now.mono.0 / NS_PER_MS;
            info!(%snapshot, last_zxid = %last, epoch = %current, elapsed_ms, "recovery complete");
            match condition {
                DiskCondition::Empty if last.0 > 0 => warn!(
                    "starting with imported data; it is discarded if the other servers still run \
                     an ensemble, so stop all servers before you restore a backup"
                ),
                DiskCondition::Intact | DiskCondition::Empty => {}
                DiskCondition::Corrupt { mark } => warn!(
                    logged_zxid = %mark,
                    "the transaction log is corrupt or was lost; this server cannot vote until it has caught \
                     up with a leader"
                ),
                DiskCondition::EpochsLost => warn!(
                    "both epoch files are corrupt; this server cannot vote until it has caught up \
                     with a leader"
                ),
            }
        }
        Event::Role(role) => match role {
            Role::Recovering => info!(role = %"recovering", "role changed"),
            Role::Looking => info!(role = %"looking", "role changed"),
            Role::Electing { leader } => info!(role = %"synchronizing", %leader, "role changed"),
            Role::Leading { epoch } => info!(role = %"leader", %epoch, "role changed"),
            Role::Following { leader, epoch } => {
                info!(role = %"follower", %leader, %epoch, "role changed");
            }
            Role::Observing { leader, epoch } => {
                info!(role = %"observer", %leader, %epoch, "role changed");
            }
            Role::Halted => {}
        },
        Event::SessionExpiring(session) => {
            if limiter.allow(now, "session_expired") {
                info!(%session, "session expired");
            }
        }
        Event::Truncated { zxid } => {
            info!(last_zxid = %zxid, "truncated uncommitted log entries");
        }
        Event::SnapshotInstalled { zxid, .. } => info!(%zxid, "installed the leader's snapshot"),
        Event::SnapshotTaken { zxid } => info!(%zxid, "wrote a snapshot"),
        Event::Halted { reason, .. } => error!(%reason, "server halted"),
        Event::Probe(_) => {}
        Event::Configuration(configuration) => {
            let voters = |members: &MemberEntries| {
                id_list(
                    members
                        .iter()
                        .filter_map(|(id, member)| member.incarnation.map(|_| id)),
                )
            };
            let zxid = configuration.zxid;
            let ensemble = configuration.ensemble;
            let feature_level = configuration.level.0;
            let new = voters(&configuration.members);
            match configuration.outgoing.as_ref().map(voters) {
                Some(old) => info!(%zxid, %ensemble, %old, %new, "entering joint configuration"),
                None => {
                    info!(%zxid, %ensemble, feature_level, voters = %new, "using configuration")
                }
            }
        }
        // The binary rewrites the files.
        Event::RewriteFile { .. }
        | Event::EpochAccepted(_)
        | Event::EpochCurrent(_)
        | Event::Established { .. }
        | Event::Proposed { .. }
        | Event::Acked { .. }
        | Event::Delivered { .. }
        | Event::Applied { .. } => {}
    }
}
