//! Plays the part of a run: starts processes, takes their steps, and lets time pass.

use super::builders::*;
use super::fakes::{FakeDisk, FakeServer};
use crate::checks::check::Registration;
use crate::checks::findings::{Findings, Violation};
use crate::checks::invariant::Invariant;
use crate::checks::pipeline::Pipeline;
use crate::model::client_history::ClientConnections;
use crate::model::cluster::ClusterModel;
use crate::model::observation::{BeforeStep, Fact, Observation, SocketId, Step, Tick};
use crate::model::source::EventSource;
use crate::model::views::{PoolView, ProcessSetup};
use crate::record::event_log::EventLog;
use crate::record::tally::Tally;
use crate::scenario::{self, Scenario, Timing, Workload, meets_conditions};
use crate::setup::config::{client_ip, host_config, server_config, server_ip};
use crate::setup::deployment::Deployment;
use crate::setup::exemption::Exemption;
use bytes::Bytes;
use gamekeeper_checker::history::History;
use gamekeeper_core::base::event::{Payload, Role};
use gamekeeper_core::base::memory::MemoryPool;
use gamekeeper_core::base::{
    ConnId, DiskDone, DiskToken, DiskValue, Epoch, Event, LinkKind, Mono, Now, ServerId, SessionId,
    Zxid,
};
use gamekeeper_core::committed_log::Entry;
use gamekeeper_core::jute::Record;
use gamekeeper_core::proto::{ConnectRequest, ConnectResponse, Request};
use gamekeeper_core::replication::zab::message::Message;
use gamekeeper_core::server::{Input, Output, ServerConfig};
use gamekeeper_core::txn::Txn;
use gamekeeper_io::time::NS_PER_MS;
use gamekeeper_reports::rundir::{Cluster, Evaluations};
use gamekeeper_runner::nemesis::{Health, Injected};
use gamekeeper_runner::plan::{Direction, Fault, Target};
use gamekeeper_server::HostConfig;
use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;
use std::sync::Arc;

/// A cluster that does only what a test says.
///
/// It begins with voters 1 to 3 and the spare 4, which have recovered an empty log of ensemble 1 and
/// have no leader. The tick is 2 s, `syncLimit` is 5, and each step takes 1 ns. Only the checks of one
/// invariant run, so that a script need not satisfy the others.
pub struct Script {
    pipeline: Pipeline,
    nodes: BTreeMap<u16, Node>,
    now_ns: u64,
    last_conn: u64,
    last_zxid: Zxid,
    /// The counts of the beginning, which prove nothing about a test.
    initial: BTreeMap<String, Evaluations>,
    /// What the next ticks report. All machines begin healthy.
    pub world: Tick,
}

struct Node {
    server: FakeServer,
    disk: Arc<FakeDisk>,
    pool: MemoryPool,
}

impl Script {
    pub fn checking(invariant: Invariant) -> Script {
        Script::checking_in(invariant, |_| ())
    }

    /// Like [`Script::checking`], in a scenario that `change` has adjusted.
    pub fn checking_in(invariant: Invariant, change: impl FnOnce(&mut Scenario)) -> Script {
        let mut checks = Registration::all();
        checks.retain(|check| check.invariants.contains(&invariant));
        Script::new(checks, change)
    }

    pub fn new(checks: Vec<Registration>, change: impl FnOnce(&mut Scenario)) -> Script {
        let mut scenario = default_scenario();
        change(&mut scenario);
        let cluster = scenario.cluster;
        let deployment = Deployment::new(cluster, scenario.settings.operator.clone());
        let model = ClusterModel::new(scenario.into(), deployment);
        let mut script = Script {
            pipeline: Pipeline::new(model, Tally::default(), Some(EventLog::default()), checks),
            nodes: BTreeMap::new(),
            now_ns: 0,
            last_conn: 0,
            last_zxid: z(1, 0),
            initial: BTreeMap::new(),
            world: Tick::default(),
        };
        for id in 1..=cluster.servers() {
            let health = Health {
                works: true,
                is_stopping: false,
                is_refusing: false,
                links: BTreeSet::new(),
                reaches_clients: true,
                breaks: 0,
            };
            script.world.machines.insert(id, health);
            script.recover(id, |_| ());
            script.event(
                id,
                configured(Zxid::ZERO, &Vec::from_iter(1..=cluster.voters)),
            );
        }
        script.initial = script.pipeline.findings().evaluations();
        script
    }

    pub fn model(&self) -> &ClusterModel {
        self.pipeline.model()
    }

    /// The internals of a server. Its role, zxid and configurations also follow its events.
    pub fn server(&mut self, id: u16) -> &mut FakeServer {
        &mut self.nodes.get_mut(&id).unwrap().server
    }

    pub fn pool(&self, id: u16) -> &MemoryPool {
        &self.nodes[&id].pool
    }

    /// The effect of faults on a server, from the next tick on.
    pub fn machine(&mut self, id: u16) -> &mut Health {
        self.world.machines.get_mut(&id).unwrap()
    }

    pub fn now_ns(&self) -> u64 {
        self.now_ns
    }

    pub fn advance_ms(&mut self, ms: u64) {
        self.now_ns += ms * NS_PER_MS;
    }

    pub fn tick(&mut self) {
        self.pipeline
            .observe(&Observation::at(self.now_ns, Fact::Tick(&self.world)));
        self.world.lost.clear();
    }

    /// Lets time pass, with a tick after each second. No server takes a step.
    pub fn wait_s(&mut self, seconds: u64) {
        for _ in 0..seconds {
            self.advance_ms(1_000);
            self.tick();
        }
    }

    /// Like [`Script::wait_s`], but the leader keeps taking steps, so it does not count as paused.
    pub fn run_s(&mut self, seconds: u64) {
        let leader = self.model().servers().leader().expect("there is a leader");
        for _ in 0..seconds {
            self.wait_s(1);
            self.emit(leader.0, &[]);
        }
    }

    pub fn observe(&mut self, seen: &Observation<'_>) {
        self.pipeline.observe(seen);
    }

    /// Reports a fact about the run.
    pub fn report(&mut self, fact: Fact<'_>) {
        self.observe(&Observation::at(self.now_ns, fact));
    }

    /// Reports a fact about the latest process of a server.
    pub fn report_of(&mut self, id: u16, fact: Fact<'_>) {
        self.observe(&Observation::of(self.source(id), fact));
    }

    /// Elects server 1, and waits until the cluster is stable.
    pub fn settle(&mut self) {
        self.elect(1, 1, &[2, 3]);
        self.wait_s(30);
    }

    /// Gives all voters jitter for an hour.
    pub fn add_jitter(&mut self, extra_ms: u64) {
        for id in 1..=self.model().scenario().cluster.voters {
            let target = Target::Server(id);
            let extra_us = 1000 * extra_ms;
            self.inject(id, Fault::LatencySpike { target, extra_us }, 3_600);
            self.machine(id).works = false;
        }
        self.tick();
    }

    /// Isolates a server, and waits until that fault ends.
    pub fn isolate_for_s(&mut self, id: u16, seconds: u64) {
        let target = Target::Server(id);
        let direction = Direction::Both;
        self.inject(id, Fault::Isolate { target, direction }, seconds);
        self.machine(id).works = false;
        self.wait_s(seconds);
        self.machine(id).works = true;
    }

    /// Reports a fault of one server, but not its effect on the machine.
    pub fn inject(&mut self, id: u16, fault: Fault, seconds: u64) {
        self.report(Fact::FaultInjected(&Injected {
            fault,
            servers: vec![id],
            during_ns: self.now_ns..self.now_ns + 1_000 * seconds * NS_PER_MS,
        }));
    }

    pub fn deploy(&mut self, change: impl FnOnce(&mut Deployment)) {
        let mut deployment = self.model().deployment().clone();
        change(&mut deployment);
        self.report(Fact::Deployed(&deployment));
    }

    pub fn end_with(&mut self, history: &History) {
        self.report(Fact::History(history, &ClientConnections::of(history)));
    }

    /// Starts a new process on the server's disk, with settings that `change` has adjusted.
    pub fn restart(&mut self, id: u16, change: impl FnOnce(&mut ServerConfig, &mut HostConfig)) {
        self.report_of(id, Fact::Killed);
        let model = self.model();
        let server = ServerId(id);
        let file = &model.deployment().files[&server];
        let mut config = server_config(model.scenario(), server, file, "test");
        config.zab.level_max = model.deployment().releases.level_max(server);
        let mut host = host_config(model.scenario(), server, file, server_ip(server));
        change(&mut config, &mut host);
        let disk = self
            .nodes
            .remove(&id)
            .map(|node| node.disk)
            .unwrap_or_default();
        let pool = MemoryPool::new(config.zab.limits.budget_bytes);
        let setup = Arc::new(ProcessSetup {
            config,
            host,
            disk: disk.clone(),
            pool: PoolView::new(pool.clone()),
            describes_stalls: true,
        });
        let server = FakeServer::default();
        self.nodes.insert(id, Node { server, disk, pool });
        let mut by = self.source(id);
        by.process += 1;
        self.observe(&Observation::of(by, Fact::Started(&setup)));
    }

    /// Restarts a server, which reports what `change` makes it find on its disk.
    pub fn recover(&mut self, id: u16, change: impl FnOnce(&mut Found)) {
        let mut found = Found::default();
        change(&mut found);
        self.restart(id, |_, _| ());
        self.event(id, recovered(found));
    }

    /// Takes a step, and executes its outputs.
    pub fn step(&mut self, id: u16, input: Input, outputs: &[Output]) {
        self.now_ns += 1;
        let by = self.source(id);
        let node = self.nodes.get_mut(&id).unwrap();
        let now = Now {
            mono: Mono(self.now_ns),
            ..Now::default()
        };
        let before = BeforeStep::of(&node.server);
        let step = Step {
            now,
            input: Some(&input),
            before,
            server: &node.server,
            outputs: &[],
        };
        self.pipeline.begin_step(by, &step, &input);
        for output in outputs {
            if let Output::Event(event) = output {
                node.server.follow(event);
            }
        }
        let step = Step {
            now,
            input: Some(&input),
            before,
            server: &node.server,
            outputs,
        };
        self.pipeline.end_step(by, &step);
        for output in outputs {
            self.pipeline.execute(by, output);
            match output {
                Output::Event(event) => self.pipeline.event(by, event),
                Output::Disk(request) => node.disk.execute(&request.op),
                _ => {}
            }
        }
    }

    /// Takes a step for a timer.
    pub fn emit(&mut self, id: u16, outputs: &[Output]) {
        self.step(id, Input::Timer, outputs);
    }

    pub fn event(&mut self, id: u16, event: Event) {
        self.emit(id, &[Output::Event(event)]);
    }

    /// Takes one step for each event.
    pub fn events(&mut self, id: u16, events: impl IntoIterator<Item = Event>) {
        for event in events {
            self.event(id, event);
        }
    }

    /// Establishes a leader with everything that has been delivered, and links it with its followers.
    pub fn elect(&mut self, leader: u16, epoch: u32, followers: &[u16]) {
        let epoch = Epoch(epoch);
        for &id in followers.iter().chain([&leader]) {
            self.events(
                id,
                [Event::EpochAccepted(epoch), Event::EpochCurrent(epoch)],
            );
        }
        self.event(
            leader,
            established(epoch.0, self.model().progress().delivered),
        );
        self.event(leader, Event::Role(Role::Leading { epoch }));
        for &id in followers {
            self.link(leader, id);
            self.link(id, leader);
            let leader = ServerId(leader);
            self.event(id, Event::Role(Role::Following { leader, epoch }));
        }
        self.last_zxid = Zxid::new(epoch, 0);
    }

    /// Opens a server's end of a learner link.
    pub fn link(&mut self, id: u16, peer: u16) {
        let up = Input::LinkUp {
            link: link_to(peer),
            peer: ServerId(peer),
            kind: LinkKind::Learner,
            remote: ([10, 0, 0, 1], 2888).into(),
        };
        self.step(id, up, &[]);
    }

    pub fn send(&mut self, id: u16, to: u16, message: &Message) {
        self.emit(id, &[message_to(to, message)]);
    }

    /// Lets some bytes arrive on a link.
    pub fn hear(&mut self, id: u16, from: u16) {
        let link = link_to(from);
        self.step(id, Input::LinkActive { link }, &[]);
    }

    pub fn receive(&mut self, id: u16, from: u16, message: &Message) {
        self.step(id, message_from(from, message), &[]);
    }

    /// Lets a server propose, log and deliver a transaction at the next zxid.
    pub fn commit(&mut self, id: u16, session: SessionId, txn: &Txn) -> Zxid {
        self.last_zxid.0 += 1;
        let Entry { zxid, payload } = entry(self.last_zxid, session, txn);
        let content = Payload::Shared(payload.clone());
        self.event(
            id,
            Event::Proposed {
                zxid,
                payload: content.clone(),
            },
        );
        for op in [write_log(zxid, &payload), sync_file(&segment_of(zxid))] {
            self.emit(id, &[op]);
            let done = DiskDone {
                token: DiskToken(1),
                result: Ok(DiskValue::Done),
            };
            self.step(id, Input::Disk(done), &[]);
        }
        self.event(
            id,
            Event::Delivered {
                zxid,
                payload: content,
            },
        );
        zxid
    }

    pub fn open_session(&mut self, leader: u16, session: SessionId, timeout_ms: i32) {
        self.commit(
            leader,
            session,
            &Txn::CreateSession {
                timeout_ms,
                password: None,
                owner: None,
            },
        );
    }

    /// Lets an elected leader decide to expire a session, and commit that.
    pub fn expire_session(&mut self, leader: u16, session: SessionId) {
        self.event(leader, Event::SessionExpiring(session));
        self.commit(leader, session, &Txn::CloseSession { paths: None });
    }

    /// Opens a connection. Its socket and its port have the number of the connection.
    pub fn accept(&mut self, id: u16) -> ConnId {
        self.last_conn += 1;
        let conn = ConnId(self.last_conn);
        let addr = SocketAddr::new(client_ip(0), conn.0 as u16);
        self.report_of(
            id,
            Fact::SocketOpened {
                socket: SocketId(conn.0),
                client: Some(addr),
            },
        );
        self.step(id, Input::ClientOpened { conn, addr }, &[]);
        conn
    }

    pub fn handshake(
        &mut self,
        id: u16,
        request: &ConnectRequest,
        response: &ConnectResponse,
    ) -> ConnId {
        let conn = self.accept(id);
        let input = self.read(id, conn, request.to_bytes());
        let frame = response.to_bytes();
        self.step(id, input, &[Output::ClientSend { conn, frame }]);
        conn
    }

    /// Opens a connection, and grants it a session.
    pub fn connect(&mut self, id: u16, session: SessionId, timeout_ms: i32) -> ConnId {
        let response = ConnectResponse {
            session,
            timeout_ms,
            ..ConnectResponse::expired(false)
        };
        self.handshake(id, &ConnectRequest::default(), &response)
    }

    /// Reads a frame from a client's socket, and returns the input that hands it to the server.
    pub fn read(&mut self, id: u16, conn: ConnId, frame: Bytes) -> Input {
        let bytes = [&(frame.len() as u32).to_be_bytes()[..], &frame].concat();
        // The second read finds the socket drained.
        for data in [&bytes[..], &[]] {
            self.report_of(
                id,
                Fact::SocketRead {
                    socket: SocketId(conn.0),
                    space: bytes.len(),
                    data,
                },
            );
        }
        Input::ClientFrame {
            conn,
            frame,
            received: Mono(self.now_ns),
        }
    }

    /// Takes a step for a request.
    pub fn request(
        &mut self,
        id: u16,
        conn: ConnId,
        xid: i32,
        request: &Request,
        outputs: &[Output],
    ) {
        let input = self.read(id, conn, request.frame(xid));
        self.step(id, input, outputs);
    }

    /// Ends `events.jsonl`, and returns its content.
    pub fn take_event_log(&mut self) -> String {
        String::from_utf8(self.pipeline.take_event_log().unwrap()).unwrap()
    }

    pub fn findings(&self) -> &Findings {
        self.pipeline.findings()
    }

    pub fn violation(&self) -> Option<&Violation> {
        let findings = self.findings();
        findings.broken_rule().or(findings.missed_service_level())
    }

    #[track_caller]
    pub fn assert_violates(&self, invariant: Invariant) {
        let found = self.violation();
        assert_eq!(
            found.map(|violation| violation.invariant),
            Some(invariant),
            "{found:?}, {:?}",
            self.counts(invariant)
        );
    }

    /// Asserts that the evidence of the violation contains `text`, to distinguish the ways in which
    /// one invariant fails.
    #[track_caller]
    pub fn assert_cites(&self, text: &str) {
        let evidence = format!(
            "{:?}",
            self.violation().map(|violation| &violation.grounds.records)
        );
        assert!(evidence.contains(text), "{text:?} is not in {evidence}");
    }

    /// Asserts that nothing is violated, and that the script has evaluated the invariant.
    #[track_caller]
    pub fn assert_holds(&self, invariant: Invariant) {
        assert_eq!(self.violation(), None);
        let initial = self
            .initial
            .get(invariant.name())
            .map_or(0, |counts| counts.evaluated);
        let counts = self.counts(invariant);
        assert!(
            counts.evaluated > initial,
            "{invariant:?} was not evaluated: {counts:?}"
        );
    }

    /// Asserts that nothing is violated, and that the exemption has silenced the invariant.
    #[track_caller]
    pub fn assert_exempt(&self, invariant: Invariant, exemption: Exemption) {
        assert_eq!(self.violation(), None);
        let counts = self.counts(invariant);
        assert!(
            counts.exempt.contains_key(&format!("{exemption:?}")),
            "{counts:?}"
        );
    }

    fn counts(&self, invariant: Invariant) -> Evaluations {
        self.pipeline
            .findings()
            .evaluations()
            .remove(invariant.name())
            .unwrap_or_default()
    }

    fn source(&self, id: u16) -> EventSource {
        self.model().source(ServerId(id), self.now_ns)
    }
}

/// A scenario without faults that meets the timing conditions. A test sets the limits that it needs.
fn default_scenario() -> Scenario {
    let mut scenario = scenario::sample(0);
    scenario.cluster = Cluster {
        voters: 3,
        observers: 0,
        spares: 1,
        has_roles: true,
    };
    scenario.settings.operator = Default::default();
    scenario.settings.workloads = vec![Workload::default()];
    scenario.settings.timing = Timing {
        tick_ms: 2_000,
        init_limit: 10,
        sync_limit: 5,
        session_timeout_ms: 30_000,
        finalize_wait_ms: 200,
        notify_wait_ms_min: 200,
        notify_wait_ms_max: 1_000,
        restart_ms: 1_000,
        recovery_ms_max: 0,
    };
    assert!(meets_conditions(&scenario));
    scenario
}
