//! A lock service in the simulator. Copy this file to test client code of your own.
//!
//! ```sh
//! cargo run --release --example lock_service -- sweep --seeds 0..20 --scenario sim/examples/lock_service.toml
//! ```
//!
//! `Lock` is ordinary client code. It depends only on the trait `Runtime`, as the built-in
//! workloads do, so the same code runs on tokio against real servers. Each simulated client runs
//! `use_lock`. A failed assertion ends the run, and the report shows the events that led to the
//! failure.

use gamekeeper_client::{Client, ClientConfig, ClientError, Events, State};
use gamekeeper_core::proto::{Acl, CreateMode, ErrorCode};
use gamekeeper_runtime::Runtime;
use gamekeeper_sim::Gamekeeper;
use gamekeeper_workload::{ClientTask, Stats};
use std::process::ExitCode;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

const LOCKS: &str = "/locks";

/// A lock that is held until it is dropped, its session ends, or `is_held` returns false.
struct Lock {
    client: Client,
    /// A fencing token, which increases with each holder.
    token: u64,
}

impl Lock {
    /// Acquires the lock by queueing an ephemeral sequential node. The node is deleted when its
    /// session ends, so a client that dies or abandons the attempt blocks others for at most its
    /// session timeout.
    async fn acquire(client: Client, mut events: Events) -> Result<Lock, ClientError> {
        client.ready().await;
        let persistent = CreateMode::default();
        match client.create(LOCKS, "", persistent, Acl::open()).await {
            Ok(_) | Err(ClientError::Server(ErrorCode::NodeExists)) => {}
            Err(error) => return Err(error),
        }
        let in_queue = CreateMode {
            ephemeral: true,
            sequential: true,
        };
        let entry = format!("{LOCKS}/");
        let path = client.create(&entry, "", in_queue, Acl::open()).await?;
        let name = path.rsplit('/').next().expect("a path has a name");
        loop {
            let mut queue = client.children(LOCKS, false).await?;
            queue.sort_unstable();
            match queue.iter().position(|other| other == name) {
                None => return Err(ClientError::SessionExpired),
                Some(0) => {
                    let token = name.parse().expect("the servers append a number");
                    return Ok(Lock { client, token });
                }
                Some(place) => {
                    let before = format!("{LOCKS}/{}", queue[place - 1]);
                    if client.exists(&before, true).await?.is_some() {
                        events.next().await.ok_or(ClientError::SessionExpired)?;
                    }
                }
            }
        }
    }

    /// False once the session may have expired, because another client may then hold the lock.
    fn is_held(&self) -> bool {
        matches!(self.client.state(), State::Connected { .. })
    }
}

/// The resource that the lock protects. It records the highest fencing token that has used it.
#[derive(Default)]
struct Protected(AtomicU64);

impl Protected {
    fn touch(&self, token: u64) {
        let last = self.0.fetch_max(token, Ordering::Relaxed);
        assert!(last <= token, "holder {token} came after holder {last}");
    }
}

/// Runs one client, which repeatedly acquires the lock, uses the resource, and releases the lock.
async fn use_lock<R: Runtime>(task: ClientTask<R>, protected: Arc<Protected>) -> Stats {
    let mut stats = Stats::default();
    let pause = |ms| task.rt.sleep_until(task.rt.now().mono.plus_ms(ms));
    while !task.stop.is_set() {
        let mut servers = task.servers.clone();
        servers.rotate_left(task.index as usize % task.servers.len());
        let config = ClientConfig {
            servers: servers.iter().map(|server| server.addr).collect(),
            timeout_ms: task.spec.timeout_ms,
            backoff_ms: 100,
            read_only: false,
        };
        // Record this client's history, so that the checker verifies it too.
        let recorder = task
            .recorder
            .session_recorder(servers.iter().map(|s| s.id).collect());
        let (client, events) = Client::open(&task.rt, config, recorder);
        match Lock::acquire(client.clone(), events).await {
            Ok(lock) => {
                stats.ok += 1;
                for _ in 0..10 {
                    pause(200).await;
                    if !lock.is_held() {
                        break;
                    }
                    protected.touch(lock.token);
                }
            }
            Err(_) => stats.failed += 1,
        }
        // If closing fails, the session expires.
        let _closed = client.close().await;
        pause(100).await;
    }
    stats
}

fn main() -> ExitCode {
    let system = Gamekeeper::with_clients(|| {
        let protected = Arc::new(Protected::default());
        move |task| use_lock(task, protected.clone())
    });
    system.main()
}

#[cfg(test)]
mod tests {
    use super::*;
    use gamekeeper_reports::rundir::Verdict;
    use gamekeeper_runner::{Keep, System};
    use gamekeeper_sim::scenario::ScenarioFile;

    #[test]
    fn no_client_uses_the_lock_after_the_next_holder() {
        let protected = Arc::new(Protected::default());
        let used = protected.clone();
        let system = Gamekeeper::with_clients(move || {
            let protected = used.clone();
            move |task| use_lock(task, protected.clone())
        });
        let file =
            ScenarioFile::parse(include_str!("lock_service.toml")).expect("the file is valid TOML");
        let scenario = file
            .complete(&system, 1, 1000)
            .expect("the file is a valid scenario");
        let run = system.run(&scenario, Keep::Outcome);
        assert_eq!(run.outcome.verdict, Verdict::Valid);
        let holders = protected.0.load(Ordering::Relaxed);
        assert!(holders > 10, "{holders}");
    }
}
