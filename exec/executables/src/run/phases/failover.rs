//! The failover check: applies the recovery check while a minority of the `voters` is unavailable,
//! either because of the plan or in a scenario's `minority_outage`.

use super::liveness::{Limit, Liveness, POLL_NS};
use crate::run::conductor::Conductor;
use crate::run::faults::Outage;
use crate::run::judge::Checked;
use crate::run::scenario::{MinorityOutage, may_plan_long_outage};
use crate::spec::voters::tolerated;
use gamekeeper_io::time::{NS_PER_MS, NS_PER_S};
use gamekeeper_reports::rundir::{TraceKind, Verdict};
use gamekeeper_runner::plan::{Direction, Fault, FaultKind, PlannedFault, Target};
use gamekeeper_world::random::fork;
use std::collections::BTreeSet;

/// An ordinary election can explain a shorter time without answers.
const NOTABLE_NS: u64 = 3 * NS_PER_S;
const LOST_SERVERS: &str = "of servers with lost data or a known failure";

/// Judges each outage in the plan once it has lasted for the limit.
pub(super) struct PlannedOutages {
    limit_ns: u64,
    /// The outages that were due by this time have been judged.
    judged_ns: u64,
}

impl PlannedOutages {
    pub(super) fn new(conductor: &Conductor) -> PlannedOutages {
        PlannedOutages {
            limit_ns: limit_ns(conductor),
            judged_ns: 0,
        }
    }

    /// Judges the outage that is due, if there is one. Returns the time for the next call.
    pub(super) fn advance(&mut self, conductor: &mut Conductor) -> Result<u64, Verdict> {
        if !may_plan_long_outage(conductor.scenario, conductor.spec) {
            return Ok(u64::MAX);
        }
        let now_ns = conductor.now_ns();
        let mut next_ns = now_ns + POLL_NS.min(self.limit_ns);
        for outage in conductor.faults.outages(&conductor.spec.voters) {
            let due_ns = outage.during_ns.start + self.limit_ns;
            if due_ns > now_ns {
                next_ns = next_ns.min(due_ns);
            } else if due_ns > self.judged_ns && due_ns <= outage.during_ns.end {
                judge_planned(conductor, &outage)?;
            }
        }
        self.judged_ns = now_ns;
        Ok(next_ns)
    }
}

fn judge_planned(conductor: &mut Conductor, outage: &Outage) -> Checked {
    if !has_served_before(conductor, outage) {
        conductor
            .judge
            .skip_failover("no operation was answered before the outage; begin it later");
    } else if !leaves_majority(conductor, &outage.servers) {
        conductor.judge.skip_failover(LOST_SERVERS);
    } else {
        Liveness::during(conductor, outage).judge_failover(conductor)?;
    }
    Ok(())
}

/// Makes a minority unavailable until the majority has answered. All servers must have recovered.
pub(super) async fn run(conductor: &mut Conductor<'_>) -> Checked {
    let now_ns = conductor.now_ns();
    let limit_ns = limit_ns(conductor);
    let outage = Outage {
        servers: choose_minority(conductor),
        during_ns: now_ns..now_ns + limit_ns,
    };
    let Some(&first) = outage.servers.first() else {
        conductor.judge.skip_failover(LOST_SERVERS);
        return Ok(());
    };
    let manner = conductor.scenario.settings.minority_outage;
    // Otherwise a client that the minority still serves would never try the majority.
    let cuts_clients =
        manner == MinorityOutage::Isolate && conductor.spec.generates(FaultKind::PartitionClients);
    for target in outage.servers.iter().copied().map(Target::Server) {
        let direction = Direction::Both;
        let partition = cuts_clients.then_some(Fault::PartitionClients { target, direction });
        for fault in manner.fault(target).into_iter().chain(partition) {
            let planned = PlannedFault::new(now_ns / NS_PER_MS, limit_ns / NS_PER_MS, fault);
            conductor.faults.inject(&planned);
        }
    }
    conductor.faults.set_in_effect(true);
    Liveness::during(conductor, &outage)
        .await_failover(conductor)
        .await?;
    conductor.faults.heal();
    let machine = &conductor.supervisor.server(first).machine;
    machine.log_as(
        TraceKind::Fault,
        format_args!("the outage of the minority ends"),
    );
    Ok(())
}

/// Chooses as many voters as the majority can do without, beginning with the leader.
fn choose_minority(conductor: &Conductor) -> BTreeSet<u16> {
    let mut candidates = conductor.faults.targets().to_vec();
    fork(conductor.scenario.seed, "minority").shuffle(&mut candidates);
    candidates.sort_by_key(|id| !conductor.roles.is_leader(conductor.supervisor.server(*id)));
    let mut minority = BTreeSet::new();
    for id in candidates {
        minority.insert(id);
        if !leaves_majority(conductor, &minority) {
            minority.remove(&id);
        }
    }
    minority
}

/// True if a majority of the voters and all other servers, which may be proxies, remain intact. The
/// simulator cannot tell whether a server that has lost data may vote again.
fn leaves_majority(conductor: &Conductor, minority: &BTreeSet<u16>) -> bool {
    let voters = &conductor.spec.voters;
    let servers = conductor.supervisor.servers();
    let lost = servers
        .filter(|it| it.may_stay_down() || conductor.faults.has_replaced_disk(it.server_id()));
    let mut missing = minority.clone();
    missing.extend(lost.map(|it| it.server_id()));
    missing.is_subset(voters) && missing.len() <= tolerated(voters)
}

/// False if the cluster may not have bootstrapped, for which it can need all of its members.
fn has_served_before(conductor: &Conductor, outage: &Outage) -> bool {
    let first_ns = conductor.judge.history().answer_times_ns().next();
    first_ns.is_some_and(|it| it <= outage.during_ns.start)
}

/// Adds a note if the clients got no answer during most of an outage that was not judged.
pub(super) fn note_unserved(conductor: &mut Conductor) {
    let has_promise = !conductor.spec.voters.is_empty();
    let mut voters = conductor.spec.voters.clone();
    if !has_promise {
        // The copies of an application wait for each other's locks, and are no quorum.
        if conductor.spec.expects_workload {
            return;
        }
        voters.extend(conductor.supervisor.servers().map(|it| it.server_id()));
    }
    let history = conductor.judge.history();
    let is_unserved = |outage: &Outage| {
        let start_ns = outage.during_ns.start;
        let end_ns = outage.during_ns.end.min(conductor.now_ns());
        let length_ns = end_ns.saturating_sub(start_ns);
        if has_promise && length_ns >= limit_ns(conductor) {
            return false;
        }
        let answers_ns = history
            .answer_times_ns()
            .filter(|it| (start_ns..end_ns).contains(it));
        let times_ns = Vec::from_iter([start_ns].into_iter().chain(answers_ns).chain([end_ns]));
        times_ns.windows(2).any(|gap| {
            gap[1] > gap[0] + NOTABLE_NS.max(length_ns / 2)
                && history.has_unanswered(gap[0]..gap[1])
        })
    };
    if conductor.faults.outages(&voters).iter().any(is_unserved) {
        let remedy = if has_promise {
            "`voters` applies only once such a fault has lasted for `recovery_limit_ms`"
        } else {
            "if a majority must serve, list the servers in `voters`"
        };
        conductor.judge.note(format!(
            "the clients got no answer during most of a fault that affected only a minority of the servers; {remedy}"
        ));
    }
}

fn limit_ns(conductor: &Conductor) -> u64 {
    Limit::new(conductor, conductor.supervisor.servers()).ns
}
