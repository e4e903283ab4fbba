//! A second ensemble on the same network, restored from copies of the members' disks.
//!
//! The copy has the original's server ids, incarnations and ensemble id, but its own `zoo.cfg`
//! files. `CopyIsolation` requires that the copy and the original never dial each other. The copy
//! must also elect a leader of its own. No faults are injected into it.
//!
//! This module also simulates address reuse: a server of another deployment is given the former
//! address of a member of the original ensemble, which still dials that address. `CopyIsolation`
//! requires that this server never chooses a leader.

use crate::model::observation::Fact;
use crate::model::servers::ServerModel;
use crate::run::hosts::{Machine, WorldBuilder};
use crate::run::stream::Stream;
use crate::setup::config::name_lag_ms_max;
use crate::setup::deadline::Deadline;
use crate::setup::deployment::Deployment;
use gamekeeper_core::base::ServerId;
use gamekeeper_world::HostId;
use std::net::IpAddr;

pub struct RestoredCopy {
    original: WorldBuilder,
    /// The hosts of the original ensemble; empty for a server at a reused address.
    original_hosts: Vec<HostId>,
    stream: Stream,
    hosts: Vec<HostId>,
}

impl RestoredCopy {
    /// Starts the copy. `serial` makes its names and addresses unique.
    pub fn start(original: &WorldBuilder, original_hosts: &[HostId], serial: u16) -> RestoredCopy {
        let members: Vec<ServerId> = original
            .stream
            .model()
            .deployment()
            .desired
            .members()
            .collect();
        let disk = |server: ServerId| (server, Some(original_hosts[usize::from(server.0) - 1]));
        RestoredCopy {
            original_hosts: original_hosts.to_vec(),
            ..RestoredCopy::start_servers(original, members.into_iter().map(disk), serial)
        }
    }

    /// Starts a server of another deployment and makes `name` resolve to it. The server gets a copy
    /// of the disk of the host `disk`, or an empty disk if `disk` is `None`.
    pub fn start_at_reused_address(
        original: &WorldBuilder,
        server: ServerId,
        disk: Option<HostId>,
        name: &str,
        serial: u16,
    ) -> RestoredCopy {
        let copy = RestoredCopy::start_servers(original, [(server, disk)].into_iter(), serial);
        let lag_ms_max = name_lag_ms_max(&original.scenario);
        original
            .world
            .move_alias(name, Some(copy.hosts[0]), lag_ms_max);
        copy
    }

    fn start_servers(
        original: &WorldBuilder,
        disks: impl Iterator<Item = (ServerId, Option<HostId>)>,
        serial: u16,
    ) -> RestoredCopy {
        let Deployment {
            desired, settings, ..
        } = original.stream.model().deployment().clone();
        let machines = original.scenario.cluster.servers();
        let deployment = Deployment::named(&format!("copy{serial}-"), machines, desired, settings);
        let builder = original.for_copy(deployment);
        let world = &original.world;
        let [high, low] = serial.to_be_bytes();
        let hosts: Vec<HostId> = disks
            .map(|(server, disk)| Machine {
                server,
                name: format!("copy{serial}.{server}"),
                ip: IpAddr::from([11, high, low, server.0 as u8]),
                signals: Default::default(),
                image: disk.map(|host| world.disk(host).image()),
            })
            .map(|machine| builder.server(machine))
            .collect();
        hosts.iter().for_each(|host| world.start(*host));
        RestoredCopy {
            original: original.clone(),
            original_hosts: Vec::new(),
            stream: builder.stream,
            hosts,
        }
    }

    /// Returns true once the copy has a leader or the wait has timed out, and then reports which.
    pub fn poll_election(&self, deadline: &Deadline, has_timed_out: bool) -> bool {
        self.report_contacts();
        let model = self.stream.model();
        let has_leader = model.servers().leader().is_some();
        if has_timed_out || has_leader {
            let statuses = &Vec::from_iter(model.servers().iter().map(ServerModel::status));
            self.original.stream.report(Fact::CopyAwaited {
                has_leader,
                deadline,
                statuses,
            });
        }
        has_leader || has_timed_out
    }

    fn report_contacts(&self) {
        let WorldBuilder { world, stream, .. } = &self.original;
        if self.original_hosts.is_empty() {
            let model = self.stream.model();
            let chosen = model
                .servers()
                .iter()
                .find_map(|server| server.process.reported.chosen);
            stream.report(Fact::AddressReused { chosen });
        }
        for (server, original) in (1..).map(ServerId).zip(&self.original_hosts) {
            let dials =
                |copy: &HostId| world.dials(*copy, *original) + world.dials(*original, *copy);
            stream.report_of(server, Fact::CopyDials(self.hosts.iter().map(dials).sum()));
        }
    }

    pub fn stop(self) {
        self.report_contacts();
        self.hosts
            .iter()
            .for_each(|host| self.original.world.crash(*host));
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::checks::check::Registration;
    use crate::checks::invariant::Invariant;
    use crate::scenario;
    use gamekeeper_reports::rundir::Cluster;
    use gamekeeper_runner::Keep;
    use gamekeeper_runtime::{Either, race};
    use gamekeeper_world::{World, WorldConfig};

    #[test]
    fn copy_that_dials_the_original_is_a_violation_and_wakes_the_conductor() {
        for is_misdirected in [false, true] {
            let found = gamekeeper_world::run(WorldConfig::new(1), async move |world: World| {
                let mut scenario = scenario::sample(1);
                scenario.cluster = Cluster {
                    voters: 3,
                    observers: 0,
                    spares: 0,
                    has_roles: true,
                };
                scenario.settings.operator = Default::default();
                let builder =
                    WorldBuilder::new(world.clone(), &scenario, Keep::Outcome, Registration::all());
                let hosts = builder.servers(&vec![Default::default(); 3]);
                let copy = RestoredCopy::start(&builder, &hosts, 1);
                if is_misdirected {
                    world.set_alias("copy1-2", Some(hosts[1]));
                }
                world.sleep_ms(5_000).await;
                copy.stop();
                let woken = race(builder.commands.woken(), world.sleep_ms(1)).await;
                assert_eq!(matches!(woken, Either::First(())), is_misdirected);
                builder
                    .stream
                    .feed(|pipeline, _| Some(pipeline.findings().broken_rule()?.invariant))
            });
            assert_eq!(
                found.expect("runs"),
                is_misdirected.then_some(Invariant::CopyIsolation)
            );
        }
    }
}
