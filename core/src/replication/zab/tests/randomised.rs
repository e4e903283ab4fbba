//! Small clusters with random schedules and faults, derived from a seed.
//!
//! The seed decides what happens next: which message arrives, which disk operation completes, how
//! far time advances, which server crashes, whose disk is wiped or corrupted (within what the
//! protocol must survive), and which reconfigurations clients request.
//! [`super::invariants::InvariantChecker`] checks safety at every step. At the end all faults
//! are healed and liveness is checked: within a bounded virtual time there must be one leader, all
//! servers must serve, and all must deliver a new transaction.

use super::cluster::{Item, TestCluster};
use super::disk::Disk;
use crate::base::event::Role;
use crate::base::limits::EPOCHS_AHEAD_MAX;
use crate::base::{Addresses, Epoch, Incarnation, LinkId, ProcessId, ReplicaId, ServerId, Zxid};
use crate::members::{Members, Roles};
use crate::replication::zab::message::{LearnerInfo, Message};
use crate::replication::zab::status::{PeerState, Position, Status};
use crate::replication::zab::{LinkKind, ZabInput};
use gamekeeper_testing::size;

struct Rng(u64);

impl Rng {
    fn next(&mut self) -> u64 {
        self.0 = self.0.wrapping_add(0x9e37_79b9_7f4a_7c15);
        gamekeeper_io::simulated::mix(self.0)
    }

    fn below(&mut self, n: usize) -> usize {
        (self.next() % n.max(1) as u64) as usize
    }

    fn one_in(&mut self, n: usize) -> bool {
        self.below(n) == 0
    }

    fn pick<T: Clone>(&mut self, from: &[T]) -> Option<T> {
        (!from.is_empty()).then(|| from[self.below(from.len())].clone())
    }
}

/// Prints the seed when a check fails.
struct Seed(u64);

impl Drop for Seed {
    fn drop(&mut self) {
        if std::thread::panicking() {
            eprintln!("seed {}: ZAB_SEED={} prints its messages", self.0, self.0);
        }
    }
}

/// One random run.
struct RandomRun {
    rng: Rng,
    cluster: TestCluster,
    /// Average number of steps between two faults.
    steps_per_fault: usize,
}

impl RandomRun {
    fn new(seed: u64, logging: bool) -> RandomRun {
        let mut rng = Rng(seed);
        let voters = [1, 2, 3, 3, 3, 4, 5, 5][rng.below(8)];
        let observers = u8::from(rng.one_in(3));
        let mut cluster = TestCluster::new(voters, observers);
        cluster.config.history_entries_max = [0, 2, 8, 1000][rng.below(4)];
        cluster.config.limits.window_bytes = [1, 100, 1 << 20][rng.below(3)];
        cluster.config.limits.sync_backlog_bytes = [1, 100, 1 << 20][rng.below(3)];
        cluster.logging = logging;
        cluster.printing = logging;
        cluster.reconfig_enabled = rng.one_in(2);
        cluster.identifies_peers = seed % 2 == 1;
        // Recovery must not depend on this timeout, which operators raise for large snapshots.
        cluster.config.init_limit = [10, 1_000][rng.below(2)];
        let steps_per_fault = [30, 120, 400][rng.below(3)];
        for id in cluster.ids() {
            if !rng.one_in(8) {
                cluster.start(id);
            }
        }
        RandomRun {
            rng,
            cluster,
            steps_per_fault,
        }
    }

    fn random_steps(&mut self, moves: usize) {
        for _ in 0..moves {
            if self.rng.one_in(self.steps_per_fault) {
                self.fault();
            }
            match self.rng.below(100) {
                0..60 => self.network(),
                60..80 => self.disk(),
                80..84 => self.local(),
                84..94 => self.work(),
                _ => {
                    let max = if self.rng.one_in(80) { 600 } else { 10 };
                    let ms = self.rng.below(max) as u64;
                    self.cluster.now = self.cluster.now.plus_ms(ms);
                    self.timers();
                }
            }
        }
    }

    fn random_server(&mut self) -> ServerId {
        let ids = self.cluster.ids();
        self.rng.pick(&ids).expect("a cluster has servers")
    }

    fn network(&mut self) {
        let id = self.random_server();
        // Deliver several messages in one step, because statuses far outnumber all other messages.
        for _ in 0..20 {
            let Some(link) = self.rng.pick(&self.cluster.ready(id)) else {
                return;
            };
            let kind = self.cluster.servers[&id].ends[&link].kind;
            self.cluster.receive_next(id, link);
            if kind == LinkKind::Learner || self.rng.one_in(8) {
                return;
            }
        }
    }

    fn disk(&mut self) {
        let id = self.random_server();
        if self.cluster.servers[&id].zab.is_none() || self.cluster.paused_disks.contains(&id) {
            return;
        }
        if self.rng.one_in(3) {
            self.cluster.finish_save(id);
        } else {
            let max = 1 + self.rng.below(4);
            self.cluster.finish_ops(id, max);
        }
    }

    fn local(&mut self) {
        let id = self.random_server();
        if let Some(input) = self.cluster.server(id).local.pop_front() {
            self.cluster.step(id, input);
        }
    }

    fn work(&mut self) {
        let id = self.random_server();
        match self.rng.below(8) {
            0 => self.cluster.confirm(id),
            1 if self.rng.one_in(2) => self.cluster.snapshot(id),
            1 => self.cluster.store_commit_index(id),
            2 if self.cluster.reconfig_enabled => self.reconfigure(id),
            _ => {
                for _ in 0..=self.rng.below(3) {
                    self.cluster.propose(id);
                }
            }
        }
    }

    /// Requests random roles for all servers, unless the intact replicas would not be a quorum.
    fn reconfigure(&mut self, id: ServerId) {
        let mut roles = Vec::new();
        for server in self.cluster.ids() {
            if !self.rng.one_in(4) {
                roles.push((server, self.rng.one_in(5)));
            }
        }
        let roles: Roles = roles.into_iter().collect();
        let draft = self.cluster.draft(id, &roles);
        if draft.is_some_and(|draft| draft.is_quorum(|voter| self.cluster.is_intact(voter))) {
            self.cluster.reconfigure(id, &roles);
        }
    }

    fn timers(&mut self) {
        for id in self.cluster.ids() {
            let due = self
                .cluster
                .deadline(id)
                .is_some_and(|at| at <= self.cluster.now);
            if due && !self.rng.one_in(4) {
                self.cluster.step(id, ZabInput::Timer);
            }
        }
    }
}

impl RandomRun {
    /// Chooses the server for a fault. Half of the faults hit the leader, where they matter most.
    fn fault_target(&mut self) -> ServerId {
        match self.cluster.leader() {
            Some(leader) if self.rng.one_in(2) => leader,
            Some(_) | None => self.random_server(),
        }
    }

    fn fault(&mut self) {
        let id = self.fault_target();
        if self.rng.one_in(2) {
            // Add proposals that may never reach a follower.
            self.cluster.propose(id);
            self.cluster.propose(id);
            let max = self.rng.below(4);
            if self.cluster.servers[&id].zab.is_some() {
                self.cluster.finish_ops(id, max);
            }
        }
        let up = self.cluster.servers[&id].zab.is_some();
        match self.rng.below(11) {
            10 if up => {
                let full = !self.cluster.paused_disks.contains(&id);
                self.cluster.fill_disk(id, full);
            }
            0..2 if up => self.crash(id),
            2 if up => {
                self.crash(id);
                self.corrupt_disk(id);
            }
            3 if self.rng.one_in(6) => {
                for id in self.cluster.ids() {
                    if self.cluster.servers[&id].zab.is_some() {
                        self.crash(id);
                    }
                }
            }
            4..7 => {
                let links: Vec<LinkId> = self.cluster.servers[&id].ends.keys().copied().collect();
                if let Some(link) = self.rng.pick(&links) {
                    let kept = (self.rng.below(4), self.rng.below(4));
                    self.cluster.break_link(id, link, kept);
                }
            }
            7 if self.rng.one_in(2) => self.isolate(id),
            7 => self.cluster.partitions.clear(),
            _ if !up => self.cluster.start(id),
            _ => {}
        }
    }

    /// Partitions a server from all or some of the others. In some cases only one side notices.
    fn isolate(&mut self, id: ServerId) {
        let known = self.rng.one_in(2);
        for other in self.cluster.ids() {
            if other == id || self.rng.one_in(4) {
                continue;
            }
            self.cluster.partitions.insert((id, other));
            if !known {
                self.cluster.partitions.insert((other, id));
            }
        }
        for (link, end) in self.cluster.servers[&id].ends.clone() {
            if known && self.cluster.partitions.contains(&(id, end.peer)) {
                self.cluster.break_link(id, link, (0, 9));
            }
        }
    }

    fn crash(&mut self, id: ServerId) {
        let kept = self.rng.below(4);
        let saves = self.rng.below(3);
        if self.rng.one_in(2) {
            // Messages in flight are lost as well.
            let links: Vec<LinkId> = self.cluster.servers[&id].ends.keys().copied().collect();
            for link in links {
                let delivered_there = self.rng.below(3);
                self.cluster.break_link(id, link, (0, delivered_there));
            }
        }
        if self.rng.one_in(4) {
            self.cluster.leave_half_open(id);
        }
        self.cluster.crash(id, kept, saves);
    }

    /// Corrupts the disk of a stopped server, provided that the other replicas are a quorum.
    fn corrupt_disk(&mut self, id: ServerId) {
        // Do nothing if a leader that has not noticed the crash could still admit this replica.
        let is_awaited = self
            .cluster
            .servers
            .values()
            .filter(|server| server.serving)
            .any(|leader| {
                let last = leader.zab.as_ref().and_then(|zab| zab.configuration());
                let member = last.and_then(|last| last.member(id));
                leader.synced.contains_key(&id)
                    && member.is_some_and(|member| !member.observes && member.incarnation.is_none())
            });
        if self.cluster.invariants.order.is_empty()
            || is_awaited
            || !self.cluster.has_quorum(|other| other != id)
        {
            return;
        }
        let kind = self.rng.below(3);
        let keep = self.rng.next() as usize;
        self.cluster
            .log_line(|| format!("s{id} loses data, kind {kind}"));
        self.cluster.corrupt(id, |disk| match kind {
            0 => *disk = Disk::default(),
            1 => disk.epochs = None,
            _ => {
                disk.lacks_records = true;
                disk.log.truncate(keep % (disk.log.len() + 1));
            }
        });
    }

    fn repair_all(&mut self) {
        self.cluster.log_line(|| "all faults are repaired".into());
        self.cluster.partitions.clear();
        for id in self.cluster.ids() {
            self.cluster.fill_disk(id, false);
        }
        let dispensable = self.dispensable();
        for id in self.cluster.ids() {
            let is_up = self.cluster.servers[&id].zab.is_some();
            if dispensable.contains(&id) && is_up {
                if self.rng.one_in(2) {
                    self.cluster.leave_half_open(id);
                }
                self.crash(id);
            } else if !dispensable.contains(&id) && !is_up {
                self.cluster.start(id);
            }
        }
        // If peers are identified by certificates, a server that was removed and added again is not
        // admitted until the absent voters return.
        self.check_stable("a majority serves", !self.cluster.identifies_peers);
        for id in dispensable {
            self.cluster.start(id);
        }
        self.check_stable("all serve", true);
        self.cluster.commit_everywhere(1_000);
    }

    /// Picks servers whose absence leaves a quorum.
    fn dispensable(&mut self) -> Vec<ServerId> {
        let mut down = Vec::new();
        for id in self.cluster.ids() {
            let is_left = |other| other != id && !down.contains(&other);
            // Bootstrap needs every voter.
            let is_spare =
                !self.cluster.invariants.order.is_empty() && self.cluster.has_quorum(is_left);
            if is_spare && self.rng.one_in(2) {
                down.push(id);
            }
        }
        down
    }

    /// Checks that all running servers follow one leader, that every voter is admitted if
    /// `admits_all` is set, and that no further election occurs.
    fn check_stable(&mut self, what: &str, admits_all: bool) {
        self.cluster.run_until(10_000, what, |cluster| {
            cluster.is_serving() && (cluster.all_vote() || !admits_all)
        });
        let established = self.cluster.invariants.established.len();
        self.cluster.wait(1_500);
        assert!(
            self.cluster.is_serving(),
            "{what}: {}",
            self.cluster.roles()
        );
        let now = self.cluster.invariants.established.len();
        assert_eq!(now, established, "{what}, but there was another election");
    }
}

fn run_seed(seed: u64, logging: bool) -> TestCluster {
    let guard = Seed(seed);
    let mut run = RandomRun::new(seed, logging);
    let moves = 1000 + run.rng.below(10_000);
    run.random_steps(moves);
    run.repair_all();
    drop(guard);
    run.cluster
}

#[allow(clippy::disallowed_methods)] // Selects other seeds than the default ones.
fn setting(name: &str) -> Option<String> {
    std::env::var(name).ok()
}

/// Returns the seeds to run. Set `ZAB_SEEDS=A..B` to override the default range.
fn seeds() -> std::ops::Range<u64> {
    let Some(range) = setting("ZAB_SEEDS") else {
        return 0..size(5, 120);
    };
    let (from, to) = range.split_once("..").expect("A..B");
    from.parse().expect("a number")..to.parse().expect("a number")
}

/// The limit on the number of failing seeds. It is high enough to reveal a pattern.
const FAILURES_MAX: usize = 8;

#[test]
fn random_runs_are_safe_and_recover() {
    if let Some(seed) = setting("ZAB_SEED") {
        run_seed(seed.parse().expect("a number"), true);
        return;
    }
    let mut delivered = 0;
    let mut established = 0;
    let mut failed = Vec::new();
    let mut probes = std::collections::BTreeMap::new();
    for seed in seeds() {
        match std::panic::catch_unwind(|| run_seed(seed, false)) {
            Ok(cluster) => {
                delivered += cluster.invariants.order.len();
                established += cluster.invariants.established.len();
                for (probe, times) in cluster.invariants.probes {
                    *probes.entry(probe).or_insert(0) += times;
                }
            }
            Err(_) => failed.push(seed),
        }
        if failed.len() == FAILURES_MAX {
            break;
        }
    }
    let runs = (seeds().end - seeds().start) as usize;
    println!("{delivered} delivered, {established} established, {probes:#?}");
    assert!(failed.is_empty(), "seeds {failed:?}");
    let too_quiet = runs >= 100 && (delivered < 5 * runs || established < 2 * runs);
    assert!(!too_quiet, "too few transactions were delivered");
}

/// Opens a link to server 3 as server 1, and sends a message on it.
fn forge(cluster: &mut TestCluster, kind: LinkKind, message: Message) {
    let to = ServerId(3);
    let peer = ServerId(1);
    let link = LinkId(1 << 40 | u64::from(kind == LinkKind::Learner));
    cluster.link_up(to, link, peer, kind);
    cluster.step(to, ZabInput::Message { link, message });
}

#[test]
fn no_server_can_exhaust_the_epochs() {
    for epoch in [EPOCHS_AHEAD_MAX + 2, 1 << 31, u32::MAX].map(Epoch) {
        let mut cluster = TestCluster::new(3, 0);
        cluster.start_all();
        cluster.wait(500);
        cluster.crash(ServerId(1), 0, 0);
        cluster.crash(ServerId(2), 0, 0);
        cluster.wait(1500);
        // The forged server votes for server 3, and claims to have accepted this epoch.
        let zab = cluster.servers[&ServerId(3)].zab.as_ref();
        let ensemble = zab.and_then(|zab| Some(zab.configuration()?.ensemble));
        let replica = |server: u16| ReplicaId {
            server: ServerId(server),
            incarnation: Incarnation::new(0x10 | u64::from(server)),
        };
        let process = ProcessId::new(1);
        let file = cluster.files[&ServerId(1)].clone();
        let vote = |sequence, leader, current| {
            let status = Status {
                level: crate::base::FeatureLevel::FIRST,
                level_max: crate::base::FeatureLevel::LATEST,
                process,
                sequence,
                replica: replica(1),
                ensemble,
                retired: Vec::new(),
                state: PeerState::Looking {
                    position: Position {
                        current,
                        last: Zxid::ZERO,
                    },
                    vote: Some(replica(leader)),
                },
                members: Vec::new(),
                voters: Vec::new(),
                file: file.clone(),
                deployment: None,
                recognised: Vec::new(),
                configuration: Zxid::ZERO,
                excluded: Vec::new(),
                has_served: true,
                origin: None,
                addresses: Addresses::from([(
                    ServerId(3),
                    vec![file.0[&ServerId(3)].name().into()],
                )]),
            };
            Message::Status(status.into())
        };
        forge(&mut cluster, LinkKind::Election, vote(1, 3, Epoch(1)));
        cluster.wait(50);
        let leader = ServerId(3);
        let role = cluster.servers[&leader]
            .zab
            .as_ref()
            .map(crate::replication::zab::Zab::role);
        assert_eq!(role, Some(Role::Electing { leader }));
        let info = Message::LearnerInfo(LearnerInfo {
            process,
            incarnation: replica(1).incarnation,
            ensemble,
            accepted: epoch,
        });
        forge(&mut cluster, LinkKind::Learner, info);
        cluster.wait(500);
        // Then the forged server votes for itself.
        forge(&mut cluster, LinkKind::Election, vote(2, 1, epoch));
        cluster.wait(500);
        let disk = &cluster.servers[&ServerId(3)].disk;
        assert_eq!(
            disk.epochs.expect("server 3 has had a leader").accepted,
            Epoch(1)
        );
    }
}

#[test]
fn the_leader_timeout_applies_directly_after_synchronisation() {
    let mut cluster = TestCluster::new(3, 0);
    let follower = ServerId(1);
    let leader = ServerId(3);
    cluster.start_all();
    cluster.wait(1_000);
    cluster.crash(follower, 0, 0);
    cluster.start(follower);
    cluster.run_until(1_000, "all serve", TestCluster::is_serving);
    cluster.partitions.insert((follower, leader));
    cluster.wait(cluster.config.leader_timeout_ms() + 1);
    assert!(!cluster.servers[&follower].serving);
}

#[test]
fn a_synchronising_learner_leaves_a_deposed_leader_without_waiting_for_a_timeout() {
    let mut cluster = TestCluster::new(5, 0);
    let learner = ServerId(1);
    let leader = ServerId(5);
    cluster.config.init_limit = 1_000;
    cluster.start_all();
    cluster.wait(1_000);
    cluster.crash(learner, 0, 0);
    cluster.must_propose(leader);
    cluster.start(learner);
    cluster.paused_disks.insert(learner);
    cluster.wait(100);
    for other in (1..5).map(ServerId) {
        cluster
            .partitions
            .extend([(other, leader), (leader, other)]);
    }
    cluster.paused_disks.clear();
    cluster.wait(5_000);
    assert!(cluster.servers[&learner].serving);
}

#[test]
fn empty_servers_with_stale_files_do_not_bootstrap_once_their_ensemble_has_reached_them() {
    for listed in 1..=3u16 {
        let mut cluster = TestCluster::new(listed as u8 + 1, 0);
        cluster.reconfig_enabled = true;
        cluster.start_all();
        cluster.wait(1_000);
        let wiped = (1..=listed).map(ServerId);
        let survivor = ServerId(listed + 1);
        for id in wiped.clone() {
            cluster.crash(id, 0, 0);
            cluster.corrupt(id, |disk| *disk = Disk::default());
            cluster.files.insert(id, Members::numbered(listed, 0));
        }
        cluster.wait(1_000);
        // The survivor reaches only server 1, but the highest id writes the first configuration.
        cluster.start(ServerId(1));
        cluster.wait(300);
        cluster.crash(survivor, 0, 0);
        wiped.skip(1).for_each(|id| cluster.start(id));
        cluster.wait(5_000);
        assert_eq!(cluster.leader(), None, "{listed} listed voters");
    }
}

#[test]
#[should_panic(expected = "which was never broadcast like this")]
fn the_invariants_notice_a_payload_that_changes_on_its_way() {
    let mut cluster = TestCluster::new(3, 0);
    cluster.start_all();
    cluster.wait(1_000);
    cluster.is_blocked =
        |end| matches!(end.inbox.front(), Some(Item::Message(Message::Propose(_))));
    cluster.must_propose(ServerId(3));
    cluster.wait(10);
    for end in cluster.server(ServerId(1)).ends.values_mut() {
        if let Some(Item::Message(Message::Propose(entries))) = end.inbox.front_mut() {
            entries[0].payload = entries[0].payload.iter().map(|byte| byte ^ 1).collect();
        }
    }
    cluster.is_blocked = |_| false;
    cluster.wait(100);
}
