//! Log messages for the operator: events as sentences, refused clients at a limited rate.
//!
//! Handling a request writes at most to the audit log.

use crate::hello::LinkError;
use gamekeeper_core::base::event::{DiskCondition, Notice, Role};
use gamekeeper_core::base::{Event, Mono, Now, Problem, ServerId};
use gamekeeper_core::members::{Seats, id_list};
use std::collections::{BTreeMap, BTreeSet};
use std::fmt::Display;
use std::io;
use std::net::SocketAddr;
use tracing::{debug, error, info, warn};

/// Most messages of a kind per minute. Clients can neither fill the disk with them nor hide the others.
const REPEATED_MAX: u32 = 10;

/// Most different messages about a server that cannot be reached.
const FAILURES_MAX: usize = 10;

/// How many messages of each kind there were, and since when.
#[derive(Debug, Default)]
pub(crate) struct Repeated(BTreeMap<&'static str, (Mono, u32)>);

impl Repeated {
    pub(crate) fn refused(&mut self, now: Now, addr: SocketAddr, reason: &dyn Display) {
        if self.allow(now, "clients refused") {
            info!("refused client {addr}: {reason}");
        }
    }

    fn allow(&mut self, now: Now, kind: &'static str) -> bool {
        let (since, lines) = self.0.entry(kind).or_default();
        if now.mono.ms_since(*since) >= 60_000 {
            if *lines > REPEATED_MAX {
                info!("{} more {kind}", *lines - REPEATED_MAX);
            }
            (*since, *lines) = (now.mono, 0);
        }
        *lines += 1;
        *lines <= REPEATED_MAX
    }
}

/// Logs why servers do not connect.
#[derive(Debug, Default)]
pub(crate) struct LinkLog {
    refused: Repeated,
    /// What was logged about each server since this one has last connected to it.
    failed: BTreeMap<ServerId, BTreeSet<String>>,
}

impl LinkLog {
    /// Anybody can cause these.
    pub(crate) fn refused(&mut self, now: Now, addr: SocketAddr, reason: &dyn Display) {
        if self.refused.allow(now, "connections of servers refused") {
            warn!("refused a server's connection from {addr}: {reason}");
        }
    }

    /// Mostly because too many files are open, and then again and again.
    pub(crate) fn not_accepted(&mut self, now: Now, error: &io::Error) {
        if self.refused.allow(now, "connections not accepted") {
            warn!("cannot accept a connection: {error}");
        }
    }

    /// This server could not connect to another one. Most of these failures repeat.
    pub(crate) fn failed(&mut self, server: ServerId, place: &str, error: &LinkError) {
        let text = format!("cannot connect to server {server} at {place}: {error}");
        match (self.is_new(server, &text), error.is_mistake()) {
            (false, _) => debug!("{text}"),
            (true, false) => info!("{text}"),
            (true, true) => warn!("{text}"),
        }
    }

    fn is_new(&mut self, server: ServerId, text: &str) -> bool {
        let logged = self.failed.entry(server).or_default();
        logged.len() < FAILURES_MAX && logged.insert(text.to_string())
    }

    pub(crate) fn connected(&mut self, server: ServerId) {
        self.failed.remove(&server);
    }
}

/// Logs an event. Those that matter to an operator are above level `debug`.
pub(crate) fn log(now: Now, event: &Event, repeated: &mut Repeated) {
    match event {
        Event::Notice(Notice::ClientRefused { addr, reason }) => {
            repeated.refused(now, *addr, reason)
        }
        Event::Notice(Notice::Problem(
            problem @ (Problem::BootstrapWaits(_) | Problem::BootstrapListens),
        )) => {
            info!("{problem}");
        }
        Event::Notice(Notice::Problem(problem)) => warn!("{problem}"),
        Event::Notice(Notice::LearnerUp(server)) => info!("server {server} has joined"),
        Event::Notice(Notice::LearnerDown(server)) => warn!("lost server {server}"),
        Event::Notice(Notice::EpochRefused {
            server,
            epoch,
            known,
        }) => {
            if repeated.allow(now, "epochs refused") {
                error!(
                    "refused server {server}: it claims epoch {epoch}, and this server knows {known}. No \
                     majority can have accepted that: its files are damaged, or it is no server of yours"
                );
            }
        }
        Event::Notice(Notice::QuotaExceeded(path)) => {
            if repeated.allow(now, "quotas exceeded") {
                warn!("{path} exceeds its quota");
            }
        }
        Event::Notice(Notice::WatchRefused(session)) => {
            if repeated.allow(now, "watches refused") {
                warn!(
                    "refused a watch of session {session}: its client, or others from the same address, have \
                     too many (gamekeeper.watchBytesPerClient, gamekeeper.watchBytes)"
                );
            }
        }
        Event::Notice(Notice::DiskFull(true)) => {
            error!("the disk is full: this server waits until there is space");
        }
        // The program writes the audit log.
        Event::Notice(Notice::Audited(_)) => {}
        Event::Notice(Notice::DiskFull(false)) => info!("the disk has space again"),
        Event::Recovered {
            snapshot,
            last,
            current,
            condition,
            ..
        } => {
            let ms = now.mono.0 / 1_000_000;
            info!("recovered in {ms} ms: snapshot {snapshot}, log to {last}, epoch {current}");
            match condition {
                DiskCondition::Whole | DiskCondition::Empty => {}
                DiskCondition::Damaged { mark } => warn!(
                    "the log on disk is damaged (it reached {mark}): this server does not vote \
                     until a leader has brought it up to date"
                ),
                DiskCondition::PromisesLost => warn!(
                    "both files with this server's epochs are damaged: it does not vote until a leader \
                     has brought it up to date"
                ),
            }
        }
        Event::Role(role) => match role {
            Role::Recovering => info!("reading the disk"),
            Role::Looking => info!("looking for a leader"),
            Role::Electing { leader } => info!("server {leader} is elected: synchronising"),
            Role::Leading { epoch } => info!("leading in epoch {epoch}"),
            Role::Following { leader, epoch } => {
                info!("following server {leader} in epoch {epoch}")
            }
            Role::Observing { leader, epoch } => {
                info!("following server {leader} in epoch {epoch} without a vote");
            }
            Role::Halted => {}
        },
        Event::SessionExpiring(session) => {
            if repeated.allow(now, "sessions expired") {
                info!("session {session} has expired: its client was silent for too long");
            }
        }
        Event::Truncated { zxid } => {
            info!("cut the log after {zxid}: what followed was never committed");
        }
        Event::SnapshotInstalled { zxid, .. } => info!("took over the leader's state at {zxid}"),
        Event::SnapshotTaken { zxid } => info!("wrote a snapshot at {zxid}"),
        Event::Halted { reason } => error!("stopped: {reason}"),
        Event::Probe(what) => info!("{what}"),
        Event::Configuration(configuration) => {
            let voters = |seats: &Seats| {
                id_list(
                    seats
                        .iter()
                        .filter_map(|(id, seat)| seat.incarnation.map(|_| id)),
                )
            };
            let (zxid, ensemble) = (configuration.zxid, configuration.ensemble);
            let (new, old) = (
                voters(&configuration.members),
                configuration.outgoing.as_ref(),
            );
            match old.map(voters) {
                Some(old) => info!(%zxid, %ensemble, %old, %new, "entering joint configuration"),
                None => info!(%zxid, %ensemble, voters = %new, "using configuration"),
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

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_failure_to_connect_is_logged_once_until_it_succeeds() {
        let mut log = LinkLog::default();
        let (one, two) = (ServerId(1), ServerId(2));
        assert!(log.is_new(one, "refused") && log.is_new(two, "refused"));
        assert!(log.is_new(one, "silent") && !log.is_new(one, "refused"));
        log.connected(one);
        assert!(log.is_new(one, "refused") && !log.is_new(two, "refused"));
        let new = (0..100).filter(|n| log.is_new(one, &n.to_string()));
        assert_eq!(new.count(), FAILURES_MAX - 1);
    }
}
