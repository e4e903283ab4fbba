//! Serves four-letter monitoring commands on connections that exceed the client connection limits.
//!
//! A connection without a slot stays open until its first four bytes arrive. If they are a
//! four-letter command with a short response, the driver responds. Otherwise the connection is
//! closed. A new connection evicts the oldest one, so idle connections cannot keep monitoring out.

use super::shared::{ClientEvent, Shared};
use crate::lingering::OVERFLOW_MAX;
use crate::wire::{FrameError, ReadEnd};
use gamekeeper_core::base::ConnId;
use gamekeeper_runtime::{Either, Runtime, race};
use std::collections::VecDeque;
use std::convert::Infallible;
use std::net::SocketAddr;
use std::sync::Arc;
use tokio::io::AsyncReadExt;
use tokio::sync::{Semaphore, oneshot};

/// The commands whose response does not grow with the tree or the number of clients.
const COMMANDS: [&[u8; 4]; 5] = [b"conf", b"isro", b"mntr", b"ruok", b"srvr"];

/// Timeout for the command, ms.
const COMMAND_MS_MAX: u64 = 1_000;

pub(crate) struct Overflow {
    /// The waiting connections, oldest first. Dropping a sender closes its connection.
    waiting: VecDeque<oneshot::Sender<Infallible>>,
    commands: Arc<Semaphore>,
}

impl Overflow {
    pub(crate) fn new() -> Overflow {
        Overflow {
            waiting: VecDeque::new(),
            commands: Arc::new(Semaphore::new(OVERFLOW_MAX)),
        }
    }

    pub(crate) fn add<R: Runtime>(
        &mut self,
        shared: &Arc<Shared<R>>,
        conn: ConnId,
        addr: SocketAddr,
        mut read: R::Read,
        write: R::Write,
    ) {
        self.waiting.retain(|waiting| !waiting.is_closed());
        if self.waiting.len() == OVERFLOW_MAX {
            self.waiting.pop_front();
        }
        let (waiting, evicted) = oneshot::channel();
        self.waiting.push_back(waiting);
        let runtime = &shared.runtime;
        let shared = shared.clone();
        let commands = self.commands.clone();
        runtime.spawn("overflow", async move {
            let deadline = shared.runtime.now().mono.plus_ms(COMMAND_MS_MAX);
            let ended = race(evicted, shared.runtime.sleep_until(deadline));
            // Read more than the command, because closing a socket with unread bytes resets it.
            let mut bytes = Vec::with_capacity(64);
            let command = async {
                while bytes.len() < 4 && read.read_buf(&mut bytes).await.ok()? > 0 {}
                bytes.first_chunk().copied()
            };
            let Either::First(Some(word)) = race(command, ended).await else {
                return;
            };
            if !COMMANDS.contains(&&word) {
                return;
            }
            let Ok(in_flight) = commands.try_acquire_owned() else {
                return;
            };
            let mut client = shared.create_client(conn, addr, write, None);
            client.overflow_permit = Some(in_flight);
            let length = i32::from_be_bytes(word).into();
            client
                .inbound()
                .finish(ReadEnd::Wire(FrameError::Length { length }));
            let _ended = shared.events.send(ClientEvent::Opened(client)).await;
        });
    }
}
