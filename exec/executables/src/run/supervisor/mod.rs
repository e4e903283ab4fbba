//! Starts, stops and restarts the commands of the machines, as a service manager would. Whether a
//! stop fails the run is for the judge to decide.

mod member;
mod placement;

pub use member::{Member, Service};
pub use placement::placeholders;

use crate::run::engine::{Boot, Engine};
use crate::run::faults::Faults;
use crate::run::history::History;
use crate::run::job::{Exit, Job};
use crate::run::output::Transcript;
use crate::run::recorded_setup::Entry;
use crate::run::recorder::{Occasion, Recorder};
use crate::run::scenario::Settings;
use crate::spec::command::Command;
use crate::spec::image::install_text;
use crate::spec::machine::Role;
use crate::spec::stops::StopCause;
use crate::spec::system::SystemSpec;
use gamekeeper_io::time::NS_PER_MS;
use gamekeeper_runner::scenario::Scenario;
use gamekeeper_world::World;
use placement::{FAULTS_END, HISTORY, create_members};
use std::ops::Index;
use std::path::Path;
use std::rc::Rc;
use std::sync::Arc;

/// The delay before a server that has exited is restarted. It doubles with each consecutive exit.
const RESTART_NS: u64 = 50 * NS_PER_MS;
const RESTART_DOUBLINGS_MAX: u32 = 6;
/// The uptime from which an exit no longer counts as part of a crash loop.
const STABLE_NS: u64 = 5_000 * NS_PER_MS;
/// A server that exits this many times in the absence of faults is not restarted.
const EXITS_MAX: u32 = 3;
/// The same for a server that exits until its dependencies are up. This allows them about 15 s.
const PATIENT_EXITS_MAX: u32 = 10;

/// What the supervisor does about a server that has stopped.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Reaction {
    Restart,
    /// An operator action has stopped the server, and will start it again.
    AwaitOperator,
    /// The server keeps exiting, and its disk has corrupt files.
    LeaveCorrupt,
    /// The server has exited in its first start, and its restart policy leaves it down.
    LeaveByPolicy,
    /// The server has exited this many times in a row without a fault in effect.
    GiveUp {
        exits: u32,
    },
}

/// A scheduled action on a server. It is dropped if the server has been restarted by then.
#[derive(Clone, Copy)]
pub enum Timer {
    Restart,
    KillAtCrashPoint,
    /// Kills a container that has outlasted the grace period of its stop signal.
    KillAfterGracePeriod,
}

struct Scheduled {
    at_ns: u64,
    index: usize,
    /// The server's start count when the timer was set.
    start: u64,
    timer: Timer,
}

/// Owns the [`Member`]s of a run, and is indexed like the machines of its system.
pub struct Supervisor {
    world: World,
    members: Vec<Member>,
    timers: Vec<Scheduled>,
    recorder: Option<Arc<Recorder>>,
}

impl Index<usize> for Supervisor {
    type Output = Member;

    fn index(&self, index: usize) -> &Member {
        &self.members[index]
    }
}

impl Supervisor {
    /// Adds the machines of a system to the engine, powered off.
    pub fn new(
        spec: &SystemSpec,
        scenario: &Scenario<Settings>,
        engine: &mut Engine,
        recorder: Option<Arc<Recorder>>,
    ) -> Supervisor {
        Supervisor {
            world: engine.shared().world.clone(),
            members: create_members(spec, scenario, engine),
            timers: Vec::new(),
            recorder,
        }
    }

    pub fn members(&self) -> &[Member] {
        &self.members
    }

    pub fn with_role(&self, role: Role) -> impl Iterator<Item = &Member> {
        self.members.iter().filter(move |it| it.spec.role == role)
    }

    pub fn servers(&self) -> impl Iterator<Item = &Member> {
        self.with_role(Role::Server)
    }

    pub fn server(&self, id: u16) -> &Member {
        &self.members[usize::from(id) - 1]
    }

    pub fn output_mut(&mut self, index: usize) -> &mut Transcript {
        &mut self.members[index].output
    }

    /// Makes a server replay this set-up at its first start.
    pub fn prepare(&mut self, index: usize, entry: Arc<Entry>) {
        self.members[index].prepared = Some(entry);
    }

    /// Powers a machine on. The engine reports a [`Boot`] shortly afterwards.
    pub fn start_machine(&self, index: usize) {
        self.world.start(self[index].machine.host);
    }

    /// Kills the processes of a machine. Its disk loses nothing.
    pub fn stop_machine(&self, index: usize) {
        let machine = &self[index].machine;
        machine.stop();
        self.world.exit(machine.host);
    }

    /// Gives a machine its kernel, and starts its set-up or its command. The final check receives
    /// the `history`. An error is one line.
    pub fn boot(&mut self, boot: Boot, history: &History) -> Result<(), String> {
        let index = boot.index;
        self.start_command(boot, history)?;
        let member = &mut self.members[index];
        member.started_ns = member.now_ns();
        member.launched_ns = member.now_ns();
        member.has_ended = false;
        member.is_abandoned = false;
        member.prepared = None;
        member.output = Transcript::default();
        if member.service == Service::Stopping {
            member.service = Service::Stopped;
        }
        Ok(())
    }

    fn start_command(&self, boot: Boot, history: &History) -> Result<(), String> {
        let member = &self[boot.index];
        let recorded = member.prepared.as_ref().and_then(|it| it.setup.as_ref());
        if let Some(setup) = recorded {
            member
                .machine
                .restore(&setup.files, setup.digest, &setup.unimplemented);
        } else if member.pending_setup().is_some() {
            // A fault can interrupt the set-up of a replaced disk, which then begins again.
            member.machine.replace_disk();
        }
        let kernel = member
            .machine
            .boot(boot.runtime, boot.waker)
            .map_err(|error| error.to_string())?;
        if member.spec.role == Role::Check {
            install_text(kernel.fs(), Path::new(HISTORY), &history.to_json_lines())?;
        }
        if let Some(recorder) = &self.recorder
            && member.is_server()
        {
            recorder.observe_start(
                member.server_id(),
                &member.machine,
                &member.spec,
                &member.env,
            );
        }
        if member.service != Service::Enabled {
            return Ok(());
        }
        if let Some(setup) = recorded {
            kernel.replay(setup.events(), setup.ended_ns, setup.last_id);
            return Ok(());
        }
        if let Some(script) = member.pending_setup() {
            // A set-up must not depend on the seed.
            let mut env = member.env.clone();
            env.retain(|entry| entry.split('=').next() != Some(FAULTS_END));
            let command = Command::Shell(script.into());
            Job::Main.start(&kernel, &command, &env, member.spec.working_directory())?;
        } else {
            member.start(Job::Main, &member.spec.main_command())?;
        }
        if member.machine.is_terminating() {
            kernel.terminate();
        }
        Ok(())
    }

    /// Makes the result of a server's set-up durable, and starts its command. An error is one line.
    pub fn finish_setup(&mut self, index: usize) -> Result<(), String> {
        let member = &mut self.members[index];
        if !member.is_up() {
            return Ok(());
        }
        let disk = member.machine.disk();
        disk.sync_all(member.now_ns());
        member.set_up_disk = Rc::downgrade(&disk);
        member.started_ns = member.now_ns();
        member.launched_ns = member.now_ns();
        member.output = Transcript::default();
        member.start(Job::Main, &member.spec.main_command())
    }

    /// Records the end of a command that is meant to exit.
    pub fn finish_command(&mut self, index: usize, exit: &Exit) {
        let member = &mut self.members[index];
        member.has_ended = true;
        if member.spec.role == Role::Setup && exit.is_success() {
            member.set_up_disk = Rc::downgrade(&member.machine.disk());
        }
    }

    /// Records that a server has stopped, and schedules its restart if it gets one.
    pub fn handle_stop(&mut self, index: usize, exit: &Exit, has_faults: bool) -> Reaction {
        let member = &mut self.members[index];
        let is_expected = member.is_terminating();
        let uptime_ns = member.now_ns() - member.started_ns;
        if !is_expected {
            member.failed_after_ns = uptime_ns;
        }
        member.has_recycled =
            member.intends(exit) && !member.is_in_first_start && !member.has_just_launched();
        let is_isolated =
            is_expected || member.has_recycled || has_faults && uptime_ns >= STABLE_NS;
        member.exits = if is_isolated { 0 } else { member.exits + 1 };
        member.has_ended = true;
        member.has_exited_cleanly = exit.is_success();
        // After a `SIGTERM` of the nemesis, the machine restarts first.
        if member.service == Service::Stopping && !member.machine.is_terminating() {
            member.service = Service::Stopped;
            return Reaction::AwaitOperator;
        }
        let exits = member.exits;
        let awaits_peers = member
            .spec
            .stops_after
            .iter()
            .flatten()
            .any(|it| *it == StopCause::ConnectionFailure);
        let exits_max = if member.spec.has_restart_policy() || awaits_peers {
            PATIENT_EXITS_MAX
        } else {
            EXITS_MAX
        };
        if exits >= EXITS_MAX && !has_faults && member.has_corrupt_files() {
            return Reaction::LeaveCorrupt;
        }
        let reaction = match member.policy_restarts(member.fails_with(exit)) {
            Some(false) => Reaction::LeaveByPolicy,
            None if exits >= exits_max && !has_faults => Reaction::GiveUp { exits },
            // The time limit of the first start ends a crash loop that the policy allows.
            Some(true) | None => Reaction::Restart,
        };
        if reaction != Reaction::Restart {
            member.is_abandoned = true;
            return reaction;
        }
        let delay_ns = RESTART_NS << exits.min(RESTART_DOUBLINGS_MAX);
        self.schedule(index, delay_ns, Timer::Restart);
        Reaction::Restart
    }

    /// Turns a server whose command has completed into a set-up machine, and powers it off.
    pub fn finish_job(&mut self, index: usize, exit: &Exit) {
        self.members[index].spec.role = Role::Setup;
        self.finish_command(index, exit);
        self.timers.retain(|it| it.index != index);
        self.stop_machine(index);
    }

    /// Restarts every server from now on, whatever its restart policy says.
    pub fn end_restart_policies(&mut self) {
        for member in &mut self.members {
            if member.restart_policy.take().is_some() {
                member.exits = 0;
            }
        }
    }

    /// Makes the roles final, and ends the restart policies.
    pub fn end_first_start(&mut self) {
        self.end_restart_policies();
        for member in &mut self.members {
            member.may_be_job = false;
            member.is_in_first_start = false;
        }
    }

    /// Forgets the exits and the uptimes so far, because the faults have ended.
    pub fn begin_recovery(&mut self) {
        for member in &mut self.members {
            member.exits = 0;
            member.started_ns = member.now_ns();
            member.has_recycled = false;
        }
    }

    /// Sends `SIGTERM` to a server, which stays stopped until [`Self::start_service`].
    pub fn stop_service(&mut self, index: usize) {
        let member = &mut self.members[index];
        member.service = Service::Stopping;
        member.machine.kernel().inspect(|kernel| kernel.terminate());
    }

    /// Starts a stopped server. This bypasses the nemesis, so that an armed crash point applies to
    /// the new process.
    pub fn start_service(&mut self, index: usize) {
        self.members[index].service = Service::Enabled;
        self.stop_machine(index);
        if let Some(recorder) = &self.recorder {
            recorder.save(&self[index].machine, Occasion::Exit);
        }
        self.start_machine(index);
    }

    /// True if the machine is up, and no restart or kill of it is imminent.
    pub fn is_available(&self, index: usize) -> bool {
        let start = self[index].machine.starts();
        self[index].is_up()
            && !self
                .timers
                .iter()
                .any(|it| it.index == index && it.start == start)
    }

    /// Sets a timer for a server.
    pub fn schedule(&mut self, index: usize, delay_ns: u64, timer: Timer) {
        self.timers.push(Scheduled {
            at_ns: self.world.now_ns() + delay_ns,
            index,
            start: self[index].machine.starts(),
            timer,
        });
    }

    /// When [`Self::advance`] next has something to do.
    pub fn next_ns(&self) -> Option<u64> {
        self.timers.iter().map(|it| it.at_ns).min()
    }

    /// Performs the restarts and kills that are due.
    pub fn advance(&mut self, faults: &mut Faults) {
        let now_ns = self.world.now_ns();
        for due in Vec::from_iter(self.timers.extract_if(.., |it| it.at_ns <= now_ns)) {
            let member = &mut self.members[due.index];
            let machine = &member.machine;
            match due.timer {
                _ if machine.starts() != due.start => {}
                Timer::KillAfterGracePeriod if member.has_ended || !member.is_up() => {}
                Timer::KillAfterGracePeriod => {
                    machine.log(format_args!("has not stopped within its grace period"));
                    member.has_ended = true;
                    self.schedule(due.index, 0, Timer::Restart);
                }
                Timer::Restart => {
                    // An empty kernel stays, because it tells the injector that the server has exited.
                    if machine.kernel().is_some_and(|it| it.has_live_process()) {
                        machine.stop();
                    }
                    self.world.exit(machine.host);
                    faults.observe_halt(member.server_id());
                }
                Timer::KillAtCrashPoint => faults.observe_crash_point(member.server_id()),
            }
        }
    }
}
