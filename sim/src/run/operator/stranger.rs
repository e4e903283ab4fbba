//! Gives the IP address of a stopped member to a server of another deployment.
//!
//! DNS is right throughout: the member's name has no record, so only a cached address or a source address
//! leads the peers to the stranger. `CopyIsolation` requires that it receives no status.

use crate::model::observation::Fact;
use crate::run::hosts::{Machine, WorldBuilder};
use crate::run::stream::Stream;
use crate::scenario::Stranger;
use crate::setup::config::server_ip;
use crate::setup::deployment::{Deployment, ServerFile};
use gamekeeper_core::base::ServerId;
use gamekeeper_world::HostId;
use std::net::IpAddr;

pub struct ReusedIp {
    original: WorldBuilder,
    server: ServerId,
    member: HostId,
    stranger: HostId,
    stream: Stream,
    serial: u16,
}

impl ReusedIp {
    /// Starts the stranger in place of `server`, whose host is `member`. `serial` makes names and
    /// addresses unique.
    pub fn begin(
        original: &WorldBuilder,
        server: ServerId,
        member: HostId,
        kind: Stranger,
        serial: u16,
    ) -> ReusedIp {
        let world = &original.world;
        let ours = original.stream.model().deployment().clone();
        world.set_alias(&ours.hosts[&server], None);
        world.set_ip(member, unused_ip(serial, 1));

        let mut theirs = Deployment::named(
            &format!("stranger{serial}-"),
            original.scenario.cluster.servers(),
            ours.desired.clone(),
            ours.settings.clone(),
        );
        let file = file_of(kind, server, ours, theirs.clone());
        theirs.files.insert(server, file);
        let builder = original.for_copy(theirs);
        let stranger = builder.server(Machine {
            server,
            name: format!("stranger{serial}.{server}"),
            ip: server_ip(server),
            signals: Default::default(),
            image: (kind == Stranger::Restored).then(|| world.disk(member).image()),
        });
        world.hide_aliases_from(stranger);
        world.start(stranger);
        ReusedIp {
            original: original.clone(),
            server,
            member,
            stranger,
            stream: builder.stream,
            serial,
        }
    }

    /// Reports what has reached the stranger, stops it, and gives the member its address and its record.
    pub fn end(self) {
        let WorldBuilder { world, stream, .. } = &self.original;
        let reached_by = self
            .stream
            .model()
            .server(self.server)
            .process
            .links
            .first_peer;
        stream.report_of(self.server, Fact::IpReused { reached_by });
        world.crash_closing(self.stranger);
        world.set_ip(self.stranger, unused_ip(self.serial, 2));
        world.set_ip(self.member, server_ip(self.server));
        let name = stream.model().deployment().hosts[&self.server].clone();
        world.set_alias(&name, Some(self.member));
    }
}

fn unused_ip(serial: u16, index: u8) -> IpAddr {
    let [high, low] = serial.to_be_bytes();
    IpAddr::from([12, high, low, index])
}

fn file_of(
    kind: Stranger,
    server: ServerId,
    mut ours: Deployment,
    mut theirs: Deployment,
) -> ServerFile {
    let file = match kind {
        Stranger::SameNames => {
            ours.settings.wildcard = true;
            ours.current_file(server)
        }
        Stranger::Lone => {
            theirs.desired.voters = [server].into();
            theirs.desired.observers.clear();
            theirs.settings.standalone_enabled = false;
            theirs.current_file(server)
        }
        Stranger::Restored => theirs.current_file(server),
    };
    // The workload's clients know the member by its IP address.
    ServerFile {
        is_hidden: true,
        ..file
    }
}
