//! Makes the servers diverge after the final reads, and compares their data.
//!
//! The ensemble commits a write, and then a majority of the voters returns to disk images from
//! before that write. They usually choose the same epoch again, and reuse its zxids. The other
//! members, the *witnesses*, then rejoin with a history that differs only in its content.
//!
//! This is outside the fault model, so most invariants no longer apply. A witness may also
//! reject the leader, halt, or install a snapshot. It then serves no divergent tree.

use super::hosts::{Machine, WorldBuilder};
use crate::model::cluster::ClusterModel;
use crate::model::inspection::Inspection;
use crate::model::observation::{Comparison, Fact};
use crate::scenario::{Divergence, election_ms_max};
use crate::setup::config::{self, CLIENT_PORT};
use gamekeeper_client::{Client, ClientConfig, ClientError};
use gamekeeper_core::base::{ServerId, Zxid};
use gamekeeper_core::proto::ErrorCode;
use gamekeeper_runtime::Runtime;
use gamekeeper_world::random::fork;
use gamekeeper_world::{DiskImage, HostId, SimRuntime};
use std::collections::BTreeMap;
use std::net::{IpAddr, SocketAddr};

/// The time within which a server must report that it has diverged.
const REPORT_MS: u64 = 10_000;
const POLL_MS: u64 = 20;
/// The pause between two writes of a client.
const THINK_MS: u64 = 40;
/// The expected versions with which a write always succeeds, and always fails. A failed write
/// consumes a zxid too.
const ANY_VERSION: i32 = -1;
const BAD_VERSION: i32 = i32::MAX;

/// Why the servers' trees could not be compared.
type Obstacle = &'static str;

pub(super) struct DivergencePhase {
    builder: WorldBuilder,
    /// The machine that currently has each server's host name.
    machines: BTreeMap<ServerId, (HostId, IpAddr)>,
    clients: u8,
}

impl DivergencePhase {
    pub(super) fn new(builder: WorldBuilder, servers: &[HostId]) -> DivergencePhase {
        DivergencePhase {
            builder,
            machines: (1..)
                .map(ServerId)
                .zip(servers)
                .map(|(id, host)| (id, (*host, config::server_ip(id))))
                .collect(),
            clients: 0,
        }
    }

    /// Runs the phase. Every member has the znode at `path`.
    pub(super) async fn run(&mut self, path: &str) {
        let kind = self.builder.scenario.settings.operator.divergence.kind();
        let outcome = self.diverge_and_compare(path).await;
        self.builder.stream.report(match outcome {
            Ok(()) => Fact::Performed(kind),
            Err(reason) => Fact::Skipped { kind, reason },
        });
    }

    async fn diverge_and_compare(&mut self, path: &str) -> Result<(), Obstacle> {
        let world = self.builder.world.clone();
        let mut rng = fork(self.builder.scenario.seed, "divergence");
        let desired = self.builder.stream.model().deployment().desired.clone();
        let members: Vec<ServerId> = desired.members().collect();
        let mut majority: Vec<ServerId> = desired.voters.into_iter().collect();
        rng.shuffle(&mut majority);
        majority.truncate(majority.len() / 2 + 1);
        let mut witnesses = members.clone();
        witnesses.retain(|id| !majority.contains(id));
        if witnesses.is_empty() {
            return Err("too few members");
        }
        self.builder.stream.report(Fact::RolledBack);

        self.stop_all();
        let image = |id: &ServerId| (*id, world.disk(self.machines[id].0).image());
        let images: Vec<_> = majority.iter().map(image).collect();
        self.start(&members).await;
        self.write(path, ANY_VERSION, Zxid::ZERO).await?;
        let (leader, trees) = self.inspect().await?;

        self.stop_all();
        for (id, image) in images {
            self.revert(id, image);
        }
        self.start(&majority).await;
        self.write(path, BAD_VERSION, trees[&leader].zxid).await?;

        let load = rng
            .chance(500)
            .then(|| self.start_client("/", ANY_VERSION, None));
        self.start(&witnesses).await;
        let serving = |model: &ClusterModel| {
            let serving = members.iter().filter(|id| model.server(**id).serves());
            (model.servers().role_losses, serving.count())
        };
        let before = serving(&self.builder.stream.model());
        world.sleep_ms(REPORT_MS).await;
        let mut have_logged = Vec::from_iter(self.machines.keys().copied());
        have_logged.retain(|id| {
            let model = self.builder.stream.model();
            model.server(*id).process.reported.has_logged_mismatch
        });
        load.into_iter().for_each(|host| world.crash_closing(host));
        let (leader, trees) = self.inspect().await?;
        if serving(&self.builder.stream.model()) != before {
            return Err("the roles changed");
        }
        self.compare(leader, &trees, &have_logged)?;
        let has_committed = self.write("/", ANY_VERSION, Zxid::ZERO).await.is_ok();
        self.builder
            .stream
            .report(Fact::WroteAfterDivergence { has_committed });
        Ok(())
    }

    /// Reports the data of each server with the leader's. `have_logged` have noticed a mismatch in time.
    fn compare(
        &self,
        leader: ServerId,
        trees: &BTreeMap<ServerId, Inspection>,
        have_logged: &[ServerId],
    ) -> Result<(), Obstacle> {
        let leaders = &trees[&leader];
        for (id, own) in trees {
            let comparison = Comparison {
                leader,
                own,
                leaders,
                waited_ms: REPORT_MS,
                has_logged_mismatch: have_logged.contains(id),
            };
            self.builder
                .stream
                .report_of(*id, Fact::Compared(&comparison));
        }
        if trees.values().all(|tree| tree.has_data_of(leaders)) {
            return Err("no divergent tree is served");
        }
        Ok(())
    }

    /// Returns a stopped server to an earlier state.
    fn revert(&mut self, server: ServerId, image: DiskImage) {
        if self.builder.scenario.settings.operator.divergence != Divergence::Clone {
            let (host, _) = self.machines[&server];
            return self.builder.world.disk(host).restore(&image);
        }
        let ip = IpAddr::from([10, 4, 0, server.0 as u8]);
        let host = self.builder.server(Machine {
            server,
            name: format!("clone{server}"),
            ip,
            signals: Default::default(),
            image: Some(image),
        });
        self.machines.insert(server, (host, ip));
    }

    fn stop_all(&self) {
        for (id, (host, _)) in &self.machines {
            self.builder.world.crash_closing(*host);
            self.builder.stream.report_of(*id, Fact::Killed);
        }
    }

    /// Starts servers, and gives them time to serve.
    async fn start(&self, servers: &[ServerId]) {
        for id in servers {
            self.builder.world.start(self.machines[id].0);
        }
        self.wait(|model| {
            servers
                .iter()
                .all(|id| model.server(*id).serves())
                .then_some(())
        })
        .await;
    }

    /// Waits until `poll` returns a value, for at most the duration of a few elections.
    async fn wait<T>(&self, poll: impl Fn(&ClusterModel) -> Option<T>) -> Option<T> {
        let wait_ms = 3 * election_ms_max(&self.builder.scenario.settings.timing);
        for _ in 0..wait_ms.max(REPORT_MS) / POLL_MS {
            if let Some(value) = poll(&self.builder.stream.model()) {
                return Some(value);
            }
            self.builder.world.sleep_ms(POLL_MS).await;
        }
        None
    }

    /// Returns the leader, and the data of all serving servers at one zxid.
    async fn inspect(&self) -> Result<(ServerId, BTreeMap<ServerId, Inspection>), Obstacle> {
        let inspected = self.wait(|model| {
            let leader = model.servers().leader()?;
            let zxid = applied_by_leader(model)?;
            let serving: Vec<ServerId> = self
                .machines
                .keys()
                .copied()
                .filter(|id| model.server(*id).serves() && !model.server(*id).process.is_exiting)
                .collect();
            let mut is_complete = serving.contains(&leader);
            let commands = &self.builder.commands;
            for id in &serving {
                commands.requests(*id, |requests| {
                    requests.inspection.take_if(|found| found.zxid != zxid);
                    requests.needs_inspection = requests.inspection.is_none();
                    is_complete &= !requests.needs_inspection;
                });
            }
            let take = |id| {
                Some((
                    id,
                    commands.requests(id, |requests| requests.inspection.take())?,
                ))
            };
            is_complete.then(|| (leader, serving.into_iter().filter_map(take).collect()))
        });
        inspected.await.ok_or("the servers do not reach one zxid")
    }

    /// Writes to a znode at least once, and until the leader has applied the zxid `until`.
    async fn write(&mut self, path: &str, version: i32, until: Zxid) -> Result<(), Obstacle> {
        let host = self.start_client(path, version, Some(until));
        let world = &self.builder.world;
        let ended = self.wait(|_| (!world.is_up(host)).then_some(())).await;
        ended.ok_or("the writes do not complete")
    }

    /// Starts a client that is not recorded, because the history has ended.
    fn start_client(&mut self, path: &str, version: i32, until: Option<Zxid>) -> HostId {
        let stream = self.builder.stream.clone();
        let path = path.to_string();
        let servers = self
            .machines
            .values()
            .map(|(_, ip)| SocketAddr::new(*ip, CLIENT_PORT));
        let timeout_ms = config::narrow(self.builder.scenario.settings.timing.session_timeout_ms);
        let config = ClientConfig {
            backoff_ms: config::narrow(THINK_MS),
            ..ClientConfig::new(servers.collect(), timeout_ms)
        };
        let main = move |runtime: SimRuntime| {
            let stream = stream.clone();
            let path = path.clone();
            let config = config.clone();
            async move {
                loop {
                    let pause = || runtime.sleep_until(runtime.now().mono.plus_ms(THINK_MS));
                    let (client, _) = Client::open(&runtime, config.clone(), ());
                    while let Ok(_) | Err(ClientError::Server(ErrorCode::BadVersion)) =
                        client.set(&path, "", version).await
                    {
                        if until.is_some() && applied_by_leader(&stream.model()) >= until {
                            return;
                        }
                        pause().await;
                    }
                    pause().await;
                }
            }
        };
        self.clients += 1;
        let world = &self.builder.world;
        let number = self.clients;
        let host = world.host(
            &format!("writer{number}"),
            IpAddr::from([10, 4, 1, number]),
            main,
        );
        world.start(host);
        host
    }
}

fn applied_by_leader(model: &ClusterModel) -> Option<Zxid> {
    model
        .server(model.servers().leader()?)
        .process
        .reported
        .applied
}
