//! `NoDisconnect`: an available server closes no client connection. The promises of an episode cover
//! the clients of other servers.
//!
//! Each lost connection is an occasion, and so is each serving server that has lost none at a tick.

use crate::checks::check::{Check, Lifetime, Registration};
use crate::checks::findings::Findings;
use crate::checks::invariant::Invariant;
use crate::model::cluster::ClusterModel;
use crate::model::health::HealthModel;
use crate::model::observation::{Fact, FactKind, Observation};
use crate::record::cluster_state::with_cluster_state;
use crate::scenario::Delays;
use crate::setup::exemption::{Exemption, ExemptionSet};
use gamekeeper_core::base::{ServerId, SessionId};
use gamekeeper_core::proto::OpCode;
use gamekeeper_io::time::NS_PER_MS;
use gamekeeper_reports::rundir::{Evidence, Source, seconds};
use gamekeeper_workload::LostConnection;
use std::ops::Range;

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
        for lost in &tick.lost {
            let exemptions =
                excuse_loss(lost, model) | Exemption::LateConnect.when(model.log().has_moved(lost));
            findings.require_unless(Invariant::NoDisconnect, exemptions, false, || {
                with_cluster_state(describe_lost(lost), model, &tick.outstanding)
            });
        }
        let health = model.health();
        for server in model.servers().iter().filter(|server| server.serves()) {
            let server = u32::from(server.id.0);
            if tick.lost.iter().all(|lost| lost.server != server) {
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

/// Why the client was allowed to lose its connection, if it was.
fn excuse_loss(lost: &LostConnection, model: &ClusterModel) -> ExemptionSet {
    let health = model.health();
    let server = ServerId(lost.server as u16);
    if lost.since < lost.until {
        // The client has timed out on an unresponsive server.
        let is_recent = |ns: u64| ns + health.bounds.response_ns > lost.until;
        let silence_ms_max = silence_ms_max(lost, &health.bounds.delays);
        let is_impatient = lost.until - lost.since < silence_ms_max * NS_PER_MS;
        return health
            .availability
            .unavailability(lost.server, lost.connected, |since| {
                is_recent(since + health.bounds.settle_ns / 2)
            })
            | Exemption::ImpatientClient.when(is_impatient)
            | Exemption::Transfer.when(is_recent(health.stability.transfer_deadline_ns));
    }
    // A slow client sees the close only after it has read the responses that precede it.
    let closes = &model.server(server).process.connections.closed_ns;
    let closed_ns = closes
        .get(&SessionId(lost.session))
        .copied()
        .filter(|ns| (lost.connected..lost.until).contains(ns));
    excuse_close(
        health,
        lost.server,
        lost.connected..closed_ns.unwrap_or(lost.until),
        lost.timeout_ms,
    )
}

/// The longest time for which a healthy server may have left this client without any response.
fn silence_ms_max(lost: &LostConnection, delays: &Delays) -> u64 {
    let is_handshake = lost.timeout_ms == 0;
    let awaits_commit = is_handshake || lost.awaited.is_some_and(is_ordered_by_leader);
    // The response to a ping overtakes writes, but a client sends none while it keeps sending requests.
    let has_pinged_in_time = lost
        .pinged
        .is_some_and(|ns| ns + delays.local_response_ms() * NS_PER_MS <= lost.until);
    if awaits_commit && !has_pinged_in_time {
        delays.response_ms()
    } else {
        delays.ping_response_ms()
    }
}

fn is_ordered_by_leader(op: OpCode) -> bool {
    matches!(
        op,
        OpCode::Create
            | OpCode::Create2
            | OpCode::CreateContainer
            | OpCode::CreateTtl
            | OpCode::Delete
            | OpCode::SetData
            | OpCode::SetAcl
            | OpCode::Multi
            | OpCode::Reconfig
            | OpCode::CloseSession
            | OpCode::Sync
    )
}

/// Why a server was allowed to close a connection that was open during this interval.
pub fn excuse_close(
    health: &HealthModel,
    server: u32,
    open_ns: Range<u64>,
    timeout_ms: u64,
) -> ExemptionSet {
    Exemption::ClosedHandshake.when(timeout_ms == 0)
        | Exemption::ShortSession
            .when((1..health.bounds.delays.session_ms_min()).contains(&timeout_ms))
        | health
            .availability
            .unavailability(server, open_ns.start, |since| {
                open_ns.end <= since + health.bounds.renewal_ns
            })
}

fn describe_lost(lost: &LostConnection) -> Vec<Evidence> {
    let client = lost.process;
    let server = lost.server;
    let what = match lost.until - lost.since {
        0 => format!("server {server} closed the connection of client process {client}"),
        ns => format!(
            "client process {client} had no response from server {server} for {}",
            seconds(ns)
        ),
    };
    let what = format!("{what}, although no fault explains it");
    let source = Source::Client {
        process: client,
        record: None,
    };
    let session = lost.session;
    let when = format!("lost its connection to server {server}, session {session:#x}");
    let when = Evidence::at(lost.until, source, when);
    let stall = (lost.since < lost.until).then(|| Evidence::stall(lost.since));
    [what.into(), when].into_iter().chain(stall).collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::checks::testing::*;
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
        let lost = lost_after(&script, server, silent_s);
        script.world.lost.push(lost);
        script.tick();
        script
    }

    fn lost_after(script: &Script, server: u32, silent_s: u64) -> LostConnection {
        let until = script.now_ns();
        LostConnection {
            process: 1,
            server,
            session: SESSION.0,
            connects: 1,
            timeout_ms: 30_000,
            connected: 0,
            since: until - silent_s * NS_PER_S,
            until,
            pinged: None,
            awaited: None,
        }
    }

    /// A follower's link needs seconds for one write, and a connection may have this much in flight.
    fn busy_uplink(conn_bytes_max: u64) -> Script {
        let mut script = Script::checking_in(Invariant::NoDisconnect, |scenario| {
            scenario.network.window_bytes = 16 << 10;
            let settings = &mut scenario.settings;
            settings.timing.sync_limit = 50;
            settings.sizes.conn_requests_max = 1_000;
            settings.sizes.conn_bytes_max = conn_bytes_max;
            settings.peer_links.bytes_per_s = 100_000;
            settings.peer_links.quantum_bytes = 1_000;
            settings.workloads[0].clients = 1;
            settings.workloads[0].pipeline = 1;
            settings.workloads[0].value_bytes_max = 200_000;
        });
        script.elect(1, 1, &[2]);
        script.wait_s(600);
        script
    }

    fn times_out(
        mut script: Script,
        awaited: OpCode,
        silent_s: u64,
        ping_age_ms: Option<u64>,
    ) -> Script {
        let mut lost = lost_after(&script, 2, silent_s);
        lost.awaited = Some(awaited);
        lost.pinged = ping_age_ms.map(|ms| lost.until - ms * NS_PER_MS);
        script.world.lost.push(lost);
        script.tick();
        script
    }

    #[test]
    fn available_server_neither_closes_nor_ignores_a_connection() {
        loses(2, 0, 1).assert_violates(Invariant::NoDisconnect);
        loses(2, 60, 1).assert_violates(Invariant::NoDisconnect);
    }

    #[test]
    fn busy_uplink_may_delay_a_write_but_neither_a_ping_nor_a_read() {
        let busy = || busy_uplink(4 << 20);
        for ping_age_ms in [None, Some(1)] {
            times_out(busy(), OpCode::SetData, 8, ping_age_ms)
                .assert_exempt(Invariant::NoDisconnect, Exemption::ImpatientClient);
        }
        times_out(busy(), OpCode::SetData, 60, None).assert_violates(Invariant::NoDisconnect);
        times_out(busy(), OpCode::SetData, 8, Some(4_000)).assert_violates(Invariant::NoDisconnect);
        times_out(busy(), OpCode::GetData, 8, None).assert_violates(Invariant::NoDisconnect);
    }

    #[test]
    fn ping_may_wait_behind_writes_that_exceed_the_limit_of_its_connection() {
        times_out(busy_uplink(1_000), OpCode::SetData, 8, Some(4_000))
            .assert_exempt(Invariant::NoDisconnect, Exemption::ImpatientClient);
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
}
