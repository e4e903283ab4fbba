//! Runs one simulation: creates a thread, an executor and a world, and cleans up afterwards.
//!
//! The iteration order of the executor's hash maps is reproducible only on a new thread. A panic in
//! a simulated process ends the run and is returned as a value with its location; nothing is
//! printed.

use super::host_id::HostId;
use super::hosts::World;
use super::net_faults::Termination;
use super::panics::{FIRST_PANIC, IN_RUN, Panic, install_hook, take_panic, unknown_panic};
use super::state::{HostMain, Inner, WorldConfig};
use super::steps::begin_step;
use super::timers::lock;
use madsim::plugin::{Simulator, simulator};
use madsim::rand::GlobalRng;
use madsim::runtime::Runtime;
use madsim::task::NodeId;
use madsim::time::{Duration, TimeHandle};
use std::future::{Future, poll_fn};
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::pin::Pin;
use std::sync::{Arc, Mutex, Weak};
use std::task::Poll;
use std::thread;

/// Stack size of a simulation thread. Dropping long chains of tasks needs a deep stack.
const STACK_BYTES: usize = 8 << 20;

/// The main function of a run. It is boxed so that the executor is not compiled for each caller.
type Conductor<'a, T> = Box<dyn FnOnce(World) -> Pin<Box<dyn Future<Output = T> + 'a>> + 'a>;

/// Creates a world on a new thread and runs `main`, the *conductor*, to completion. A panic in
/// `main` or in any process ends the run immediately.
pub fn run<T, M, F>(config: WorldConfig, main: M) -> Result<T, Panic>
where
    T: Send,
    M: FnOnce(World) -> F + Send,
    F: Future<Output = T>,
{
    // The thread panics only if the cleanup after a panic panics as well.
    on_new_thread(config.seed, || run_here(config, main)).unwrap_or_else(|| Err(unknown_panic()))
}

/// Calls `work` on a new thread that is suitable for [`run_here`]. Returns `None` if it panics.
pub fn on_new_thread<T: Send>(seed: u64, work: impl FnOnce() -> T + Send) -> Option<T> {
    // Boxed so that the code that starts a thread is not compiled for each caller.
    let work: Box<dyn FnOnce() -> T + Send> = Box::new(work);
    let builder = thread::Builder::new().name(format!("seed-{seed}"));
    thread::scope(|scope| {
        let thread = builder.stack_size(STACK_BYTES).spawn_scoped(scope, work);
        thread.expect("failed to spawn a thread").join().ok()
    })
}

/// Like [`run`], but on the calling thread, which must be new.
pub fn run_here<T, M, F>(config: WorldConfig, main: M) -> Result<T, Panic>
where
    M: FnOnce(World) -> F,
    F: Future<Output = T>,
{
    execute(config, Box::new(|world| Box::pin(main(world))))
}

fn execute<T>(config: WorldConfig, main: Conductor<'_, T>) -> Result<T, Panic> {
    install_hook();
    IN_RUN.set(true);
    let executor = Runtime::with_seed_and_config(config.seed, Default::default());
    executor.add_simulator::<KillGuard>();
    let ran = catch_unwind(AssertUnwindSafe(|| {
        executor.block_on(conduct(config, main))
    }));
    let ran = ran.unwrap_or_else(|_| Err(take_panic("")));
    // Break the reference cycle between the tasks and the world, which holds their wakers.
    // Otherwise the memory of a run would never be freed.
    let _ = catch_unwind(AssertUnwindSafe(|| executor.block_on(tear_down())));
    drop(executor);
    IN_RUN.set(false);
    FIRST_PANIC.take();
    ran
}

/// The virtual time in ns, and the name of the host whose task is running. Returns `None` in the
/// conductor.
///
/// # Panics
/// Outside the tasks of a run.
pub fn current_host() -> Option<(u64, String)> {
    let node = madsim::plugin::node();
    let inner = simulator::<KillGuard>().world()?;
    inner.with(|state, env| {
        let is_running = |main: &HostMain| main.node.id() == node;
        let host = state
            .hosts
            .iter()
            .find(|host| host.main.as_ref().is_some_and(is_running))?;
        Some((env.now_ns, host.name.clone()))
    })
}

/// Runs the conductor until it returns or something panics.
async fn conduct<T>(config: WorldConfig, main: Conductor<'_, T>) -> Result<T, Panic> {
    let world = World::new(config);
    simulator::<KillGuard>().guard(&world.inner);
    let inner = world.inner.clone();
    let mut main = main(world);
    poll_fn(|cx| {
        let polled = catch_unwind(AssertUnwindSafe(|| {
            begin_step();
            main.as_mut().poll(cx)
        }));
        let panicked = inner.with(|state, _| {
            state.conductor = Some(cx.waker().clone());
            state.panic.take()
        });
        match (panicked, polled) {
            (Some(panic), _) => Poll::Ready(Err(panic)),
            (None, Ok(poll)) => poll.map(Ok),
            (None, Err(_)) => Poll::Ready(Err(take_panic("the conductor"))),
        }
    })
    .await
}

/// Kills every host, lets the executor drop their tasks, and drops the rest.
async fn tear_down() {
    let Some(inner) = simulator::<KillGuard>().world() else {
        return;
    };
    let world = World {
        inner: inner.clone(),
    };
    for host in world.hosts() {
        let was_up = inner.with(|state, _| {
            let machine = state.net.machine_mut(host);
            std::mem::replace(&mut machine.up, false)
        });
        if was_up {
            inner.kill_node(host);
        }
    }
    let time = TimeHandle::current();
    time.sleep(Duration::from_millis(1)).await;
    let leftovers = inner.with(|state, _| {
        state.net.clear();
        for directory in &mut state.directories {
            directory.clear();
        }
        (
            state
                .hosts
                .iter_mut()
                .map(|host| host.main.take())
                .collect::<Vec<_>>(),
            state.conductor.take(),
        )
    });
    drop(leftovers);
}

/// The simulator's only madsim plugin. There must be no other, because madsim calls plugins in an
/// order that differs between builds.
///
/// `World` marks a process as dead before it kills the node. If a node is killed in another way,
/// this plugin marks the process instead. It is called while executor locks are held, so it must
/// not call the executor.
struct KillGuard {
    world: Mutex<Weak<Inner>>,
}

impl KillGuard {
    fn guard(&self, inner: &Arc<Inner>) {
        *lock(&self.world) = Arc::downgrade(inner);
    }

    fn world(&self) -> Option<Arc<Inner>> {
        lock(&self.world).upgrade()
    }
}

impl Simulator for KillGuard {
    fn new(_: &GlobalRng, _: &TimeHandle, _: &madsim::Config) -> KillGuard {
        KillGuard {
            world: Mutex::new(Weak::new()),
        }
    }

    fn reset_node(&self, id: NodeId) {
        let Some(inner) = self.world() else {
            return;
        };
        inner.with(|state, env| {
            let is_it = |main: &HostMain| main.node.id() == id;
            let place = state
                .hosts
                .iter()
                .position(|host| host.main.as_ref().is_some_and(is_it));
            if let Some(host) = place.map(HostId::at)
                && state.net.machine(host).up
            {
                state.host_died(env, host, Termination::ResetOnWrite);
            }
        });
    }
}
