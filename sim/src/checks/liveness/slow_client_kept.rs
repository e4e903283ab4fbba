//! `SlowClientKept`: an available server keeps a client that reads slowly, as long as it pings. Its
//! session thus never expires, because `SessionLease` requires a close before the expiry.
//! `MemoryRejection` checks evictions.
//!
//! The client reports the pings, so a server cannot excuse itself by not reading them.

use super::no_disconnect::{excuse_close, quote_close};
use crate::checks::check::{Check, Lifetime, Registration};
use crate::checks::findings::Findings;
use crate::checks::invariant::Invariant;
use crate::model::cluster::ClusterModel;
use crate::model::observation::{Fact, FactKind, Observation};
use crate::record::cluster_state::with_cluster_state;
use gamekeeper_core::base::ServerId;

#[derive(Default)]
struct SlowClientKept {
    previous_tick_ns: u64,
}

inventory::submit!(Registration::new::<SlowClientKept>(
    &[Invariant::SlowClientKept],
    Lifetime::Run,
    &[FactKind::Tick]
));

impl Check for SlowClientKept {
    fn observe(&mut self, seen: &Observation<'_>, model: &ClusterModel, findings: &mut Findings) {
        let Fact::Tick(tick) = seen.fact else { return };
        let since_ns = std::mem::replace(&mut self.previous_tick_ns, seen.at_ns);
        for pinging in &tick.pinging {
            let server = ServerId(pinging.server as u16);
            let closes = &model.server(server).process.connections.last_closes;
            let closed_ns = closes
                .get(&pinging.session)
                .map(|close| close.closed_ns)
                .filter(|ns| *ns >= since_ns);
            let at_ns = closed_ns.unwrap_or(seen.at_ns);
            if pinging.until.is_some_and(|ns| ns <= at_ns) {
                continue;
            }
            let exemptions = excuse_close(
                model,
                pinging.server,
                pinging.session,
                pinging.connected..at_ns,
                pinging.timeout_ms,
            );
            let what = || {
                format!(
                    "stopped serving session {:#x}, although its slow client was pinging and no \
                     fault explains it",
                    pinging.session.0
                )
            };
            findings.require_unless(
                Invariant::SlowClientKept,
                exemptions,
                closed_ns.is_none(),
                || {
                    let open_ns = pinging.connected..=seen.at_ns;
                    let reason = quote_close(model.server(server), pinging.session, open_ns);
                    with_cluster_state(
                        vec![model.source(server, at_ns).cite(what()), reason],
                        model,
                        &tick.outstanding,
                    )
                },
            );
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::checks::testing::*;
    use crate::setup::exemption::Exemption;
    use gamekeeper_core::jute::Record;
    use gamekeeper_core::proto::{ConnectRequest, ConnectResponse};
    use gamekeeper_core::server::Output;
    use gamekeeper_io::time::NS_PER_S;
    use gamekeeper_workload::PingingSession;

    /// Server 2 has followed server 1 for ten minutes. `server` then closes a slow client's connection.
    fn closes(server: u16, has_client_died: bool) -> Script {
        let mut script = Script::checking(Invariant::SlowClientKept);
        script.elect(1, 1, &[2]);
        let conn = script.connect(server, SESSION, 30_000);
        script.world.pinging.push(PingingSession {
            server: server.into(),
            session: SESSION,
            timeout_ms: 30_000,
            connected: 0,
            until: has_client_died.then_some(590 * NS_PER_S),
        });
        script.wait_s(600);
        script.emit(server, &[client_close(conn)]);
        script.tick();
        script
    }

    #[test]
    fn close_that_ignores_pings_is_a_violation() {
        closes(2, false).assert_violates(Invariant::SlowClientKept);
        closes(2, true).assert_holds(Invariant::SlowClientKept);
        closes(3, false).assert_exempt(Invariant::SlowClientKept, Exemption::Unavailable);
    }

    #[test]
    fn only_a_handshake_that_leaves_no_time_for_a_renewal_excuses_a_close() {
        let closes_after = |handshake_ms: u64, served_ms: u64| {
            let mut script = Script::checking(Invariant::SlowClientKept);
            script.elect(1, 1, &[2]);
            script.wait_s(600);
            let connected = script.now_ns();
            let conn = script.accept(2);
            let input = script.read(2, conn, ConnectRequest::default().to_bytes());
            script.step(2, input, &[]);
            script.advance_ms(handshake_ms);
            let response = ConnectResponse {
                session: SESSION,
                timeout_ms: 30_000,
                ..ConnectResponse::expired(false)
            };
            let frame = response.to_bytes();
            script.emit(2, &[Output::ClientSend { conn, frame }]);
            script.world.pinging.push(PingingSession {
                server: 2,
                session: SESSION,
                timeout_ms: 30_000,
                connected,
                until: None,
            });
            script.advance_ms(served_ms);
            script.emit(2, &[client_close(conn)]);
            script.tick();
            script
        };
        closes_after(29_690, 10).assert_exempt(Invariant::SlowClientKept, Exemption::ShortSession);
        closes_after(20_000, 10).assert_violates(Invariant::SlowClientKept);
        closes_after(20_000, 9_700).assert_violates(Invariant::SlowClientKept);
        closes_after(29_690, 9_700).assert_violates(Invariant::SlowClientKept);
    }
}
