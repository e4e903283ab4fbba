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
            let closes = &model.server(server).process.connections.closed_ns;
            let closed_ns = closes
                .get(&pinging.session)
                .copied()
                .filter(|ns| *ns >= since_ns);
            let at_ns = closed_ns.unwrap_or(seen.at_ns);
            if pinging.until.is_some_and(|ns| ns <= at_ns) {
                continue;
            }
            let exemptions = excuse_close(
                model,
                pinging.server,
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
}
