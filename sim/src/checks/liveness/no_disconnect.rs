//! `NoDisconnect`: an available server closes no client connection. The promises of an episode cover
//! the clients of other servers, and the clients that time out.
//!
//! Each connection that a server closes is an occasion, and so is each serving server that has closed
//! none at a tick.

use crate::checks::check::{Check, Lifetime, Registration};
use crate::checks::findings::Findings;
use crate::checks::invariant::Invariant;
use crate::model::cluster::ClusterModel;
use crate::model::connections::SessionClose;
use crate::model::observation::{Fact, FactKind, Observation};
use crate::model::servers::ServerModel;
use crate::record::cluster_state::with_cluster_state;
use crate::setup::exemption::{Exemption, ExemptionSet};
use gamekeeper_core::base::{ServerId, SessionId};
use gamekeeper_io::time::NS_PER_MS;
use gamekeeper_reports::rundir::{Evidence, Source};
use gamekeeper_workload::LostConnection;
use std::ops::{Range, RangeInclusive};

#[derive(Default)]
struct NoDisconnect;

inventory::submit!(Registration::new::<NoDisconnect>(
    &[Invariant::NoDisconnect],
    Lifetime::Run,
    &[FactKind::Tick]
));

impl Check for NoDisconnect {
    fn observe(&mut self, seen: &Observation<'_>, model: &ClusterModel, findings: &mut Findings) {
        let Fact::Tick(tick) = seen.fact else { return };
        let closed = tick.lost.iter().filter(|lost| !lost.is_timeout());
        for lost in closed.clone() {
            let exemptions =
                excuse_loss(lost, model) | Exemption::LateConnect.when(model.log().has_moved(lost));
            findings.require_unless(Invariant::NoDisconnect, exemptions, false, || {
                with_cluster_state(describe_lost(lost, model), model, &tick.outstanding)
            });
        }
        let health = model.health();
        for server in model.servers().iter().filter(|server| server.serves()) {
            let server = u32::from(server.id.0);
            if closed.clone().all(|lost| lost.server != server) {
                let is_recent = |since| seen.at_ns <= since + health.bounds.renewal_ns;
                findings.count(
                    Invariant::NoDisconnect,
                    health
                        .availability
                        .unavailability(server, seen.at_ns, is_recent),
                );
            }
        }
    }
}

/// Why the server was allowed to close this connection, if it was.
fn excuse_loss(lost: &LostConnection, model: &ClusterModel) -> ExemptionSet {
    let server = model.server(ServerId(lost.server as u16));
    let session = SessionId(lost.session);
    // A slow client sees the close only after it has read the responses that precede it.
    let closes = &server.process.connections.last_closes;
    let closed_ns = closes
        .get(&session)
        .map(|close| close.closed_ns)
        .filter(|ns| (lost.connected..lost.until).contains(ns))
        .unwrap_or(lost.until);
    let is_closing = server
        .closes
        .was_requested(session, lost.connected..=closed_ns);
    let open_ns = lost.connected..closed_ns;
    Exemption::ClosingSession.when(is_closing)
        | model.excuse_client(lost.address, lost.connected, lost.until)
        | excuse_close(model, lost.server, session, open_ns, lost.timeout_ms)
}

/// Why a server was allowed to close a connection that was open during this interval.
pub fn excuse_close(
    model: &ClusterModel,
    server: u32,
    session: SessionId,
    open_ns: Range<u64>,
    timeout_ms: u64,
) -> ExemptionSet {
    let health = model.health();
    let ServerModel {
        closes, process, ..
    } = model.server(ServerId(server as u16));
    let delays = health.bounds.delays;
    let last_close = process.connections.last_closes.get(&session);
    let has_handshake_used_lease = last_close.is_some_and(|close| {
        close.closed_ns == open_ns.end && ends_first_lease(close, delays.renewal_ms())
    });
    // The close may have been on its way to the client.
    let closing_ns = open_ns.end.saturating_sub(health.bounds.response_ns)..open_ns.end;
    Exemption::ClosedHandshake.when(timeout_ms == 0)
        | Exemption::LearnerBehind.when(closes.was_behind(closing_ns))
        | Exemption::ShortSession
            .when((1..delays.session_ms_min()).contains(&timeout_ms) || has_handshake_used_lease)
        | health
            .availability
            .unavailability(server, open_ns.start, |since| {
                open_ns.end <= since + health.bounds.renewal_ns
            })
}

/// True if the first lease ran out before a renewal could arrive. That lease starts with the connect
/// request, but a renewal can begin only after the handshake, which may wait behind large writes.
fn ends_first_lease(close: &SessionClose, renewal_ms: u64) -> bool {
    let SessionClose { grant, closed_ns } = close;
    // A lease lasts 99% of the timeout, on a clock that may be 1% fast.
    let expired_ns = grant.requested_ns + grant.timeout_ms * NS_PER_MS / 100 * 98;
    (expired_ns..grant.granted_ns + renewal_ms * NS_PER_MS).contains(closed_ns)
}

/// Quotes why the server says that it closed the connection. `None` if the client has timed out.
pub fn quote_reason(lost: &LostConnection, model: &ClusterModel) -> Option<Evidence> {
    let server = model.server(ServerId(lost.server as u16));
    let open_ns = lost.connected..=lost.until;
    (!lost.is_timeout()).then(|| quote_close(server, SessionId(lost.session), open_ns))
}

/// Quotes why the server says that it closed the connection that a session had during this interval.
pub fn quote_close(
    server: &ServerModel,
    session: SessionId,
    open_ns: RangeInclusive<u64>,
) -> Evidence {
    let id = server.id;
    match server.closes.reason(session, open_ns) {
        Some(reason) => format!("server {id} logged `{reason}`").into(),
        None => format!("server {id} logged no reason").into(),
    }
}

fn describe_lost(lost: &LostConnection, model: &ClusterModel) -> Vec<Evidence> {
    let client = lost.process;
    let server = lost.server;
    let what = format!(
        "server {server} closed the connection of client process {client}, although no fault \
         explains it"
    );
    let source = Source::Client {
        process: client,
        record: None,
    };
    let session = lost.session;
    let when = format!("lost its connection to server {server}, session {session:#x}");
    let mut records = vec![what.into(), Evidence::at(lost.until, source, when)];
    records.extend(quote_reason(lost, model));
    records
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::checks::testing::*;
    use gamekeeper_core::base::Event;
    use gamekeeper_core::base::event::Notice;
    use gamekeeper_core::proto::{Request, WriteRequest};
    use gamekeeper_io::time::NS_PER_S;

    fn loses(server: u32, silent_s: u64, partitioned: u16) -> Script {
        loses_during(server, silent_s, |script| {
            script.machine(partitioned).reaches_clients = false
        })
    }

    /// Server 2 has followed server 1 for ten minutes of a fault. A client then loses `server`.
    fn loses_during(server: u32, silent_s: u64, fault: impl FnOnce(&mut Script)) -> Script {
        let mut script = Script::checking(Invariant::NoDisconnect);
        script.elect(1, 1, &[2]);
        fault(&mut script);
        script.wait_s(600);
        script.assert_holds(Invariant::NoDisconnect);
        lose(&mut script, server, silent_s);
        script
    }

    fn lose(script: &mut Script, server: u32, silent_s: u64) {
        let until = script.now_ns();
        script.world.lost.push(LostConnection {
            process: 1,
            address: Some(crate::setup::config::client_ip(0)),
            server,
            session: SESSION.0,
            connects: 1,
            timeout_ms: 30_000,
            connected: 0,
            since: until - silent_s * NS_PER_S,
            until,
        });
        script.tick();
    }

    #[test]
    fn available_server_closes_no_connection() {
        loses(2, 0, 1).assert_violates(Invariant::NoDisconnect);
    }

    #[test]
    fn the_verdict_quotes_the_reason_that_the_server_logged() {
        let log = |script: &mut Script| script.event(2, Event::Notice(Notice::RoleEnded("a whim")));
        loses_during(2, 0, log).assert_cites("server 2 logged `a whim`");
    }

    #[test]
    fn lease_of_a_closing_session_may_end_before_the_close_is_committed() {
        let sends = |server, request| {
            loses_during(2, 0, |script| {
                let conn = script.connect(server, SESSION, 30_000);
                script.request(server, conn, 1, &request, &[]);
            })
        };
        let close = || Request::Write(WriteRequest::CloseSession);
        sends(2, close()).assert_exempt(Invariant::NoDisconnect, Exemption::ClosingSession);
        sends(1, close()).assert_violates(Invariant::NoDisconnect);
        sends(2, Request::Ping).assert_violates(Invariant::NoDisconnect);
    }

    #[test]
    fn client_that_times_out_is_left_to_episodes() {
        loses(2, 20, 1).assert_holds(Invariant::NoDisconnect);
    }

    #[test]
    fn server_without_a_leader_or_behind_a_partition_is_exempt() {
        loses(3, 0, 1).assert_exempt(Invariant::NoDisconnect, Exemption::Unavailable);
        loses(2, 0, 2).assert_exempt(Invariant::NoDisconnect, Exemption::Unavailable);
    }

    #[test]
    fn name_outage_does_not_excuse_a_follower() {
        loses_during(2, 0, |script| script.world.has_name_outage = true)
            .assert_violates(Invariant::NoDisconnect);
    }

    #[test]
    fn server_that_refuses_new_connections_keeps_the_open_ones() {
        let refuse = |script: &mut Script| {
            script.machine(2).works = false;
            script.machine(2).is_refusing = true;
        };
        loses_during(2, 0, refuse).assert_violates(Invariant::NoDisconnect);
    }

    #[test]
    fn follower_may_wait_on_a_dead_link_for_sync_limit() {
        let mut script = Script::checking(Invariant::NoDisconnect);
        let is_available = |script: &Script, id| {
            let availability = &script.model().health().availability;
            availability.servers[&ServerId(id)]
                .available_since
                .is_some()
        };
        script.elect(1, 1, &[2, 3]);
        script.machine(1).breaks += 1;
        script.wait_s(8);
        script.hear(2, 1);
        script.tick();
        assert!(is_available(&script, 2));
        assert!(!is_available(&script, 3));
        script.wait_s(6);
        assert!(is_available(&script, 3));
    }

    #[test]
    fn a_pause_excuses_only_its_client_and_only_for_its_time() {
        let pauses = |client, is_over: bool| {
            loses_during(2, 0, |script| {
                let fault = gamekeeper_runner::nemesis::ClientFault::Paused;
                let report = |is_on| Fact::ClientFault {
                    client,
                    fault,
                    is_on,
                };
                script.report(report(true));
                if is_over {
                    script.report(report(false));
                }
            })
        };
        pauses(0, false).assert_exempt(Invariant::NoDisconnect, Exemption::ClientFault);
        pauses(1, false).assert_violates(Invariant::NoDisconnect);
        pauses(0, true).assert_violates(Invariant::NoDisconnect);
    }

    #[test]
    fn a_lost_reply_is_excused_although_the_server_has_closed_an_earlier_connection() {
        let mut script = Script::checking(Invariant::NoDisconnect);
        script.elect(1, 1, &[2]);
        script.wait_s(600);
        let conn = script.connect(2, SESSION, 30_000);
        script.request(2, conn, 1, &Request::Ping, &[client_close(conn)]);
        script.wait_s(5);
        script.report(Fact::ReplyLost(0));
        lose(&mut script, 2, 0);
        script.assert_exempt(Invariant::NoDisconnect, Exemption::ClientFault);
    }
}
