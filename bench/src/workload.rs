//! A closed-loop workload: each client sends a new request whenever it receives a reply.
//!
//! Invariant: a [`Measurement`] exists only if every request succeeded.

use crate::lock::Locker;
use crate::session::Session;
use bytes::Bytes;
use clap::{Parser, ValueEnum, value_parser};
use gamekeeper_protocol::{
    Acl, CreateOp, CreateRequest, ErrorCode, ReadOp, ReadRequest, Request, WriteRequest,
};
use hdrhistogram::Histogram;
use std::io::{Error, Result};
use std::num::NonZeroUsize;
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

const ROOT: &str = "/zkbench";

impl Workload {
    pub async fn run(&self) -> Result<Measurement> {
        let mut session = self.connect(0).await?;
        self.create_znodes(&mut session).await?;
        let mut sessions = vec![session];
        for client in 1..self.clients.get() {
            sessions.push(self.connect(client).await?);
        }

        let start = Instant::now();
        let mut clients = JoinSet::new();
        for (client, session) in sessions.into_iter().enumerate() {
            clients.spawn(self.clone().run_client(client, session, start));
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

    /// Creates the znodes that no earlier run has created.
    async fn create_znodes(&self, session: &mut Session) -> Result<()> {
        let last = Request::exists(&self.path(self.znodes.get() - 1), false);
        if session.call(&last).await?.code == ErrorCode::Ok {
            return Ok(());
        }
        let mut paths = vec![ROOT.to_string()];
        paths.extend((0..self.znodes.get()).map(|znode| self.path(znode)));
        for batch in paths.chunks(100) {
            for path in batch {
                session.send(&Request::Write(WriteRequest::Create(CreateRequest {
                    op: CreateOp::Create,
                    path: path.as_str().into(),
                    data: Some(self.value()),
                    acl: Some(Acl::open()),
                    flags: 0,
                })));
            }
            for _ in batch {
                let reply = session.receive().await?;
                if reply.code != ErrorCode::NodeExists {
                    reply.check()?;
                }
            }
        }
        Ok(())
    }

    async fn run_client(
        self,
        client: usize,
        mut session: Session,
        start: Instant,
    ) -> Result<Measurement> {
        let mut measurement = Measurement::new();
        let end = start + self.duration;
        if self.pattern == Pattern::Locks {
            self.take_locks(client, &mut session, end, &mut measurement)
                .await?;
        } else {
            self.send_requests(client, &mut session, end, &mut measurement)
                .await?;
        }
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

    async fn take_locks(
        &self,
        client: usize,
        session: &mut Session,
        end: Instant,
        measurement: &mut Measurement,
    ) -> Result<()> {
        let threads = self.in_flight.get();
        let lock = |thread| self.path((client * threads + thread) % self.znodes.get());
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
        let value = self.value();
        (0u64..).map(move |number| {
            let path = self.path(sample(self.znodes.get()));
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

    /// Returns a znode's path. It includes the value size, so that runs with different sizes do not
    /// read each other's values.
    fn path(&self, znode: usize) -> String {
        format!("{ROOT}/{}-{znode}", self.value_bytes)
    }

    fn value(&self) -> Bytes {
        vec![b'x'; self.value_bytes as usize].into()
    }
}

/// The latencies of successful requests, and the time until the last reply.
pub struct Measurement {
    latencies_us: Histogram<u64>,
    elapsed: Duration,
}

impl Measurement {
    fn new() -> Measurement {
        Measurement {
            latencies_us: Histogram::new(3).expect("a valid precision"),
            elapsed: Duration::ZERO,
        }
    }

    fn record(&mut self, latency: Duration) {
        self.latencies_us += latency.as_micros() as u64;
    }

    fn merge(&mut self, concurrent: Measurement) {
        self.latencies_us += concurrent.latencies_us;
        self.elapsed = self.elapsed.max(concurrent.elapsed);
    }

    pub fn to_json(&self) -> serde_json::Value {
        let requests = self.latencies_us.len();
        serde_json::json!({
            "requests": requests,
            "per_second": (requests as f64 / self.elapsed.as_secs_f64()).round(),
            "p50_us": self.latencies_us.value_at_quantile(0.5),
            "p99_us": self.latencies_us.value_at_quantile(0.99),
        })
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
    use gamekeeper_protocol::{ConnectResponse, OpCode, ReplyHeader, RequestHeader};
    use tokio::net::TcpListener;

    /// Runs one client against a fake server, which passes its reply to each write through `edit`.
    async fn run_against(mut edit: impl FnMut(&mut ReplyHeader)) -> Result<Measurement> {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let address = listener.local_addr().unwrap().to_string();
        let server = async {
            let mut connection = Connection::new(listener.accept().await.unwrap().0).unwrap();
            connection.receive().await.unwrap();
            let mut response = ConnectResponse::expired(true);
            response.timeout_ms = 30_000;
            connection.send(&response.to_bytes());
            while let Ok(frame) = connection.receive().await {
                let RequestHeader { xid, op } = RequestHeader::from_slice(&frame).unwrap();
                let mut reply = ReplyHeader {
                    xid,
                    zxid: 0,
                    err: 0,
                };
                if op == OpCode::SetData.to_wire() {
                    edit(&mut reply);
                }
                connection.send(&reply.frame());
            }
        };
        let workload = Workload::parse_from(["zkbench", &address, "--clients=1", "--seconds=0.05"]);
        tokio::join!(workload.run(), server).0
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
            "requests": 100, "per_second": 50.0, "p50_us": 1000, "p99_us": 2000,
        });
        assert_eq!(total.to_json(), expected);
    }
}
