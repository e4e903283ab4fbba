//! `LateResponse`: a learner sends a response only if its session is certain to last for as long as
//! the client will trust that response, which is two thirds of the session timeout.
//!
//! `ConnectedAfterExpiry` checks the same promise at the client, but only for sessions that then
//! expire. This check compares each response with what the leaders have really received, whatever
//! the server believes about its lease or about an election.
//!
//! A notification is rarely late by that measure, so it is compared with the renewals that its server has
//! received. A late one needs a confirmed report from after the client's ping was due. Without that, the server
//! cannot know that the client has stopped pinging.

use crate::checks::check::{Check, Lifetime, Registration};
use crate::checks::findings::Findings;
use crate::checks::invariant::Invariant;
use crate::checks::topic::Topic;
use crate::model::cluster::ClusterModel;
use crate::model::observation::{Fact, FactKind, Observation};
use crate::scenario::session_margin_ms;
use crate::setup::deadline::Deadline;
use crate::setup::exemption::Exemption;
use gamekeeper_core::base::event::Role;
use gamekeeper_core::base::{ConnId, Mono, SessionId};
use gamekeeper_core::proto::ErrorCode;
use gamekeeper_core::server::Output;
use gamekeeper_core::service::forwarding::LeaderReply;
use gamekeeper_io::time::NS_PER_MS;
use std::collections::BTreeMap;

#[derive(Default)]
struct LateResponse {
    /// The connections whose output is gated, and the strictest frame in it that the client will trust.
    gated: BTreeMap<ConnId, Option<Frame>>,
    /// When this process last led. It then heard its clients without any message between servers.
    led_ns: u64,
    renewals: Renewals,
}

/// What a process has been told by its leaders, or has known as the leader.
#[derive(Default)]
struct Renewals {
    /// The latest start of each session's timeout that the process can be sure of, on its own clock.
    sessions: BTreeMap<SessionId, Mono>,
    /// The same for all sessions, because a new leader restarts them.
    all: Mono,
    /// When the process sent the latest activity report that a leader has confirmed.
    reported_at: Mono,
}

impl Renewals {
    fn record(&mut self, seen: &Observation<'_>) {
        match seen.fact {
            Fact::Received { message, .. } => match message.reply() {
                Some(LeaderReply::Touched { sessions, at, .. }) => {
                    self.reported_at = self.reported_at.max(*at);
                    for session in sessions {
                        let known = self.sessions.entry(*session).or_default();
                        *known = (*at).max(*known);
                    }
                }
                Some(LeaderReply::Begun { led_at, .. }) => self.all = self.all.max(*led_at),
                _ => {}
            },
            Fact::Response { step, frame, .. } => {
                if let Some(response) = &frame.connect {
                    self.sessions.insert(response.session, step.now.mono);
                }
            }
            Fact::StepHandled(step) if matches!(step.server.role(), Role::Leading { .. }) => {
                self.all = step.now.mono;
                self.reported_at = step.now.mono;
            }
            _ => {}
        }
    }

    fn age_ms(&self, session: SessionId, now: Mono) -> u64 {
        let own = self.sessions.get(&session).copied().unwrap_or_default();
        now.ms_since(own.max(self.all))
    }
}

inventory::submit!(
    Registration::new::<LateResponse>(
        &[Invariant::LateResponse],
        Lifetime::Process,
        &[
            FactKind::Received,
            FactKind::StepHandled,
            FactKind::Output,
            FactKind::Response
        ]
    )
    .with_topics(&[Topic::App])
);

impl Check for LateResponse {
    fn observe(&mut self, seen: &Observation<'_>, model: &ClusterModel, findings: &mut Findings) {
        self.renewals.record(seen);
        let (Fact::StepHandled(step) | Fact::Output(step, _) | Fact::Response { step, .. }) =
            seen.fact
        else {
            return;
        };
        let connections = &model.process(seen).connections;
        let leaves = self.track(&seen.fact);
        if matches!(step.server.role(), Role::Leading { .. }) {
            self.led_ns = seen.at_ns;
        } else if let Some((conn, kind)) = leaves
            && let Some(grant) = connections.grant(conn)
            && let Some(reported_ns) = model.sessions().reported_ns(grant.session)
        {
            let timeout_ms = grant.timeout_ms;
            let age_ms = match kind {
                Frame::Response => (seen.at_ns - reported_ns.max(self.led_ns)) / NS_PER_MS,
                Frame::Notification => self.renewals.age_ms(grant.session, step.now.mono),
            };
            let margin_ms = session_margin_ms(timeout_ms);
            // The server with the fastest clock may lead next, and then expires the session early.
            let drift_ppm = model.scenario().clock.drift_ppm_max;
            let early_ms = (timeout_ms + margin_ms) * drift_ppm / (1_000_000 + drift_ppm);
            let is_in_time = age_ms + early_ms <= timeout_ms / 3 + margin_ms;
            let ping_due = connections[conn].last_frame_at.plus_ms(timeout_ms / 3);
            let has_stopped_pinging = self.renewals.reported_at > ping_due;
            let (may_leave, act, lack) = match kind {
                Frame::Response => (is_in_time, "responds to", "heard of"),
                Frame::Notification => (is_in_time || has_stopped_pinging, "notifies", "renewed"),
            };
            let exemptions = Exemption::ReadOnlyMode.when(grant.is_read_only);
            findings.require_unless(Invariant::LateResponse, exemptions, may_leave, || {
                let what = format!(
                    "{act} session {:#x}, whose timeout is {timeout_ms} ms, although no \
                     leader has {lack} it for {age_ms} ms",
                    grant.session.0
                );
                let since_ns = seen.at_ns.saturating_sub(age_ms * NS_PER_MS);
                let deadline = Deadline::after("the last renewal", since_ns)
                    .plus_ms("a third of the timeout", timeout_ms / 3)
                    .plus_ms(
                        "the margin, less what the fastest clock gains",
                        margin_ms.saturating_sub(early_ms),
                    );
                vec![seen.cite(what), deadline.explain()]
            });
        }
    }
}

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Frame {
    Notification,
    Response,
}

impl LateResponse {
    /// Returns the connection on which an output lets a frame leave.
    fn track(&mut self, fact: &Fact<'_>) -> Option<(ConnId, Frame)> {
        match *fact {
            Fact::Output(_, &Output::ClientGate { conn, gated: true }) => {
                self.gated.insert(conn, None);
                None
            }
            Fact::Output(_, &Output::ClientGate { conn, gated: false }) => {
                Some((conn, self.gated.remove(&conn)??))
            }
            Fact::Response { conn, frame, .. } => {
                let kind = if frame.is_notification() {
                    Frame::Notification
                } else {
                    Frame::Response
                };
                let Some(strictest) = self.gated.get_mut(&conn) else {
                    return frame.header.map(|_| (conn, kind));
                };
                let error = frame.header.map(|header| header.err);
                // A client trusts nothing once its credentials have been rejected.
                *strictest = if error == Some(ErrorCode::AuthFailed.to_wire()) {
                    None
                } else {
                    Some(kind).max(*strictest)
                };
                None
            }
            _ => None,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::checks::sessions::testing::*;
    use crate::checks::testing::*;
    use gamekeeper_core::proto::xid;
    use gamekeeper_core::replication::zab::message::Message;

    #[test]
    fn a_response_leaves_within_a_third_of_the_timeout_and_the_margin() {
        // A clock that is 0.5% fast counts 31 s in 154 ms less.
        for (drift_ppm, limit_ms) in [(0, 11_000), (5_000, 10_846)] {
            let (mut script, conn) =
                client_of_drifting_follower(Invariant::LateResponse, drift_ppm);
            script.advance_ms(limit_ms);
            script.emit(2, &[pong(conn)]);
            script.assert_holds(Invariant::LateResponse);
            script.advance_ms(1);
            script.emit(2, &[pong(conn)]);
            script.assert_violates(Invariant::LateResponse);
        }
    }

    #[test]
    fn a_late_notification_needs_a_confirmed_report_from_after_the_ping_was_due() {
        let notify = |reported_ms: u64, is_gated: bool| {
            let (mut script, conn) = client_of_follower(Invariant::LateResponse);
            let touched = LeaderReply::Touched {
                sessions: Vec::new(),
                at: Mono(script.now_ns()).plus_ms(reported_ms),
                committed: Default::default(),
            };
            script.advance_ms(12_000);
            script.receive(2, 1, &Message::App(touched.encode()));
            let mut outputs = vec![reply(conn, xid::NOTIFICATION, z(1, 1), ErrorCode::Ok)];
            if is_gated {
                outputs.insert(0, Output::ClientGate { conn, gated: true });
                outputs.push(Output::ClientGate { conn, gated: false });
            }
            script.emit(2, &outputs);
            script
        };
        for is_gated in [false, true] {
            notify(10_001, is_gated).assert_holds(Invariant::LateResponse);
            notify(9_999, is_gated).assert_violates(Invariant::LateResponse);
        }
    }

    fn open_gate_after(meanwhile: fn(&mut Script)) -> Script {
        let (mut script, conn) = client_of_follower(Invariant::LateResponse);
        script.advance_ms(12_000);
        script.emit(2, &[Output::ClientGate { conn, gated: true }, pong(conn)]);
        meanwhile(&mut script);
        script.emit(2, &[Output::ClientGate { conn, gated: false }]);
        script
    }

    #[test]
    fn a_gated_response_waits_until_a_leader_has_restarted_the_timeout() {
        open_gate_after(|script| script.elect(3, 2, &[1, 2])).assert_holds(Invariant::LateResponse);
        open_gate_after(|_| ()).assert_violates(Invariant::LateResponse);
    }
}
