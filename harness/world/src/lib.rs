//! The simulated world: hosts with processes, routes, disks and clocks, in virtual time.
//!
//! Hosts run the production code of servers and clients, which is generic over
//! `gamekeeper_runtime::Runtime`; [`SimRuntime`] implements that trait. madsim provides tasks,
//! nodes and virtual time, and intercepts clocks, random numbers and threads. Network, disks and
//! clocks are implemented here, with all their faults. `docs/sim/fault-model.md` describes what is
//! simulated.
//!
//! Two terms are used throughout. The *conductor* is the main task of a run: it runs outside of all
//! hosts, and starts hosts and injects faults. *True time* is the simulator's virtual time, as
//! opposed to the drifting clocks that processes read. "Row D1" and similar references are to the
//! fault model in `docs/sim/fault-model.md`.
//!
//! A world runs on one thread. Every random choice depends only on the seed and on what is being
//! chosen. A process that was killed can no longer read, write or start anything.
//!
//! ```
//! use gamekeeper_runtime::Runtime;
//! use gamekeeper_world::{self as world, WorldConfig};
//!
//! let ns = world::run(WorldConfig::new(7), async |world: world::World| {
//!     let host = world.host("s1", [10, 0, 0, 1].into(), |runtime| async move {
//!         runtime.sleep_until(runtime.now().mono.plus_ms(5)).await;
//!     });
//!     world.start(host);
//!     world.sleep_ms(20).await;
//!     assert!(!world.is_up(host), "the process has exited");
//!     world.now_ns()
//! });
//! assert!(ns.unwrap() >= 20_000_000);
//! ```

mod backoff;
mod clock;
mod conn;
mod control;
mod dial;
mod disk;
mod host_id;
mod hosts;
mod latency;
mod names;
mod net_faults;
mod packets;
mod panics;
mod pipe;
pub mod random;
mod route;
mod runtime;
mod simulation;
mod stall;
mod state;
pub mod steps;
mod stream;
mod timers;
pub mod trace;

#[cfg(not(madsim))]
compile_error!(
    "the simulator needs `--cfg madsim`. If RUSTFLAGS is set, add `--cfg madsim` to it, because it \
     overrides Cargo's configuration. Otherwise add \
     `target.'cfg(all())'.rustflags = [\"--cfg\", \"madsim\"]` to your project's .cargo/config.toml. \
     `cargo install --git` does not read that file, and needs RUSTFLAGS='--cfg madsim'"
);

pub use backoff::{Backoff, RTO_NS_MIN};
pub use clock::EPOCH_WALL_MS;
pub use disk::control::{CorruptionPattern, DiskControl, DiskImage};
pub use disk::handle::SimDisk;
pub use disk::{DiskConfig, DiskFault};
pub use host_id::HostId;
pub use hosts::World;
pub use latency::LatencyModel;
pub use names::Lookups;
pub use net_faults::PendingRetransmission;
pub use packets::RouteView;
pub use panics::Panic;
pub use route::NetConfig;
pub use runtime::{SimRuntime, SimTimer};
pub use simulation::{current_host, on_new_thread, run, run_here};
pub use stall::StallPlace;
pub use state::WorldConfig;
pub use stream::{SimListener, SimRead, SimWrite};
pub use timers::lock;
