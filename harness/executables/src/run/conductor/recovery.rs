//! The recovery check: after the faults, an operation must succeed within a limit, provided that
//! the workload keeps trying.

use super::members::{Member, Part};
use super::{Checked, Conductor};
use gamekeeper_io::time::NS_PER_MS;
use gamekeeper_reports::rundir::{Evidence, Verdict, seconds};

pub const RECOVERY: &str = "recovery";

impl Conductor<'_> {
    /// Runs until an operation that was invoked from now on has succeeded, or the workload has
    /// ended.
    pub(super) async fn await_success(&mut self) -> Checked {
        let healed_ns = self.now_ns();
        if !self.scenario.settings.site_faults.is_empty() {
            self.await_workload(healed_ns).await?;
        }
        let limit_ms = self.config.phases.recovery_limit_ms;
        // A workload that has never worked, although there was no fault, is vacuous instead.
        let is_vacuous =
            self.nemesis.counts().is_empty() && self.history.last_success_ns().is_none();
        if limit_ms == 0 || is_vacuous || self.may_be_unavailable() {
            return Ok(());
        }
        // Give the workload time to notice the last faults.
        let least_ms = limit_ms.min(self.scenario.phases.recovery_ms);
        self.run_until(healed_ns + least_ms * NS_PER_MS, |_| false)
            .await?;
        let is_settled = |it: &Self| {
            it.history.last_success_ns() >= Some(healed_ns) || it.last_attempt().is_none()
        };
        self.run_until(healed_ns + limit_ms * NS_PER_MS, is_settled)
            .await?;
        self.has_recovered = self.history.last_success_ns() >= Some(healed_ns);
        // A workload that gave up early says nothing about the limit.
        let recent_ns = healed_ns + limit_ms * NS_PER_MS / 2;
        match self.last_attempt() {
            Some((at_ns, member)) if at_ns >= recent_ns && !is_settled(self) => {
                Err(self.no_recovery(member, healed_ns))
            }
            _ => Ok(()),
        }
    }

    /// Returns the time and the machine of the latest attempt, among the machines that still wait
    /// for a success. An operation in flight is an attempt now. A client also attempts by
    /// connecting, because many workloads print an operation only once they are connected.
    fn last_attempt(&self) -> Option<(u64, &Member)> {
        let attempt = |member: &Member| {
            let machine = &member.machine;
            let is_client = member.part == Part::Client;
            let connected_ns = machine.activity().connected_ns.filter(|_| is_client);
            match self.history.activity(&machine.name) {
                _ if is_client && member.has_ended => None,
                // A server that prints the history may hang before it has opened its store.
                Some(it)
                    if it.start != machine.starts() && matches!(member.part, Part::Server(_)) =>
                {
                    Some(self.now_ns())
                }
                Some(it) if it.in_flight > 0 && it.start == machine.starts() => Some(self.now_ns()),
                Some(it) if it.has_succeeded => connected_ns.filter(|ns| *ns > it.printed_ns),
                Some(it) => connected_ns.max(Some(it.printed_ns)),
                None => {
                    connected_ns.filter(|_| self.config.model.is_some() && self.history.is_empty())
                }
            }
        };
        let attempts = self
            .members
            .iter()
            .filter_map(|member| Some((attempt(member)?, member)));
        attempts.max_by_key(|(at_ns, _)| *at_ns)
    }

    fn no_recovery(&self, waiting: &Member, healed_ns: u64) -> Verdict {
        let limit_ms = self.config.phases.recovery_limit_ms;
        let success = match self.history.last_success_ns() {
            Some(at_ns) => format!("the last successful operation began at {}", seconds(at_ns)),
            None => "no operation has ever succeeded; check the workload with --intensity 0".into(),
        };
        let mut records = vec![
            Evidence::from(format!("no operation succeeded within {limit_ms} ms of the last fault (`recovery_limit_ms`)")).with_cause("no operation succeeded after the last fault"),
            format!("the faults ended at {}, and {success}", seconds(healed_ns)).into(),
        ];
        let name = waiting.machine.label();
        if let Some(activity) = self.history.activity(&waiting.machine.name) {
            records.push(self.history.cite(activity.last));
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
        for member in self
            .servers()
            .chain((waiting.part == Part::Client).then_some(waiting))
        {
            let line = member.output.reason(self.now_ns());
            records.extend(
                line.map(|line| format!("output of {}: {line}", member.machine.label()).into()),
            );
        }
        self.with_stacks(Verdict::invalid(RECOVERY, records), waiting)
    }
}
