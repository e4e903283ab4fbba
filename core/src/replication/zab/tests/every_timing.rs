//! Elections for every combination of disk speeds, penalties, the most recent log, and one dead server
//! or cut link.
//!
//! `every_order` varies the order of events and lets no time pass. This search fixes the order and
//! varies the durations. Messages take no time. An election must end if a quorum that one leader can
//! reach has fsyncs below `syncLimit`, and within the guaranteed time if that quorum is healthy.

use super::cluster::TestCluster;
use super::disk::last_of;
use crate::base::event::Role;
use crate::base::{Mono, ServerId, Zxid};
use crate::replication::zab::step_down::Blame;
use crate::replication::zab::{Zab, ZabInput};
use gamekeeper_io::simulated::mix;
use gamekeeper_testing::size;
use std::collections::BTreeMap;

const TICK_MS: u64 = 2_000;
const SYNC_LIMIT_MS: u64 = 10_000;
/// The bound of `docs/server/guarantees.md`: `initLimit` + `syncLimit` ticks plus 2.2 s.
const BOUND_MS: u64 = 32_200;
/// The longest election with slow disks, unless it also has one whose fsyncs exceed `syncLimit`.
const SLOW_BOUND_MS: u64 = 300_000;
/// An election that takes this long counts as endless.
const HORIZON_MS: u64 = 600_000;

const HEALTHY_MS: u64 = 1;
/// The slowest fsync for which the guarantee's bound is checked. An epoch record takes half a tick.
const HEALTHY_MS_MAX: u64 = 500;
/// An epoch record takes two fsyncs, and with this one just over a quorum timeout.
const SLOW_MS: u64 = 1_300;
/// An epoch record takes longer than `syncLimit`, and two take longer than `initLimit`.
const SLOWER_MS: u64 = 6_100;
const SLOWEST_MS: u64 = 9_900;
const HUNG_MS: u64 = 2 * HORIZON_MS;

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum Fault {
    None,
    Down(ServerId),
    Cut(ServerId, ServerId),
}

impl Fault {
    fn separates(self, a: ServerId, b: ServerId) -> bool {
        match self {
            Fault::None => false,
            Fault::Down(id) => id == a || id == b,
            Fault::Cut(x, y) => (x, y) == (a, b) || (x, y) == (b, a),
        }
    }
}

#[derive(Clone, Copy, Debug)]
struct Voter {
    fsync_ms: u64,
    /// How often it has just failed as a leader. Twice gives it a long penalty.
    failures: u32,
}

impl Voter {
    const fn unpenalised(fsync_ms: u64) -> Voter {
        Voter {
            fsync_ms,
            failures: 0,
        }
    }
}

/// The quorum with the fastest disks among those that can elect a leader.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
struct BestQuorum {
    slowest_fsync_ms: u64,
    /// Some of its voters reach each other only through the leader.
    is_partial: bool,
}

#[derive(Clone, Debug)]
struct Case {
    /// Server 1 comes first.
    voters: Vec<Voter>,
    /// The server that alone has the last entry.
    ahead: Option<ServerId>,
    fault: Fault,
}

impl Case {
    fn ids(&self) -> impl Iterator<Item = ServerId> + use<> {
        (1..=self.voters.len() as u16).map(ServerId)
    }

    fn voter(&self, id: ServerId) -> Voter {
        self.voters[usize::from(id.0) - 1]
    }

    fn best_quorum(&self) -> Option<BestQuorum> {
        let count = self.voters.len();
        let sets = (0..1_u32 << count).filter(|set| set.count_ones() as usize == count / 2 + 1);
        sets.filter_map(|set| {
            let members: Vec<ServerId> =
                self.ids().filter(|id| set & 1 << (id.0 - 1) != 0).collect();
            let reaches_all = |a: &ServerId| members.iter().all(|b| !self.fault.separates(*a, *b));
            let ahead = self.ahead.filter(|id| members.contains(id));
            let can_lead = |id: &ServerId| reaches_all(id) && ahead.is_none_or(|only| only == *id);
            let fsyncs_ms = members.iter().map(|id| self.voter(*id).fsync_ms);
            members.iter().any(can_lead).then_some(BestQuorum {
                slowest_fsync_ms: fsyncs_ms.max()?,
                is_partial: !members.iter().all(reaches_all),
            })
        })
        .min()
    }

    /// The time within which a write must commit, or `None` if nothing is promised.
    fn deadline_ms(&self) -> Option<u64> {
        let best = self.best_quorum()?;
        if best.slowest_fsync_ms >= SYNC_LIMIT_MS {
            return None;
        }
        // Such a server wins some elections, but is never established.
        let is_doomed = |id| (SYNC_LIMIT_MS..HUNG_MS).contains(&self.voter(id).fsync_ms);
        if best.slowest_fsync_ms > SYNC_LIMIT_MS / 2 && self.ids().any(is_doomed) {
            // A limit in `docs/server/limits.md`: a voter between two slow candidates leaves each for the other.
            let is_cut_off = matches!(self.fault, Fault::Cut(a, b) if is_doomed(a) || is_doomed(b));
            return (!is_cut_off).then_some(HORIZON_MS);
        }
        if best.slowest_fsync_ms > HEALTHY_MS_MAX || best.is_partial {
            return Some(SLOW_BOUND_MS);
        }
        // A slow winner cannot know of a healthy voter that it does not reach. With three voters, its
        // learner is enough to replace it.
        let is_slow = |id| self.voter(id).fsync_ms > HEALTHY_MS_MAX;
        if matches!(self.fault, Fault::Cut(a, b) if is_slow(a) != is_slow(b))
            && self.voters.len() > 3
        {
            return Some(2 * BOUND_MS);
        }
        let mut healthy = self.voters.iter().filter(|v| v.fsync_ms <= HEALTHY_MS_MAX);
        if healthy.all(|voter| voter.failures >= 2) {
            return Some(BOUND_MS + 2 * SYNC_LIMIT_MS);
        }
        Some(BOUND_MS)
    }

    /// Starts the servers of a `stopped` cluster. Returns the time until a majority has delivered a new
    /// write.
    fn run(&self, mut cluster: TestCluster) -> Option<u64> {
        let began_at = cluster.now;
        self.start(&mut cluster);
        let mut disks: BTreeMap<ServerId, TimedDisk> = self
            .ids()
            .map(|id| (id, TimedDisk::new(id, self.voter(id).fsync_ms)))
            .collect();
        let mut writes: Vec<Zxid> = Vec::new();
        while cluster.now.ms_since(began_at) < HORIZON_MS {
            disks.values_mut().for_each(|d| d.finish(&mut cluster));
            cluster.run_until_idle();
            write_once_per_epoch(&mut cluster, &mut writes);
            disks.values_mut().for_each(|disk| disk.begin(&cluster));

            let servers = cluster.servers.values();
            let delivered = servers.filter(|server| writes.contains(&last_of(&server.state)));
            if 2 * delivered.count() > self.voters.len() {
                return Some(cluster.now.ms_since(began_at));
            }
            let completions = disks.values().filter_map(TimedDisk::next_at);
            let next = completions.chain(cluster.next_deadline()).min();
            cluster.advance_to(next.expect("a running server has a deadline"));
        }
        None
    }

    fn start(&self, cluster: &mut TestCluster) {
        cluster.paused_disks.extend(self.ids());
        for id in self.ids().filter(|id| self.fault != Fault::Down(*id)) {
            let voter = self.voter(id);
            let has_yielded = voter.fsync_ms > HEALTHY_MS_MAX && voter.failures > 2;
            let blame = if has_yielded {
                Blame::Disk
            } else {
                Blame::Network
            };
            cluster.start(id);
            let now = cluster.clock();
            let zab = cluster.server(id).zab.as_mut().expect("it runs");
            (0..voter.failures).for_each(|_| zab.penalise(blame, now));
        }
        if let Fault::Cut(a, b) = self.fault {
            cluster.partitions.extend([(a, b), (b, a)]);
        }
    }
}

/// Completes a server's disk operations after their durations. The log and the epoch record are
/// written independently.
struct TimedDisk {
    server: ServerId,
    fsync_ms: u64,
    saved_at: Option<Mono>,
    /// When the log's fsync ends, and how many operations it covers.
    synced_at: Option<(Mono, usize)>,
}

impl TimedDisk {
    fn new(server: ServerId, fsync_ms: u64) -> TimedDisk {
        TimedDisk {
            server,
            fsync_ms,
            saved_at: None,
            synced_at: None,
        }
    }

    fn begin(&mut self, cluster: &TestCluster) {
        let disk = &cluster.servers[&self.server].disk;
        if !disk.saves.is_empty() {
            let at = cluster.now.plus_ms(2 * self.fsync_ms);
            self.saved_at.get_or_insert(at);
        }
        if !disk.ops.is_empty() {
            let at = cluster.now.plus_ms(self.fsync_ms);
            self.synced_at.get_or_insert((at, disk.ops.len()));
        }
    }

    fn finish(&mut self, cluster: &mut TestCluster) {
        let now = cluster.now;
        if self.saved_at.take_if(|at| *at <= now).is_some() {
            cluster.finish_save(self.server);
        }
        if let Some((_, ops)) = self.synced_at.take_if(|(at, _)| *at <= now) {
            cluster.finish_ops(self.server, ops);
        }
    }

    fn next_at(&self) -> Option<Mono> {
        crate::base::earlier(self.saved_at, self.synced_at.map(|(at, _)| at))
    }
}

fn write_once_per_epoch(cluster: &mut TestCluster, writes: &mut Vec<Zxid>) {
    for id in cluster.ids() {
        let role = cluster.servers[&id].zab.as_ref().map(Zab::role);
        if let Some(Role::Leading { epoch }) = role
            && writes.iter().all(|zxid| zxid.epoch() != epoch)
        {
            writes.push(cluster.must_propose(id));
            cluster.run_until_idle();
        }
    }
}

/// An ensemble with the default timeouts, whose servers have all stopped.
fn stopped(voters: usize, ahead: Option<ServerId>) -> TestCluster {
    let mut cluster = TestCluster::new(voters as u8, 0);
    cluster.config.tick_ms = TICK_MS;
    cluster.config.finalize_wait_ms = 200;
    cluster.config.redial_wait_ms = (100, 1_000);
    cluster.config.history_entries_max = 10_000;
    assert_eq!(cluster.config.sync_limit_ms(), SYNC_LIMIT_MS);
    cluster.start_all();
    cluster.wait(20_500);
    if let Some(ahead) = ahead {
        let leader = cluster.leader().expect("there is a leader");
        cluster.step(leader, ZabInput::Transfer(ahead));
        cluster.wait(3_000);
        let ids = cluster.ids();
        cluster.black_holes = ids.iter().map(|id| (*id, ahead)).collect();
        cluster.must_propose(ahead);
        cluster.wait(10);
        cluster.black_holes.clear();
    }
    for id in cluster.ids() {
        cluster.break_all_links(id);
        cluster.crash(id, 0, 0);
    }
    cluster
}

/// The values that each voter takes in turn.
struct Grid {
    voters: usize,
    fsyncs_ms: &'static [u64],
    failures: &'static [u32],
}

impl Grid {
    fn faults(&self) -> Vec<Fault> {
        let ids = || (1..=self.voters as u16).map(ServerId);
        let cuts = ids().flat_map(|a| ids().filter(move |b| a < *b).map(move |b| Fault::Cut(a, b)));
        let mut faults = vec![Fault::None];
        faults.extend(ids().map(Fault::Down));
        faults.extend(cuts);
        faults
    }

    fn ensembles(&self) -> Vec<Vec<Voter>> {
        let mut ensembles = vec![Vec::new()];
        for _ in 0..self.voters {
            let mut longer = Vec::new();
            for ensemble in &ensembles {
                for &fsync_ms in self.fsyncs_ms {
                    for &failures in self.failures {
                        longer.push([&ensemble[..], &[Voter { fsync_ms, failures }]].concat());
                    }
                }
            }
            ensembles = longer;
        }
        ensembles
    }

    /// Runs a fixed sample of one in `one_in` cases, and panics if any misses its deadline.
    fn search(&self, one_in: u64) {
        let ensembles = self.ensembles();
        let mut number = 0;
        let mut outcomes = Outcomes::default();
        for ahead in 0..=self.voters as u16 {
            let ahead = (ahead > 0).then_some(ServerId(ahead));
            let cluster = stopped(self.voters, ahead);
            for fault in self.faults() {
                for voters in &ensembles {
                    number += 1;
                    if mix(number).is_multiple_of(one_in) {
                        let voters = voters.clone();
                        let case = Case {
                            voters,
                            ahead,
                            fault,
                        };
                        outcomes.add(&case, &cluster);
                    }
                }
            }
        }
        outcomes.assert_timely();
    }
}

#[derive(Default)]
struct Outcomes {
    /// For each deadline, the time that each of its cases has needed.
    times_ms: BTreeMap<u64, Vec<u64>>,
    missed: Vec<String>,
}

impl Outcomes {
    fn add(&mut self, case: &Case, stopped: &TestCluster) {
        let Some(deadline_ms) = case.deadline_ms() else {
            return;
        };
        let time_ms = case.run(stopped.clone());
        let times_ms = self.times_ms.entry(deadline_ms).or_default();
        times_ms.push(time_ms.unwrap_or(HORIZON_MS));
        if time_ms.is_none_or(|ms| ms > deadline_ms) {
            let line = format!("{time_ms:?} ms instead of {deadline_ms}: {case:?}");
            self.missed.push(line);
        }
    }

    fn assert_timely(&self) {
        assert!(!self.times_ms.is_empty(), "no case has a deadline");
        for (deadline_ms, times_ms) in &self.times_ms {
            let cases = times_ms.len() as u64;
            let mean_ms = times_ms.iter().sum::<u64>() / cases;
            let longest_ms = times_ms.iter().max().expect("there is a case");
            println!(
                "{cases} cases with a deadline of {deadline_ms} ms: mean {mean_ms}, longest {longest_ms}"
            );
        }
        let shown = &self.missed[..self.missed.len().min(10)];
        assert!(
            self.missed.is_empty(),
            "{} elections were late or endless, such as:\n{}",
            self.missed.len(),
            shown.join("\n")
        );
    }
}

fn assert_elects_within(case: &Case, limit_ms: u64) {
    let time_ms = case.run(stopped(case.voters.len(), case.ahead));
    assert!(time_ms.is_some_and(|ms| ms <= limit_ms), "{time_ms:?} ms");
}

/// The former leader alone has the last entry. It once yielded to its followers, and they back to it.
#[test]
fn yield_and_yield_back() {
    let case = Case {
        voters: [3_000, 3_000, 7_000].map(Voter::unpenalised).into(),
        ahead: Some(ServerId(3)),
        fault: Fault::None,
    };
    assert_elects_within(&case, 30_000);
}

/// Only the slow server can lead, so it must outlast an epoch write of more than `syncLimit`.
#[test]
fn sole_candidate() {
    let case = Case {
        voters: [HEALTHY_MS, HEALTHY_MS, 5_600]
            .map(Voter::unpenalised)
            .into(),
        ahead: Some(ServerId(3)),
        fault: Fault::Cut(ServerId(1), ServerId(2)),
    };
    assert_elects_within(&case, 80_000);
}

/// The slow winner cannot see the third voter, so only its learner can end the wait. The penalties of the
/// healthy voters let it win.
#[test]
fn hidden_voter() {
    let healthy = Voter {
        fsync_ms: 400,
        failures: 2,
    };
    for slow_ms in [7_200, 9_000, SLOWEST_MS] {
        let case = Case {
            voters: vec![healthy, healthy, Voter::unpenalised(slow_ms)],
            ahead: Some(ServerId(3)),
            fault: Fault::Cut(ServerId(1), ServerId(3)),
        };
        assert_elects_within(&case, BOUND_MS);
    }
}

/// The server that is ahead wins again and again, but its epoch write never ends in time. The only
/// other candidate must keep its patience meanwhile.
#[test]
fn doomed_rival() {
    for fsyncs_ms in [[500, 8_000, 10_500], [500, SLOWEST_MS, 12_500]] {
        let case = Case {
            voters: fsyncs_ms.map(Voter::unpenalised).into(),
            ahead: Some(ServerId(3)),
            fault: Fault::None,
        };
        assert_elects_within(&case, HORIZON_MS);
    }
}

#[test]
fn three_voters_elect_a_leader() {
    let grid = Grid {
        voters: 3,
        fsyncs_ms: &[HEALTHY_MS, SLOW_MS, SLOWER_MS],
        failures: &[0, 2],
    };
    grid.search(size(20, 1));
}

#[test]
fn three_voters_elect_a_leader_at_the_limits() {
    let grid = Grid {
        voters: 3,
        fsyncs_ms: &[
            HEALTHY_MS,
            HEALTHY_MS_MAX,
            700,
            3_100,
            SLOWEST_MS,
            12_500,
            HUNG_MS,
        ],
        failures: &[0, 1, 2, 6],
    };
    grid.search(size(5_000, 300));
}

#[test]
#[ignore = "long; part of ci/weekly.sh"]
fn five_voters_elect_a_leader() {
    let grid = Grid {
        voters: 5,
        fsyncs_ms: &[HEALTHY_MS, SLOW_MS, SLOWER_MS, SLOWEST_MS],
        failures: &[0, 2],
    };
    // The whole grid has three million cases.
    grid.search(50);
}
