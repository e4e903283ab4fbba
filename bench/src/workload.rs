//! The workload and its measurement. In a closed loop, each client sends a new request whenever it
//! receives a reply. In an open loop (`--rate`), it sends each request when that request is due.
//!
//! Invariant: a [`Measurement`] exists only if every request succeeded.

use crate::lock::Locker;
use crate::schedule::{DueTimes, Schedule};
use crate::session::{IDLE_MAX, Session};
use crate::tree::Tree;
use clap::{Parser, ValueEnum, value_parser};
use gamekeeper_protocol::{ReadOp, ReadRequest, Request, WriteRequest};
use hdrhistogram::Histogram;
use std::io::{Error, Result};
use std::num::{NonZeroU32, NonZeroUsize};
use std::time::{Duration, Instant};
use tokio::task::JoinSet;

/// Measure the throughput and latency of a ZooKeeper-compatible server
///
/// Prints one line of JSON, or exits with code 1 if any request fails. Creates its znodes under
/// /zkbench, and leaves them there for the next run.
#[derive(Parser, Clone)]
#[command(name = "zkbench")]
pub struct Workload {
    /// Assign clients to these servers, round-robin
    #[arg(required = true, value_delimiter = ',', value_name = "HOST:PORT")]
    servers: Vec<String>,
    /// Open this many sessions
    #[arg(long, default_value = "32")]
    clients: NonZeroUsize,
    /// Keep this many requests in flight per session
    #[arg(long, default_value = "16")]
    in_flight: NonZeroUsize,
    /// Send this many requests per second in total, without waiting for replies
    ///
    /// Latency counts from when a request was due, and the run waits for every reply. Latency thus
    /// includes zkbench's own delay, which it reports as send_lag_p50_us and send_lag_p99_us.
    /// per_second is the achieved rate.
    #[arg(long, conflicts_with = "in_flight")]
    rate: Option<NonZeroU32>,
    /// Send requests in this pattern
    #[arg(long, default_value = "random")]
    pattern: Pattern,
    /// Send this percentage of getData requests instead of setData
    #[arg(long, default_value = "0", value_parser = value_parser!(u8).range(..=100))]
    read_percent: u8,
    /// Spread the requests over this many znodes
    #[arg(long, default_value = "10000")]
    znodes: NonZeroUsize,
    /// Store this many bytes in each znode
    #[arg(long, default_value = "128", value_parser = value_parser!(u32).range(..=1_000_000))]
    value_bytes: u32,
    /// Send requests for this long
    #[arg(long = "seconds", value_name = "SECONDS", default_value = "10", value_parser = parse_seconds)]
    duration: Duration,
}

#[derive(ValueEnum, Clone, Copy, PartialEq, Eq)]
enum Pattern {
    /// setData or getData on random znodes
    Random,
    /// Like `random`, with a getChildren, multiRead or sync before each request
    Interleaved,
    /// Curator's create, getChildren and delete, on one uncontended lock per request in flight
    Locks,
}

impl Workload {
    /// Rejects the combinations of options that depend on their values.
    pub fn validate(&self) -> Result<()> {
        let Some(schedule) = self.schedule() else {
            return Ok(());
        };
        if self.pattern == Pattern::Locks {
            return Err(Error::other(
                "--rate cannot pace --pattern=locks, whose requests wait for replies; omit one of them",
            ));
        }
        if schedule.time_for(1) > self.duration {
            return Err(Error::other(
                "no request would be due; raise --rate or --seconds",
            ));
        }
        if schedule.time_for(schedule.clients as u64) > IDLE_MAX {
            return Err(Error::other(format!(
                "sessions would be idle for more than {IDLE_MAX:?} and could expire; raise --rate or lower --clients"
            )));
        }
        Ok(())
    }

    pub async fn run(&self) -> Result<Measurement> {
        let mut session = self.connect(0).await?;
        self.tree().create(&mut session).await?;
        let mut sessions = vec![session];
        for client in 1..self.clients.get() {
            sessions.push(self.connect(client).await?);
        }
        self.measure(sessions, Instant::now()).await
    }

    async fn measure(&self, sessions: Vec<Session>, start: Instant) -> Result<Measurement> {
        let mut due_times_by_client = self
            .schedule()
            .map(|schedule| schedule.spawn(start).into_iter());
        let mut clients = JoinSet::new();
        for (client, session) in sessions.into_iter().enumerate() {
            let due_times = due_times_by_client.as_mut().and_then(Iterator::next);
            clients.spawn(self.clone().run_client(client, session, start, due_times));
        }
        let mut total = Measurement::new();
        while let Some(measurement) = clients.join_next().await {
            total.merge(measurement??);
        }
        Ok(total)
    }

    async fn connect(&self, client: usize) -> Result<Session> {
        let server = &self.servers[client % self.servers.len()];
        let mut session = Session::open(server)
            .await
            .map_err(|error| Error::other(format!("cannot connect to {server}: {error}")))?;
        // A follower may not have applied the creation of the znodes yet.
        let sync = Request::Sync { path: "/".into() };
        session.call(&sync).await?.check()?;
        Ok(session)
    }

    async fn run_client(
        self,
        client: usize,
        mut session: Session,
        start: Instant,
        due_times: Option<DueTimes>,
    ) -> Result<Measurement> {
        let mut measurement = Measurement::new();
        let end = start + self.duration;
        if let Some(due_times) = due_times {
            self.send_when_due(client, &mut session, due_times, &mut measurement)
                .await?;
        } else if self.pattern == Pattern::Locks {
            self.take_locks(client, &mut session, end, &mut measurement)
                .await?;
        } else {
            self.send_requests(client, &mut session, end, &mut measurement)
                .await?;
        }
        // Without these replies, a stall at the end would be missing from the latencies.
        while session.in_flight() > 0 {
            measurement.record(session.receive().await?.check()?);
        }
        measurement.elapsed = start.elapsed();
        let close = WriteRequest::CloseSession.into();
        session.call(&close).await?.check()?;
        Ok(measurement)
    }

    async fn send_requests(
        &self,
        client: usize,
        session: &mut Session,
        end: Instant,
        measurement: &mut Measurement,
    ) -> Result<()> {
        for request in self.requests(client) {
            session.send(&request);
            if session.in_flight() == self.in_flight.get() {
                measurement.record(session.receive().await?.check()?);
            }
            if Instant::now() >= end {
                break;
            }
        }
        Ok(())
    }

    async fn send_when_due(
        &self,
        client: usize,
        session: &mut Session,
        mut due_times: DueTimes,
        measurement: &mut Measurement,
    ) -> Result<()> {
        let mut requests = self.requests(client);
        loop {
            tokio::select! {
                due = due_times.recv() => {
                    let Some(due) = due else {
                        return Ok(());
                    };
                    session.send_due(&requests.next().expect("endless requests"), due);
                    measurement.send_lags_us += due.elapsed().as_micros() as u64;
                }
                reply = session.receive(), if session.in_flight() > 0 => {
                    measurement.record(reply?.check()?);
                }
            }
        }
    }

    async fn take_locks(
        &self,
        client: usize,
        session: &mut Session,
        end: Instant,
        measurement: &mut Measurement,
    ) -> Result<()> {
        let threads = self.in_flight.get();
        let tree = self.tree();
        let lock = |thread| tree.path((client * threads + thread) % tree.znodes);
        let mut lockers: Vec<_> = (0..threads)
            .map(|thread| Locker::new(lock(thread), thread))
            .collect();
        for locker in &mut lockers {
            session.send(&locker.advance(None));
        }
        // Replies arrive in the order of the requests, which is round-robin.
        while Instant::now() < end {
            for locker in &mut lockers {
                let reply = session.receive().await?;
                session.send(&locker.advance(Some(&reply)));
                measurement.record(reply.check()?);
            }
        }
        Ok(())
    }

    /// Returns a client's endless pseudorandom requests, which are the same in every run.
    fn requests(&self, client: usize) -> impl Iterator<Item = Request> {
        // Knuth's MMIX linear congruential generator.
        let mut state = client as u64;
        let mut sample = move |bound: usize| {
            state = state
                .wrapping_mul(6_364_136_223_846_793_005)
                .wrapping_add(1_442_695_040_888_963_407);
            (state >> 32) as usize % bound
        };
        let tree = self.tree();
        let value = tree.value();
        (0u64..).map(move |number| {
            let path = tree.path(sample(tree.znodes));
            if self.pattern == Pattern::Interleaved && number.is_multiple_of(2) {
                match sample(3) {
                    0 => Request::get_children(&path, false),
                    1 => ReadRequest::MultiRead(vec![ReadOp::GetData { path: path.into() }]).into(),
                    _ => Request::Sync { path: path.into() },
                }
            } else if sample(100) < self.read_percent.into() {
                Request::get_data(&path, false)
            } else {
                Request::set_data(&path, value.clone(), -1)
            }
        })
    }

    fn tree(&self) -> Tree {
        Tree {
            znodes: self.znodes.get(),
            value_bytes: self.value_bytes as usize,
        }
    }

    fn schedule(&self) -> Option<Schedule> {
        Some(Schedule {
            rate: self.rate?,
            duration: self.duration,
            clients: self.clients.get(),
        })
    }
}

/// The latencies of successful requests, and the time until the last reply.
pub struct Measurement {
    latencies_us: Histogram<u64>,
    /// How long after it was due each request was queued. Empty in a closed loop.
    send_lags_us: Histogram<u64>,
    elapsed: Duration,
}

impl Measurement {
    fn new() -> Measurement {
        Measurement {
            latencies_us: Histogram::new(3).expect("a valid precision"),
            send_lags_us: Histogram::new(3).expect("a valid precision"),
            elapsed: Duration::ZERO,
        }
    }

    fn record(&mut self, latency: Duration) {
        self.latencies_us += latency.as_micros() as u64;
    }

    fn merge(&mut self, concurrent: Measurement) {
        self.latencies_us += concurrent.latencies_us;
        self.send_lags_us += concurrent.send_lags_us;
        self.elapsed = self.elapsed.max(concurrent.elapsed);
    }

    pub fn to_json(&self) -> serde_json::Value {
        let requests = self.latencies_us.len();
        let mut json = serde_json::json!({
            "requests": requests,
            "per_second": (requests as f64 / self.elapsed.as_secs_f64()).round(),
            "p50_us": self.latencies_us.value_at_quantile(0.5),
            "p99_us": self.latencies_us.value_at_quantile(0.99),
            "p999_us": self.latencies_us.value_at_quantile(0.999),
        });
        if !self.send_lags_us.is_empty() {
            json["send_lag_p50_us"] = self.send_lags_us.value_at_quantile(0.5).into();
            json["send_lag_p99_us"] = self.send_lags_us.value_at_quantile(0.99).into();
        }
        json
    }
}

fn parse_seconds(text: &str) -> Result<Duration> {
    Duration::try_from_secs_f64(text.parse().map_err(Error::other)?).map_err(Error::other)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::session::Connection;
    use gamekeeper_protocol::jute::Record;
    use gamekeeper_protocol::{ConnectResponse, ErrorCode, OpCode, ReplyHeader, RequestHeader};
    use tokio::net::TcpListener;

    /// Serves one session. Passes the reply to each write through `edit`, and withholds these
    /// replies until `batch` writes have arrived.
    async fn serve(listener: TcpListener, batch: usize, mut edit: impl FnMut(&mut ReplyHeader)) {
        let mut connection = Connection::new(listener.accept().await.unwrap().0).unwrap();
        connection.receive().await.unwrap();
        let mut response = ConnectResponse::expired(true);
        response.timeout_ms = 30_000;
        connection.send(&response.to_bytes());
        let mut withheld = Vec::new();
        while let Ok(frame) = connection.receive().await {
            let RequestHeader { xid, op } = RequestHeader::from_slice(&frame).unwrap();
            let mut reply = ReplyHeader {
                xid,
                zxid: 0,
                err: 0,
            };
            let is_write = op == OpCode::SetData.to_wire();
            if is_write {
                edit(&mut reply);
            }
            withheld.push(reply);
            if !is_write || withheld.len() == batch {
                for reply in withheld.drain(..) {
                    connection.send(&reply.frame());
                }
            }
        }
    }

    /// Returns a workload of one client that sends requests to `listener` for 50 ms.
    fn build_workload(listener: &TcpListener, options: &[&str]) -> Workload {
        let address = listener.local_addr().unwrap().to_string();
        let common = ["zkbench", &address, "--clients=1", "--seconds=0.05"];
        Workload::parse_from(common.iter().chain(options))
    }

    /// Runs one client against a fake server, which passes its reply to each write through `edit`.
    async fn run_against(edit: impl FnMut(&mut ReplyHeader)) -> Result<Measurement> {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let workload = build_workload(&listener, &[]);
        tokio::join!(workload.run(), serve(listener, 1, edit)).0
    }

    #[tokio::test]
    async fn open_loop_keeps_its_rate_while_the_server_stalls() {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let workload = build_workload(&listener, &["--rate=2000"]);
        let (result, ()) = tokio::join!(workload.run(), serve(listener, 100, |_| {}));
        let json = result.unwrap().to_json();
        assert_eq!(json["requests"], 100);
        // No reply precedes the last request. A slow machine only moves away from these bounds.
        assert!(json["p50_us"].as_u64().unwrap() >= 24_000, "{json}");
        assert!(json["per_second"].as_f64().unwrap() <= 2000.0, "{json}");
    }

    #[tokio::test]
    async fn overdue_requests_count_from_when_they_were_due() {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let workload = build_workload(&listener, &["--rate=2000"]);
        let late_client = async {
            let session = workload.connect(0).await?;
            let start = Instant::now().checked_sub(Duration::from_secs(5)).unwrap();
            workload.measure(vec![session], start).await
        };
        let (result, ()) = tokio::join!(late_client, serve(listener, 1, |_| {}));
        let json = result.unwrap().to_json();
        assert_eq!(json["requests"], 100);
        for key in ["p50_us", "send_lag_p50_us"] {
            assert!(json[key].as_u64().unwrap() >= 4_950_000, "{json}");
        }
    }

    #[test]
    fn rate_rejects_options_that_contradict_it() {
        for (option, expected) in [
            ("--in-flight=4", "cannot be used with"),
            ("--pattern=locks", "cannot pace"),
            ("--seconds=0.05", "no request would be due"),
            ("--clients=101", "could expire"),
        ] {
            let error = Workload::try_parse_from(["zkbench", "host:1", "--rate=10", option])
                .map_err(Error::other)
                .and_then(|workload| workload.validate())
                .unwrap_err();
            assert!(error.to_string().contains(expected), "{option}: {error}");
        }
    }

    #[tokio::test]
    async fn every_acknowledged_write_counts_once() {
        let mut writes = 0;
        let measurement = run_against(|_| writes += 1).await.unwrap();
        assert!(writes > 0);
        assert_eq!(measurement.to_json()["requests"], writes);
    }

    #[tokio::test]
    async fn one_failed_write_fails_the_run() {
        let mut code = ErrorCode::NoAuth.to_wire();
        let result = run_against(|reply| reply.err = std::mem::take(&mut code)).await;
        let error = result.err().unwrap().to_string();
        assert_eq!(error, "SetData failed with NoAuth");
    }

    #[tokio::test]
    async fn reply_out_of_order_fails_the_run() {
        let error = run_against(|reply| reply.xid += 1).await.err().unwrap();
        assert!(error.to_string().starts_with("expected a reply to xid"));
    }

    #[test]
    fn requests_follow_the_read_percentage() {
        for (percent, expected) in [("0", 0..=0), ("90", 870..=930), ("100", 1000..=1000)] {
            let workload = Workload::parse_from(["zkbench", "host:1", "--read-percent", percent]);
            let requests = workload.requests(0).take(1000);
            let reads = requests.filter(|r| r.op() == OpCode::GetData).count();
            assert!(expected.contains(&reads), "{reads} reads at {percent}%");
        }
    }

    #[test]
    fn concurrent_clients_add_their_requests_but_not_their_time() {
        let mut total = Measurement::new();
        for client in 1..=2 {
            let mut measurement = Measurement::new();
            (0..50).for_each(|_| measurement.record(Duration::from_millis(client)));
            measurement.elapsed = Duration::from_secs(client);
            total.merge(measurement);
        }
        let expected = serde_json::json!({
            "requests": 100, "per_second": 50.0, "p50_us": 1000, "p99_us": 2000, "p999_us": 2000,
        });
        assert_eq!(total.to_json(), expected);
    }
}
