//! `ReconfigReason`: the state justifies the reply to a `reconfig`, and a rejected request changes
//! nothing.
//!
//! The check runs on the server that replies. A rejection carries the zxid of its error
//! transaction, which identifies both the configuration and the leader's state at the decision.

use crate::checks::check::{Check, Lifetime, Registration};
use crate::checks::findings::Findings;
use crate::checks::invariant::Invariant;
use crate::checks::topic::Topic;
use crate::model::cluster::ClusterModel;
use crate::model::observation::{Fact, FactKind, Observation, Step};
use crate::model::per_server::PerServer;
use crate::setup::exemption::Exemption;
use gamekeeper_core::base::event::Payload;
use gamekeeper_core::base::{ConnId, EnsembleId, Epoch, Event, Mono, ServerId, SessionId, Zxid};
use gamekeeper_core::members::Configuration;
use gamekeeper_core::proto::{
    ErrorCode, OpCode, ReconfigRequest, ReplyHeader, Request, WriteRequest,
};
use gamekeeper_core::server::Output;
use gamekeeper_core::txn;
use gamekeeper_workload::SUPER_CREDENTIALS;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

/// How long a request may wait for the removed servers that it adds again, in ms.
const RETURN_MS_MAX: u64 = 2_000;

#[derive(Default)]
struct ReconfigReason {
    ledger: ReconfigLedger,
    processes: PerServer<ProcessReconfigs>,
}

inventory::submit!(
    Registration::new::<ReconfigReason>(
        &[Invariant::ReconfigReason],
        Lifetime::Run,
        &[
            FactKind::Started,
            FactKind::Request,
            FactKind::Output,
            FactKind::Response
        ]
    )
    .with_topics(&[Topic::Proposed])
);

impl Check for ReconfigReason {
    fn observe(&mut self, seen: &Observation<'_>, model: &ClusterModel, findings: &mut Findings) {
        let ledger = &mut self.ledger;
        let own = self.processes.or_default(seen.server());
        let connections = &model.process(seen).connections;
        match seen.fact {
            Fact::Started(_) => *own = ProcessReconfigs::default(),
            Fact::Request {
                step, conn, frame, ..
            } => {
                if let Some(OpCode::Auth | OpCode::Reconfig) = frame.op()
                    && let Some(request) = frame.request()
                    && let Some(connection) = connections.get(conn)
                {
                    own.record_request(conn, connection.frames_received, request, step, ledger);
                }
            }
            Fact::Output(step, Output::Event(Event::Configuration(next))) => {
                own.record_configuration(step.now.mono, next)
            }
            Fact::Output(_, Output::Event(Event::Role(_))) => {
                for pending in own.pending.values_mut() {
                    pending.may_be_resent = true;
                }
            }
            Fact::Output(step, Output::Event(Event::Proposed { zxid, payload }))
                if !ledger.requests.is_empty() =>
            {
                if let Some(last) = own.log.last() {
                    if is_accepted_request(payload) {
                        findings.require(Invariant::ReconfigReason, !last.is_joint(), || {
                            seen.cite(format!(
                                "accepts a reconfig at zxid {zxid}, although another is in progress"
                            ))
                        });
                    }
                    let leader = own.leader_state(seen, step, zxid.epoch(), model);
                    if ledger.leader_at(last.ensemble, *zxid) != Some(&leader) {
                        ledger.leaders.insert((last.ensemble, *zxid), leader);
                    }
                }
            }
            Fact::Response { step, conn, frame } if !own.pending.is_empty() => {
                if let Some(header) = frame.header
                    && let Some(request) = connections.answered(conn)
                    && let Some(pending) = own.pending.remove(&(conn, request.number))
                {
                    own.check_reply(seen, step, &pending, header, ledger, findings);
                }
            }
            _ => {}
        }
    }
}

/// True if a proposal is the configuration that a client has requested.
fn is_accepted_request(payload: &Payload) -> bool {
    let Payload::Shared(bytes) = payload else {
        return false;
    };
    matches!(txn::decode_configuration(bytes), Ok(Some(_)))
        && txn::decode(bytes).is_ok_and(|(header, _)| header.session != SessionId::NONE)
}

/// The requests and the decisions of all processes.
#[derive(Debug, Default)]
struct ReconfigLedger {
    /// Every request that has reached a server.
    requests: Vec<Submitted>,
    /// Each state of a leader, by the first proposal that was made in it.
    leaders: BTreeMap<(EnsembleId, Zxid), LeaderState>,
}

impl ReconfigLedger {
    fn leader_at(&self, ensemble: EnsembleId, zxid: Zxid) -> Option<&LeaderState> {
        let epoch = (ensemble, Zxid::new(zxid.epoch(), 0))..=(ensemble, zxid);
        Some(self.leaders.range(epoch).next_back()?.1)
    }
}

/// A request to which this process has not replied.
struct Pending {
    /// The index in [`ReconfigLedger::requests`].
    index: usize,
    conn: ConnId,
    /// The last zxid that the server had applied when the request arrived.
    arrived_at: Zxid,
    /// The server's role has changed since, so it may have sent the request to a leader twice.
    may_be_resent: bool,
}

#[derive(Default)]
struct ProcessReconfigs {
    superusers: BTreeSet<ConnId>,
    /// By connection and request number.
    pending: BTreeMap<(ConnId, u64), Pending>,
    /// The configurations that this process has logged and not truncated, oldest first.
    log: Vec<Arc<Configuration>>,
    /// The time until which a request may wait for returning servers.
    return_deadline: Mono,
}

impl ProcessReconfigs {
    fn record_request(
        &mut self,
        conn: ConnId,
        number: u64,
        request: &Request,
        step: &Step<'_>,
        ledger: &mut ReconfigLedger,
    ) {
        match request {
            Request::Auth(packet)
                if packet.auth.as_deref() == Some(SUPER_CREDENTIALS.as_bytes()) =>
            {
                self.superusers.insert(conn);
            }
            Request::Write(WriteRequest::Reconfig(request)) => {
                let pending = Pending {
                    index: ledger.requests.len(),
                    conn,
                    arrived_at: step.before.applied,
                    may_be_resent: false,
                };
                self.pending.insert((conn, number), pending);
                ledger.requests.push(Submitted {
                    request: request.clone(),
                    is_authorised: self.superusers.contains(&conn),
                    replied_at: None,
                });
            }
            _ => {}
        }
    }

    fn record_configuration(&mut self, now: Mono, next: &Arc<Configuration>) {
        self.log.retain(|earlier| earlier.zxid < next.zxid);
        if self
            .log
            .last()
            .is_some_and(|last| adds_observers(last, next))
        {
            self.return_deadline = now.plus_ms(RETURN_MS_MAX);
        }
        self.log.push(next.clone());
    }

    fn leader_state(
        &self,
        seen: &Observation<'_>,
        step: &Step<'_>,
        epoch: Epoch,
        model: &ClusterModel,
    ) -> LeaderState {
        let config = model.process(seen).config();
        LeaderState {
            is_enabled: config.zab.file.reconfig_enabled,
            is_standalone: config.zab.file.is_standalone(),
            voters_min: config.service.members.voters_min,
            is_reconfiguring: step.now.mono < self.return_deadline,
            settled: model
                .health()
                .learners
                .settled
                .iter()
                .filter(|(_, settled_epoch)| **settled_epoch == epoch)
                .map(|(id, _)| *id)
                .collect(),
        }
    }

    /// Returns `None` if the error code or the configuration is unknown.
    fn check_reply(
        &self,
        seen: &Observation<'_>,
        step: &Step<'_>,
        pending: &Pending,
        header: ReplyHeader,
        ledger: &mut ReconfigLedger,
        findings: &mut Findings,
    ) -> Option<()> {
        let code = ErrorCode::from_wire(header.err)?;
        let zxid = match code {
            // As in ZooKeeper, this reply carries no zxid.
            ErrorCode::Unimplemented => step.server.applied(),
            _ => Zxid::from_wire(header.zxid),
        };
        ledger.requests[pending.index].replied_at = Some(zxid);
        // The configurations that were in force at some time between the request and its reply.
        let first = self
            .log
            .partition_point(|configuration| configuration.zxid <= pending.arrived_at);
        let end = self
            .log
            .partition_point(|configuration| configuration.zxid <= zxid);
        let in_force = self.log.get(first.saturating_sub(1)..end)?;
        let current = in_force.last()?;
        let submitted = &ledger.requests[pending.index];
        let request = &submitted.request;
        let refute = |may_keep_observers| match ledger.leader_at(current.ensemble, zxid) {
            _ if code == ErrorCode::Ok => self.refute_success(pending.conn, request, in_force),
            Some(leader) => submitted
                .refute(code, current, leader)
                .or_else(|| find_effect(ledger, pending, may_keep_observers, in_force)),
            None => Some("no leader has decided on it"),
        };
        // The leader decides again after it has added the observers, and the ensemble may have changed
        // by then. The version can fail only if the request was resent.
        let may_keep_observers = pending.may_be_resent
            || matches!(
                code,
                ErrorCode::NewConfigNoQuorum | ErrorCode::ReconfigInProgress
            );
        let fact = refute(false);
        let exemptions =
            Exemption::ObserversStay.when(fact.is_some() && refute(may_keep_observers).is_none());
        let found = fact.map(|fact| {
            let what = format!("replies {code:?} to a reconfig at zxid {zxid}, although {fact}");
            vec![
                seen.cite(what),
                format!("the request was {request:?}").into(),
            ]
        });
        findings.forbid_unless(Invariant::ReconfigReason, exemptions, found);
        Some(())
    }

    fn refute_success(
        &self,
        conn: ConnId,
        request: &ReconfigRequest,
        in_force: &[Arc<Configuration>],
    ) -> Option<&'static str> {
        if !self.superusers.contains(&conn) {
            return Some("the client is not the superuser");
        }
        match in_force
            .iter()
            .find(|configuration| accepts_version(request, configuration))
        {
            Some(base) => requested(request, base)
                .is_none()
                .then_some("it is malformed"),
            None => Some("the version does not match"),
        }
    }
}

/// The state of a leader at a proposal, as far as the log does not show it.
#[derive(Clone, PartialEq, Debug, Default)]
struct LeaderState {
    is_enabled: bool,
    is_standalone: bool,
    voters_min: usize,
    /// A request may wait for returning servers.
    is_reconfiguring: bool,
    /// The servers that are healthy and caught up.
    settled: BTreeSet<ServerId>,
}

#[derive(Debug)]
struct Submitted {
    request: ReconfigRequest,
    /// The client had sent the superuser's credentials before the request.
    is_authorised: bool,
    /// The zxid in the reply.
    replied_at: Option<Zxid>,
}

impl Submitted {
    /// Returns the fact that contradicts a rejection with `code`, if there is one.
    fn refute(
        &self,
        code: ErrorCode,
        current: &Configuration,
        leader: &LeaderState,
    ) -> Option<&'static str> {
        let mut voters = requested(&self.request, current).unwrap_or_default();
        voters.retain(|_, votes| *votes);
        let is_ready = |id: &&ServerId| leader.settled.contains(id) && !current.was_removed(**id);
        let (is_justified, fact) = match code {
            ErrorCode::ReconfigDisabled => (!leader.is_enabled, "reconfigEnabled is set"),
            ErrorCode::Unimplemented => (leader.is_standalone, "the leader is not standalone"),
            ErrorCode::NoAuth if self.is_authorised => (false, "the client is the superuser"),
            ErrorCode::NoAuth => (
                accepts_version(&self.request, current) && voters.len() >= leader.voters_min,
                "ZooKeeper checks the version and the arguments first",
            ),
            ErrorCode::BadVersion => (
                !accepts_version(&self.request, current),
                "the version matches",
            ),
            ErrorCode::BadArguments => (
                voters.len() < leader.voters_min,
                "it is well-formed and leaves enough voters",
            ),
            ErrorCode::ReconfigInProgress => (
                current.is_joint() || leader.is_reconfiguring,
                "no reconfiguration is in progress",
            ),
            ErrorCode::NewConfigNoQuorum => (
                2 * voters.keys().filter(is_ready).count() <= voters.len(),
                "a majority of the new voters is healthy and caught up",
            ),
            _ => (false, "that error is not valid for a reconfig"),
        };
        (!is_justified).then_some(fact)
    }
}

/// For each member, whether the operator wants it to vote.
type Membership = BTreeMap<ServerId, bool>;

fn membership_of(configuration: &Configuration) -> Membership {
    configuration
        .members
        .iter()
        .map(|(id, member)| (*id, !member.observes))
        .collect()
}

/// The membership that a request asks for, or `None` if the request is malformed. The simulator's
/// clients write every valid line as `server.N=host:port:port:role;port`.
fn requested(request: &ReconfigRequest, current: &Configuration) -> Option<Membership> {
    let mut next = Membership::new();
    if request.members.is_none() {
        next = membership_of(current);
        for id in request.leaving.iter().flat_map(|ids| ids.split(',')) {
            next.remove(&ServerId(id.parse().ok()?));
        }
    }
    let lines = request.members.as_ref().or(request.joining.as_ref());
    for line in lines.iter().flat_map(|lines| lines.split(',')) {
        let (id, addresses) = line.strip_prefix("server.")?.split_once('=')?;
        let (quorum, _client) = addresses.split_once(';')?;
        next.insert(ServerId(id.parse().ok()?), quorum.ends_with(":participant"));
    }
    Some(next)
}

fn accepts_version(request: &ReconfigRequest, current: &Configuration) -> bool {
    request.version == -1 || request.version == current.version.to_wire()
}

/// True if the membership changes between two consecutive configurations, and only in ways that the
/// request asks for.
fn may_cause(request: &ReconfigRequest, before: &Configuration, after: &Configuration) -> bool {
    let old = membership_of(before);
    let new = membership_of(after);
    let is_wanted = |wanted: Membership| {
        let mut added = new.keys().filter(|id| !old.contains_key(id));
        wanted == new || adds_observers(before, after) && added.all(|id| wanted.contains_key(id))
    };
    old != new
        && accepts_version(request, before)
        && requested(request, before).is_some_and(is_wanted)
}

/// True if `after` adds members without joint consensus, which is how removed servers return.
fn adds_observers(before: &Configuration, after: &Configuration) -> bool {
    !after.is_joint() && after.members.len() > before.members.len()
}

/// Looks for a change of the membership that only this rejected request can have caused.
fn find_effect(
    ledger: &ReconfigLedger,
    pending: &Pending,
    may_keep_observers: bool,
    in_force: &[Arc<Configuration>],
) -> Option<&'static str> {
    let requests = &ledger.requests;
    let has_effect = in_force.iter().zip(&in_force[1..]).any(|(before, after)| {
        let causes = requests.iter().enumerate().filter(|(_, submitted)| {
            submitted.replied_at.is_none_or(|zxid| zxid >= after.zxid)
                && (may_cause(&submitted.request, before, after)
                    || has_waited(&submitted.request, before, after))
        });
        let is_documented = may_keep_observers && adds_observers(before, after);
        causes.map(|(index, _)| index).eq([pending.index])
            && may_cause(&requests[pending.index].request, before, after)
            && !is_documented
    });
    has_effect.then_some("it has changed the membership")
}

/// True if `after` may complete a request that has waited for returning servers. Such a request
/// has outdated its own version by adding them.
fn has_waited(request: &ReconfigRequest, before: &Configuration, after: &Configuration) -> bool {
    after.is_joint() && requested(request, before) == Some(membership_of(after))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::checks::testing::*;
    use gamekeeper_core::proto::AuthPacket;

    #[test]
    fn each_error_needs_its_own_reason() {
        type Change = fn(&mut Submitted, &mut LeaderState);
        let reasons: [(ErrorCode, Change); 7] = [
            (ErrorCode::ReconfigDisabled, |_, state| {
                state.is_enabled = false
            }),
            (ErrorCode::Unimplemented, |_, state| {
                state.is_standalone = true
            }),
            (ErrorCode::NoAuth, |submitted, _| {
                submitted.is_authorised = false
            }),
            (ErrorCode::BadVersion, |submitted, _| {
                submitted.request.version = 77
            }),
            (ErrorCode::BadArguments, |submitted, _| {
                submitted.request.leaving = Some("2,3".into())
            }),
            (ErrorCode::ReconfigInProgress, |_, state| {
                state.is_reconfiguring = true
            }),
            (ErrorCode::NewConfigNoQuorum, |submitted, _| {
                submitted.request.leaving = Some("2".into())
            }),
        ];
        let Event::Configuration(current) = configured(Zxid::ZERO, &[1, 2, 3]) else {
            panic!("not a configuration");
        };
        for (justified, change) in reasons {
            let mut submitted = Submitted {
                request: ReconfigRequest {
                    version: current.version.to_wire(),
                    ..ReconfigRequest::default()
                },
                is_authorised: true,
                replied_at: None,
            };
            let mut leader = LeaderState {
                is_enabled: true,
                voters_min: 2,
                settled: [ServerId(1), ServerId(2)].into(),
                ..LeaderState::default()
            };
            change(&mut submitted, &mut leader);
            for (code, _) in reasons {
                let fact = submitted.refute(code, &current, &leader);
                assert_eq!(fact.is_none(), code == justified, "{code:?}, {justified:?}");
            }
        }
    }

    fn removal(leaving: &str, version: i64) -> ReconfigRequest {
        ReconfigRequest {
            leaving: Some(leaving.into()),
            version,
            ..ReconfigRequest::default()
        }
    }

    /// Sends a request to the leader, which reports `events` and replies with `code` at zxid 1.2.
    fn exchange(
        credentials: &'static str,
        request: ReconfigRequest,
        events: &[Event],
        code: ErrorCode,
    ) -> Script {
        let auth = Request::Auth(AuthPacket {
            scheme: Some("digest".into()),
            auth: Some(credentials.into()),
        });
        let mut script = Script::checking(Invariant::ReconfigReason);
        script.elect(1, 1, &[2, 3]);
        let conn = script.connect(1, SESSION, 30_000);
        script.request(1, conn, -4, &auth, &[]);
        script.request(
            1,
            conn,
            1,
            &Request::Write(WriteRequest::Reconfig(request)),
            &[],
        );
        script.events(1, events.iter().cloned());
        script.emit(1, &[reply(conn, 1, z(1, 2), code)]);
        script
    }

    #[test]
    fn success_needs_the_superuser_the_version_and_a_valid_request() {
        let succeed = |credentials, request| exchange(credentials, request, &[], ErrorCode::Ok);
        succeed(SUPER_CREDENTIALS, removal("3", 0)).assert_holds(Invariant::ReconfigReason);
        for (script, evidence) in [
            (succeed("guest:guest", removal("3", 0)), "not the superuser"),
            (
                succeed(SUPER_CREDENTIALS, removal("3", 77)),
                "does not match",
            ),
            (succeed(SUPER_CREDENTIALS, removal("x", 0)), "malformed"),
        ] {
            script.assert_violates(Invariant::ReconfigReason);
            script.assert_cites(evidence);
        }
    }

    #[test]
    fn request_waits_for_the_final_configuration() {
        let accept_after = |last: Configuration| {
            let next = txn::Txn::Configuration(joint(z(1, 2), &[1, 2]).into());
            let accepted = Event::Proposed {
                zxid: z(1, 2),
                payload: Payload::Shared(entry(z(1, 2), SESSION, &next).payload),
            };
            let events = [Event::Configuration(last.into()), accepted];
            exchange(SUPER_CREDENTIALS, removal("3", -1), &events, ErrorCode::Ok)
        };
        accept_after(configuration(z(1, 1), &[1, 2, 3])).assert_holds(Invariant::ReconfigReason);
        let script = accept_after(joint(z(1, 1), &[1, 2, 3]));
        script.assert_violates(Invariant::ReconfigReason);
        script.assert_cites("another is in progress");
    }

    #[test]
    fn rejection_needs_a_reason_and_a_decision_and_has_no_effect() {
        let reject = |credentials, events: &[Event]| {
            exchange(credentials, removal("3", -1), events, ErrorCode::NoAuth)
        };
        let decided = [proposed(z(1, 2), 7)];
        let changed = [
            Event::Configuration(joint(z(1, 1), &[1, 2]).into()),
            proposed(z(1, 2), 7),
        ];
        reject("guest:guest", &decided).assert_holds(Invariant::ReconfigReason);
        for (script, evidence) in [
            (reject(SUPER_CREDENTIALS, &decided), "is the superuser"),
            (reject("guest:guest", &[]), "no leader has decided"),
            (
                reject("guest:guest", &changed),
                "has changed the membership",
            ),
        ] {
            script.assert_violates(Invariant::ReconfigReason);
            script.assert_cites(evidence);
        }
    }
}
