//! Checks a client library against what its application submitted and received.
//!
//! The history contains only what the library sent and received. This module checks that the
//! library's traffic matches what the application requested, and that the library restores the
//! right watches after a reconnect.

use bytes::Bytes;
use gamekeeper_client::WatchLists;
use gamekeeper_protocol::ids::Zxid;
use gamekeeper_protocol::{
    AddWatchMode, ErrorCode, EventType, ReadRequest, Request, Response, WatcherType,
};
use std::collections::{BTreeSet, VecDeque};
use std::ops::RangeInclusive;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

/// The requests of an application to one client object. Clones share them.
#[derive(Clone, Debug, Default)]
pub(crate) struct Application(Arc<Mutex<Submitted>>);

#[derive(Debug, Default)]
struct Submitted {
    /// Requests that were submitted but not sent yet.
    requests: VecDeque<Request>,
    /// The zxids of successful responses that the application has not received yet.
    replies: VecDeque<Zxid>,
    /// The session timeout that the application requested, in ms.
    timeout_ms: u64,
    credentials: Vec<Bytes>,
    /// For each unsent request, the number of credentials that had been added before it.
    credentials_needed: VecDeque<usize>,
    /// The number of credentials sent on the current connection.
    credentials_sent: usize,
}

impl Application {
    fn lock(&self) -> MutexGuard<'_, Submitted> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    pub(crate) fn new(timeout_ms: u32) -> Application {
        let application = Application::default();
        application.lock().timeout_ms = timeout_ms.into();
        application
    }

    /// Records that the application has submitted a request to the library.
    pub(crate) fn record_request(&self, request: Request) {
        let mut state = self.lock();
        let credentials = state.credentials.len();
        state.requests.push_back(request);
        state.credentials_needed.push_back(credentials);
    }

    pub(crate) fn record_credential(&self, secret: Bytes) {
        self.lock().credentials.push(secret);
    }

    pub(crate) fn has_credential(&self, secret: &Bytes) -> bool {
        self.lock().credentials.contains(secret)
    }

    /// Records a completed handshake. `granted` is the range of timeouts that servers grant.
    ///
    /// # Errors
    /// The negotiated timeout is not the requested one clamped to that range.
    pub(crate) fn check_connected(
        &self,
        timeout_ms: u64,
        granted: RangeInclusive<u64>,
    ) -> Result<(), String> {
        let mut state = self.lock();
        state.credentials_sent = 0;
        let expected_ms = state.timeout_ms.clamp(*granted.start(), *granted.end());
        if timeout_ms == expected_ms {
            return Ok(());
        }
        Err(format!(
            "got a timeout of {timeout_ms} ms instead of {expected_ms} ms"
        ))
    }

    /// Records that the library has sent a credential.
    ///
    /// # Errors
    /// The credential is not the next one that the application added.
    pub(crate) fn check_credential_sent(&self, secret: &Bytes) -> Result<(), String> {
        let mut state = self.lock();
        state.credentials_sent += 1;
        if state.credentials.get(state.credentials_sent - 1) == Some(secret) {
            return Ok(());
        }
        Err("sent a credential out of order, or one that the application never added".into())
    }

    /// Records that the library has sent a request.
    ///
    /// # Errors
    /// The request was sent out of order, twice, or before an earlier credential.
    pub(crate) fn check_sent(&self, request: &Request) -> Result<(), String> {
        let mut state = self.lock();
        if state.credentials_needed.pop_front() > Some(state.credentials_sent) {
            return Err(format!(
                "sent {request:?} before the credentials that were added earlier"
            ));
        }
        match state.requests.pop_front() {
            Some(next) if next == *request => Ok(()),
            next => Err(format!(
                "sent {request:?}, but the next submitted request was {next:?}"
            )),
        }
    }

    /// Records that the oldest request timed out waiting for a connection and will not be sent.
    pub(crate) fn record_not_sent(&self) {
        let mut state = self.lock();
        state.requests.pop_front();
        state.credentials_needed.pop_front();
    }

    pub(crate) fn record_response(&self, zxid: Zxid) {
        self.lock().replies.push_back(zxid);
    }

    /// Records that the library has returned a successful response to the application.
    ///
    /// # Errors
    /// The zxid does not match the next response that the library received.
    pub(crate) fn check_returned(&self, zxid: Zxid) -> Result<(), String> {
        match self.lock().replies.pop_front() {
            Some(completed) if completed == zxid => Ok(()),
            completed => Err(format!(
                "returned zxid {zxid} to its caller, but the server sent {completed:?}"
            )),
        }
    }
}

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
enum WatchKind {
    Node,
    Children,
    Persistent,
    Recursive,
}

type Watches = BTreeSet<(WatchKind, Arc<str>)>;

/// The watches that a client should have, derived from its responses and notifications.
#[derive(Debug, Default)]
pub(crate) struct WatchModel {
    watches: Watches,
    /// The watches that the client has re-registered on a new connection. Collected until it sends
    /// or receives anything else.
    reregistered: Option<Watches>,
}

impl WatchModel {
    pub(crate) fn completed(&mut self, request: &Request, result: &Result<Response, ErrorCode>) {
        let Request::Read(request) = request else {
            return;
        };
        let (kind, path) = match (request, result) {
            (ReadRequest::Exists(read), Ok(_) | Err(ErrorCode::NoNode))
            | (ReadRequest::GetData(read), Ok(_))
                if read.watch =>
            {
                (WatchKind::Node, &read.path)
            }
            (ReadRequest::GetChildren(read) | ReadRequest::GetChildren2(read), Ok(_))
                if read.watch =>
            {
                (WatchKind::Children, &read.path)
            }
            (ReadRequest::AddWatch { path, mode }, Ok(_)) => match mode {
                AddWatchMode::Persistent => (WatchKind::Persistent, path),
                AddWatchMode::PersistentRecursive => (WatchKind::Recursive, path),
            },
            (ReadRequest::RemoveWatches { path, kind }, Ok(_)) => {
                let removed = match kind {
                    WatcherType::Children => Some(WatchKind::Children),
                    WatcherType::Data => Some(WatchKind::Node),
                    WatcherType::Any => None,
                    WatcherType::Persistent => Some(WatchKind::Persistent),
                    WatcherType::PersistentRecursive => Some(WatchKind::Recursive),
                };
                let is_removed = |kind| removed.is_none_or(|removed| removed == kind);
                self.watches
                    .retain(|(kind, watched)| watched != path || !is_removed(*kind));
                return;
            }
            _ => return,
        };
        self.watches.insert((kind, path.clone()));
    }

    pub(crate) fn notified(&mut self, event: EventType, path: &Arc<str>) {
        let fired: &[WatchKind] = match event {
            EventType::NodeCreated | EventType::NodeDataChanged => &[WatchKind::Node],
            EventType::NodeChildrenChanged => &[WatchKind::Children],
            EventType::NodeDeleted => &[WatchKind::Node, WatchKind::Children],
        };
        for kind in fired {
            self.watches.remove(&(*kind, path.clone()));
        }
    }

    pub(crate) fn connected(&mut self) {
        self.reregistered = Some(Watches::new());
    }

    pub(crate) fn record_reregistration(&mut self, lists: &WatchLists) {
        let watches = self.reregistered.get_or_insert_default();
        for (kind, paths) in [
            (WatchKind::Node, &lists.data),
            (WatchKind::Node, &lists.exist),
            (WatchKind::Children, &lists.child),
            (WatchKind::Persistent, &lists.persistent),
            (WatchKind::Recursive, &lists.recursive),
        ] {
            watches.extend(paths.iter().map(|path| (kind, path.clone())));
        }
    }

    /// Checks the watches that the client has re-registered on a new connection.
    ///
    /// # Errors
    /// They differ from the watches that it had before.
    pub(crate) fn check_reregistered(&mut self) -> Result<(), String> {
        let Some(watches) = self.reregistered.take() else {
            return Ok(());
        };
        match watches.symmetric_difference(&self.watches).next() {
            None => Ok(()),
            Some((kind, path)) if watches.contains(&(*kind, path.clone())) => Err(format!(
                "re-registered a watch on {path} ({kind:?}) that it did not have"
            )),
            Some((kind, path)) => Err(format!(
                "did not re-register its watch on {path} ({kind:?}) after reconnecting"
            )),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn duplicated_reordered_and_dropped_requests_are_detected() {
        let [a, b] = ["/a", "/b"].map(|path| Request::get_data(path, false));
        let application = Application::default();
        application.record_request(a.clone());
        application.record_request(b.clone());
        assert!(application.check_sent(&b).is_err(), "too early");
        assert!(application.check_sent(&b).is_ok());
        assert!(application.check_sent(&b).is_err(), "twice");
        application.record_response(Zxid(1));
        application.record_response(Zxid(2));
        assert!(application.check_returned(Zxid(2)).is_err());
    }

    #[test]
    fn a_forgotten_watch_is_detected() {
        let mut model = WatchModel::default();
        for path in ["/a", "/b"] {
            let missing = Err(ErrorCode::NoNode);
            model.completed(&Request::exists(path, true), &missing);
            model.completed(&Request::get_data("/c", true), &missing);
        }
        model.notified(EventType::NodeCreated, &"/b".into());
        let reregister = |model: &mut WatchModel, exist: &[&str]| {
            model.connected();
            model.record_reregistration(&WatchLists {
                exist: exist.iter().map(|path| (*path).into()).collect(),
                ..WatchLists::default()
            });
            model.check_reregistered()
        };
        assert_eq!(reregister(&mut model, &["/a"]), Ok(()));
        assert!(reregister(&mut model, &[]).is_err());
        assert!(reregister(&mut model, &["/a", "/b"]).is_err());
    }
}
