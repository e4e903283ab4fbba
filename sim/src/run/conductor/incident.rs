//! A *storage incident*: read errors, corruption or unmounted logs on any number of servers, which
//! exceeds the fault model. The clients keep running, and all safety invariants still apply. The
//! ensemble must recover if the errors were transient, or if a majority of the voters still have
//! intact files and their votes.

use super::Conductor;
use crate::model::cluster::ClusterModel;
use crate::model::observation::Fact;
use crate::run::file_faults::{may_lose_log, unmount_log};
use crate::scenario::{Feature, LOG_PREFIX, SNAPSHOT_PREFIX, election_ms_max};
use crate::setup::exemption::Exemption;
use gamekeeper_core::base::ServerId;
use gamekeeper_io::time::NS_PER_MS;
use gamekeeper_runner::plan::{Fault, KillMode, PlannedFault, Target};
use gamekeeper_world::random::{RandomStream, fork};
use gamekeeper_world::{DiskControl, DiskFault};
use std::collections::BTreeSet;

const ROUNDS_MAX: u64 = 4;
/// Share of the incidents in which the followers vanish without closing their links to the leader.
const UNNOTICED_PERMILLE: u64 = 500;

/// True if the ensemble can recover from an incident, now that its read errors have ended.
fn is_recoverable(
    model: &ClusterModel,
    is_corrupt: impl Fn(ServerId) -> bool,
    had_read_errors: &BTreeSet<ServerId>,
) -> bool {
    let voters = &model.deployment().desired.voters;
    let is_lost = |id| is_corrupt(id) || had_read_errors.contains(&id);
    // A voter may have been repaired during the incident, and still wait for its vote. `survives`
    // does not count it.
    !voters.iter().any(|id| is_corrupt(*id)) || model.voters().survives(is_lost)
}

impl Conductor {
    /// Runs the scenario's incident, if it has one. Returns false if the run ends here, because it
    /// has failed or because corruption has destroyed the quorum.
    pub(super) async fn run_incident(&mut self) -> bool {
        let settings = &self.scenario.settings;
        let has_bad_disks =
            settings.has(Feature::ReadErrors) || settings.has(Feature::WideCorruption);
        let has_unmounted_logs = settings.has(Feature::UnmountedLogs);
        if !has_bad_disks && !has_unmounted_logs {
            return true;
        }
        let election_ms = election_ms_max(&settings.timing);
        self.end_plan();
        self.end_faults();
        let since = "the faults ended";
        if !self.await_operator(since).await || !self.await_members(since).await {
            return false;
        }
        // The incident may end the run, which would be vacuous if faults had blocked all clients.
        let has_success = |conductor: &Conductor| conductor.recorder.has_success();
        let deadline = self.converge_deadline("the start of the incident");
        self.run_until_done(deadline.due_ns(), has_success).await;
        self.end_ticks(Exemption::StorageIncident);
        if has_unmounted_logs && !self.run_without_logs(election_ms).await {
            return false;
        }
        if !has_bad_disks {
            return true;
        }
        let desired = self.stream.model().deployment().desired.clone();
        self.stream.report(Fact::Incident(true));

        let rng = &mut fork(self.scenario.seed, "incident");
        if let Some(leader) = self.choose_unaware_leader() {
            for &server in desired.voters.iter().filter(|id| **id != leader) {
                self.drop_links_silently(server, leader);
                self.restart_on_bad_disk(server, rng);
            }
            self.run_until(self.world.now_ns() + election_ms / 2 * NS_PER_MS)
                .await;
            if self.stream.has_broken_rule() {
                return false;
            }
        }
        for _ in 0..rng.range(1, ROUNDS_MAX) {
            let permille = rng.pick(&[300, 600, 1000, 1000]);
            for server in desired.members() {
                if rng.chance(permille) {
                    self.restart_on_bad_disk(server, rng);
                }
            }
            let pause_ms = rng.log_range(election_ms / 20 + 1, election_ms);
            self.run_until(self.world.now_ns() + pause_ms * NS_PER_MS)
                .await;
            if self.stream.has_broken_rule() {
                return false;
            }
        }
        self.end_faults();

        let is_corrupt = |id: ServerId| self.nemesis.is_corrupt(id.0);
        let must_recover = is_recoverable(&self.stream.model(), is_corrupt, &self.had_read_errors);
        let has_recovered = if must_recover {
            self.await_members("the storage incident").await
        } else {
            let deadline_ns = self.world.now_ns() + election_ms * NS_PER_MS;
            self.run_until_done(deadline_ns, Conductor::has_all_members)
                .await
        };
        self.stream.report(Fact::Incident(false));
        has_recovered
    }

    /// Restarts so many voters without their logs that no quorum remains, and remounts the logs
    /// later. The others may be paused meanwhile, so that a leader outlasts its quorum. Returns
    /// false if the run has failed.
    async fn run_without_logs(&mut self, election_ms: u64) -> bool {
        let rng = &mut fork(self.scenario.seed, "unmounted logs");
        let mut voters = Vec::from_iter(self.stream.model().deployment().desired.voters.clone());
        rng.shuffle(&mut voters);
        let unaware_leader = self.choose_unaware_leader();
        voters.sort_by_key(|id| Some(*id) != unaware_leader);
        let spared_max = voters.len() as u64 / 2;
        let spared_min = u64::from(unaware_leader.is_some());
        let spared_count = rng.range(0, 2 * spared_max).max(spared_min).min(spared_max);
        let (spared, affected) = voters.split_at(spared_count as usize);
        if !affected.iter().all(|id| may_lose_log(&self.disk(*id))) {
            return true;
        }
        let pause_ms = if unaware_leader.is_none() && rng.chance(700) {
            rng.range(1, election_ms)
        } else {
            0
        };
        if pause_ms > 0 {
            for server in spared {
                let target = Target::Server(server.0);
                self.inject_now(pause_ms, Fault::Pause { target });
            }
        }
        let mut mounted = Vec::new();
        let mut unmounted = Vec::new();
        for &server in affected {
            if let Some(leader) = unaware_leader {
                self.drop_links_silently(server, leader);
            }
            self.cut_power(server, rng);
            let disk = self.disk(server);
            mounted.push(disk.image());
            unmount_log(&disk);
            unmounted.push(disk.image());
            self.stream.report(Fact::DiskCorrupted {
                server,
                has_lost_log: true,
            });
        }
        self.run_until(self.world.now_ns() + (pause_ms + election_ms) * NS_PER_MS)
            .await;
        for (index, &server) in affected.iter().enumerate() {
            let has_changed_files = self.disk(server).image() != unmounted[index];
            self.stream
                .report_of(server, Fact::RanWithoutLog { has_changed_files });
            if self.stream.has_broken_rule() {
                return false;
            }
            self.cut_power(server, rng);
            self.disk(server).remount(&mounted[index]);
        }
        self.end_faults();
        self.await_members("the logs were remounted").await
    }

    /// Returns the leader, if it is to keep running without noticing that its followers restart.
    fn choose_unaware_leader(&self) -> Option<ServerId> {
        let model = self.stream.model();
        let is_chosen = model.deployment().desired.voters.len() > 1
            && fork(self.scenario.seed, "unnoticed incident").chance(UNNOTICED_PERMILLE);
        if is_chosen {
            model.servers().leader()
        } else {
            None
        }
    }

    /// Leaves the leader with half-open links. A power cut alone would not, because the rebooted
    /// machine resets them.
    fn drop_links_silently(&mut self, server: ServerId, leader: ServerId) {
        let target = Target::Server(server.0);
        let other = Target::Server(leader.0);
        self.inject_now(0, Fault::HalfOpen { target, other });
    }

    fn cut_power(&mut self, server: ServerId, rng: &mut RandomStream) {
        let target = Target::Server(server.0);
        let mode = KillMode::PowerLoss;
        self.inject_now(rng.log_range(1, 500), Fault::Kill { target, mode });
    }

    pub(super) fn inject_now(&mut self, for_ms: u64, fault: Fault) {
        let planned = PlannedFault::new(0, for_ms, fault);
        self.nemesis
            .inject(self.world.now_ns(), &planned, &mut self.injector);
    }

    fn restart_on_bad_disk(&mut self, server: ServerId, rng: &mut RandomStream) {
        let target = Target::Server(server.0);
        let mode = rng.pick(&[KillMode::Crash, KillMode::PowerLoss]);
        self.inject_now(rng.log_range(1, 500), Fault::Kill { target, mode });
        if self.scenario.settings.has(Feature::WideCorruption) {
            self.nemesis
                .corrupt_beyond_budget(server.0, rng, &mut self.injector);
        }
        if self.scenario.settings.has(Feature::ReadErrors) {
            let prefix = rng.pick(&["", "", LOG_PREFIX, LOG_PREFIX, SNAPSHOT_PREFIX, "epoch."]);
            let disk = self.disk(server);
            disk.arm(DiskFault::ReadError, prefix);
            disk.set_read_errors(prefix, rng.pick(&[0, 300, 700, 1000, 1000]));
            self.had_read_errors.insert(server);
            self.stream.report(Fact::DiskCorrupted {
                server,
                has_lost_log: false,
            });
        }
    }

    pub(super) fn disk(&self, server: ServerId) -> DiskControl {
        self.world.disk(self.servers[usize::from(server.0) - 1])
    }

    fn end_faults(&mut self) {
        self.nemesis.heal_all(&mut self.injector);
        self.injector.heal();
    }

    /// True if every member serves, and every voter has its vote.
    fn has_all_members(&self) -> bool {
        let model = self.stream.model();
        model
            .deployment()
            .desired
            .members()
            .all(|id| model.server(id).serves())
            && model.voters().has_desired_membership()
            && model.voters().are_voters_admitted()
    }

    /// Waits for [`Conductor::has_all_members`]. Returns false if the run has failed.
    async fn await_members(&mut self, since: &str) -> bool {
        let deadline = self.converge_deadline("the end of the incident");
        let is_done = self.run_until_done(deadline.due_ns(), Conductor::has_all_members);
        if !is_done.await {
            self.time_out(
                format!("some members did not rejoin after {since}"),
                deadline,
            );
        }
        !self.has_failed()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::checks::testing::Script;

    #[test]
    fn repaired_voter_is_not_spared_while_it_waits_for_its_vote() {
        let mut script = Script::new(Vec::new(), |_| ());
        script.elect(1, 1, &[2, 3]);
        let is_corrupt = |id| id == ServerId(1);
        assert!(is_recoverable(script.model(), is_corrupt, &BTreeSet::new()));

        script.recover(3, |found| found.incarnation = 2);
        assert!(!is_recoverable(
            script.model(),
            is_corrupt,
            &BTreeSet::new()
        ));
    }

    #[test]
    fn read_errors_count_only_together_with_corruption() {
        let mut script = Script::new(Vec::new(), |_| ());
        script.elect(1, 1, &[2, 3]);
        let had_read_errors = BTreeSet::from([ServerId(2), ServerId(3)]);
        assert!(is_recoverable(script.model(), |_| false, &had_read_errors));

        let is_corrupt = |id| id == ServerId(3);
        assert!(!is_recoverable(
            script.model(),
            is_corrupt,
            &had_read_errors
        ));
    }
}
