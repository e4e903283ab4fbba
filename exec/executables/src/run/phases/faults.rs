//! Runs the phases with faults, and interrupts them for a scenario's `site_faults`.

use super::failover::{self, PlannedOutages};
use super::recovery::Recovery;
use super::startup::Startup;
use crate::run::conductor::Conductor;
use crate::run::judge::Checked;
use crate::run::replay_options::Recording;
use crate::run::scenario::faults_end_ms;
use crate::run::sites::{Counter, Effect, Recorder, SiteFault, Sites, Trigger};
use crate::run::supervisor::Member;
use gamekeeper_io::time::NS_PER_MS;
use gamekeeper_reports::rundir::TraceKind;
use gamekeeper_runner::plan::{Fault, FaultKind, KillMode, PlannedFault, Target};
use std::future::poll_fn;
use std::pin::pin;
use std::task::Poll;

/// For how long a server stays down or its disk fails. This outlasts the slowest sync.
const FAULT_MS: u64 = 200;
/// Longer than any grace period of a container.
const GRACE_WAIT_NS: u64 = 7_200_000 * NS_PER_MS;
/// The time for a clean stop if the fault model has no crashes. It is systemd's default.
const CLEAN_STOP_MS: u64 = 90_000;

/// The time from the warm-up to the end of the last fault.
pub(super) struct FaultPhase<'c, 'a> {
    conductor: &'c mut Conductor<'a>,
    /// Has ended already, unless the first start has faults.
    startup: &'c mut Startup,
    /// When the set-up ended and the warm-up began.
    setup_ns: u64,
    recording: Option<&'c Recording>,
}

impl<'c, 'a> FaultPhase<'c, 'a> {
    pub(super) fn new(
        conductor: &'c mut Conductor<'a>,
        startup: &'c mut Startup,
        recording: Option<&'c Recording>,
    ) -> Self {
        FaultPhase {
            setup_ns: conductor.now_ns(),
            conductor,
            startup,
            recording,
        }
    }

    /// Runs from the warm-up to the end of the last fault.
    ///
    /// A phase does not know which fault will interrupt it, and so sets the same timers in every
    /// run. Two scenarios therefore have the same schedule until their first different fault.
    pub(super) async fn run(mut self) -> Checked {
        let sites = self.conductor.sites.clone();
        let faults = &self.conductor.scenario.settings.site_faults;
        for phase in 0..faults.len().max(1) {
            let fault = faults.get(phase).copied();
            self.count_sites(phase, fault);
            let checked = if phase == 0 {
                until_due(&sites, self.run_plan()).await
            } else {
                until_due(&sites, self.recover_from_site_fault()).await
            };
            let mut counter = sites.counter.take();
            let is_open = counter.is_open(self.conductor.now_ns());
            if let Some(recorder) = counter
                .recorder
                .as_mut()
                .filter(|_| is_open && !counter.is_due)
            {
                self.conductor
                    .record_site(recorder, Trigger::End, "the end of the phase");
            }
            if let Some((recording, recorder)) = self.recording.zip(counter.recorder) {
                let sent = recording.occurrences.send(recorder.finish());
                sent.expect("the observer outlives the run");
            }
            checked?;
            match fault {
                Some(fault) if is_open || counter.is_due => {
                    self.inject_at_site(fault, counter.is_due).await?
                }
                Some(fault) => self
                    .conductor
                    .faults
                    .skip(fault.fault.kind(), "`overtime_ms` had passed"),
                None => {}
            }
        }
        if !faults.is_empty() {
            self.conductor.run_for(FAULT_MS, |_| false).await?;
        }
        self.heal();
        self.conductor.faults.synchronize_clocks();
        Ok(())
    }

    /// Runs the warm-up and the fault phase.
    async fn run_plan(&mut self) -> Checked {
        let phases = self.conductor.scenario.phases;
        let faults_ns = self.setup_ns + phases.warmup_ms * NS_PER_MS;
        self.conductor
            .faults
            .schedule(self.conductor.scenario, faults_ns);
        self.run_until(faults_ns).await?;
        self.conductor
            .faults
            .set_in_effect(!self.conductor.scenario.plan.is_empty());
        let end_ns = faults_ns + phases.faults_ms * NS_PER_MS;
        let mut outages = PlannedOutages::new(self.conductor);
        loop {
            let next_ns = outages.advance(self.conductor)?;
            if self.conductor.now_ns() >= end_ns {
                break;
            }
            self.run_until(next_ns.min(end_ns)).await?;
        }
        failover::note_unserved(self.conductor);
        // The end of the faults kills a server that is still stopping, which is a crash.
        if self.conductor.spec.skip_faults.has_mode(KillMode::Crash) {
            let is_stopping = |it: &Member| it.machine.is_terminating();
            self.conductor
                .run_for(CLEAN_STOP_MS, |it| {
                    !it.supervisor.servers().any(is_stopping)
                })
                .await?;
        }
        // A container has a grace period. `KillAfterGracePeriod` ends this wait in any case.
        let is_stopping = |it: &Member| it.machine.is_container() && it.machine.is_terminating();
        self.conductor
            .run_until(self.conductor.now_ns() + GRACE_WAIT_NS, |it| {
                !it.supervisor.servers().any(is_stopping)
            })
            .await
    }

    async fn run_until(&mut self, end_ns: u64) -> Checked {
        self.startup.run_until(self.conductor, end_ns).await?;
        self.conductor.run_until(end_ns, |_| false).await
    }

    fn count_sites(&self, phase: usize, fault: Option<SiteFault>) {
        let recording = self.recording.filter(|it| it.phase == phase);
        let beginning = if phase == 0 { "the start" } else { "a fault" };
        let records_reads = self.conductor.spec.generates(FaultKind::ReadError);
        let recorder = recording.map(|_| Recorder::new(beginning, records_reads));
        // A workload may rely on `SIM_FAULTS_END_MS`. The margin covers a fault and a hanging sync.
        let last_ms = faults_end_ms(self.conductor.scenario).saturating_sub(2 * FAULT_MS);
        let window_ns = self.conductor.now_ns()..self.setup_ns + last_ms * NS_PER_MS;
        let counter = Counter::new(window_ns, self.conductor.faults.targets(), fault, recorder);
        self.conductor.sites.counter.replace(counter);
    }

    async fn inject_at_site(&mut self, fault: SiteFault, is_reached: bool) -> Checked {
        let effect = fault.fault;
        let machine = &self.conductor.supervisor.server(fault.server).machine;
        match fault.at {
            // The thread that has reached the call has begun the fault.
            Trigger::Change(_) | Trigger::Read(_) if is_reached => {}
            Trigger::Change(_) | Trigger::Read(_) => {
                self.conductor
                    .faults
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
        self.conductor.faults.set_in_effect(true);
        // The fault may have interrupted a health check.
        self.conductor.abandon_probes();
        if effect.is_crash() {
            return self.crash(fault).await;
        }
        self.conductor.faults.counts().inject(effect.kind());
        Ok(())
    }

    async fn crash(&mut self, fault: SiteFault) -> Checked {
        let victims = if fault.all_servers {
            self.conductor.faults.targets().to_vec()
        } else {
            vec![fault.server]
        };
        let (mode, state) = match fault.fault {
            Effect::PowerCut(state) => (KillMode::PowerLoss, Some(state)),
            _ => (KillMode::Crash, None),
        };
        for id in &victims {
            let machine = &self.conductor.supervisor.server(*id).machine;
            machine.disk_faults().is_stuck = true;
            machine.disk().next_state.set(state);
        }
        self.conductor
            .run_for(fault.hold_ms.into(), |_| false)
            .await?;
        let target = Target::Server(fault.server);
        let kill = if fault.all_servers {
            Fault::KillAll { mode }
        } else {
            Fault::Kill { target, mode }
        };
        let now_ns = self.conductor.now_ns();
        let planned = PlannedFault::new(now_ns / NS_PER_MS, FAULT_MS, kill);
        self.conductor.faults.inject(&planned);
        Ok(())
    }

    async fn recover_from_site_fault(&mut self) -> Checked {
        self.conductor.run_for(FAULT_MS, |_| false).await?;
        self.heal();
        self.startup.finish(self.conductor).await?;
        Recovery::begin(self.conductor).run().await
    }

    fn heal(&mut self) {
        self.conductor.faults.heal();
        let first = self.conductor.faults.targets()[0];
        self.conductor.supervisor.server(first).machine.log_as(
            TraceKind::Fault,
            format_args!("all faults end on all servers"),
        );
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
