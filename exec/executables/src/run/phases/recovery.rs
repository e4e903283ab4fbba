//! The phase after the faults. Each kind of operation must get an answer, and every server must stay
//! up and become healthy.

use super::health;
use super::liveness::{Limit, Liveness, may_be_unavailable};
use crate::run::conductor::Conductor;
use crate::run::judge::Checked;
use crate::run::supervisor::Member;
use gamekeeper_io::time::NS_PER_MS;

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
        if !self.conductor.scenario.settings.site_faults.is_empty() {
            self.await_workload().await?;
        }
        Liveness::new(self.conductor, self.healed_ns)
            .await_recovery(self.conductor)
            .await?;
        loop {
            let recovery_ns = self.conductor.scenario.phases.recovery_ms * NS_PER_MS;
            let end_of = |server: &Member| {
                // A server that limits its own lifetime may never stay up for long.
                if server.has_recycled && !server.has_ended {
                    return self.healed_ns + recovery_ns;
                }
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
                .filter(|server| !(server.has_ended && server.may_stay_down()));
            let end_ns = required.map(end_of).max().unwrap_or(0);
            if self.conductor.now_ns() >= end_ns {
                return self.check_health().await;
            }
            self.conductor.run_until(end_ns, |_| false).await?;
        }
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
            !has_history
                || it.judge.history().last_success_ns() >= Some(healed_ns)
                || it.supervisor.servers().all(|server| server.is_abandoned)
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
            self.conductor.judge.list_skipped(
                "all health commands were skipped: no majority is free of file corruption and can start",
            );
            return Ok(());
        }
        if self
            .conductor
            .supervisor
            .servers()
            .any(|it| it.spec.health_command().is_some() && it.has_corrupt_files())
        {
            self.conductor
                .judge
                .list_skipped("the health command of a server with file corruption was skipped");
        }
        let has_checked = health::pending(self.conductor).next().is_some();
        self.conductor.judge.record_health_check(has_checked);
        let limit = Limit::new(self.conductor, health::pending(self.conductor));
        let end_ns = self.conductor.now_ns() + limit.ns;
        health::wait(self.conductor, end_ns, &limit.text).await
    }
}
