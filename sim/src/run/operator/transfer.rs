//! Asks for a transfer of the leadership, and waits for its end.

use crate::model::cluster::ClusterModel;
use crate::model::observation::ClusterHealth;
use crate::run::commands::Commands;
use crate::run::hosts::WorldBuilder;
use gamekeeper_core::base::event::Role;
use gamekeeper_core::base::{Epoch, Probe, ServerId};
use gamekeeper_core::server::Input;
use gamekeeper_runner::nemesis::Nemesis;

#[derive(Clone, Debug)]
pub(super) struct Transfer {
    from: ServerId,
    to: ServerId,
    epoch: Epoch,
    /// The health of the cluster when the transfer began; `None` if the cluster was not stable.
    stable_health: Option<ClusterHealth>,
    /// How many earlier transfers were abandoned.
    abandoned: u64,
}

impl Transfer {
    /// Asks the leader to transfer the leadership to `to`. Returns `None` if there is no leader.
    pub fn begin(
        to: ServerId,
        model: &ClusterModel,
        commands: &Commands,
        nemesis: &Nemesis,
    ) -> Option<Transfer> {
        let (from, epoch) = model.servers().leadership()?;
        commands.requests(from, |requests| {
            requests.input = Some(Input::TransferLeadership(to))
        });
        let is_stable = model.health().stability.is_stable;
        Some(Transfer {
            from,
            to,
            epoch,
            stable_health: is_stable.then(|| nemesis.cluster_health()),
            abandoned: model.probes().of(Probe::TransferAbandoned),
        })
    }

    /// Returns false while the transfer is in progress in a stable cluster.
    pub fn poll(&self, builder: &WorldBuilder, nemesis: &Nemesis) -> bool {
        let is_disturbed = self.stable_health != Some(nemesis.cluster_health());
        is_disturbed || !self.is_in_progress(&builder.stream.model(), &builder.commands)
    }

    fn is_in_progress(&self, model: &ClusterModel, commands: &Commands) -> bool {
        let Some((_, epoch)) = model.servers().leadership() else {
            return true;
        };
        let is_fit = self.to != self.from
            && matches!(model.server(self.to).role(), Some(Role::Following { .. }));
        let is_pending =
            is_fit || commands.requests(self.from, |requests| requests.input.is_some());
        let is_abandoned = model.probes().of(Probe::TransferAbandoned) > self.abandoned;
        epoch == self.epoch && is_pending && !is_abandoned
    }
}
