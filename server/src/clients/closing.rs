//! The end of a client's connection.
//!
//! A client considers itself connected for as long as it receives frames, so a slow reader would keep
//! its lock while the server's buffer and then the kernel's drain. A closed connection therefore has a
//! deadline that progress does not renew. Until then, the driver writes the remaining output
//! ([`Closing`]), and the reader task waits for the client to receive it and close its side
//! ([`release_socket`]). Otherwise that task resets the connection.

use super::client::{FlushReceiver, FlushSender};
use super::shared::Shared;
use crate::outbound::Outgoing;
use gamekeeper_core::base::Mono;
use gamekeeper_core::base::memory::Account;
use gamekeeper_runtime::{Either, Runtime, Timer, race};
use std::future::{pending, poll_fn};
use std::io;
use std::task::{Context, Poll};
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, copy, sink};

struct ClosedClient<W> {
    outgoing: Outgoing<W>,
    until: Mono,
    flushed: FlushSender,
}

impl<W> ClosedClient<W> {
    /// Ends the outgoing stream, and leaves the socket to the reader task.
    fn finish(self) {
        drop(self.outgoing);
        let _has_no_reader = self.flushed.send(self.until);
    }
}

/// The closed connections of clients that still have output.
pub(crate) struct Closing<W> {
    clients: Vec<ClosedClient<W>>,
}

impl<W: AsyncWrite + Unpin> Closing<W> {
    pub(crate) fn new() -> Closing<W> {
        Closing {
            clients: Vec::new(),
        }
    }

    pub(crate) fn add(&mut self, outgoing: Outgoing<W>, until: Mono, flushed: FlushSender) {
        let client = ClosedClient {
            outgoing,
            until,
            flushed,
        };
        if client.outgoing.backlog() == 0 {
            client.finish();
        } else {
            self.clients.push(client);
        }
    }

    /// The time at which [`Closing::write`] must be called again.
    pub(crate) fn deadline(&self) -> Option<Mono> {
        self.clients.iter().map(|client| client.until).min()
    }

    /// Drops the clients whose memory others need.
    pub(crate) fn evict(&mut self, is_victim: impl Fn(&Account) -> bool) {
        self.clients
            .retain(|client| !client.outgoing.account().as_ref().is_some_and(&is_victim));
    }

    /// Drops the clients whose deadline has passed, and writes what the other sockets accept.
    pub(crate) fn write(&mut self, runtime: &impl Runtime, cx: &mut Context<'_>) {
        if self.clients.is_empty() {
            return;
        }
        // The timer is not enough: a process that resumes after a pause writes before it sees that.
        let now = runtime.now().mono;
        self.clients.retain(|client| now < client.until);
        let has_ended = |client: &mut ClosedClient<W>| client.outgoing.poll_write(cx).is_ready();
        for client in self.clients.extract_if(.., has_ended) {
            if client.outgoing.backlog() == 0 {
                client.finish();
            }
        }
    }

    /// Sends the remaining output after the state machine has halted.
    pub(crate) async fn drain(mut self, runtime: &impl Runtime) {
        let mut timer = runtime.timer();
        poll_fn(|cx| {
            loop {
                self.write(runtime, cx);
                let Some(deadline) = self.deadline() else {
                    return Poll::Ready(());
                };
                timer.arm(deadline);
                if timer.poll_due(cx).is_pending() {
                    return Poll::Pending;
                }
            }
        })
        .await;
    }
}

/// Keeps the socket of a closed connection while its client may need it, or resets it at the deadline.
pub(super) async fn release_socket<R: Runtime>(
    shared: &Shared<R>,
    mut read: R::Read,
    flushed: FlushReceiver,
) {
    if let Ok(until) = flushed.await {
        // The timer comes first, because reading can use up the task's cooperative budget.
        let deadline = shared.runtime.sleep_until(until);
        if let Either::Second(()) = race(deadline, wait_for_delivery(shared, &mut read)).await {
            return;
        }
    }
    R::reset(read);
}

/// Waits until the client has closed its side or the server has halted, and the kernel has sent everything.
async fn wait_for_delivery<R: Runtime>(shared: &Shared<R>, read: &mut R::Read) {
    let runtime = &shared.runtime;
    // If a request arrived at a closed socket, the kernel would reset the connection, and the client could
    // lose its last replies (RFC 9112, section 9.6).
    let closed = wait_for_client_close(read, shared.config.read_ahead_bytes);
    race(closed, shared.events.closed()).await;
    // A client that has closed only its sending side is still reading, and a mere close would leave the
    // rest to the kernel, without any deadline. No event reports an empty queue.
    let mut wait_ms = 1;
    while R::is_sending(read) {
        runtime
            .sleep_until(runtime.now().mono.plus_ms(wait_ms))
            .await;
        wait_ms *= 2;
    }
}

/// Discards at most `bytes_max` of the input, because this work bypasses fair queueing.
async fn wait_for_client_close(read: &mut (impl AsyncRead + Unpin), bytes_max: usize) {
    let mut input = read.take(bytes_max as u64);
    let has_closed = match copy(&mut input, &mut sink()).await {
        Ok(_) => input.limit() > 0,
        // After a TLS error, the client may still be reading.
        Err(error) => error.kind() != io::ErrorKind::InvalidData,
    };
    if !has_closed {
        pending::<()>().await;
    }
}
