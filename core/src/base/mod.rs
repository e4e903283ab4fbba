//! Types that every module uses: identifiers, time, limits, the membership, disk operations, events,
//! inputs and outputs.

pub(crate) mod cached_map;
pub mod event;
pub mod fair_queue;
pub mod feature_level;
pub mod identity;
pub mod ids;
pub mod invariant;
mod inventory;
pub mod io;
mod limit;
pub mod limits;
pub mod members;
pub mod memory;
pub mod probe;
pub mod problem;
pub mod text;
pub mod work;

pub use gamekeeper_io::{
    DiskDone, DiskError, DiskLane, DiskOp, DiskRequest, DiskToken, DiskValue, Mono, Now, earlier,
};
pub use gamekeeper_io::{disk, time};

pub use event::Event;
pub use feature_level::FeatureLevel;
pub use ids::{
    ConnId, EnsembleId, Epoch, Incarnation, LinkId, ProcessId, ReplicaId, ServerId, SessionId,
    SessionOwner, Xid, Zxid,
};
pub use invariant::Inconsistency;
pub use inventory::{Inventory, Owner};
pub use io::{Addresses, Input, LinkKind, Outbox, Output};
pub use limit::{Limit, Offender};
pub use probe::Probe;
pub use problem::Problem;
