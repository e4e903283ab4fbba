//! Exhaustive exploration of the orders in which messages arrive, disk writes complete and servers
//! crash, for small clusters.
//!
//! This is a breadth-first search from a few initial states. The invariants of
//! [`super::invariants`] are checked at every step, and in the end all servers must serve the
//! same state. A violation is printed as the transcript of a shortest path to it.
//!
//! These reductions keep the state space small:
//!
//! * Connecting, pings and statuses are handled immediately, in a fixed order. A search may exempt
//!   the statuses that reach one server while it is looking for a leader, so that this server acts
//!   on stale votes.
//! * An epoch record that changes only flags is durable immediately.
//! * A server crashes only directly after one of its own steps, because a later crash would be
//!   indistinguishable.
//! * Time passes only when nothing else can happen, so no timeout overtakes a message.

use super::cluster::{End, Item, TestCluster};
use super::disk::Disk;
use super::import::{NO_LOG, takeover};
use crate::base::event::Role;
use crate::base::{LinkId, ServerId};
use crate::members::Roles;
use crate::replication::log::EpochRecord;
use crate::replication::zab::LinkKind;
use crate::replication::zab::message::Message;
use gamekeeper_testing::size;
use std::collections::{BTreeSet, VecDeque};
use std::fmt::Write;
use std::hash::{DefaultHasher, Hasher};
use std::panic::{AssertUnwindSafe, catch_unwind};

#[derive(Clone, Copy, Debug)]
enum Step {
    /// The next event of a link.
    Receive(ServerId, LinkId),
    /// The service returns a snapshot chunk.
    ReadSnapshot(ServerId),
    FinishSave(ServerId),
    FinishOp(ServerId),
    Propose(ServerId),
    Reconfigure(ServerId),
    Start(ServerId),
    /// Time passes until the next deadline.
    Wait,
    /// A server crashes after this many pending log operations and epoch records have become
    /// durable.
    Crash(ServerId, usize, usize),
}

/// A cluster, and its remaining budget of requests and faults.
#[derive(Clone)]
struct State {
    cluster: TestCluster,
    proposals: u8,
    crashes: u8,
    /// The first server's disk before it was replaced. The first crash restores it.
    old_disk: Option<Disk>,
    /// The voters of a pending `reconfig` request.
    request: Option<Roles>,
    /// The server that may receive statuses late.
    lagging: Option<ServerId>,
    /// A crash also loses the messages that the server has sent and that have not arrived.
    loses_messages: bool,
}

impl State {
    fn new(cluster: TestCluster, proposals: u8, crashes: u8) -> State {
        State {
            cluster,
            proposals,
            crashes,
            old_disk: None,
            request: None,
            lagging: None,
            loses_messages: false,
        }
    }

    /// The enabled steps, except crashes.
    fn steps(&self) -> Vec<Step> {
        let mut steps = Vec::new();
        let mut requests = Vec::new();
        for (id, server) in &self.cluster.servers {
            let Some(zab) = &server.zab else { continue };
            if !server.local.is_empty() {
                return vec![Step::ReadSnapshot(*id)];
            }
            for link in self.cluster.ready(*id) {
                let is_lagging = self.lagging == Some(*id) && zab.role() == Role::Looking;
                if is_routine(&server.ends[&link], is_lagging) {
                    return vec![Step::Receive(*id, link)];
                }
                steps.push(Step::Receive(*id, link));
            }
            if let Some(next) = server.disk.saves.front() {
                let promises = |r: EpochRecord| (r.incarnation, r.accepted, r.current);
                if server.disk.epochs.map(promises) == Some(promises(*next)) {
                    return vec![Step::FinishSave(*id)];
                }
                steps.push(Step::FinishSave(*id));
            }
            if !server.disk.ops.is_empty() {
                steps.push(Step::FinishOp(*id));
            }
            if self.proposals > 0 && matches!(zab.role(), Role::Leading { .. }) {
                requests.push(Step::Propose(*id));
            }
            if self
                .request
                .iter()
                .any(|roles| self.cluster.draft(*id, roles).is_some())
            {
                requests.push(Step::Reconfigure(*id));
            }
        }
        if steps.is_empty() {
            steps = self.steps_when_idle();
        }
        steps.append(&mut requests);
        steps
    }

    fn steps_when_idle(&self) -> Vec<Step> {
        let mut steps: Vec<Step> = self
            .cluster
            .servers
            .iter()
            .filter(|(_, server)| server.zab.is_none())
            .map(|(id, _)| Step::Start(*id))
            .collect();
        let has_quorum = if !self.cluster.invariants.is_bootstrapped() {
            // Bootstrap needs every voter.
            steps.is_empty()
        } else {
            let servers = &self.cluster.servers;
            self.cluster.has_quorum(|id| servers[&id].zab.is_some())
        };
        if has_quorum && !(self.cluster.is_serving() && self.cluster.all_vote()) {
            steps.push(Step::Wait);
        }
        steps
    }

    /// The crashes that may follow this step directly.
    fn crashes_after(&self, step: Step) -> Vec<Step> {
        match step {
            Step::Receive(id, _)
            | Step::FinishSave(id)
            | Step::FinishOp(id)
            | Step::Propose(id)
            | Step::Reconfigure(id)
            | Step::Start(id) => self.crashes_of(vec![id]),
            Step::Wait => self.crashes_of(self.cluster.ids()),
            Step::ReadSnapshot(_) | Step::Crash(..) => Vec::new(),
        }
    }

    fn crashes_of(&self, ids: Vec<ServerId>) -> Vec<Step> {
        let mut crashes = Vec::new();
        for id in ids {
            let server = &self.cluster.servers[&id];
            if server.zab.is_some() && self.crashes > 0 {
                for ops in 0..=server.disk.ops.len() {
                    let saves = 0..=server.disk.saves.len();
                    crashes.extend(saves.map(|saves| Step::Crash(id, ops, saves)));
                }
            }
        }
        crashes
    }

    fn take(&mut self, step: Step) {
        let cluster = &mut self.cluster;
        match step {
            Step::Receive(id, link) => cluster.receive_next(id, link),
            Step::ReadSnapshot(id) => {
                let chunk = cluster.server(id).local.pop_front();
                cluster.step(id, chunk.expect("a chunk was requested"));
            }
            Step::FinishSave(id) => cluster.finish_save(id),
            Step::FinishOp(id) => cluster.finish_ops(id, 1),
            Step::Propose(id) => {
                self.proposals -= 1;
                cluster.propose(id);
            }
            Step::Reconfigure(id) => {
                cluster.reconfigure(id, &self.request.take().expect("a request is pending"));
            }
            Step::Start(id) => cluster.start(id),
            Step::Wait => self.wait(),
            Step::Crash(id, ops, saves) => {
                self.crashes -= 1;
                if self.loses_messages {
                    cluster.break_all_links(id);
                }
                cluster.crash(id, ops, saves);
                if let Some(disk) = self.old_disk.take() {
                    if id != IDS[0] {
                        cluster.crash(IDS[0], 0, 0);
                    }
                    cluster.corrupt(IDS[0], |new| *new = disk);
                }
            }
        }
        self.cluster.invariants.probes.clear();
        if self.steps().is_empty() {
            self.check_end();
        }
    }

    fn wait(&mut self) {
        let cluster = &mut self.cluster;
        // Without further crashes a quorum always finds a leader.
        let serves = TestCluster::is_serving;
        cluster.clone().run_until(5_000, "all serve", serves);
        cluster.advance_to(cluster.next_deadline().expect("there is always a deadline"));
    }

    fn check_end(&self) {
        let cluster = &self.cluster;
        assert!(cluster.is_serving(), "{}", cluster.roles());
        let expected = &cluster.servers[&cluster.leader().expect("it serves")].state;
        for (id, server) in &cluster.servers {
            let has_prefix = cluster.is_removed(*id) && expected.starts_with(&server.state);
            assert!(has_prefix || server.state == *expected, "states differ");
        }
    }

    fn fingerprint(&self) -> u64 {
        let mut text = HashedText(DefaultHasher::new());
        let servers = &self.cluster.servers;
        let invariants = self.cluster.invariants.history();
        let left = (self.proposals, self.crashes, &self.request);
        write!(text, "{left:?} {servers:?} {invariants:?}").expect("hashing never fails");
        text.0.finish()
    }
}

/// A writer that hashes text, because every type implements `Debug` but few implement `Hash`.
struct HashedText(DefaultHasher);

impl Write for HashedText {
    fn write_str(&mut self, text: &str) -> std::fmt::Result {
        self.0.write(text.as_bytes());
        Ok(())
    }
}

/// True if the link's next event is handled immediately, in a fixed order: connecting, a ping, or a
/// status to a server that is not lagging.
fn is_routine(end: &End, is_lagging: bool) -> bool {
    match end.inbox.front() {
        None | Some(Item::Up | Item::Message(Message::Ping { .. } | Message::Pong { .. })) => true,
        Some(Item::Message(_) | Item::Down) => end.kind == LinkKind::Election && !is_lagging,
    }
}

/// A breadth-first search.
struct Search {
    start: State,
    /// Every step taken, with the index of its predecessor.
    steps: Vec<(Option<usize>, Step)>,
    seen: BTreeSet<u64>,
    /// The frontier: unexplored states, each with the index of the step that reached it.
    open: VecDeque<(Option<usize>, State)>,
}

impl Search {
    fn visit(&mut self, before: Option<usize>, state: &State, step: Step) {
        let at = Some(self.steps.len());
        self.steps.push((before, step));
        let mut next = state.clone();
        if catch_unwind(AssertUnwindSafe(|| next.take(step))).is_err() {
            self.print_path(at);
        }
        for crash in next.crashes_after(step) {
            self.visit(at, &next, crash);
        }
        if self.seen.insert(next.fingerprint()) {
            self.open.push_back((at, next));
        }
    }

    /// Replays the path to a violation and prints its transcript.
    fn print_path(&self, mut at: Option<usize>) -> ! {
        let mut path = Vec::new();
        while let Some(number) = at {
            let (before, step) = self.steps[number];
            path.push(step);
            at = before;
        }
        println!(
            "found after {} states, {} steps away:",
            self.seen.len(),
            path.len()
        );
        let mut state = self.start.clone();
        state.cluster.logging = true;
        state.cluster.printing = true;
        path.into_iter().rev().for_each(|step| state.take(step));
        unreachable!("the same steps lead to the same violation");
    }
}

/// The limit on explored states, which is far higher than any search in this file needs.
const STATES_MAX: usize = 1_000_000;

/// Explores all executions with up to this many proposals and crashes.
fn search(cluster: TestCluster, proposals: u8, crashes: u8) {
    search_from(State::new(cluster, proposals, crashes));
}

fn search_from(start: State) {
    let mut search = Search {
        start: start.clone(),
        steps: Vec::new(),
        seen: BTreeSet::new(),
        open: VecDeque::new(),
    };
    for crash in start.crashes_of(start.cluster.ids()) {
        search.visit(None, &start, crash);
    }
    search.open.push_back((None, start));
    while let Some((at, state)) = search.open.pop_front() {
        for step in state.steps() {
            search.visit(at, &state, step);
        }
        assert!(search.seen.len() < STATES_MAX, "the search does not end");
        if search.seen.len() >= size(100, STATES_MAX) {
            println!("the search is incomplete; FULL_TESTS=1 explores every state");
            break;
        }
    }
    println!("{} states, {} steps", search.seen.len(), search.steps.len());
}

const IDS: [ServerId; 3] = [ServerId(1), ServerId(2), ServerId(3)];

fn started(history_entries_max: usize) -> TestCluster {
    let mut cluster = TestCluster::new(3, 0);
    cluster.config.history_entries_max = history_entries_max;
    cluster.reconfig_enabled = true;
    cluster.start_all();
    cluster
}

/// A serving cluster led by server 3.
fn serving(history_entries_max: usize) -> TestCluster {
    let mut cluster = started(history_entries_max);
    cluster.run_until(1_000, "all serve", TestCluster::is_serving);
    assert_eq!(cluster.leader(), Some(IDS[2]));
    cluster
}

/// Returns a cluster whose first server was stopped while the others delivered a transaction.
fn one_missed_a_transaction(history_entries_max: usize) -> TestCluster {
    let mut cluster = serving(history_entries_max);
    cluster.crash(IDS[0], 0, 0);
    cluster.must_propose(IDS[2]);
    cluster.run_until_idle();
    cluster
}

#[test]
fn bootstrap_and_one_transaction() {
    search(started(8), 1, 0);
}

#[test]
#[ignore = "long; part of ci/weekly.sh"]
fn bootstrap_and_one_crash() {
    search(started(8), 0, 1);
}

/// Server 1 has the most recent data. Server 3 has older data, but imports it last and therefore
/// has the highest zxid. Server 2 has no log to import.
fn started_takeover() -> TestCluster {
    let mut cluster = takeover([Some((2, 2, 9)), NO_LOG, Some((2, 2, 5))], IDS[0]);
    cluster.start_all();
    cluster
}

#[test]
fn a_takeover() {
    search(started_takeover(), 0, 0);
}

#[test]
#[ignore = "long; part of ci/weekly.sh"]
fn a_takeover_and_one_crash() {
    search(started_takeover(), 0, 1);
}

#[test]
fn one_transaction_and_one_crash() {
    search(serving(8), 1, 1);
}

#[test]
fn a_server_that_missed_a_transaction_returns_and_one_crashes() {
    let mut cluster = one_missed_a_transaction(8);
    cluster.start(IDS[0]);
    search(cluster, 0, 1);
}

#[test]
fn a_server_that_needs_a_snapshot_returns_and_one_crashes() {
    let mut cluster = one_missed_a_transaction(0);
    cluster.start(IDS[0]);
    search(cluster, 0, 1);
}

/// Server 1 returns with an empty disk and is admitted again. The crash restores its old disk.
#[test]
#[ignore = "long; part of ci/weekly.sh"]
fn a_server_with_a_new_disk_returns_and_one_crashes() {
    let mut cluster = serving(8);
    cluster.crash(IDS[0], 0, 0);
    let old_disk = Some(cluster.servers[&IDS[0]].disk.clone());
    cluster.corrupt(IDS[0], |disk| *disk = Disk::default());
    cluster.start(IDS[0]);
    search_from(State {
        old_disk,
        ..State::new(cluster, 0, 1)
    });
}

/// Of the two servers that start first, only one has the transaction.
#[test]
fn all_restart_after_one_missed_a_transaction_and_one_crashes() {
    let mut cluster = one_missed_a_transaction(8);
    cluster.crash(IDS[1], 0, 0);
    cluster.crash(IDS[2], 0, 0);
    cluster.start(IDS[0]);
    cluster.start(IDS[1]);
    search(cluster, 0, 1);
}

#[test]
fn an_old_leader_returns_with_a_transaction_of_its_own_and_one_crashes() {
    let mut cluster = serving(8);
    cluster.must_propose(IDS[2]);
    cluster.break_all_links(IDS[2]);
    cluster.crash(IDS[2], 1, 0);
    cluster.run_until(1_000, "the others serve", TestCluster::is_serving);
    let leader = cluster.leader().expect("just seen");
    cluster.must_propose(leader);
    cluster.run_until_idle();
    cluster.start(IDS[2]);
    search(cluster, 0, 1);
}

fn voters(ids: &[u16]) -> Roles {
    ids.iter().map(|id| (ServerId(*id), false)).collect()
}

fn reconfigure(cluster: &mut TestCluster, ids: &[u16]) {
    let leader = cluster.leader().expect("there is a leader");
    assert!(cluster.reconfigure(leader, &voters(ids)));
    cluster.run_until(1_000, "the change is complete", |cluster| {
        cluster.is_serving() && cluster.all_vote()
    });
}

fn search_reconfiguration(cluster: TestCluster, ids: &[u16], proposals: u8) {
    search_from(State {
        request: Some(voters(ids)),
        loses_messages: true,
        ..State::new(cluster, proposals, 1)
    });
}

#[test]
#[ignore = "long; part of ci/weekly.sh"]
fn a_follower_is_removed_and_one_crashes() {
    search_reconfiguration(serving(8), &[2, 3], 0);
}

#[test]
#[ignore = "long; part of ci/weekly.sh"]
fn the_leader_removes_itself_and_one_crashes() {
    search_reconfiguration(serving(8), &[1, 2], 0);
}

/// A crash can leave the final configuration only in the removed leader's log. The other server is
/// still in the joint configuration, so it needs the removed leader's vote.
#[test]
fn the_leader_of_two_removes_itself_during_a_transaction_and_one_crashes() {
    let mut cluster = TestCluster::new(2, 0);
    cluster.reconfig_enabled = true;
    cluster.start_all();
    cluster.run_until(1_000, "both serve", TestCluster::is_serving);
    assert_eq!(cluster.leader(), Some(IDS[1]));
    search_reconfiguration(cluster, &[1], 1);
}

#[test]
#[ignore = "long; part of ci/weekly.sh"]
fn a_sole_voter_is_replaced_by_two_others_and_one_crashes() {
    let mut cluster = serving(8);
    reconfigure(&mut cluster, &[3]);
    search_reconfiguration(cluster, &[1, 2], 0);
}

/// After the restart, server 1 does not know that it was removed, and servers 2 and 3 do not know
/// which entries are committed.
#[test]
fn all_restart_after_one_missed_its_removal_and_one_crashes() {
    let mut cluster = one_missed_a_transaction(8);
    reconfigure(&mut cluster, &[2, 3]);
    IDS[1..].iter().for_each(|id| cluster.crash(*id, 0, 0));
    cluster.start_all();
    search(cluster, 0, 1);
}

/// Server 4 leads, but is missing from both the `zoo.cfg` and the log of server 1.
#[test]
fn a_server_that_missed_the_addition_of_the_leader_returns() {
    let mut cluster = one_missed_a_transaction(8);
    let fourth = ServerId(4);
    cluster.add_server(fourth);
    cluster.start(fourth);
    cluster.run_until(1_000, "it is caught up", TestCluster::is_serving);
    reconfigure(&mut cluster, &[1, 2, 4]);
    assert_eq!(cluster.leader(), Some(fourth));
    cluster.start(IDS[0]);
    search(cluster, 0, 1);
}

/// Server 1 has not yet received a status in which server 3 is a candidate. Servers 2 and 3 then
/// commit a transaction and crash, and server 3 loses that transaction to corruption.
#[test]
fn a_stale_vote_for_a_candidate_with_a_corrupt_log_is_safe() {
    let mut cluster = serving(8);
    IDS[1..].iter().for_each(|id| cluster.crash(*id, 0, 0));
    cluster.run_until_idle();
    cluster.start(IDS[2]);
    cluster.paused_disks.insert(IDS[2]);
    cluster.wait(100);
    cluster
        .partitions
        .extend([(IDS[0], IDS[1]), (IDS[0], IDS[2])]);
    cluster.paused_disks.clear();
    cluster.start(IDS[1]);
    cluster.run_until(2_000, "the third leads", |cluster| {
        cluster.leader() == Some(IDS[2])
    });
    let zxid = cluster.must_propose(IDS[2]);
    cluster.run_until_idle();
    assert_eq!(
        cluster.invariants.order.last().map(|(last, _)| *last),
        Some(zxid)
    );
    IDS[1..].iter().for_each(|id| cluster.crash(*id, 0, 0));
    cluster.corrupt(IDS[2], |disk| {
        disk.log.pop();
        disk.lacks_records = true;
    });
    cluster.start(IDS[2]);
    cluster.partitions.clear();
    search_from(State {
        lagging: Some(IDS[0]),
        ..State::new(cluster, 0, 0)
    });
}
