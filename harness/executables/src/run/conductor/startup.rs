//! Starts the machines in the order of their dependencies, and retries set-up machines that fail.

use super::members::{Member, Part};
use super::{Checked, Conductor, SETUP_FAILED};
use crate::spec::wiring::{Condition, Dependency};
use gamekeeper_io::time::NS_PER_MS;
use gamekeeper_reports::rundir::Verdict;
use std::collections::{BTreeMap, BTreeSet};

/// The delay before a set-up machine's command is retried, because the servers may still be starting.
const SETUP_RETRY_NS: u64 = 1_000 * NS_PER_MS;

/// The machines that have yet to start, by index, each with the earliest time for that.
type Waiting = BTreeMap<usize, u64>;

impl Member {
    fn satisfies(&self, condition: Condition) -> bool {
        match condition {
            Condition::Started => self.has_ended || self.machine.kernel().is_some(),
            Condition::Healthy => self.has_passed_probe(),
            Condition::Completed if self.part == Part::Setup => self.machine.is_set_up.get(),
            Condition::Completed => self.has_ended,
        }
    }

    /// True for a set-up machine whose command has ended, and which is still up.
    fn has_ended_attempt(&self) -> bool {
        self.part == Part::Setup && self.has_ended && self.machine.kernel().is_some()
    }
}

impl Conductor<'_> {
    /// Returns the index of each machine on which one depends, with the condition.
    fn dependencies(&self, index: usize) -> impl Iterator<Item = (usize, Condition)> {
        let resolve = |Dependency { machine, condition }: &Dependency| {
            let mut names = self.members.iter().map(|it| it.node.name.as_ref());
            let index = names.position(|name| name == Some(machine));
            (index.expect("the name was checked"), *condition)
        };
        self.members[index]
            .node
            .wiring
            .dependencies
            .iter()
            .map(resolve)
    }

    /// Returns the dependencies of the waiting machines that do not hold.
    fn obstacles(&self, waiting: &Waiting) -> Vec<(usize, Condition)> {
        let all = waiting.keys().flat_map(|index| self.dependencies(*index));
        all.filter(|(index, condition)| !self.members[*index].satisfies(*condition))
            .collect()
    }

    fn unblocked(&self, waiting: &Waiting) -> Vec<usize> {
        let is_free = |index: usize| {
            let mut dependencies = self.dependencies(index);
            dependencies.all(|(other, condition)| self.members[other].satisfies(condition))
        };
        let due = waiting.iter().filter(|(_, at_ns)| **at_ns <= self.now_ns());
        due.map(|(index, _)| *index)
            .filter(|index| is_free(*index))
            .collect()
    }

    /// Returns the selected machines and all on which they depend, unless they have been started.
    fn list_unstarted(&self, selects: fn(Part) -> bool) -> Waiting {
        let mut waiting = Waiting::new();
        let indices = 0..self.members.len();
        let mut left = Vec::from_iter(indices.filter(|index| selects(self.members[*index].part)));
        while let Some(index) = left.pop() {
            if self.members[index].machine.starts() == 0 && waiting.insert(index, 0).is_none() {
                left.extend(self.dependencies(index).map(|(other, _)| other));
            }
        }
        waiting
    }

    /// Runs until the selected machines have been started, and those for the set-up have succeeded.
    pub(super) async fn start_in_order(&mut self, selects: fn(Part) -> bool) -> Checked {
        let end_ns = self.config.phases.setup_ms * NS_PER_MS;
        let mut waiting = self.list_unstarted(selects);
        let mut setups = BTreeSet::from_iter(waiting.keys().copied());
        setups.retain(|index| self.members[*index].part == Part::Setup);
        loop {
            self.end_setup_attempts(&mut waiting);
            setups.retain(|index| !self.members[*index].machine.is_set_up.get());
            let probe_ns = self.probe_dependencies(&waiting)?;
            for index in self.unblocked(&waiting) {
                waiting.remove(&index);
                self.shared.world.start(self.members[index].machine.host);
            }
            if waiting.is_empty() && setups.is_empty() {
                break;
            }
            let now_ns = self.now_ns();
            if now_ns >= end_ns {
                return Err(self.late_start(&waiting, &setups));
            }
            let retries = waiting.values().copied().filter(|at_ns| *at_ns > now_ns);
            let next_ns = retries.chain(probe_ns).fold(end_ns, u64::min);
            let has_news = |it: &Self| {
                let mut members = it.members.iter();
                members.any(|it| it.has_ended_attempt() || it.has_probe_result())
                    || !it.unblocked(&waiting).is_empty()
            };
            self.run_until(next_ns, has_news).await?;
        }
        self.members.iter_mut().for_each(Member::abandon_probe);
        Ok(())
    }

    /// Stops the set-up machines whose commands have ended, and queues those that have failed.
    fn end_setup_attempts(&mut self, waiting: &mut Waiting) {
        for (index, member) in self.members.iter().enumerate() {
            if member.has_ended_attempt() {
                self.shared.world.exit(member.machine.host);
                member.machine.stop();
                if !member.machine.is_set_up.get() {
                    waiting.insert(index, self.now_ns() + SETUP_RETRY_NS);
                }
            }
        }
    }

    /// Advances the health checks for which machines wait. Returns when the next one is due.
    fn probe_dependencies(&mut self, waiting: &Waiting) -> Result<Option<u64>, Verdict> {
        let now_ns = self.now_ns();
        let mut due = Vec::new();
        for (index, condition) in self.obstacles(waiting) {
            if condition == Condition::Healthy {
                let member = &mut self.members[index];
                member
                    .advance_probe(now_ns)
                    .map_err(|why| Verdict::Unknown { why })?;
                due.extend(member.probe_due_ns());
            }
        }
        Ok(due.into_iter().min())
    }

    /// Blames the first machine that has been started, and for which the run still waits.
    fn late_start(&self, waiting: &Waiting, setups: &BTreeSet<usize>) -> Verdict {
        let limit = format!("{} ms (`setup_ms`)", self.config.phases.setup_ms);
        let mut obstacles = self.obstacles(waiting);
        obstacles.extend(setups.iter().map(|index| (*index, Condition::Completed)));
        obstacles.sort_by_key(|(index, _)| self.members[*index].machine.starts() == 0);
        let (index, condition) = obstacles[0];
        let member = &self.members[index];
        let verdict = if condition == Condition::Healthy {
            self.unhealthy(member, SETUP_FAILED, &limit)
        } else {
            let what = format!("the set-up has not succeeded within {limit}");
            self.command_failure(member, SETUP_FAILED, what)
        };
        self.with_stacks(verdict, member)
    }
}
