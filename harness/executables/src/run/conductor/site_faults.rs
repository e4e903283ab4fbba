//! Runs the phases with faults, and interrupts them for a scenario's `site_faults`.

use super::{Checked, Conductor};
use crate::run::scenario::faults_end_ms;
use crate::run::sites::{Counter, Effect, Recorder, SiteFault, Sites, Trigger};
use gamekeeper_io::time::NS_PER_MS;
use gamekeeper_linux::machine::Machine;
use gamekeeper_reports::rundir::TraceKind;
use gamekeeper_runner::plan::{Fault, FaultKind, KillMode, PlannedFault, Target};
use std::future::poll_fn;
use std::pin::pin;

use std::task::Poll;

/// For how long a server stays down or its disk fails. This outlasts the slowest sync.
const FAULT_MS: u64 = 200;

impl Conductor<'_> {
    /// Runs from the warm-up to the end of the last fault.
    ///
    /// A phase does not know which fault will interrupt it, and so sets the same timers in every
    /// run. Two scenarios therefore have the same schedule until their first different fault.
    pub(super) async fn run_faults(&mut self) -> Checked {
        let sites = self.sites.clone();
        let faults = &self.scenario.settings.site_faults;
        for phase in 0..faults.len().max(1) {
            let fault = faults.get(phase).copied();
            self.count_sites(phase, fault);
            let checked = if phase == 0 {
                until_due(&sites, self.run_plan()).await
            } else {
                until_due(&sites, self.recover_from_site_fault()).await
            };
            let mut counter = sites.counter.take();
            let is_open = counter.is_open(self.now_ns());
            if let Some(recorder) = counter
                .recorder
                .as_mut()
                .filter(|_| is_open && !counter.is_due)
            {
                self.record_event(recorder, Trigger::End, "the end of the phase");
            }
            if let Some((recording, recorder)) = self.recording.as_ref().zip(counter.recorder) {
                let sent = recording.occurrences.send(recorder.finish());
                sent.expect("the observer outlives the run");
            }
            checked?;
            match fault {
                Some(fault) if is_open || counter.is_due => {
                    self.inject_at_site(fault, counter.is_due).await?
                }
                Some(fault) => self
                    .nemesis
                    .skip(fault.fault.kind(), "`overtime_ms` had passed"),
                None => {}
            }
        }
        if !faults.is_empty() {
            self.run_for(FAULT_MS).await?;
        }
        Ok(())
    }

    fn count_sites(&self, phase: usize, fault: Option<SiteFault>) {
        let recording = self.recording.as_ref().filter(|it| it.phase == phase);
        let beginning = if phase == 0 { "the start" } else { "a fault" };
        let records_reads = self.config.generates(FaultKind::ReadError);
        let recorder = recording.map(|_| Recorder::new(beginning, records_reads));
        // A workload may rely on `SIM_FAULTS_END_MS`. The margin covers a fault and a hanging sync.
        let last_ms = faults_end_ms(self.scenario).saturating_sub(2 * FAULT_MS);
        let window_ns = self.now_ns()..self.setup_ns + last_ms * NS_PER_MS;
        let counter = Counter::new(window_ns, &self.config.fault_targets(), fault, recorder);
        self.sites.counter.replace(counter);
    }

    /// Counts the operations that have succeeded since the history had `since` lines.
    pub(super) fn count_acknowledgements(&self, since: usize) {
        let mut counter = self.sites.counter.borrow_mut();
        let invoked_ns = self.history.last_success_ns().unwrap_or(0);
        for operation in self.history.successes_since(since) {
            if let Some(trigger) = counter.count_acknowledgement(self.now_ns(), invoked_ns)
                && let Some(recorder) = &mut counter.recorder
            {
                self.record_event(
                    recorder,
                    trigger,
                    &format!("acknowledgement of {operation}"),
                );
            }
        }
    }

    fn record_event(&self, recorder: &mut Recorder, trigger: Trigger, event: &str) {
        for id in self.config.fault_targets() {
            recorder.add_event(
                id,
                trigger,
                event,
                &self.server_machine(id).disk(),
                self.now_ns(),
            );
        }
    }

    fn server_machine(&self, id: u16) -> &Machine {
        &self.members[usize::from(id) - 1].machine
    }

    async fn run_for(&mut self, ms: u64) -> Checked {
        self.run_until(self.now_ns() + ms * NS_PER_MS, |_| false)
            .await
    }

    async fn inject_at_site(&mut self, fault: SiteFault, is_reached: bool) -> Checked {
        let effect = fault.fault;
        let machine = self.server_machine(fault.server);
        match fault.at {
            // The thread that has reached the call has begun the fault.
            Trigger::Change(_) | Trigger::Read(_) if is_reached => {}
            Trigger::Change(_) | Trigger::Read(_) => {
                self.nemesis
                    .skip(effect.kind(), "the server did not reach the site");
                return Ok(());
            }
            Trigger::Acknowledgement(_) | Trigger::End => {
                machine.log_as(TraceKind::Fault, format_args!("{fault}"));
                if let Some(error) = effect.disk_error() {
                    machine.disk_faults().begin(error);
                }
            }
        }
        self.has_faults = true;
        // The fault may have interrupted a health check.
        for member in &mut self.members {
            member.abandon_probe();
        }
        if effect.is_crash() {
            return self.crash(fault).await;
        }
        self.nemesis.counts().inject(effect.kind());
        Ok(())
    }

    async fn crash(&mut self, fault: SiteFault) -> Checked {
        let victims = if fault.all_servers {
            self.config.fault_targets()
        } else {
            vec![fault.server]
        };
        let (mode, state) = match fault.fault {
            Effect::PowerCut(state) => (KillMode::PowerLoss, Some(state)),
            _ => (KillMode::Crash, None),
        };
        for id in &victims {
            let machine = self.server_machine(*id);
            machine.disk_faults().is_stuck = true;
            machine.disk().next_state.set(state);
        }
        self.run_for(fault.hold_ms.into()).await?;
        let target = Target::Server(fault.server);
        let kill = if fault.all_servers {
            Fault::KillAll { mode }
        } else {
            Fault::Kill { target, mode }
        };
        let now_ns = self.now_ns();
        let planned = PlannedFault::new(now_ns / NS_PER_MS, FAULT_MS, kill);
        self.nemesis.inject(now_ns, &planned, &mut self.injector);
        Ok(())
    }

    async fn recover_from_site_fault(&mut self) -> Checked {
        self.run_for(FAULT_MS).await?;
        self.heal();
        self.recover().await
    }

    /// A site fault ends the fault phase early. This gives a workload that is slow to start or to
    /// return the time that it would have had, because only its next operation can show a loss.
    pub(super) async fn await_workload(&mut self, healed_ns: u64) -> Checked {
        let has_history = self.config.model.is_some() || !self.history.is_empty();
        let phases = self.scenario.phases;
        let mut limit_ms = phases.warmup_ms + phases.faults_ms;
        if self.history.last_success_ns().is_none() {
            limit_ms += self.config.phases.recovery_limit_ms;
        }
        let end_ns = healed_ns + limit_ms * NS_PER_MS;
        let has_returned =
            |it: &Self| !has_history || it.history.last_success_ns() >= Some(healed_ns);
        self.run_until(end_ns, has_returned).await
    }
}

/// Runs a phase until it ends, or until `run_until` suspends it because a site fault is due.
async fn until_due(sites: &Sites, phase: impl Future<Output = Checked>) -> Checked {
    let mut phase = pin!(phase);
    poll_fn(|cx| match phase.as_mut().poll(cx) {
        Poll::Pending if sites.counter.borrow().is_due => Poll::Ready(Ok(())),
        polled => polled,
    })
    .await
}
