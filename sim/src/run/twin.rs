//! Replaces a voter after the final reads, while its old process keeps running, as after the forced
//! deletion of a pod.
//!
//! An empty *replacement* starts under the voter's name and id, and each host learns of the name's new
//! address at a time of its own. Another server may restart or die meanwhile.
//!
//! The model knows one process per server id. The members therefore continue from their disks on new
//! machines, with a model that has no checks, and the replacement has another. `TwinIsReplaced` judges
//! the result.

use super::hosts::{Machine, WorldBuilder};
use super::stream::Stream;
use crate::model::observation::{Fact, TwinOutcome, TwinProcess};
use crate::model::servers::ServerModel;
use crate::scenario::election_ms_max;
use crate::setup::config::{self, CLIENT_PORT, name_lag_ms_max};
use crate::setup::deadline::Deadline;
use crate::setup::deployment::WILDCARD_HOST;
use crate::setup::exemption::Exemption;
use gamekeeper_client::{Client, ClientConfig, ClientError};
use gamekeeper_core::base::ServerId;
use gamekeeper_core::base::event::Role;
use gamekeeper_core::proto::{Acl, CreateMode};
use gamekeeper_io::time::NS_PER_MS;
use gamekeeper_runtime::Runtime;
use gamekeeper_world::random::{RandomStream, fork};
use gamekeeper_world::{DiskImage, HostId, Lookups, SimRuntime, lock};
use std::collections::BTreeSet;
use std::net::{IpAddr, SocketAddr};
use std::sync::{Arc, Mutex};

pub(super) const KIND: &str = "twin";
const POLL_MS: u64 = 20;
/// For how many ticks the servers keep running after they have settled, which reveals endless elections.
const QUIET_TICKS: u64 = 10;

/// The paths of the znodes whose creation was acknowledged, and that no final read has found yet.
type Unverified = Arc<Mutex<BTreeSet<String>>>;

/// A machine of this phase.
struct Node {
    server: ServerId,
    is_voter: bool,
    host: HostId,
    ip: IpAddr,
    stream: Stream,
}

impl Node {
    fn inspect<T>(&self, inspect: impl FnOnce(&ServerModel) -> T) -> T {
        inspect(self.stream.model().server(self.server))
    }

    /// True if the server serves in its desired role. A voter observes until its admission is committed.
    fn has_joined(&self) -> bool {
        match self.inspect(ServerModel::role) {
            Some(Role::Leading { .. } | Role::Following { .. }) => true,
            Some(Role::Observing { .. }) => !self.is_voter,
            _ => false,
        }
    }

    fn elections(&self) -> u64 {
        self.inspect(|server| server.process.reported.elections)
    }

    /// The host names of the servers in its `zoo.cfg` and in its log, without wildcards.
    fn host_names(&self) -> BTreeSet<String> {
        let model = self.stream.model();
        let lines = model.deployment().files[&self.server].lines.values();
        let listed = lines.map(|line| &line.host);
        let configuration = &model.server(self.server).process.reported.configuration;
        let logged = configuration
            .iter()
            .flat_map(|configuration| configuration.members.values())
            .filter_map(|member| Some(&member.line.as_ref()?.host));
        listed
            .chain(logged)
            .filter(|host| *host != WILDCARD_HOST)
            .cloned()
            .collect()
    }
}

struct TwinPhase<'a> {
    main: &'a WorldBuilder,
    rng: RandomStream,
    /// The running machines that the names resolve to, or will. The last one is the replacement.
    named: Vec<Node>,
    /// The machine that stands for each server id in the scenario's network, from server 1 on.
    sites: Vec<HostId>,
    voters: usize,
    unverified: Unverified,
    clients: u8,
}

/// Runs the phase after the servers on `hosts` have converged. They have an open znode at `path`.
pub(super) async fn run(main: &WorldBuilder, hosts: &[HostId], path: &str) {
    let mut phase = TwinPhase {
        main,
        rng: fork(main.scenario.seed, "twin"),
        named: Vec::new(),
        sites: hosts.to_vec(),
        voters: main.stream.model().deployment().desired.voters.len(),
        unverified: Unverified::default(),
        clients: 0,
    };
    let reason = if phase.voters < 3 {
        "fewer than three voters"
    } else if !phase.start_members(hosts).await {
        "not every member serves"
    } else {
        let outcome = phase.replace_voter(path).await;
        main.stream.report(Fact::Performed(KIND));
        return main.stream.report(Fact::TwinEnded(&outcome));
    };
    main.stream.report(Fact::Skipped { kind: KIND, reason });
}

impl TwinPhase<'_> {
    /// Moves the members to new machines. Returns true once all of them have joined.
    async fn start_members(&mut self, hosts: &[HostId]) -> bool {
        let world = &self.main.world;
        let deployment = self.main.stream.model().deployment().clone();
        let builder = self.main.for_copy(deployment.clone());
        for (server, host) in (1..).map(ServerId).zip(hosts) {
            world.crash_closing(*host);
            self.main.stream.report_of(server, Fact::Killed);
            if deployment.desired.contains(server) {
                let ip = IpAddr::from([10, 5, 0, server.0 as u8]);
                let image = world.disk(*host).image();
                let node = add_node(&builder, server, format!("pod{server}"), ip, image);
                self.place(&node);
                self.named.push(node);
            }
        }
        self.main.scenario.set_clocks(world, &self.sites);
        self.named.iter().for_each(|node| world.start(node.host));
        self.wait(self.deadline("the start"), || self.have_joined())
            .await
    }

    /// Gives a machine the links that the scenario describes for its server id.
    fn place(&mut self, node: &Node) {
        let main = self.main;
        self.sites[usize::from(node.server.0) - 1] = node.host;
        main.scenario.set_latencies(&main.world, &self.sites, &[]);
        main.set_bandwidths(&self.sites);
    }

    async fn replace_voter(&mut self, path: &str) -> TwinOutcome {
        let main = self.main;
        let timing = &main.scenario.settings.timing;
        if self.rng.chance(400) {
            let lookup_ms_max = timing.sync_limit * timing.tick_ms / 2;
            main.world.set_lookups(Lookups::Slow(lookup_ms_max));
        }
        let index = self.choose_voter(self.named.len());
        let old = self.named.remove(index);
        let lag_ms_max = name_lag_ms_max(&main.scenario);
        let agreed_ns = main.world.now_ns() + lag_ms_max * NS_PER_MS;
        let replacement = self.start_replacement(&old, lag_ms_max);
        let mut writers = vec![
            self.start_writer(path, &[old.ip]),
            self.start_writer(path, &[replacement.ip]),
        ];
        self.named.push(replacement);
        writers.push(self.start_writer(path, &self.addresses()));

        let mut needs_fault = self.rng.chance(600);
        main.world.sleep_ms(self.rng.range(0, lag_ms_max)).await;
        // While the hosts disagree, a leader can still give the vote back to the old process.
        if needs_fault && self.can_spare_voter(self.voters - 1) {
            needs_fault = false;
            self.stop_other_voter().await;
        }
        main.world.sleep_until_ns(agreed_ns).await;

        let elections_before: Vec<(HostId, u64)> = self
            .named
            .iter()
            .chain([&old])
            .map(|node| (node.host, node.elections()))
            .collect();
        let mut deadline = self.deadline("the hosts' agreement");
        let mut is_settled = self.settle(&old, deadline).await;
        if !is_settled && self.is_replacement_unrelated() {
            // The documented remedy. The members cannot tell it from a server of another deployment.
            main.stream
                .report(Fact::Exempted(Exemption::NoCommonAddress));
            main.world.crash_closing(old.host);
            old.stream.report_of(old.server, Fact::Killed);
            deadline = self.deadline("the stop of the old process");
            is_settled = self.settle(&old, deadline).await;
        }
        if is_settled && needs_fault && self.can_spare_voter(self.voters) {
            self.stop_other_voter().await;
            deadline = self.deadline("the other voter's fault");
            is_settled = self.settle(&old, deadline).await;
        }
        if is_settled {
            main.world.sleep_ms(QUIET_TICKS * timing.tick_ms).await;
            deadline = self.deadline("a later disturbance");
            is_settled = self.settle(&old, deadline).await;
        }
        writers
            .into_iter()
            .for_each(|host| main.world.crash_closing(host));

        let describe = |node: &Node| {
            let before = elections_before.iter().find(|(host, _)| *host == node.host);
            TwinProcess {
                ip: node.ip,
                status: node.inspect(ServerModel::status).text,
                has_joined: node.has_joined(),
                serves: node.inspect(ServerModel::serves),
                // A restart resets the count.
                elections: node
                    .elections()
                    .saturating_sub(before.map_or(0, |(_, count)| *count)),
            }
        };
        let named = self.named.iter().map(describe).collect();
        let old = describe(&old);
        let missing = if is_settled {
            self.find_missing_writes().await
        } else {
            None
        };
        TwinOutcome {
            agreed_ns,
            deadline,
            named,
            old,
            missing,
        }
    }

    /// Chooses the index of a voter among the first `count` machines. Half of the time, it is the leader.
    fn choose_voter(&mut self, count: usize) -> usize {
        let voters: Vec<usize> = (0..count).filter(|at| self.named[*at].is_voter).collect();
        let leads = |at: &&usize| self.named[**at].inspect(ServerModel::led_epoch).is_some();
        match voters.iter().find(leads) {
            Some(leader) if self.rng.chance(500) => *leader,
            Some(_) | None => self.rng.pick(&voters),
        }
    }

    fn start_replacement(&mut self, old: &Node, lag_ms_max: u64) -> Node {
        let world = &self.main.world;
        let mut deployment = old.stream.model().deployment().clone();
        deployment.update_file(old.server);
        let name = deployment.hosts[&old.server].clone();
        let builder = self.main.for_copy(deployment);
        let ip = IpAddr::from([10, 5, 1, old.server.0 as u8]);
        let node = add_node(
            &builder,
            old.server,
            "replacement".into(),
            ip,
            DiskImage::default(),
        );
        self.place(&node);
        // The new machine has taken the name for all hosts, so give it back before it moves.
        world.set_alias(&name, Some(old.host));
        world.move_alias(&name, Some(node.host), lag_ms_max);
        world.start(node.host);
        node
    }

    /// True if some member knows none of the host names that the replacement knows.
    fn is_replacement_unrelated(&self) -> bool {
        let (replacement, members) = self.named.split_last().expect("it has started");
        let names = replacement.host_names();
        members
            .iter()
            .any(|member| member.host_names().is_disjoint(&names))
    }

    /// True if a quorum remains when one of `admitted` voters stops.
    fn can_spare_voter(&self, admitted: usize) -> bool {
        admitted - 1 > self.voters / 2
    }

    /// Kills a voter other than the replacement, and restarts it half of the time.
    async fn stop_other_voter(&mut self) {
        let world = &self.main.world;
        let index = self.choose_voter(self.named.len() - 1);
        let node = &self.named[index];
        world.crash_closing(node.host);
        node.stream.report_of(node.server, Fact::Killed);
        if self.rng.chance(500) {
            world
                .sleep_ms(self.main.scenario.settings.timing.restart_ms)
                .await;
            world.start(node.host);
        } else {
            self.named.remove(index);
        }
    }

    fn have_joined(&self) -> bool {
        let leads = |node: &Node| node.inspect(ServerModel::led_epoch).is_some();
        self.named.iter().all(Node::has_joined) && self.named.iter().any(leads)
    }

    async fn settle(&self, old: &Node, deadline: Deadline) -> bool {
        self.wait(deadline, || {
            self.have_joined() && !old.inspect(ServerModel::serves)
        })
        .await
    }

    /// The deadline of a recovery from `event`, which happens now.
    fn deadline(&self, event: &'static str) -> Deadline {
        let scenario = &self.main.scenario;
        // The replacement must start, the names must be checked again, and a leader must be elected.
        let least_ms = 3 * election_ms_max(&scenario.settings.timing);
        let ms = scenario.phases.recovery_ms.max(least_ms);
        Deadline::after(event, self.main.world.now_ns())
            .plus_ms("`phases.recovery_ms`, and at least three elections", ms)
    }

    /// Returns true once `is_done` does, and false at the deadline.
    async fn wait(&self, deadline: Deadline, is_done: impl Fn() -> bool) -> bool {
        while self.main.world.now_ns() < deadline.due_ns() {
            if is_done() {
                return true;
            }
            self.main.world.sleep_ms(POLL_MS).await;
        }
        false
    }

    fn addresses(&self) -> Vec<IpAddr> {
        self.named.iter().map(|node| node.ip).collect()
    }

    /// Starts a client that creates one child of `parent` per tick.
    fn start_writer(&mut self, parent: &str, servers: &[IpAddr]) -> HostId {
        let prefix = format!("{parent}/twin{}-", self.clients);
        let tick_ms = self.main.scenario.settings.timing.tick_ms;
        let unverified = self.unverified.clone();
        self.start_client(servers, move |runtime, client| {
            let prefix = prefix.clone();
            let unverified = unverified.clone();
            async move {
                loop {
                    let path = format!("{prefix}{}", runtime.now().mono.0);
                    let created = client.create(&path, "", CreateMode::default(), Acl::open());
                    created.await?;
                    lock(&unverified).insert(path);
                    runtime
                        .sleep_until(runtime.now().mono.plus_ms(tick_ms))
                        .await;
                }
            }
        })
    }

    /// Returns the acknowledged znodes that the named servers lack, or `None` if they cannot be read.
    async fn find_missing_writes(&mut self) -> Option<Vec<String>> {
        let unverified = self.unverified.clone();
        let reader = self.start_client(&self.addresses(), move |_, client| {
            let unverified = unverified.clone();
            async move {
                client.sync("/").await?;
                let paths = lock(&unverified).clone();
                for path in paths {
                    if client.exists(&path, false).await?.is_some() {
                        lock(&unverified).remove(&path);
                    }
                }
                Ok(())
            }
        });
        let has_read = self
            .wait(self.deadline("the final read"), || {
                !self.main.world.is_up(reader)
            })
            .await;
        has_read.then(|| lock(&self.unverified).iter().cloned().collect())
    }

    /// Starts a client that repeats `work` with new sessions until it succeeds. It is not recorded,
    /// because the history has ended.
    fn start_client<F>(
        &mut self,
        servers: &[IpAddr],
        work: impl Fn(SimRuntime, Client) -> F + Clone + Send + Sync + 'static,
    ) -> HostId
    where
        F: Future<Output = Result<(), ClientError>> + Send + 'static,
    {
        let timing = &self.main.scenario.settings.timing;
        let tick_ms = timing.tick_ms;
        let servers = servers.iter().map(|ip| SocketAddr::new(*ip, CLIENT_PORT));
        let config = ClientConfig {
            backoff_ms: config::narrow(tick_ms),
            ..ClientConfig::new(servers.collect(), config::narrow(timing.session_timeout_ms))
        };
        let main = move |runtime: SimRuntime| {
            let config = config.clone();
            let work = work.clone();
            async move {
                loop {
                    let (client, _) = Client::open(&runtime, config.clone(), ());
                    if work(runtime.clone(), client).await.is_ok() {
                        return;
                    }
                    runtime
                        .sleep_until(runtime.now().mono.plus_ms(tick_ms))
                        .await;
                }
            }
        };
        self.clients += 1;
        let world = &self.main.world;
        let ip = IpAddr::from([10, 5, 2, self.clients]);
        let host = world.host(&format!("twin-client{}", self.clients), ip, main);
        world.start(host);
        host
    }
}

/// Adds a machine, which takes over the server's host name.
fn add_node(
    builder: &WorldBuilder,
    server: ServerId,
    name: String,
    ip: IpAddr,
    image: DiskImage,
) -> Node {
    let host = builder.server(Machine {
        server,
        name,
        ip,
        signals: Default::default(),
        image: Some(image),
    });
    let is_voter = builder
        .stream
        .model()
        .deployment()
        .desired
        .voters
        .contains(&server);
    Node {
        server,
        is_voter,
        host,
        ip,
        stream: builder.stream.clone(),
    }
}
