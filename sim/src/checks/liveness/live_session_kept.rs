//! `LiveSessionKept`: a session does not expire until one timeout after the last heartbeat that the
//! leader *must* have learned of. Time in which the leader is paused does not count toward that timeout,
//! because heartbeats cannot reach a paused leader.

use crate::checks::check::{Check, Lifetime, Registration};
use crate::checks::findings::Findings;
use crate::checks::invariant::Invariant;
use crate::model::cluster::ClusterModel;
use crate::model::observation::{Fact, FactKind, Observation};
use crate::model::sessions::{Session, Tenure};
use crate::model::source::EventSource;
use crate::record::cluster_state::with_cluster_state;
use crate::setup::exemption::Exemption;
use gamekeeper_core::base::{Epoch, Event, SessionId};
use gamekeeper_reports::rundir::{Evidence, Source, seconds};
use std::collections::BTreeMap;
use std::ops::Range;

#[derive(Default)]
struct LiveSessionKept {
    /// The decisions to expire a session, each with the violation that committing it would be.
    decisions: BTreeMap<SessionId, BTreeMap<Epoch, Option<Evidence>>>,
    /// Those that were committed since the previous tick.
    committed: Vec<Option<Evidence>>,
}

inventory::submit!(
    Registration::new::<LiveSessionKept>(
        &[Invariant::LiveSessionKept],
        Lifetime::Run,
        &[FactKind::Event, FactKind::Committed, FactKind::Tick]
    )
    .with_topics(&[])
);

impl Check for LiveSessionKept {
    fn observe(&mut self, seen: &Observation<'_>, model: &ClusterModel, findings: &mut Findings) {
        match seen.fact {
            Fact::Event(&Event::SessionExpiring(id)) => {
                let sessions = model.sessions();
                if let Some(epoch) = model.server(seen.server()).led_epoch()
                    && let Some(session) = sessions.open.get(&id)
                    && let Some(tenure) = sessions.tenures.get(&epoch)
                {
                    let violation = find_premature(seen.by(), id, session, tenure);
                    self.decisions
                        .entry(id)
                        .or_default()
                        .insert(epoch, violation);
                } else {
                    findings.count(Invariant::LiveSessionKept, Exemption::Unavailable.into());
                }
            }
            Fact::Committed(commit) if commit.ends_session() => {
                let mut decisions = self
                    .decisions
                    .remove(&commit.header.session)
                    .unwrap_or_default();
                self.committed
                    .extend(decisions.remove(&commit.header.zxid.epoch()));
            }
            Fact::Tick(tick) => {
                for violation in self.committed.drain(..) {
                    let found = violation.map(|evidence| {
                        with_cluster_state(vec![evidence], model, &tick.outstanding)
                    });
                    findings.forbid(Invariant::LiveSessionKept, found);
                }
            }
            _ => {}
        }
    }
}

/// Describes a leader's decision to expire a session, if it comes too early.
fn find_premature(
    leader: EventSource,
    id: SessionId,
    session: &Session,
    tenure: &Tenure,
) -> Option<Evidence> {
    let start_ns = session.live_ns.max(tenure.established_ns);
    let overlap = |pause: &Range<u64>| pause.end.saturating_sub(pause.start.max(start_ns));
    let paused_ns: u64 = tenure.pauses.iter().map(overlap).sum();
    // The leader's clock may run fast by the tolerated drift.
    let is_premature = leader.at_ns < start_ns + paused_ns + session.timeout_ns / 100 * 99;
    is_premature.then(|| {
        let restart = if start_ns == session.live_ns {
            "its client was active"
        } else {
            "the leader took over"
        };
        let pause = match paused_ns {
            0 => String::new(),
            ns => format!(" and the leader was then paused for {}", seconds(ns)),
        };
        let what = format!(
            "expired session {:#x}, with a timeout of {}, although {restart} at {}{pause}",
            id.0,
            seconds(session.timeout_ns),
            seconds(start_ns)
        );
        let id = leader.server.0;
        let process = None;
        Evidence::at(leader.at_ns, Source::Server { id, process }, what)
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::checks::testing::*;
    use gamekeeper_core::base::Zxid;
    use gamekeeper_core::proto::{ErrorCode, Request, xid};

    /// A client with a timeout of 30 s pings server 2. Its session expires after `meanwhile`.
    fn expires(meanwhile: impl Fn(&mut Script)) -> Script {
        let mut script = Script::checking(Invariant::LiveSessionKept);
        script.elect(1, 1, &[2, 3]);
        script.open_session(1, SESSION, 30_000);
        let conn = script.connect(2, SESSION, 30_000);
        script.run_s(600);
        let pong = reply(conn, xid::PING, Zxid::ZERO, ErrorCode::Ok);
        script.request(2, conn, xid::PING, &Request::Ping, &[pong]);
        meanwhile(&mut script);
        script.expire_session(1, SESSION);
        script.tick();
        script
    }

    #[test]
    fn live_session_gets_its_timeout() {
        expires(|script| script.run_s(29)).assert_violates(Invariant::LiveSessionKept);
        expires(|script| script.run_s(30)).assert_holds(Invariant::LiveSessionKept);
    }

    #[test]
    fn pause_of_the_leader_does_not_count() {
        let script = expires(|script| {
            script.run_s(29);
            script.wait_s(20);
        });
        script.assert_violates(Invariant::LiveSessionKept);
    }

    #[test]
    fn new_leader_restarts_the_timeout() {
        let script = expires(|script| {
            script.run_s(20);
            script.elect(1, 2, &[2, 3]);
            script.run_s(29);
        });
        script.assert_violates(Invariant::LiveSessionKept);
    }

    #[test]
    fn heartbeat_counts_only_if_its_server_had_time_to_report_it() {
        let script = expires(|script| {
            script.machine(2).works = false;
            script.tick();
            script.run_s(29);
        });
        script.assert_holds(Invariant::LiveSessionKept);
    }
}
