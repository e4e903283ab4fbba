//! The phase after the faults. An operation must succeed within a limit, provided that the workload
//! keeps trying, and every server must stay up and become healthy.

use super::health;
use crate::run::conductor::Conductor;
use crate::run::judge::Checked;
use crate::run::judge::evidence::with_stacks;
use crate::run::properties::RECOVERY;
use crate::run::supervisor::Member;
use crate::spec::machine::Role;
use gamekeeper_io::time::NS_PER_MS;
use gamekeeper_reports::rundir::{Evidence, Verdict, seconds};

/// One recovery. A run with site faults has one after each of them.
pub(super) struct Recovery<'c, 'a> {
    conductor: &'c mut Conductor<'a>,
    /// When the faults ended.
    healed_ns: u64,
}

impl<'c, 'a> Recovery<'c, 'a> {
    pub(super) fn begin(conductor: &'c mut Conductor<'a>) -> Self {
        conductor.faults.set_in_effect(false);
        conductor.supervisor.begin_recovery();
        Recovery {
            healed_ns: conductor.now_ns(),
            conductor,
        }
    }

    /// Runs until the system works again and every server has been up for the recovery time.
    pub(super) async fn run(mut self) -> Checked {
        self.await_success().await?;
        loop {
            let recovery_ns = self.conductor.scenario.phases.recovery_ms * NS_PER_MS;
            let end_of = |server: &Member| {
                let since_ns = if server.has_ended {
                    self.conductor.now_ns()
                } else {
                    server.started_ns
                };
                // If the server's uptime at its last unexpected exit was long, wait beyond the
                // recovery time, so that a repeat of that failure is still detected.
                since_ns + (server.failed_after_ns * 5 / 4).clamp(recovery_ns, 3 * recovery_ns)
            };
            let required = self
                .conductor
                .supervisor
                .servers()
                .filter(|server| !(server.has_ended && server.has_bit_rot()));
            let end_ns = required.map(end_of).max().unwrap_or(0);
            if self.conductor.now_ns() >= end_ns {
                return self.check_health().await;
            }
            self.conductor.run_until(end_ns, |_| false).await?;
        }
    }

    /// Runs until an operation that was invoked from now on has succeeded, or the workload has
    /// ended.
    async fn await_success(&mut self) -> Checked {
        let healed_ns = self.healed_ns;
        if !self.conductor.scenario.settings.site_faults.is_empty() {
            self.await_workload().await?;
        }
        let limit_ms = self.conductor.spec.phases.recovery_limit_ms;
        // A workload that has never worked, although there was no fault, is vacuous instead.
        let is_vacuous = !self.conductor.faults.have_begun()
            && self.conductor.judge.history().last_success_ns().is_none();
        if limit_ms == 0 || is_vacuous || may_be_unavailable(self.conductor) {
            return Ok(());
        }
        // Give the workload time to notice the last faults.
        let least_ms = limit_ms.min(self.conductor.scenario.phases.recovery_ms);
        self.conductor
            .run_until(healed_ns + least_ms * NS_PER_MS, |_| false)
            .await?;
        let is_settled = |it: &Conductor| {
            it.judge.history().last_success_ns() >= Some(healed_ns) || last_attempt(it).is_none()
        };
        self.conductor
            .run_until(healed_ns + limit_ms * NS_PER_MS, is_settled)
            .await?;
        let has_recovered = self.conductor.judge.history().last_success_ns() >= Some(healed_ns);
        self.conductor.judge.record_recovery(has_recovered);
        // A workload that gave up early says nothing about the limit.
        let recent_ns = healed_ns + limit_ms * NS_PER_MS / 2;
        match last_attempt(self.conductor) {
            Some((at_ns, member)) if at_ns >= recent_ns && !is_settled(self.conductor) => {
                Err(self.no_recovery(member))
            }
            _ => Ok(()),
        }
    }

    fn no_recovery(&self, waiting: &Member) -> Verdict {
        let healed_ns = self.healed_ns;
        let history = self.conductor.judge.history();
        let limit_ms = self.conductor.spec.phases.recovery_limit_ms;
        let success = match history.last_success_ns() {
            Some(at_ns) => format!("the last successful operation began at {}", seconds(at_ns)),
            None => "no operation has ever succeeded; check the workload with --intensity 0".into(),
        };
        let mut records = vec![
            Evidence::from(format!("no operation succeeded within {limit_ms} ms of the last fault (`recovery_limit_ms`)")).with_cause("no operation succeeded after the last fault"),
            format!("the faults ended at {}, and {success}", seconds(healed_ns)).into(),
        ];
        let name = waiting.machine.label();
        if let Some(activity) = history.activity(&waiting.machine.name) {
            records.push(history.cite(activity.last));
            if activity.start != waiting.machine.starts() {
                records.push(format!("{name} has printed no operation since its restart; if its workload has ended, let it read after every start").into());
            } else if activity.in_flight > 0 && activity.printed_ns < healed_ns {
                records.push(
                    format!(
                        "{name} has waited since then; a client needs a timeout on every request"
                    )
                    .into(),
                );
            }
        }
        let servers = self.conductor.supervisor.servers();
        for member in servers.chain((waiting.spec.role == Role::Client).then_some(waiting)) {
            let line = member.output.reason(self.conductor.now_ns());
            records.extend(
                line.map(|line| format!("output of {}: {line}", member.machine.label()).into()),
            );
        }
        with_stacks(
            Verdict::invalid(RECOVERY, records),
            waiting,
            self.conductor.members(),
        )
    }

    /// A site fault ends the fault phase early. This gives a workload that is slow to start or to
    /// return the time that it would have had, because only its next operation can show a loss.
    async fn await_workload(&mut self) -> Checked {
        let healed_ns = self.healed_ns;
        let has_history =
            self.conductor.spec.model.is_some() || !self.conductor.judge.history().is_empty();
        let phases = self.conductor.scenario.phases;
        let mut limit_ms = phases.warmup_ms + phases.faults_ms;
        if self.conductor.judge.history().last_success_ns().is_none() {
            limit_ms += self.conductor.spec.phases.recovery_limit_ms;
        }
        let end_ns = healed_ns + limit_ms * NS_PER_MS;
        let has_returned = |it: &Conductor| {
            !has_history || it.judge.history().last_success_ns() >= Some(healed_ns)
        };
        self.conductor.run_until(end_ns, has_returned).await
    }

    /// Checks that every server becomes healthy after the faults.
    async fn check_health(&mut self) -> Checked {
        let limit_ms = self.conductor.spec.phases.recovery_limit_ms;
        if limit_ms == 0 || !self.conductor.spec.has_health_commands() {
            return Ok(());
        }
        if may_be_unavailable(self.conductor) {
            self.conductor
                .judge
                .list_skipped("all health commands were skipped: no majority is free of bit rot");
            return Ok(());
        }
        if self
            .conductor
            .supervisor
            .servers()
            .any(|it| it.spec.health_command().is_some() && it.has_bit_rot())
        {
            self.conductor
                .judge
                .list_skipped("the health command of a server with bit rot was skipped");
        }
        let has_checked = health::pending(self.conductor).next().is_some();
        self.conductor.judge.record_health_check(has_checked);
        // The longest period applies to all, because a server may be waiting for any other.
        let periods = health::pending(self.conductor).map(|it| it.spec.start.allowance.period_ms);
        let period_ms = periods.max().unwrap_or(0);
        let end_ns = self.conductor.now_ns() + (limit_ms + period_ms) * NS_PER_MS;
        let mut limit = format!("{limit_ms} ms (`recovery_limit_ms`)");
        if period_ms > 0 {
            limit += &format!(" plus {period_ms} ms (`start_period`)");
        }
        health::wait(self.conductor, end_ns, &limit).await
    }
}

/// True if bit rot has hit more servers than a majority can do without.
pub(super) fn may_be_unavailable(conductor: &Conductor) -> bool {
    let corrupt = conductor.supervisor.servers().filter(|it| it.has_bit_rot());
    corrupt.count() > conductor.scenario.cluster.tolerated().into()
}

/// Returns the time and the machine of the latest attempt, among the machines that still wait
/// for a success. An operation in flight is an attempt now. A client also attempts by
/// connecting, because many workloads print an operation only once they are connected.
fn last_attempt<'c>(conductor: &'c Conductor) -> Option<(u64, &'c Member)> {
    let attempt = |member: &Member| {
        let machine = &member.machine;
        let is_client = member.spec.role == Role::Client;
        let connected_ns = machine.activity().connected_ns.filter(|_| is_client);
        match conductor.judge.history().activity(&machine.name) {
            _ if is_client && member.has_ended => None,
            // A server that prints the history may hang before it has opened its store.
            Some(it) if it.start != machine.starts() && member.is_server() => {
                Some(conductor.now_ns())
            }
            Some(it) if it.in_flight > 0 && it.start == machine.starts() => {
                Some(conductor.now_ns())
            }
            Some(it) if it.has_succeeded => connected_ns.filter(|ns| *ns > it.printed_ns),
            Some(it) => connected_ns.max(Some(it.printed_ns)),
            None => connected_ns
                .filter(|_| conductor.spec.model.is_some() && conductor.judge.history().is_empty()),
        }
    };
    let attempts = conductor
        .members()
        .iter()
        .filter_map(|member| Some((attempt(member)?, member)));
    attempts.max_by_key(|(at_ns, _)| *at_ns)
}
