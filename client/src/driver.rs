//! Runs one [`ClientSession`]: connects it to its socket, its timer and its callers.
//!
//! One task polls everything in a fixed order (dial, read, commands, timer, write) until there is
//! no progress. `select!` would choose an order at random, which would make simulator runs
//! irreproducible. The session makes all decisions; the driver passes each output to the session's
//! observer, the [`Tap`], and then executes it.

use crate::address::{Address, Dial};
use crate::error::ClientError;
use crate::frame::FrameDecoder;
use crate::limits::{OUTSTANDING_MAX, READ_CHUNK_BYTES, READS_PER_WAKE_MAX};
use crate::session::{ClientConfig, ClientSession, Input, Outcome, Output, RequestId};
use crate::shared::Shared;
use crate::tap::Tap;
use bytes::{Buf, Bytes, BytesMut};
use gamekeeper_protocol::Request;
use gamekeeper_runtime::{Runtime, Timer};
use std::collections::BTreeMap;
use std::future::poll_fn;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::sync::{mpsc, oneshot};

/// A command from a handle to the driver.
#[derive(Debug)]
pub(crate) enum Command {
    Submit {
        request: Request,
        reply: oneshot::Sender<Outcome>,
    },
    AddAuth {
        scheme: String,
        secret: Bytes,
        reply: oneshot::Sender<Result<(), ClientError>>,
    },
    Close {
        reply: oneshot::Sender<Outcome>,
    },
    SwitchServer,
    PauseReads {
        ms: u64,
    },
}

/// A caller that waits for a result.
#[derive(Debug)]
enum Waiter {
    Request(oneshot::Sender<Outcome>),
    Auth(oneshot::Sender<Result<(), ClientError>>),
}

/// A connection with its receive and send buffers.
struct Connection<R: Runtime> {
    read: R::Read,
    write: R::Write,
    frame_decoder: FrameDecoder,
    unsent: BytesMut,
    /// The stream has ended. Frames received before are still handled.
    ended: bool,
    /// The connection is not read until this timer fires.
    read_pause: Option<R::Timer>,
}

pub(crate) struct Driver<R: Runtime, T: Tap> {
    rt: R,
    servers: Vec<Box<dyn Address<R>>>,
    session: ClientSession,
    tap: T,
    commands: mpsc::Receiver<Command>,
    shared: Arc<Shared>,
    waiters: BTreeMap<RequestId, Waiter>,
    next_id: u64,
    dial: Option<Dial<R>>,
    connection: Option<Connection<R>>,
    timer: R::Timer,
    outputs: Vec<Output>,
}

impl<R: Runtime, T: Tap> Driver<R, T> {
    pub(crate) fn new(
        rt: R,
        config: ClientConfig<impl Address<R>>,
        tap: T,
        commands: mpsc::Receiver<Command>,
        shared: Arc<Shared>,
    ) -> Driver<R, T> {
        let session = ClientSession::new(config.without_addresses());
        Driver {
            timer: rt.timer(),
            rt,
            servers: config
                .servers
                .into_iter()
                .map(|server| Box::new(server) as _)
                .collect(),
            session,
            tap,
            commands,
            shared,
            waiters: BTreeMap::new(),
            next_id: 0,
            dial: None,
            connection: None,
            outputs: Vec::new(),
        }
    }

    pub(crate) async fn run(mut self) {
        self.step(Input::Start);
        poll_fn(|cx| self.poll(cx)).await;
    }

    fn poll(&mut self, cx: &mut Context<'_>) -> Poll<()> {
        loop {
            let mut progressed = self.poll_dial(cx);
            progressed |= self.poll_read(cx);
            progressed |= self.poll_commands(cx);
            progressed |= self.poll_timer(cx);
            progressed |= self.poll_write(cx);
            if self.session.is_over() {
                return Poll::Ready(());
            }
            if !progressed {
                return Poll::Pending;
            }
        }
    }

    /// Handles one input and executes the outputs.
    fn step(&mut self, input: Input) {
        let now = self.rt.now().mono;
        let mut outputs = std::mem::take(&mut self.outputs);
        self.session.step(now, input, &mut outputs);
        for output in outputs.drain(..) {
            self.tap.on_output(&output);
            self.execute(output);
        }
        self.outputs = outputs;
        if let Some(deadline) = self.session.deadline() {
            self.timer.arm(deadline);
        }
    }

    fn execute(&mut self, output: Output) {
        match output {
            Output::Connect { server } => self.dial = Some(self.servers[server].dial(&self.rt)),
            Output::Send { frame, .. } => {
                let connection = self.connection.as_mut().expect("sent without a connection");
                connection.unsent.extend_from_slice(&frame);
            }
            Output::Drop { server, reason } => {
                tracing::debug!(server = ?self.servers[server], ?reason, "connection closed");
                self.dial = None;
                self.connection = None;
            }
            Output::Reply {
                id, zxid, result, ..
            } => {
                let outcome = result.map(|r| (zxid, r)).map_err(ClientError::Server);
                self.complete(id, outcome);
            }
            Output::Lost { id, .. } => self.complete(id, Err(ClientError::ConnectionLoss)),
            Output::Rejected { id, error } => self.complete(id, Err(error)),
            Output::AuthReply { id, error } => {
                if let Some(Waiter::Auth(reply)) = id.and_then(|id| self.waiters.remove(&id)) {
                    // The caller may have stopped waiting.
                    let _ = reply.send(error.map_or(Ok(()), |e| Err(ClientError::Server(e))));
                }
            }
            Output::Event(event) => self.shared.push_event(event),
            Output::State(state) => self.shared.set_state(state),
            Output::SetWatchesReply { .. } | Output::PingReply { .. } => {}
        }
    }

    fn complete(&mut self, id: RequestId, outcome: Outcome) {
        // Sending fails if the caller has stopped waiting, which is not an error.
        match self.waiters.remove(&id) {
            Some(Waiter::Request(reply)) => drop(reply.send(outcome)),
            Some(Waiter::Auth(reply)) => drop(reply.send(outcome.map(|_| ()))),
            None => {}
        }
    }

    fn poll_dial(&mut self, cx: &mut Context<'_>) -> bool {
        let Some(dial) = &mut self.dial else {
            return false;
        };
        let Poll::Ready(dialled) = dial.as_mut().poll(cx) else {
            return false;
        };
        self.dial = None;
        match dialled {
            Ok((read, write)) => {
                self.connection = Some(Connection {
                    read,
                    write,
                    frame_decoder: FrameDecoder::default(),
                    unsent: BytesMut::new(),
                    ended: false,
                    read_pause: None,
                });
                self.step(Input::Connected);
            }
            Err(error) => {
                self.tap.on_error(&error);
                self.step(Input::Disconnected);
            }
        }
        true
    }

    /// Reads frames and passes them to the session while the event queue has capacity.
    fn poll_read(&mut self, cx: &mut Context<'_>) -> bool {
        let mut progressed = false;
        for _ in 0..READS_PER_WAKE_MAX {
            progressed |= self.feed_frames(cx);
            let Some(connection) = &mut self.connection else {
                return progressed;
            };
            connection
                .read_pause
                .take_if(|timer| timer.poll_due(cx).is_ready());
            if connection.read_pause.is_some() {
                return progressed;
            }
            if connection.ended {
                if self.shared.has_capacity(cx) {
                    self.step(Input::Disconnected);
                    return true;
                }
                return progressed;
            }
            let mut chunk = [std::mem::MaybeUninit::uninit(); READ_CHUNK_BYTES];
            let mut chunk = ReadBuf::uninit(&mut chunk);
            match Pin::new(&mut connection.read).poll_read(cx, &mut chunk) {
                Poll::Pending => return progressed,
                Poll::Ready(Ok(())) if !chunk.filled().is_empty() => {
                    connection.frame_decoder.feed(chunk.filled());
                }
                Poll::Ready(Ok(())) => connection.ended = true,
                Poll::Ready(Err(error)) => {
                    connection.ended = true;
                    self.tap.on_error(&error);
                }
            }
            progressed = true;
        }
        progressed
    }

    fn feed_frames(&mut self, cx: &mut Context<'_>) -> bool {
        let mut progressed = false;
        while self.shared.has_capacity(cx) {
            let Some(connection) = &mut self.connection else {
                break;
            };
            match connection.frame_decoder.next_frame() {
                Ok(Some(frame)) => self.step(Input::Frame(frame)),
                Ok(None) => break,
                Err(_) => self.step(Input::Disconnected),
            }
            progressed = true;
        }
        progressed
    }

    /// Handles commands while the session is below its limit of outstanding requests.
    fn poll_commands(&mut self, cx: &mut Context<'_>) -> bool {
        let mut progressed = false;
        while !self.session.is_over() && self.session.outstanding() < OUTSTANDING_MAX {
            let Poll::Ready(command) = self.commands.poll_recv(cx) else {
                break;
            };
            progressed = true;
            self.command(command);
        }
        progressed
    }

    fn command(&mut self, command: Option<Command>) {
        let id = RequestId(self.next_id);
        self.next_id += 1;
        match command {
            Some(Command::Submit { request, reply }) => {
                self.waiters.insert(id, Waiter::Request(reply));
                self.step(Input::Submit { id, request });
            }
            Some(Command::AddAuth {
                scheme,
                secret,
                reply,
            }) => {
                self.waiters.insert(id, Waiter::Auth(reply));
                self.step(Input::AddAuth { id, scheme, secret });
            }
            Some(Command::Close { reply }) => {
                self.waiters.insert(id, Waiter::Request(reply));
                self.step(Input::Close { id });
            }
            Some(Command::SwitchServer) => self.step(Input::SwitchServer),
            Some(Command::PauseReads { ms }) => {
                if let Some(connection) = &mut self.connection {
                    let timer = connection.read_pause.get_or_insert_with(|| self.rt.timer());
                    timer.arm(self.rt.now().mono.plus_ms(ms));
                }
            }
            // The last handle was dropped, so the session can no longer be closed.
            None => self.step(Input::Abandon),
        }
    }

    fn poll_timer(&mut self, cx: &mut Context<'_>) -> bool {
        let due = self.timer.poll_due(cx).is_ready();
        if due {
            self.step(Input::Timer);
        }
        due
    }

    fn poll_write(&mut self, cx: &mut Context<'_>) -> bool {
        let mut progressed = false;
        while let Some(connection) = self
            .connection
            .as_mut()
            .filter(|connection| !connection.unsent.is_empty())
        {
            match Pin::new(&mut connection.write).poll_write(cx, &connection.unsent) {
                Poll::Pending => break,
                Poll::Ready(Ok(bytes)) if bytes > 0 => connection.unsent.advance(bytes),
                Poll::Ready(Ok(_) | Err(_)) => self.step(Input::Disconnected),
            }
            progressed = true;
        }
        if let Some(connection) = &mut self.connection {
            // The next read reports any failure.
            let _flushed = Pin::new(&mut connection.write).poll_flush(cx);
        }
        progressed
    }
}
