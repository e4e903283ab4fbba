//! [`Client`], the handle through which an application uses a session.
//!
//! A handle sends commands to the session's driver and waits for the results. It holds no state of
//! the session and is cheap to clone. Requests are sent in the order in which [`Client::send`] (or
//! the first poll of any other method) submitted them. To pipeline requests, call `send` for each
//! and await the responses later.

use crate::address::Address;
use crate::driver::{Command, Driver};
use crate::error::ClientError;
use crate::limits::COMMANDS_MAX;
use crate::session::{ClientConfig, Outcome, State};
use crate::shared::{Events, Shared};
use crate::tap::Tap;
use bytes::Bytes;
use gamekeeper_protocol::{
    Acl, CreateMode, CreateOp, CreateRequest, ErrorCode, Request, Response, Stat, WriteRequest,
};
use gamekeeper_runtime::Runtime;
use std::sync::Arc;
use tokio::sync::{mpsc, oneshot};

/// A handle of a session. When the last clone is dropped, the session is left to expire;
/// [`Client::close`] ends it immediately.
#[derive(Clone, Debug)]
pub struct Client {
    commands: mpsc::Sender<Command>,
    shared: Arc<Shared>,
}

/// A submitted request whose outcome can be awaited.
#[derive(Debug)]
pub struct InFlight {
    reply: oneshot::Receiver<Outcome>,
    shared: Arc<Shared>,
}

impl InFlight {
    /// Waits for the response, and returns it with the zxid from the reply header.
    ///
    /// # Errors
    ///
    /// See [`ClientError`]. Only `ConnectionLoss` leaves it unknown whether the request took
    /// effect.
    pub async fn outcome(self) -> Outcome {
        match self.reply.await {
            Ok(outcome) => outcome,
            // The driver ended before it received the command.
            Err(_) => Err(self.shared.state().request_error()),
        }
    }
}

/// Panics on a response whose type does not match its request. This cannot happen, because
/// responses are decoded according to their request.
fn mismatch(response: Response) -> ! {
    unreachable!("unexpected response type: {response:?}")
}

impl Client {
    /// Opens a session. Its driver starts to connect immediately.
    ///
    /// # Panics
    ///
    /// When the configuration has no server.
    pub fn open<R: Runtime, T: Tap>(
        rt: &R,
        config: ClientConfig<impl Address<R>>,
        tap: T,
    ) -> (Client, Events) {
        let (commands, receiver) = mpsc::channel(COMMANDS_MAX);
        let shared = Shared::new();
        let driver = Driver::new(rt.clone(), config, tap, receiver, shared.clone());
        rt.spawn("client", driver.run());
        let events = Events {
            shared: shared.clone(),
        };
        (Client { commands, shared }, events)
    }

    /// The state of the session.
    pub fn state(&self) -> State {
        self.shared.state()
    }

    /// Waits until the session is connected or has ended.
    pub async fn ready(&self) -> State {
        self.shared
            .wait_state(|state| matches!(state, State::Connected { .. }))
            .await
    }

    /// Submits a request without waiting for the response.
    ///
    /// # Errors
    ///
    /// The session has ended; nothing was sent.
    pub async fn send(&self, request: Request) -> Result<InFlight, ClientError> {
        let (reply, receiver) = oneshot::channel();
        self.command(Command::Submit { request, reply }).await?;
        Ok(InFlight {
            reply: receiver,
            shared: self.shared.clone(),
        })
    }

    async fn command(&self, command: Command) -> Result<(), ClientError> {
        let sent = self.commands.send(command).await;
        sent.map_err(|_| self.shared.state().request_error())
    }

    /// Sends a request and waits for the response.
    ///
    /// # Errors
    ///
    /// See [`ClientError`]. Only `ConnectionLoss` leaves it unknown whether the request took
    /// effect.
    pub async fn submit(&self, request: impl Into<Request>) -> Outcome {
        self.send(request.into()).await?.outcome().await
    }

    async fn ask(&self, request: impl Into<Request>) -> Result<Response, ClientError> {
        Ok(self.submit(request).await?.1)
    }

    /// Adds a credential and waits until a server has accepted it. The credential is resent on
    /// every later connection of the session.
    ///
    /// # Errors
    ///
    /// `Server(AuthFailed)` if the server rejects the credential, which also makes the session
    /// unusable. Other errors if the session ends first.
    pub async fn add_auth(
        &self,
        scheme: &str,
        secret: impl Into<Bytes>,
    ) -> Result<(), ClientError> {
        let (reply, receiver) = oneshot::channel();
        let scheme = scheme.to_owned();
        let secret = secret.into();
        let command = Command::AddAuth {
            scheme,
            secret,
            reply,
        };
        self.command(command).await?;
        let outcome = receiver.await;
        outcome.unwrap_or_else(|_| Err(self.shared.state().request_error()))
    }

    /// Moves the session to the next server in the list. Pending requests are lost, as if the
    /// connection had failed. Without a connection nothing happens. Until the driver has handled
    /// the switch, [`Client::ready`] may still report the old connection.
    ///
    /// # Errors
    ///
    /// The session has ended.
    pub async fn switch_server(&self) -> Result<(), ClientError> {
        self.command(Command::SwitchServer).await
    }

    /// Stops reading from the current connection for `ms`, to test a server's backpressure.
    /// Requests are still sent, and the read timeout still runs. A pause in progress is not extended.
    ///
    /// # Errors
    ///
    /// The session has ended.
    pub async fn pause_reads(&self, ms: u64) -> Result<(), ClientError> {
        self.command(Command::PauseReads { ms }).await
    }

    /// Closes the session after all previously submitted requests.
    ///
    /// # Errors
    ///
    /// `ConnectionLoss` if the response did not arrive, `Closed` if there was no connection. In
    /// both cases the session ends at the latest when its timeout expires.
    pub async fn close(&self) -> Result<(), ClientError> {
        let (reply, receiver) = oneshot::channel();
        self.command(Command::Close { reply }).await?;
        let outcome = receiver.await;
        outcome.unwrap_or(Err(ClientError::Closed)).map(|_| ())
    }
}

/// Common ZooKeeper operations, with the same errors as [`Client::submit`], which can send any
/// other request.
impl Client {
    /// Creates a node and returns its path, including any sequence number.
    pub async fn create(
        &self,
        path: &str,
        data: impl Into<Bytes>,
        mode: CreateMode,
        acl: Vec<Acl>,
    ) -> Result<Arc<str>, ClientError> {
        let request = WriteRequest::Create(CreateRequest {
            op: CreateOp::Create,
            path: path.into(),
            data: Some(data.into()),
            acl: Some(acl),
            flags: mode.flags(),
        });
        match self.ask(request).await? {
            Response::Create { path } => Ok(path),
            other => mismatch(other),
        }
    }

    /// Deletes a node if it has this version (-1: any).
    pub async fn delete(&self, path: &str, version: i32) -> Result<(), ClientError> {
        self.ask(Request::delete(path, version)).await.map(drop)
    }

    /// Returns a node's stat, or `None` if the node does not exist.
    pub async fn exists(&self, path: &str, watch: bool) -> Result<Option<Stat>, ClientError> {
        match self.ask(Request::exists(path, watch)).await {
            Ok(Response::Exists { stat }) => Ok(Some(stat)),
            Ok(other) => mismatch(other),
            Err(ClientError::Server(ErrorCode::NoNode)) => Ok(None),
            Err(error) => Err(error),
        }
    }

    /// Returns a node's data (which may be null) and stat.
    pub async fn get(&self, path: &str, watch: bool) -> Result<(Option<Bytes>, Stat), ClientError> {
        match self.ask(Request::get_data(path, watch)).await? {
            Response::GetData { data, stat } => Ok((data, stat)),
            other => mismatch(other),
        }
    }

    /// Replaces a node's data if it has this version (-1: any).
    pub async fn set(
        &self,
        path: &str,
        data: impl Into<Bytes>,
        version: i32,
    ) -> Result<Stat, ClientError> {
        let request = Request::set_data(path, data.into(), version);
        match self.ask(request).await? {
            Response::SetData { stat } => Ok(stat),
            other => mismatch(other),
        }
    }

    /// Returns the names of a node's children, in no particular order.
    pub async fn children(&self, path: &str, watch: bool) -> Result<Vec<String>, ClientError> {
        match self.ask(Request::get_children(path, watch)).await? {
            Response::GetChildren { children } => Ok(children),
            other => mismatch(other),
        }
    }

    /// Waits until the server has applied everything committed before the call. The path is
    /// ignored.
    pub async fn sync(&self, path: &str) -> Result<(), ClientError> {
        let path = path.into();
        self.ask(Request::Sync { path }).await.map(drop)
    }

    /// Replaces a node's ACL if the ACL has this version (-1: any).
    pub async fn set_acl(
        &self,
        path: &str,
        acl: Vec<Acl>,
        version: i32,
    ) -> Result<Stat, ClientError> {
        let request = Request::set_acl(path, acl, version);
        match self.ask(request).await? {
            Response::SetAcl { stat } => Ok(stat),
            other => mismatch(other),
        }
    }
}
