//! The shell's session with the servers.

use super::endpoint::Endpoint;
use super::read_ahead::ReadAhead;
use super::{Failure, ShellOptions};
use crate::hosts::ConnectString;
use gamekeeper_client::{Client, ClientConfig, ClientError, InFlight, Output, State, Tap};
use gamekeeper_protocol::{
    DeleteRequest, ErrorCode, MultiOp, MultiResult, Request, Response, WriteRequest,
};
use gamekeeper_tokio::TokioRuntime;
use gamekeeper_tokio::tls::Tls;
use gamekeeper_workload::Chroot;
use std::io;
use std::mem::take;
use std::sync::{Arc, Mutex, OnceLock};
use std::time::Duration;
use tokio::sync::Notify;

/// Backoff after every server has been tried without success, in ms.
const BACKOFF_MS: u32 = 500;

/// Maximum number of nodes that are deleted in one transaction.
const DELETES_MAX: usize = 500;
/// Maximum total length of their paths, which keeps the request well within a server's limits.
const DELETED_PATH_BYTES_MAX: usize = 64 << 10;

#[derive(Clone)]
pub struct Session {
    pub client: Client,
    chroot: Chroot,
    /// Notified when every server has been tried without success.
    unreachable: Arc<Notify>,
    /// The TLS error, if the client or a server rejected the handshake.
    tls_error: Arc<OnceLock<String>>,
    /// The last failure to resolve a name since the session was connected.
    lookup_error: Arc<Mutex<Option<String>>>,
    wait: Option<Duration>,
}

impl Session {
    /// Starts connecting.
    ///
    /// # Errors
    ///
    /// The connect string or the TLS settings are invalid.
    pub fn open(options: &ShellOptions, print: Print) -> Result<Session, Failure> {
        let connect = ConnectString::parse(&options.server)
            .map_err(|error| Failure::Usage(format!("{error:#}")))?;
        let file = options.client_configuration.as_deref();
        let tls = file
            .map_or(Ok(None), Tls::load_client)
            .map_err(Failure::Usage)?;
        let config = ClientConfig {
            servers: Endpoint::shuffled(connect.hosts, tls),
            timeout_ms: options.timeout,
            backoff_ms: BACKOFF_MS,
            read_only: options.read_only,
        };
        let unreachable = Arc::new(Notify::new());
        let tls_error = Arc::new(OnceLock::new());
        let lookup_error = Arc::new(Mutex::new(None));
        let chroot = Chroot::new(&connect.chroot);
        let notices = Notices {
            print,
            chroot: chroot.clone(),
            endpoints: config.servers.clone(),
            connected: false,
            unreachable: unreachable.clone(),
            tls_error: tls_error.clone(),
            lookup_error: lookup_error.clone(),
        };
        let (client, _) = Client::open(&TokioRuntime::new(), config, notices);
        let wait = Duration::from_millis(options.timeout.into());
        Ok(Session {
            client,
            chroot,
            unreachable,
            tls_error,
            lookup_error,
            wait: options.waitforconnection.then_some(wait),
        })
    }

    /// Waits for a connection. Fails once every server has been tried or, with
    /// `-waitforconnection`, after a whole session timeout.
    pub async fn connected(&self) -> Result<(), ClientError> {
        let time_out = async {
            match self.wait {
                Some(wait) => tokio::time::sleep(wait).await,
                None => self.unreachable.notified().await,
            }
        };
        tokio::select! {
            biased;
            // If the session has ended, the request itself returns the error.
            _ = self.client.ready() => Ok(()),
            () = time_out => Err(ClientError::NotSent),
        }
    }

    /// Waits for a connection, then adds a credential.
    pub async fn add_auth(&self, scheme: &str, secret: String) -> Result<(), ClientError> {
        self.connected().await?;
        self.client.add_auth(scheme, secret).await
    }

    /// Returns this session without its chroot, and the corresponding absolute path, so that the
    /// caller can reach the nodes under `/zookeeper`. The root is returned as the empty path.
    pub fn at_root(&self, path: &str) -> (Session, String) {
        let session = Session {
            chroot: Chroot::default(),
            ..self.clone()
        };
        let path = format!("{}{path}", self.chroot.path().trim_end_matches('/'));
        (session, path.trim_end_matches('/').to_owned())
    }

    /// Submits a request without waiting for a connection or for the response. The chroot is not
    /// removed from the paths in the response.
    pub async fn send(&self, request: Request) -> Result<InFlight, ClientError> {
        self.client.send(self.chroot.outward(request)).await
    }

    /// Sends a request and waits for the response. Errors name the path.
    pub async fn ask(&self, path: &str, request: impl Into<Request>) -> Result<Response, Failure> {
        let reply = async {
            self.connected().await?;
            self.send(request.into()).await?.outcome().await
        };
        match reply.await {
            Ok((_, response)) => Ok(self.chroot.inward(response)),
            Err(error) => Err(self.explain(error, path)),
        }
    }

    /// Describes a failed request. If there was no connection, includes the known cause.
    pub fn explain(&self, error: ClientError, path: &str) -> Failure {
        let was_not_sent = error == ClientError::NotSent;
        let lookup_error = self.lookup_error.lock().expect("no holder panics").clone();
        match (Failure::of(error, path), self.tls_error.get(), lookup_error) {
            (_, Some(tls_error), _) if was_not_sent => Failure::Rejected(tls_error.clone()),
            (Failure::Rejected(line), None, Some(cause)) if was_not_sent => {
                Failure::Rejected(format!("{line} ({cause})"))
            }
            (failure, _, _) => failure,
        }
    }

    pub async fn children(&self, path: &str, watch: bool) -> Result<Vec<String>, Failure> {
        match self.ask(path, Request::get_children(path, watch)).await? {
            Response::GetChildren { children } => Ok(children),
            other => unreachable!("unexpected response type: {other:?}"),
        }
    }

    /// Lists a node and all its descendants in zkCli.sh's order: first the children of a node, then
    /// the descendants of each child.
    pub async fn subtree(&self, path: &str, watch: bool) -> Result<Vec<String>, Failure> {
        let mut found = vec![path.to_owned()];
        // For each node in `found`, the positions of its children there.
        let mut children = Vec::new();
        let mut reads = ReadAhead::start(self, path, Request::get_children, watch).await?;
        while let Some(read) = reads.next(found.len(), |at| found[at].clone()).await? {
            let mut names = match read.outcome {
                Ok(Response::GetChildren { children }) => children,
                Ok(other) => unreachable!("unexpected response type: {other:?}"),
                // The node was deleted after its parent was read.
                Err(ClientError::Server(ErrorCode::NoNode)) if read.path != path => Vec::new(),
                Err(error) => return Err(self.explain(error, &read.path)),
            };
            names.sort();
            let parent = read.path.trim_end_matches('/');
            children.push(found.len()..found.len() + names.len());
            found.extend(names.iter().map(|name| format!("{parent}/{name}")));
        }
        let mut listed = vec![path.to_owned()];
        let mut unlisted = vec![0];
        while let Some(parent) = unlisted.pop() {
            listed.extend(found[children[parent].clone()].iter_mut().map(take));
            unlisted.extend(children[parent].clone().rev());
        }
        Ok(listed)
    }

    /// Deletes a node and all its descendants, children before parents.
    pub async fn delete_subtree(&self, path: &str) -> Result<(), Failure> {
        let paths = self.subtree(path, false).await?;
        let paths: Vec<&str> = paths.iter().rev().map(String::as_str).collect();
        let longest = paths.iter().map(|path| path.len()).max().unwrap_or(1);
        let batch = DELETED_PATH_BYTES_MAX / (self.chroot.path().len() + longest);
        for paths in paths.chunks(batch.clamp(1, DELETES_MAX)) {
            let delete = |path: &&str| {
                let path = (*path).into();
                let version = -1;
                MultiOp::Delete(DeleteRequest { path, version })
            };
            let deletes = Request::Write(WriteRequest::Multi(paths.iter().map(delete).collect()));
            let Response::Multi(results) = self.ask(path, deletes).await? else {
                unreachable!("the response to a multi is a list of results");
            };
            for (path, result) in paths.iter().zip(results) {
                // The operations before the failed one have code 0.
                if let MultiResult::Error { err } = result
                    && err != 0
                {
                    let code = ErrorCode::from_wire(err).unwrap_or(ErrorCode::SystemError);
                    return Err(Failure::of(ClientError::Server(code), path));
                }
            }
        }
        Ok(())
    }
}

/// Prints a notice while a command or the prompt may be in progress.
pub type Print = Arc<dyn Fn(String) + Send + Sync>;

/// Prints session state changes and watch events.
struct Notices {
    print: Print,
    chroot: Chroot,
    endpoints: Vec<Endpoint>,
    connected: bool,
    unreachable: Arc<Notify>,
    tls_error: Arc<OnceLock<String>>,
    lookup_error: Arc<Mutex<Option<String>>>,
}

impl Tap for Notices {
    fn on_error(&mut self, error: &io::Error) {
        match error.kind() {
            io::ErrorKind::InvalidData => {
                self.tls_error.get_or_init(|| error.to_string());
            }
            io::ErrorKind::NotFound => {
                *self.lookup_error.lock().expect("no holder panics") = Some(error.to_string());
            }
            _ => {}
        }
    }

    fn on_output(&mut self, output: &Output) {
        let (state, event) = match output {
            Output::Event(watched) => {
                let event = self.chroot.inward_event(watched.clone()).event;
                let text = format!("{:?} path:{}", event.kind, event.path);
                ("SyncConnected", text)
            }
            Output::State(state) => {
                self.connected = matches!(state, State::Connected { .. });
                if self.connected {
                    self.endpoints.iter().for_each(Endpoint::forget_attempts);
                    *self.lookup_error.lock().expect("no holder panics") = None;
                }
                let state = match state {
                    State::Connected { .. } => "SyncConnected",
                    State::Disconnected => "Disconnected",
                    State::Expired => "Expired",
                    State::AuthFailed => "AuthFailed",
                    State::Connecting | State::Closed => return,
                };
                (state, "None path:null".into())
            }
            Output::Drop { .. } => {
                if !self.connected && self.endpoints.iter().all(Endpoint::is_exhausted) {
                    self.endpoints.iter().for_each(Endpoint::forget_attempts);
                    self.unreachable.notify_waiters();
                }
                return;
            }
            _ => return,
        };
        (self.print)(format!(
            "\nWATCHER::\n\nWatchedEvent state:{state} type:{event}\n"
        ));
    }
}
