//! The operator's clients. Each runs on a host of its own.

use super::Operator;
use crate::model::observation::{Fact, ReconfigProgress};
use crate::run::stream::Stream;
use crate::setup::config::{self, HIDDEN_CLIENT_PORT};
use crate::setup::reconfig::{Change, parse_config};
use bytes::Bytes;
use gamekeeper_client::{Client, ClientConfig, ClientError, State};
use gamekeeper_core::base::ServerId;
use gamekeeper_core::proto::{
    Acl, CreateMode, ErrorCode, ReconfigRequest, Request, Response, WriteRequest,
};
use gamekeeper_runtime::Runtime;
use gamekeeper_workload::{Recorder, SUPER_CREDENTIALS, Server};
use gamekeeper_world::SimRuntime;
use std::future::Future;
use std::net::{IpAddr, SocketAddr};

const CONFIG: &str = "/zookeeper/config";
const RETRY_MS: u64 = 200;
/// The pause of a client after it has tried every server.
const BACKOFF_MS: u32 = 20;
/// The operator's session timeout, in ticks.
const TIMEOUT_TICKS: u64 = 10;

/// Sends a `reconfig` request until it has taken effect, and reports the replies.
#[derive(Clone)]
struct Reconfig {
    change: Change,
    servers: Vec<Server>,
    timeout_ms: u32,
    recorder: Recorder,
    stream: Stream,
}

impl Reconfig {
    async fn run(mut self, runtime: SimRuntime) {
        self.report(ReconfigProgress::Began);
        loop {
            // Use a different server each time, because the last one may have been removed.
            self.servers.rotate_left(1);
            let servers = &self.servers;
            let timeout_ms = self.timeout_ms;
            let client = self
                .recorder
                .open_client(&runtime, servers, timeout_ms, BACKOFF_MS);
            if let State::Connected { .. } = client.ready().await {
                let is_done = self.attempt(&client).await == Ok(true);
                let _closed = client.close().await;
                if is_done {
                    return;
                }
            }
            pause(&runtime).await;
        }
    }

    /// Returns true if the change has taken effect.
    async fn attempt(&self, client: &Client) -> Result<bool, ClientError> {
        client
            .add_auth("digest", Bytes::from_static(SUPER_CREDENTIALS.as_bytes()))
            .await?;
        client.sync("/").await?;
        let (data, _) = client.get(CONFIG, false).await?;
        let Some((roster, version)) = parse_config(data.clone()) else {
            return Ok(false);
        };
        if roster == self.change.next && self.change.is_shown_by(data) {
            self.report(ReconfigProgress::FoundInEffect);
            return Ok(true);
        }
        // The version keeps a delayed request from undoing a later change.
        let request = ReconfigRequest {
            version,
            ..self.change.request.clone()
        };
        let request = Request::Write(WriteRequest::Reconfig(request));
        let reconfig = client.send(request.clone()).await?;
        // A write pipelined directly after the reconfig must not receive the reconfig's reply.
        let write = client.delete("/no-such-node", -1).await;
        self.report(ReconfigProgress::Deleted(write.is_ok()));
        let reply = reconfig.outcome().await;
        self.report(ReconfigProgress::Replied(&reply));
        // A script may send its next request immediately. This one has an outdated version.
        if reply.is_ok()
            && let Ok(repeated) = client.send(request).await
        {
            let _rejected = repeated.outcome().await;
        }
        Ok(match reply {
            Ok((_, Response::GetData { data, .. })) => self.change.is_shown_by(data),
            Ok(_) | Err(_) => false,
        })
    }

    fn report(&self, progress: ReconfigProgress<'_>) {
        self.stream.report(Fact::Reconfig(&self.change, progress));
    }
}

/// Waits before a retry.
async fn pause(runtime: &SimRuntime) {
    let until = runtime.now().mono.plus_ms(RETRY_MS);
    runtime.sleep_until(until).await;
}

fn client_config(servers: Vec<SocketAddr>, timeout_ms: u32) -> ClientConfig {
    ClientConfig {
        servers,
        timeout_ms,
        backoff_ms: BACKOFF_MS,
        read_only: false,
    }
}

impl Operator {
    /// Publishes the current host names, which takes a request with `reconfigEnabled`.
    pub(super) fn start_publishing(&mut self) {
        let deployment = self.model().deployment().clone();
        let settings = &deployment.settings;
        let desired = &deployment.desired;
        if settings.reconfig_enabled && (desired.voters.len() > 1 || !settings.standalone_enabled) {
            self.start_reconfig(Change::new(desired, desired, &deployment.hosts, false));
        }
    }

    pub(super) fn start_reconfig(&mut self, change: Change) {
        let reconfig = Reconfig {
            change,
            servers: config::servers_of(&self.builder.scenario),
            timeout_ms: self.timeout_ms(),
            recorder: self.recorder.clone(),
            stream: self.builder.stream.clone(),
        };
        self.start_client(move |runtime| reconfig.clone().run(runtime));
    }

    /// Starts a client that writes to a standalone server. This client is not recorded in the
    /// history, because the standalone server has a different data tree.
    pub(super) fn start_standalone_write(&mut self, server: ServerId) {
        let addr = SocketAddr::new(config::server_ip(server), HIDDEN_CLIENT_PORT);
        let timeout_ms = self.timeout_ms();
        self.start_client(move |runtime| async move {
            let (client, _) = Client::open(&runtime, client_config(vec![addr], timeout_ms), ());
            let path = "/standalone";
            let mode = CreateMode::default();
            let _created = client.create(path, Bytes::new(), mode, Acl::open()).await;
        });
    }

    /// Starts a client that verifies the recovered ensemble. This client is not recorded, because
    /// the history has already ended.
    pub(super) fn start_verification(&mut self, path: String) {
        let servers = config::servers_of(&self.builder.scenario);
        let config = client_config(
            servers.iter().map(|server| server.addr).collect(),
            self.timeout_ms(),
        );
        let stream = self.builder.stream.clone();
        self.start_client(move |runtime| {
            let config = config.clone();
            let path = path.clone();
            let stream = stream.clone();
            async move {
                loop {
                    let (client, _) = Client::open(&runtime, config.clone(), ());
                    match client.delete(&path, i32::MAX).await {
                        // BadVersion shows that the node exists. It also shows that the ensemble
                        // commits, because the leader logs rejected writes too.
                        Err(ClientError::Server(
                            code @ (ErrorCode::BadVersion | ErrorCode::NoNode),
                        )) => {
                            return stream.report(Fact::RecoveryVerified {
                                path: &path,
                                exists: code == ErrorCode::BadVersion,
                            });
                        }
                        _ => pause(&runtime).await,
                    }
                }
            }
        });
    }

    fn timeout_ms(&self) -> u32 {
        let timing = self.builder.scenario.settings.timing;
        config::narrow((TIMEOUT_TICKS * timing.tick_ms).max(timing.session_timeout_ms))
    }

    fn start_client<P>(&mut self, main: impl Fn(SimRuntime) -> P + Send + Sync + 'static)
    where
        P: Future<Output = ()> + Send + 'static,
    {
        self.stop_client();
        self.serial += 1;
        let world = &self.builder.world;
        let [high, low] = self.serial.to_be_bytes();
        let name = format!("operator{}", self.serial);
        let host = world.host(&name, IpAddr::from([10, 3, high, low]), main);
        world.start(host);
        self.client = Some(host);
    }

    pub(super) fn stop_client(&mut self) {
        if let Some(host) = self.client.take() {
            self.builder.world.crash_closing(host);
        }
    }
}
