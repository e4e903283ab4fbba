//! An *actor* is one client of a workload.
//!
//! The kinds of workload decide only what to request. An actor continues until it is stopped,
//! whatever happens to the cluster. It counts errors, and replaces a lost session with a new
//! [`Client`], which appears as a new process in the history. If a response does not arrive within
//! [`Actor::request_timeout_ms`], the session is abandoned.
//!
//! All random choices come from the actor's own stream.

use crate::application::Application;
use crate::chroot::Chroot;
use crate::recorder::Recorder;
use crate::requests::{self, Mode};
use crate::run::ClientTask;
use crate::spec::{WorkloadKind, WorkloadSpec};
use crate::time_limit::TimeLimit;
use bytes::Bytes;
use gamekeeper_client::{
    Client, ClientConfig, ClientError, Events, InFlight, Outcome, ReceivedEvent, State,
};
use gamekeeper_protocol::ids::SessionId;
use gamekeeper_protocol::{ErrorCode, FRAME_BYTES_MAX, Request, WriteRequest};
use gamekeeper_runtime::{Runtime, race};
use rand::RngExt;
use rand::seq::SliceRandom;
use rand_chacha::ChaCha8Rng;
use std::net::SocketAddr;
use std::ops::AddAssign;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;
use tokio::sync::Notify;

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Server {
    /// The server id in the history.
    pub id: u32,
    pub addr: SocketAddr,
}

/// The longest pause of a client after it has been stopped.
const LATE_PAUSE_MAX: Duration = Duration::from_millis(100);

/// A signal that stops the clients. Clones share it.
#[derive(Clone, Debug, Default)]
pub struct Stop(Arc<Signal>);

#[derive(Debug, Default)]
struct Signal {
    is_set: AtomicBool,
    waiters: Notify,
}

impl Stop {
    pub fn new() -> Stop {
        Stop::default()
    }

    /// Sets the signal permanently. It ends every pause, but clients finish their current step.
    pub fn set(&self) {
        self.0.is_set.store(true, Ordering::SeqCst);
        self.0.waiters.notify_waiters();
    }

    pub fn is_set(&self) -> bool {
        self.0.is_set.load(Ordering::SeqCst)
    }

    /// Returns once the signal is set.
    pub(crate) async fn wait(&self) {
        let notified = self.0.waiters.notified();
        if !self.is_set() {
            notified.await;
        }
    }

    /// Sleeps for `pause`, or until the signal is set. A pause that begins later is short, but is not
    /// skipped, because a client that retries its last step must not spin.
    pub(crate) async fn pause<R: Runtime>(&self, rt: &R, pause: Duration) {
        if self.is_set() {
            rt.sleep_until(rt.now().mono + pause.min(LATE_PAUSE_MAX))
                .await;
        } else {
            race(rt.sleep_until(rt.now().mono + pause), self.wait()).await;
        }
    }
}

/// Requests of a workload by result.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct Stats {
    pub ok: u64,
    /// Requests that had no effect: they returned an error, or were never sent.
    pub failed: u64,
    /// Requests whose connection was lost before the response.
    pub unknown: u64,
    /// Sessions that were abandoned because a request timed out although the connection was alive.
    pub timed_out: u64,
    pub sessions: u64,
}

impl Stats {
    pub(crate) fn count(&mut self, outcome: &Outcome) {
        match outcome {
            Ok(_) => self.ok += 1,
            Err(ClientError::ConnectionLoss) => self.unknown += 1,
            Err(_) => self.failed += 1,
        }
    }
}

impl AddAssign for Stats {
    fn add_assign(&mut self, other: Stats) {
        self.ok += other.ok;
        self.failed += other.failed;
        self.unknown += other.unknown;
        self.timed_out += other.timed_out;
        self.sessions += other.sessions;
    }
}

/// How an actor ends its session.
pub(crate) enum Ending {
    Close,
    Abandon,
}

pub(crate) struct Actor<R: Runtime> {
    pub(crate) rt: R,
    pub(crate) spec: WorkloadSpec,
    pub(crate) rng: ChaCha8Rng,
    pub(crate) stats: Stats,
    /// The client's index within its workload; part of every name and value that it writes.
    pub(crate) index: u32,
    root: Chroot,
    pub(crate) servers: Vec<Server>,
    pub(crate) recorder: Recorder,
    pub(crate) stop: Stop,
    session: Option<(Client, Events)>,
    /// The history process of the first session.
    first_process: Option<u32>,
    /// The requests submitted to the current or most recent session.
    application: Application,
    time_limit: TimeLimit<R>,
    serial: u64,
    ops: u64,
}

impl<R: Runtime> Actor<R> {
    pub(crate) fn new(task: ClientTask<R>) -> Actor<R> {
        Actor {
            time_limit: TimeLimit::new(task.rt.clone()),
            rt: task.rt,
            spec: task.spec,
            rng: task.rng,
            stats: Stats::default(),
            index: task.index,
            root: Chroot::default(),
            servers: task.servers,
            recorder: task.recorder,
            stop: task.stop,
            session: None,
            first_process: None,
            application: Application::default(),
            serial: 0,
            ops: 0,
        }
    }

    pub(crate) fn set_root(&mut self, root: Chroot) {
        self.root = root;
    }

    /// Returns false once the actor was stopped or has done all its operations.
    pub(crate) fn should_continue(&self) -> bool {
        let spent = self.spec.ops_max > 0 && self.ops >= self.spec.ops_max;
        !spent && !self.stop.is_set()
    }

    /// The request timeout. It is longer than a session can survive without any message, so it
    /// fires only if a server responds to pings but not to requests.
    fn request_timeout_ms(&self) -> u64 {
        u64::from(self.spec.timeout_ms) * 4
    }

    /// Pauses, and sometimes moves the session to another server, which must not show older data
    /// than the last one.
    pub(crate) async fn think(&mut self) {
        let low = self.spec.think_ms_min;
        let high = self.spec.think_ms_max;
        // Sample the pause in microseconds, so that actors do not act at the same time.
        let us = self
            .rng
            .random_range(u64::from(low) * 1000..=u64::from(high) * 1000);
        self.think_for(Duration::from_micros(us.max(1))).await;
    }

    /// Like [`Actor::think`], with a pause that the caller chooses.
    pub(crate) async fn think_for(&mut self, pause: Duration) {
        self.stop.pause(&self.rt, pause).await;
        self.roam().await;
    }

    /// Sometimes moves the session to another server.
    pub(crate) async fn roam(&mut self) {
        let roams =
            self.spec.roam_permille > 0 && self.rng.random_range(0..1000) < self.spec.roam_permille;
        if roams && let Some((client, _)) = &self.session {
            // Ignore the error: if the session has ended, the actor opens a new one for its next
            // request.
            let _over = client.switch_server().await;
        }
    }

    /// A number that is unique within this client.
    pub(crate) fn serial(&mut self) -> u64 {
        self.serial += 1;
        self.serial
    }

    /// A value that is unique within the run: workload, client and serial number, padded to a
    /// random length.
    pub(crate) fn value(&mut self) -> Bytes {
        let serial = self.serial();
        let label = format!("{:?}-{}-{serial}", self.spec.kind, self.index);
        let longest = (self.spec.value_bytes_max as usize).max(label.len());
        let length = self.rng.random_range(label.len()..=longest);
        let mut value = label.into_bytes();
        value.resize(length, b'.');
        Bytes::from(value)
    }

    pub(crate) fn chance(&mut self, percent: u32) -> bool {
        self.rng.random_range(0..100) < percent
    }

    pub(crate) fn key(&mut self) -> u32 {
        self.rng.random_range(0..self.spec.keys)
    }

    /// True if the actor has a session that has not ended, whether or not it is connected.
    pub(crate) fn has_session(&self) -> bool {
        self.session
            .as_ref()
            .is_some_and(|(client, _)| !client.state().is_over())
    }

    /// Returns the client of the current session, first opening a new session if there is no live
    /// one. Returns `None` if the client is not connected yet; the caller then pauses and retries.
    pub(crate) async fn attached(&mut self) -> Option<Client> {
        if !self.has_session() {
            self.open();
        }
        let (client, _) = self.session.as_ref()?;
        let client = client.clone();
        let wait = u64::from(self.spec.timeout_ms).min(ATTACH_WAIT_MS);
        let state = self.time_limit.run(wait, client.ready()).await?;
        matches!(state, State::Connected { .. }).then_some(client)
    }

    async fn send(&mut self, client: &Client, request: Request) -> Result<InFlight, ClientError> {
        let request = self.root.outward(request);
        // Every value fits a frame, but several may not. The library must not send such a request.
        let is_too_large = matches!(request, Request::Write(WriteRequest::Multi(_)))
            && request.frame(0).len() > FRAME_BYTES_MAX;
        if !is_too_large {
            self.application.record_request(request.clone());
        }
        client.send(request).await
    }

    fn count(&mut self, outcome: &Outcome) {
        self.stats.count(outcome);
        if let Ok((zxid, _)) = outcome
            && let Err(error) = self.application.check_returned(*zxid)
        {
            let error = format!("client library {error}");
            self.recorder.report_protocol_error(error);
        }
    }

    /// Chooses a session timeout. Some clients request less or more than servers grant, but never
    /// so little that every connection would time out.
    fn timeout_ms(&mut self) -> u32 {
        let usual = self.spec.timeout_ms;
        if self.chance(self.spec.varied_timeout_percent) {
            self.rng
                .random_range(usual / 4 + 1..=usual.saturating_mul(3) / 2)
        } else {
            usual
        }
    }

    /// Opens a new client object. The old one, if any, is abandoned.
    pub(crate) fn open(&mut self) {
        self.servers.shuffle(&mut self.rng);
        let backoff_ms_max = self.spec.backoff_ms_max;
        let config = ClientConfig {
            servers: self.servers.iter().map(|s| s.addr).collect(),
            timeout_ms: self.timeout_ms(),
            backoff_ms: self.rng.random_range(backoff_ms_max / 10..=backoff_ms_max),
            read_only: false,
        };
        let servers = self.servers.iter().map(|s| s.id).collect();
        self.application = Application::new(config.timeout_ms);
        let tap = self
            .recorder
            .session_recorder(servers)
            .for_application(self.application.clone());
        tap.join_client(&mut self.first_process);
        self.stats.sessions += 1;
        self.session = Some(Client::open(&self.rt, config, tap));
    }

    /// Returns the session id, or `None` if the client is not connected.
    pub(crate) fn session_id(&self) -> Option<SessionId> {
        match self.session.as_ref()?.0.state() {
            State::Connected { session, .. } => Some(session),
            _ => None,
        }
    }

    /// Leaves the session open; it will expire.
    pub(crate) fn abandon(&mut self) {
        self.session = None;
    }

    /// Closes the session and waits a limited time for the response.
    pub(crate) async fn close(&mut self) {
        if let Some((client, _)) = self.session.take() {
            let request_timeout = self.request_timeout_ms();
            let _ = self.time_limit.run(request_timeout, client.close()).await;
        }
    }

    /// Sends requests and ends the session without waiting for their responses.
    pub(crate) async fn end_with_requests_in_flight(
        &mut self,
        requests: Vec<Request>,
        ending: Ending,
    ) {
        let Some(client) = self.attached().await else {
            return;
        };
        let mut flights = Vec::new();
        for request in requests {
            if let Ok(flight) = self.send(&client, request).await {
                flights.push(flight);
            }
        }
        drop(client);
        match ending {
            Ending::Close => self.close().await,
            Ending::Abandon => {
                // Let the client library write the requests to its socket.
                self.rt.sleep_until(self.rt.now().mono.plus_ms(1)).await;
                self.abandon();
            }
        }
        let request_timeout = self.request_timeout_ms();
        for flight in flights {
            let outcome = self.time_limit.run(request_timeout, flight.outcome()).await;
            self.count(&outcome.unwrap_or(Err(ClientError::ConnectionLoss)));
        }
    }

    /// Retries an idempotent request until the server responds, even with an error, or the actor
    /// should stop. QuotaExceeded is retried too if the leader's disk was low in the meantime, and
    /// so is a new quota that exceeds the leader's rate limit.
    pub(crate) async fn submit_until_response(&mut self, request: Request) {
        let creates_quota = matches!(&request, Request::Write(WriteRequest::Create(create))
            if create.path.ends_with("/zookeeper_stats"));
        while self.should_continue() {
            let low_disk_ns = self.recorder.low_disk_until_ns();
            match self.submit(request.clone()).await {
                Some(Err(ClientError::Server(ErrorCode::QuotaExceeded)))
                    if self.recorder.was_disk_low_since(low_disk_ns) =>
                {
                    self.think().await
                }
                Some(Err(ClientError::Server(ErrorCode::MarshallingError))) if creates_quota => {
                    self.think().await
                }
                Some(Ok(_) | Err(ClientError::Server(_))) => return,
                Some(Err(_)) | None => self.think().await,
            }
        }
    }

    /// Creates these nodes unless they exist; parents come first.
    pub(crate) async fn ensure_exist(&mut self, paths: &[String]) {
        for path in paths {
            self.submit_until_response(requests::create(path, Bytes::new(), Mode::Persistent))
                .await;
        }
    }

    /// Submits one request. Returns `None` if there is no session or the request timed out.
    pub(crate) async fn submit(&mut self, request: Request) -> Option<Outcome> {
        self.submit_all(vec![request]).await.pop()
    }

    /// Sends all requests without waiting in between, and returns the outcomes in order. There are
    /// fewer outcomes than requests if the session ended.
    pub(crate) async fn submit_all(&mut self, requests: Vec<Request>) -> Vec<Outcome> {
        self.submit_with_pauses(requests, &[]).await
    }

    /// Like [`Actor::submit_all`], but waits for `pauses[n]`, if there is one, before request `n`.
    pub(crate) async fn submit_with_pauses(
        &mut self,
        requests: Vec<Request>,
        pauses: &[Duration],
    ) -> Vec<Outcome> {
        let flights = self.send_all(requests, pauses).await;
        self.await_outcomes(flights).await
    }

    /// Sends requests as [`Actor::submit_with_pauses`] does, without waiting for their outcomes.
    pub(crate) async fn send_all(
        &mut self,
        requests: Vec<Request>,
        pauses: &[Duration],
    ) -> Vec<InFlight> {
        let Some(client) = self.attached().await else {
            return Vec::new();
        };
        // The lock and watch workloads wait for their events. All others discard them.
        let waits = matches!(self.spec.kind, WorkloadKind::Lock | WorkloadKind::Watches);
        if !waits {
            self.drain_events().await;
        }
        let mut flights: Vec<InFlight> = Vec::with_capacity(requests.len());
        for (nth, mut request) in requests.into_iter().enumerate() {
            if let Some(pause) = pauses.get(nth).filter(|pause| !pause.is_zero()) {
                self.stop.pause(&self.rt, *pause).await;
            }
            if !waits && self.ops.is_multiple_of(WATCHED_EVERY) {
                requests::set_watch(&mut request);
            }
            match self.send(&client, request).await {
                Ok(flight) => flights.push(flight),
                Err(_) => break,
            }
            self.ops += 1;
        }
        flights
    }

    /// Waits for the outcomes in order. If one times out, abandons the session and omits the rest.
    pub(crate) async fn await_outcomes(&mut self, flights: Vec<InFlight>) -> Vec<Outcome> {
        let mut outcomes = Vec::with_capacity(flights.len());
        let mut waiting = flights.len() as u64;
        for flight in flights {
            let request_timeout = self.request_timeout_ms();
            let Some(outcome) = self.time_limit.run(request_timeout, flight.outcome()).await else {
                tracing::warn!(kind = ?self.spec.kind, index = self.index, "request timed out; abandoning the session");
                self.stats.timed_out += 1;
                self.stats.unknown += waiting;
                self.abandon();
                break;
            };
            waiting -= 1;
            self.count(&outcome);
            let inward = |(zxid, response)| (zxid, self.root.inward(response));
            outcomes.push(outcome.map(inward));
        }
        outcomes
    }

    /// True if the current session has added this digest credential.
    pub(crate) fn has_digest_auth(&self, user: &str, password: &str) -> bool {
        self.application
            .has_credential(&format!("{user}:{password}").into())
    }

    /// Adds a digest credential. Returns false if there was no connection.
    pub(crate) async fn add_digest_auth(&mut self, user: &str, password: &str) -> bool {
        let client = self.attached().await;
        if let Some(client) = &client {
            let secret = Bytes::from(format!("{user}:{password}"));
            let request_timeout = self.request_timeout_ms();
            self.application.record_credential(secret.clone());
            // If the response is lost, the client resends its credentials after it reconnects.
            let _ = self
                .time_limit
                .run(request_timeout, client.add_auth("digest", secret))
                .await;
        }
        client.is_some()
    }

    /// The next watch event, if one comes within `ms`.
    pub(crate) async fn event(&mut self, ms: u64) -> Option<ReceivedEvent> {
        let (_, events) = self.session.as_mut()?;
        let event = self.time_limit.run(ms, events.next()).await.flatten()?;
        Some(self.root.inward_event(event))
    }

    /// Discards the events received so far.
    pub(crate) async fn drain_events(&mut self) {
        if let Some((_, events)) = self.session.as_mut() {
            std::future::poll_fn(|cx| {
                while let std::task::Poll::Ready(Some(_)) = events.poll_next(cx) {}
                std::task::Poll::Ready(())
            })
            .await;
        }
    }
}

/// Every n-th request sets a watch if it is a read.
const WATCHED_EVERY: u64 = 16;
/// Maximum wait for a connection before the stop signal is checked again.
const ATTACH_WAIT_MS: u64 = 1000;
