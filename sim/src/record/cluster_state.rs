//! Describes the state of the cluster at the end of a liveness report.

use crate::model::cluster::ClusterModel;
use crate::model::progress::Progress;
use gamekeeper_core::base::SessionId;
use gamekeeper_reports::rundir::Evidence;
use gamekeeper_workload::Outstanding;

/// Appends to `records` where these requests are stuck, why each server stalls, what it does, and
/// which configuration is in force.
pub fn with_cluster_state(
    mut records: Vec<Evidence>,
    model: &ClusterModel,
    outstanding: &[Outstanding],
) -> Vec<Evidence> {
    let servers = model.servers();
    for request in outstanding {
        for server in servers.iter().filter(|server| server.role().is_some()) {
            if let Some(stuck) = server
                .process
                .stalls
                .waiting
                .get(&SessionId(request.session))
            {
                records.push(
                    format!(
                        "at server {}, session {:#x}: {stuck}",
                        server.id, request.session
                    )
                    .into(),
                );
            }
        }
    }
    for server in servers.iter() {
        for (reason, onset) in &server.process.stalls.reasons {
            records.push(format!("server {} has been {reason} {onset}", server.id).into());
        }
    }
    for server in servers.iter() {
        records.push(if model.is_in_other_ensemble(server.id) {
            format!("server {}: holds the data of another ensemble", server.id).into()
        } else {
            server.status()
        });
    }
    let Progress {
        proposed,
        delivered,
        ..
    } = model.progress();
    if delivered < proposed {
        records
            .push(format!("last proposed zxid {proposed}, last committed zxid {delivered}").into());
    }
    records.extend(model.voters().describe_configurations().map(Evidence::from));
    records
}
