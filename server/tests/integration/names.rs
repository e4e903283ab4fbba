//! Dials with a name server that the test controls.

use crate::common::{Server, TempDir, config, loopback};
use gamekeeper_core::base::{Mono, Now, ServerId};
use gamekeeper_runtime::Runtime;
use gamekeeper_tokio::TokioRuntime;
use std::io;
use std::net::SocketAddr;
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

async fn start_server_2() -> Server {
    Server::with_peers(&[(1, loopback(1))], |config| config.me = ServerId(2)).await
}

/// Bug 55. The old address keeps responding, so only the late answer can lead to the new one.
#[tokio::test]
async fn an_answer_that_arrives_after_the_dial_replaces_the_cached_address() {
    let old = start_server_2().await;
    let mut new = start_server_2().await;
    let answer = watch::Sender::new(old.peer_addr);
    let runtime = ScriptedNames {
        inner: TokioRuntime::new(),
        answer: answer.clone(),
    };
    let dir = TempDir::new();
    let mut one = Server::start_on(runtime, config(1, &dir), &[(2, loopback(1))], None).await;
    let mut client = one.client(1).await;
    let mut dial = async || {
        client.send_text("hangup").await;
        client.send_text("dial 2").await;
        one.expect_note("up s2 Learner").await;
    };
    dial().await;

    answer.send_replace(None);
    dial().await;
    answer.send_replace(new.peer_addr);
    // The pending lookup, if there is one, has now taken its answer.
    answer.closed().await;

    answer.send_replace(None);
    dial().await;
    old.end.abort();
    let notes = old.rest_of_notes().await;
    let dials = notes.iter().filter(|note| note.starts_with("up")).count();
    assert!(dials <= 2, "{notes:?}");
    new.expect_note("up s1 Learner").await;
}
