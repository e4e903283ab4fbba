//! Dials with a name server that the test controls.

use crate::common::{Server, TempDir, TestConnection, config, loopback};
use gamekeeper_core::base::{Mono, Now, ServerId};
use gamekeeper_runtime::{Accepted, Listener, Runtime};
use gamekeeper_server::peers::hello::{HELLO_BYTES, Hello, Versions};
use gamekeeper_tokio::TokioRuntime;
use std::io;
use std::net::SocketAddr;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::sync::watch;

/// A runtime in which every name has the same address. Lookups wait while that is `None`.
#[derive(Clone)]
struct ScriptedNames {
    inner: TokioRuntime,
    answer: watch::Sender<Option<SocketAddr>>,
}

impl Runtime for ScriptedNames {
    type Read = <TokioRuntime as Runtime>::Read;
    type Write = <TokioRuntime as Runtime>::Write;
    type Listener = <TokioRuntime as Runtime>::Listener;
    type Timer = <TokioRuntime as Runtime>::Timer;
    type Disk = <TokioRuntime as Runtime>::Disk;

    async fn resolve(&self, _name: &str) -> io::Result<Vec<SocketAddr>> {
        let mut answers = self.answer.subscribe();
        let answer = answers.wait_for(Option::is_some).await;
        Ok(answer.map_err(io::Error::other)?.into_iter().collect())
    }

    fn spawn(&self, name: &'static str, task: impl Future<Output = ()> + Send + 'static) {
        self.inner.spawn(name, task);
    }

    fn now(&self) -> Now {
        self.inner.now()
    }

    async fn sleep_until(&self, at: Mono) {
        self.inner.sleep_until(at).await;
    }

    fn timer(&self) -> Self::Timer {
        self.inner.timer()
    }

    async fn listen(&self, addr: SocketAddr) -> io::Result<Self::Listener> {
        self.inner.listen(addr).await
    }

    async fn connect(&self, addr: SocketAddr) -> io::Result<(Self::Read, Self::Write)> {
        self.inner.connect(addr).await
    }

    fn reset(read: Self::Read) {
        TokioRuntime::reset(read);
    }

    fn is_sending(read: &Self::Read) -> bool {
        TokioRuntime::is_sending(read)
    }

    fn disk(&self, dir: &str, log_dir: Option<&str>) -> io::Result<Self::Disk> {
        self.inner.disk(dir, log_dir)
    }
}

const VERSION_14: Versions = Versions {
    oldest: 14,
    newest: 14,
};

async fn start_recovering_server_2() -> Server {
    Server::with_peers(&[(1, loopback(1))], |config| config.me = ServerId(2)).await
}

/// Starts server 2 as process 7, with this host in its own line.
async fn start_server_2(host: &str) -> Server {
    let mut server = start_recovering_server_2().await;
    let mut client = server.client(1).await;
    let command = format!("identify 7 server.2={host}:2888:3888");
    client.send_text(&command).await;
    server.expect_note("identified").await;
    drop(client);
    server.expect_note("closed 1").await;
    server
}

/// Server 1, which dials server 2.
struct Dialler {
    server: Server,
    client: TestConnection,
    answer: watch::Sender<Option<SocketAddr>>,
    _dir: TempDir,
}

impl Dialler {
    async fn start(answer: Option<SocketAddr>) -> Dialler {
        let answer = watch::Sender::new(answer);
        let runtime = ScriptedNames {
            inner: TokioRuntime::new(),
            answer: answer.clone(),
        };
        let dir = TempDir::new();
        let mut config = config(1, &dir);
        config.lookup_ms_max = 500;
        let mut server = Server::start_on(runtime, config, &[(2, loopback(1))], None).await;
        Dialler {
            client: server.client(1).await,
            server,
            answer,
            _dir: dir,
        }
    }

    /// Starts a dialler that has cached the address of `two`, and whose lookups now hang.
    async fn in_outage(two: &mut Server) -> Dialler {
        let mut one = Dialler::start(two.peer_addr).await;
        one.connect().await;
        two.expect_note("up s1 Learner").await;
        one.answer.send_replace(None);
        one.client.send_text("hangup").await;
        two.expect_note("down s1").await;
        one
    }

    async fn dial(&mut self) {
        self.client.send_text("hangup").await;
        self.client.send_text("dial 2").await;
    }

    async fn connect(&mut self) {
        self.dial().await;
        self.server.expect_note("up s2 Learner").await;
    }
}

/// Bug 55. The old address keeps responding, so only the late answer can lead to the new one.
#[tokio::test]
async fn an_answer_that_arrives_after_the_dial_replaces_the_cached_address() {
    let mut old = start_server_2("zk2").await;
    let mut new = start_server_2("zk2").await;
    let mut one = Dialler::in_outage(&mut old).await;
    one.client.send_text("expect 7").await;
    one.connect().await;
    old.expect_note("up s1 Learner").await;
    one.answer.send_replace(new.peer_addr);
    // The pending lookup, if there is one, has now taken its answer.
    one.answer.closed().await;

    one.answer.send_replace(None);
    one.connect().await;
    new.expect_note("up s1 Learner").await;
}

#[tokio::test]
async fn a_cached_address_leads_to_no_unexpected_process() {
    let mut two = start_server_2("staging2").await;
    let mut one = Dialler::in_outage(&mut two).await;
    // The first dial expects nothing, so it must not use the cache at all.
    for _ in 0..2 {
        one.dial().await;
        one.server.expect_note("down").await;
        one.client.send_text("expect 8").await;
    }
    two.end.abort();
    assert_eq!(two.rest_of_notes().await, Vec::<String>::new());
}

#[tokio::test]
async fn a_late_answer_leads_to_the_process_that_has_rejected_the_guess() {
    let mut two = start_server_2("0.0.0.0").await;
    let mut one = Dialler::in_outage(&mut two).await;
    one.client.send_text("expect 8").await;
    one.dial().await;
    two.expect_note("rejected s1").await;
    one.answer.send_replace(two.peer_addr);
    two.expect_note("up s1 Learner").await;
}

#[tokio::test]
async fn a_recovering_server_closes_a_guess_before_the_lookup_ends() {
    let mut two = start_recovering_server_2().await;
    let mut one = Dialler::in_outage(&mut two).await;
    one.client.send_text("expect 7").await;
    one.connect().await;
    one.server.expect_note("down s2").await;
    two.end.abort();
    assert_eq!(two.rest_of_notes().await, Vec::<String>::new());
}

#[tokio::test]
async fn version_14_is_reached_at_a_cached_address_and_gets_only_the_hello() {
    let runtime = TokioRuntime::new();
    let mut two = runtime.listen(loopback(0)).await.expect("listens");
    let mut one = Dialler::start(two.local_addr().ok()).await;
    one.client.send_text("expect 8").await;
    for is_guess in [false, true] {
        one.dial().await;
        let Accepted {
            mut read,
            mut write,
            ..
        } = two.accept().await.expect("is dialled");
        let mut bytes = [0; HELLO_BYTES];
        read.read_exact(&mut bytes).await.expect("receives a hello");
        let hello = Hello::decode(&bytes).expect("it is one");
        assert_eq!(hello.is_guess, is_guess);
        let reply = Hello {
            versions: VERSION_14,
            ..hello.reply()
        };
        write.write_all(&reply.encode()).await.expect("replies");
        one.server.expect_note("up s2 Learner").await;
        one.client.send_text("hangup").await;
        let rest = read.read_to_end(&mut Vec::new()).await;
        assert_eq!(rest.ok(), Some(0));
        one.answer.send_replace(None);
    }
}
