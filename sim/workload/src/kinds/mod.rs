//! The kinds of workload. Each module has a function `work`, which returns when the actor should
//! stop.

pub(crate) mod acls;
mod bursts;
pub(crate) mod caches;
pub(crate) mod costly;
pub(crate) mod hostile;
mod lock;
pub(crate) mod logins;
pub(crate) mod members;
pub(crate) mod mix;
mod multi;
mod private;
mod read_only;
mod reader;
mod register;
mod sessions;
mod slow;
mod standby;
pub(crate) mod swarm;
mod watches;

use crate::actor::Actor;
use crate::spec::WorkloadKind;
use gamekeeper_runtime::Runtime;

pub(crate) async fn work<R: Runtime>(actor: &mut Actor<R>) {
    match actor.spec.kind {
        WorkloadKind::Mix => mix::work(actor).await,
        WorkloadKind::Register => register::work(actor).await,
        WorkloadKind::Lock => lock::work(actor).await,
        WorkloadKind::Sessions => sessions::work(actor).await,
        WorkloadKind::Watches => watches::work(actor).await,
        WorkloadKind::Multi => multi::work(actor).await,
        WorkloadKind::Acls => acls::work(actor).await,
        WorkloadKind::Swarm => swarm::work(actor).await,
        WorkloadKind::Standby => standby::work(actor).await,
        WorkloadKind::Changes => standby::change(actor).await,
        WorkloadKind::Bursts => bursts::work(actor).await,
        WorkloadKind::Caches => caches::work(actor).await,
        WorkloadKind::Reader | WorkloadKind::SyncReader => reader::work(actor).await,
        WorkloadKind::ReadOnly => read_only::work(actor).await,
        WorkloadKind::Logins => logins::work(actor).await,
        WorkloadKind::Members => members::work(actor).await,
        WorkloadKind::Private => private::work(actor).await,
        WorkloadKind::Slow => slow::work(actor).await,
        WorkloadKind::Costly => costly::work(actor).await,
        WorkloadKind::Hostile => hostile::work(actor).await,
    }
}
