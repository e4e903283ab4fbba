//! A state machine that is scripted by its clients' messages, and servers that run it.
//!
//! The state machine asserts the guarantees of `serve`: no input for a closed connection, no frame
//! from a paused client, and at most one close notification per connection.

use bytes::Bytes;
use gamekeeper_core::base::event::Notice;
use gamekeeper_core::base::identity::{Expectation, Identity, OwnIdentity};
use gamekeeper_core::base::memory::MemoryPool;
use gamekeeper_core::base::{
    Addresses, ConnId, DiskDone, DiskLane, DiskOp, DiskRequest, DiskToken, DiskValue, Event,
    Incarnation, LinkId, Mono, Now, Probe, ProcessId, ServerId,
};
use gamekeeper_core::members::Members;
use gamekeeper_core::replication::zab::LinkKind;
use gamekeeper_core::server::{Input, Machine, Outbox, Output};
use gamekeeper_runtime::Runtime;
use gamekeeper_server::{Flow, Halted, HostConfig, Monitor, ServeError, serve};
use gamekeeper_tokio::{TokioRead, TokioRuntime, TokioWrite};
use std::collections::{BTreeMap, BTreeSet};
use std::future::pending;
use std::net::SocketAddr;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::sync::{mpsc, oneshot};
use tokio::task::JoinHandle;

/// Runs the commands that clients send, and reports every other input to the test as a line of text
/// (a note).
#[derive(Default)]
pub struct ScriptedMachine {
    notes: Option<mpsc::UnboundedSender<String>>,
    clients: BTreeSet<ConnId>,
    paused: BTreeSet<ConnId>,
    links: BTreeMap<LinkId, Option<ServerId>>,
    peers: Addresses,
    dialled: u64,
    /// The process that dials expect at a cached address.
    expected: Option<ProcessId>,
    alarm: Option<(Mono, ConnId)>,
    reader: Option<ConnId>,
    ignored: usize,
    worked: usize,
    arrivals: usize,
    /// Lengths of the large responses that wait for memory.
    long: BTreeMap<ConnId, usize>,
}

impl ScriptedMachine {
    fn note(&self, note: String) {
        if let Some(notes) = &self.notes {
            let _ = notes.send(note);
        }
    }

    fn run_command(&mut self, now: Now, conn: ConnId, frame: Bytes, out: &mut Outbox) {
        let text = String::from_utf8_lossy(&frame).into_owned();
        let (verb, rest) = text.split_once(' ').unwrap_or((text.as_str(), ""));
        let reply = |text: String| Output::ClientSend {
            conn,
            frame: text.into(),
        };
        match verb {
            "echo" => out.push(Output::ClientSend { conn, frame }),
            _ if verb.starts_with("xid.") => out.push(Output::ClientSend { conn, frame }),
            "ignore" => self.ignored += frame.len(),
            "ignored" => out.push(reply(self.ignored.to_string())),
            "work" => {
                let clock = TokioRuntime::new();
                let done = clock.now().mono.plus_ms(1);
                while clock.now().mono < done {}
                self.worked += 1;
            }
            "arrivals" => out.push(reply(self.arrivals.to_string())),
            "worked" => out.push(reply(self.worked.to_string())),
            "pause" => {
                self.paused.insert(conn);
                out.push(Output::ClientPause { conn, pause: true });
            }
            "resume" => {
                let conn = ConnId(rest.parse().expect("a number"));
                self.paused.remove(&conn);
                out.push(Output::ClientPause { conn, pause: false });
            }
            "gate" | "release" => out.push(Output::ClientGate {
                conn,
                gated: verb == "gate",
            }),
            "close" => {
                self.clients.remove(&conn);
                out.push(reply("bye".to_string()));
                out.push(Output::ClientClose {
                    conn,
                    sendable_until: None,
                });
            }
            "flood" => {
                let frame = Bytes::from(vec![b'~'; rest.parse().expect("a length")]);
                out.push(Output::ClientSend { conn, frame });
            }
            // Sends that many frames of 100,000 bytes, whether or not the client reads them.
            "events" => {
                let frame = Bytes::from(vec![b'~'; 100_000]);
                let send = Output::ClientSend { conn, frame };
                let count = rest.parse().expect("a number");
                out.extend(std::iter::repeat_n(send, count));
            }
            // Like `flood`, but waits until memory is granted.
            "long" => {
                self.long.insert(conn, rest.parse().expect("a length"));
                out.push(Output::ClientNeedsCapacity {
                    conn,
                    bytes: self.long[&conn],
                });
            }
            "alarm" => {
                let at = now.mono.plus_ms(rest.parse().expect("milliseconds"));
                self.alarm = Some((at, conn));
            }
            "store" => self.store(conn, rest, out),
            "halt" => out.push(Output::Halt {
                reason: Some(rest.to_string()),
            }),
            "dial" => {
                let to = ServerId(rest.parse().expect("a server"));
                self.dial(to, out);
            }
            "expect" => self.expected = Some(ProcessId::new(rest.parse().expect("a process"))),
            // Takes a process id and the server's own line.
            "identify" => {
                let (process, line) = rest.split_once(' ').expect("two arguments");
                let own = OwnIdentity {
                    identity: Identity {
                        process: ProcessId::new(process.parse().expect("a process")),
                        incarnation: Incarnation::new(1),
                        ensemble: None,
                        deployment: None,
                        has_other_voters: false,
                    },
                    retired: Vec::new(),
                    line: Members::parse([line])
                        .expect("a line")
                        .0
                        .into_values()
                        .next(),
                };
                out.push(Output::Identity(own.into()));
                self.note("identified".to_string());
            }
            "hangup" => {
                for (link, _) in std::mem::take(&mut self.links) {
                    out.push(Output::LinkClose { link });
                }
            }
            "flood-and-hangup" => {
                let message = Bytes::from(vec![b'!'; 500_000]);
                for (link, _) in std::mem::take(&mut self.links) {
                    let message = message.clone();
                    let send = Output::LinkSend { link, message };
                    out.extend(std::iter::repeat_n(send, 10));
                    out.push(Output::LinkClose { link });
                }
            }
            "send" => {
                let message = Bytes::copy_from_slice(rest.as_bytes());
                for (&link, _) in self.links.iter().filter(|(_, peer)| peer.is_some()) {
                    let message = message.clone();
                    out.push(Output::LinkSend { link, message });
                }
            }
            other => panic!("unknown command {other:?}"),
        }
    }

    fn dial(&mut self, to: ServerId, out: &mut Outbox) {
        self.dialled += 1;
        let link = LinkId::dialled(self.dialled);
        self.links.insert(link, None);
        let kind = LinkKind::Learner;
        let address = self.peers[&to][0].clone();
        out.push(Output::Dial {
            link,
            to,
            kind,
            address,
            resolved: Vec::new(),
            expectation: self.expected.map(|process| {
                Box::new(Expectation {
                    reached: None,
                    inbound: Some(process),
                })
            }),
        });
    }

    fn store(&mut self, conn: ConnId, text: &str, out: &mut Outbox) {
        self.reader = Some(conn);
        let file = "stored".to_string();
        let ops = [
            DiskOp::Create { file: file.clone() },
            DiskOp::Write {
                file: file.clone(),
                offset: 0,
                data: Bytes::copy_from_slice(text.as_bytes()),
            },
            DiskOp::Sync { file: file.clone() },
            DiskOp::Read {
                file,
                offset: 0,
                len: 1000,
            },
        ];
        for (op, token) in ops.into_iter().zip(0..) {
            let token = DiskToken(token);
            let lane = DiskLane::Log;
            out.push(Output::Disk(DiskRequest { token, lane, op }));
        }
    }
}

impl Machine for ScriptedMachine {
    fn start(&mut self, _now: Now, out: &mut Outbox) {
        out.push(Output::PeerAddresses(self.peers.clone()));
        out.push(Output::OpenClientPort);
        out.push(Output::Event(Event::Probe(Probe::Bootstrapped)));
    }

    fn step(&mut self, now: Now, input: Input, out: &mut Outbox) {
        match input {
            Input::Timer => {
                let (at, conn) = self.alarm.take().expect("an alarm was set");
                assert!(at <= now.mono, "fired early");
                let frame = Bytes::from_static(b"rang");
                out.push(Output::ClientSend { conn, frame });
            }
            Input::ClientOpened { conn, addr } => {
                assert!(self.clients.insert(conn), "opened twice");
                self.note(format!("opened {} {}", conn.0, addr.ip()));
            }
            Input::ClientFrame { conn, frame, .. } => {
                assert!(self.clients.contains(&conn), "a frame from a closed client");
                assert!(!self.paused.contains(&conn), "a frame while paused");
                self.run_command(now, conn, frame, out);
            }
            Input::ClientClosed { conn } => {
                assert!(self.clients.remove(&conn), "closed twice");
                self.note(format!("closed {}", conn.0));
            }
            Input::LinkUp {
                link, peer, kind, ..
            } => {
                let before = self.links.insert(link, Some(peer));
                assert_eq!(
                    before,
                    link.is_dialled().then_some(None),
                    "LinkUp was sent twice"
                );
                self.note(format!("up {peer:?} {kind:?}"));
            }
            Input::LinkMessage { link, message } => {
                assert!(
                    matches!(self.links.get(&link), Some(Some(_))),
                    "a message before LinkUp"
                );
                let text = String::from_utf8_lossy(&message);
                match text.len() {
                    0..40 => self.note(format!("received {text}")),
                    long => self.note(format!("received {long} bytes")),
                }
            }
            Input::LinkDown { link } => {
                let peer = self
                    .links
                    .remove(&link)
                    .expect("LinkDown for a link that is not open");
                self.note(peer.map_or("down".to_string(), |peer| format!("down {peer:?}")));
            }
            Input::Disk(DiskDone { token, result }) => {
                if let (DiskToken(3), Some(conn)) = (token, self.reader)
                    && let Ok(DiskValue::Bytes(frame)) = result
                {
                    out.push(Output::ClientSend { conn, frame });
                }
            }
            Input::ClientScheduled { conn, .. } => {
                let length = self.long.remove(&conn).expect("memory was requested");
                self.note(format!("granted {}", conn.0));
                let frame = Bytes::from(vec![b'~'; length]);
                out.push(Output::ClientSend { conn, frame });
            }
            Input::GuessRejected { peer, .. } => self.note(format!("rejected {peer:?}")),
            Input::ClientActive { .. } => self.arrivals += 1,
            Input::ClientReads { conn } => self.note(format!("reads {}", conn.0)),
            Input::ClientPing { conn } => {
                let frame = Bytes::from_static(b"pong");
                out.push(Output::ClientSend { conn, frame });
            }
            Input::ClientSocketFull { .. }
            | Input::ClientCertified { .. }
            | Input::FileRewritten(_)
            | Input::LinkActive { .. }
            | Input::AdminRejected { .. }
            | Input::Resolved { .. }
            | Input::RaiseLevel(_)
            | Input::TransferLeadership(_)
            | Input::ResetServerStats
            | Input::ResetConnectionStats => {}
            Input::Stop => out.push(Output::Halt { reason: None }),
        }
    }

    fn memory(&self) -> MemoryPool {
        MemoryPool::new(96 << 20)
    }

    fn deadline(&self) -> Option<Mono> {
        self.alarm.map(|(at, _)| at)
    }
}

/// Reports the addresses to the test, and stops the server before a chosen output.
struct TestMonitor {
    listening: Option<oneshot::Sender<(SocketAddr, Option<SocketAddr>)>>,
    notes: mpsc::UnboundedSender<String>,
    crash_at: Option<fn(&Output) -> bool>,
}

impl Monitor for TestMonitor {
    fn listening(&mut self, client: SocketAddr, peer: Option<SocketAddr>) {
        if let Some(listening) = self.listening.take() {
            let _ = listening.send((client, peer));
        }
    }

    fn event(&mut self, _now: Now, event: &Event) {
        let note = match event {
            Event::Notice(Notice::LimitExceeded(limit, _)) => format!("exceeded {}", limit.name()),
            _ => format!("{event:?}"),
        };
        let _ = self.notes.send(note);
    }

    fn before(&mut self, _now: Now, output: &Output) -> Flow {
        match self.crash_at {
            Some(here) if here(output) => Flow::Crash,
            _ => Flow::Continue,
        }
    }
}

/// A directory for a test, removed when dropped.
pub struct TempDir(tempfile::TempDir);

impl TempDir {
    pub fn new() -> TempDir {
        TempDir(tempfile::tempdir().expect("makes a directory"))
    }

    /// A path that does not exist yet.
    pub fn dir(&self) -> String {
        self.0.path().join("data").display().to_string()
    }
}

pub async fn sleep_ms(ms: u64) {
    let runtime = TokioRuntime::new();
    runtime.sleep_until(runtime.now().mono.plus_ms(ms)).await;
}

pub fn loopback(port: u16) -> SocketAddr {
    SocketAddr::from(([127, 0, 0, 1], port))
}

/// The configuration of server `me`.
pub fn config(me: u16, dir: &TempDir) -> HostConfig {
    HostConfig::new(ServerId(me), loopback(0), Some(loopback(0)), dir.dir())
}

pub struct Server {
    pub client_addr: SocketAddr,
    pub peer_addr: Option<SocketAddr>,
    pub end: JoinHandle<Result<Halted, ServeError>>,
    notes: mpsc::UnboundedReceiver<String>,
    /// The data directory, unless the test owns it.
    _dir: Option<TempDir>,
}

impl Server {
    pub async fn start(config: HostConfig) -> Server {
        Server::start_on(TokioRuntime::new(), config, &[], None).await
    }

    /// Starts server 1 in a new directory, with the changes that `adjust` makes to its configuration.
    pub async fn with(adjust: impl FnOnce(&mut HostConfig)) -> Server {
        Server::with_peers(&[], adjust).await
    }

    /// Like [`Server::with`], for a server that knows the addresses of other servers.
    pub async fn with_peers(
        peers: &[(u16, SocketAddr)],
        adjust: impl FnOnce(&mut HostConfig),
    ) -> Server {
        let dir = TempDir::new();
        let mut config = config(1, &dir);
        adjust(&mut config);
        let mut server = Server::start_on(TokioRuntime::new(), config, peers, None).await;
        server._dir = Some(dir);
        server
    }

    /// Starts a server. It crashes before the first output for which `crash_at` is true.
    pub async fn start_on(
        runtime: impl Runtime,
        config: HostConfig,
        peers: &[(u16, SocketAddr)],
        crash_at: Option<fn(&Output) -> bool>,
    ) -> Server {
        let (notes_in, notes) = mpsc::unbounded_channel();
        let (listening, addrs) = oneshot::channel();
        let monitor = TestMonitor {
            listening: Some(listening),
            notes: notes_in.clone(),
            crash_at,
        };
        let peers = peers
            .iter()
            .map(|(id, addr)| (ServerId(*id), vec![addr.to_string().into()]));
        let machine = ScriptedMachine {
            notes: Some(notes_in),
            peers: peers.collect(),
            ..ScriptedMachine::default()
        };
        let end = tokio::spawn(serve(runtime, config, machine, monitor, pending()));
        let (client_addr, peer_addr) = addrs.await.expect("it starts");
        let mut server = Server {
            client_addr,
            peer_addr,
            end,
            notes,
            _dir: None,
        };
        server.expect_note("Probe(Bootstrapped)").await;
        server
    }

    /// Asserts that the state machine's next note is `expected`.
    pub async fn expect_note(&mut self, expected: &str) {
        let note = self.notes.recv().await.expect("the server runs");
        assert_eq!(note, expected);
    }

    /// All further notes until the server has ended.
    pub async fn rest_of_notes(mut self) -> Vec<String> {
        let mut rest = Vec::new();
        while let Some(note) = self.notes.recv().await {
            rest.push(note);
        }
        rest
    }

    pub async fn client(&mut self, n: u64) -> TestConnection {
        let wire = TestConnection::connect(self.client_addr).await;
        self.expect_note(&format!("opened {n} 127.0.0.1")).await;
        wire
    }
}

/// A plain connection.
pub struct TestConnection {
    pub read: TokioRead,
    pub write: TokioWrite,
}

impl TestConnection {
    pub async fn connect(addr: SocketAddr) -> TestConnection {
        let (read, write) = TokioRuntime::new().connect(addr).await.expect("connects");
        TestConnection { read, write }
    }

    pub async fn send(&mut self, bytes: &[u8]) {
        self.write.write_all(bytes).await.expect("sends");
    }

    pub async fn send_text(&mut self, text: &str) {
        self.send(&framed(text)).await;
    }

    /// The next frame, `None` when the connection has ended.
    pub async fn receive(&mut self) -> Option<String> {
        let length = self.read.read_i32().await.ok()?;
        let mut bytes = vec![0; length as usize];
        self.read.read_exact(&mut bytes).await.ok()?;
        Some(String::from_utf8(bytes).expect("text"))
    }

    pub async fn expect_text(&mut self, expected: &str) {
        assert_eq!(self.receive().await.as_deref(), Some(expected));
    }

    /// Asserts that the server still responds on this connection.
    pub async fn expect_echo(&mut self) {
        self.send_text("echo test").await;
        self.expect_text("echo test").await;
    }

    pub async fn expect_length(&mut self, bytes: usize) {
        assert_eq!(self.receive().await.map(|text| text.len()), Some(bytes));
    }

    pub async fn expect_closed(&mut self) {
        assert_eq!(self.receive().await, None);
    }
}

pub fn framed(text: &str) -> Vec<u8> {
    let mut bytes = (text.len() as i32).to_be_bytes().to_vec();
    bytes.extend(text.as_bytes());
    bytes
}
