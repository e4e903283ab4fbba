//! What an application asked of its client library, and what it was told.
//!
//! The history has what the library sent and got. Whether that is what the application asked for, and whether it
//! watches what it should, is compared here.

use bytes::Bytes;
use gamekeeper_client::WatchLists;
use gamekeeper_core::base::Zxid;
use gamekeeper_core::proto::{
    AddWatchMode, ErrorCode, EventType, ReadRequest, Request, Response, WatcherType,
};
use std::collections::{BTreeSet, VecDeque};
use std::ops::RangeInclusive;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

/// The requests of an application to one client object. Clones share them.
#[derive(Clone, Debug, Default)]
pub(crate) struct Application(Arc<Mutex<Asked>>);

#[derive(Debug, Default)]
struct Asked {
    /// Not sent yet.
    requests: VecDeque<Request>,
    /// The zxids of successful answers that the application has not got yet.
    answers: VecDeque<Zxid>,
    /// The session timeout that it asked for, ms.
    timeout_ms: u64,
    credentials: Vec<Bytes>,
    /// How many of them the application had added when it asked for each unsent request.
    credentials_needed: VecDeque<usize>,
    /// How many of them were sent on the current connection.
    credentials_sent: usize,
}

impl Application {
    fn lock(&self) -> MutexGuard<'_, Asked> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    pub(crate) fn new(timeout_ms: u32) -> Application {
        let application = Application::default();
        application.lock().timeout_ms = timeout_ms.into();
        application
    }

    pub(crate) fn asks(&self, request: Request) {
        let mut asked = self.lock();
        let credentials = asked.credentials.len();
        asked.requests.push_back(request);
        asked.credentials_needed.push_back(credentials);
    }

    pub(crate) fn adds_credential(&self, secret: Bytes) {
        self.lock().credentials.push(secret);
    }

    /// A new connection has a session. `granted` are the timeouts that servers grant.
    ///
    /// # Errors
    /// The timeout is not the nearest one to what the application asked for.
    pub(crate) fn is_connected(
        &self,
        timeout_ms: u64,
        granted: RangeInclusive<u64>,
    ) -> Result<(), String> {
        let mut asked = self.lock();
        asked.credentials_sent = 0;
        let expected_ms = asked.timeout_ms.clamp(*granted.start(), *granted.end());
        if timeout_ms == expected_ms {
            return Ok(());
        }
        Err(format!(
            "got a timeout of {timeout_ms} ms instead of {expected_ms} ms"
        ))
    }

    /// # Errors
    /// It is not the next one of the application's credentials.
    pub(crate) fn is_credential_sent(&self, secret: &Bytes) -> Result<(), String> {
        let mut asked = self.lock();
        asked.credentials_sent += 1;
        if asked.credentials.get(asked.credentials_sent - 1) == Some(secret) {
            return Ok(());
        }
        Err("sent a credential that is not the next one of its application".into())
    }

    /// # Errors
    /// The application asked for something else before, or did not ask for this again.
    pub(crate) fn is_sent(&self, request: &Request) -> Result<(), String> {
        let mut asked = self.lock();
        if asked.credentials_needed.pop_front() > Some(asked.credentials_sent) {
            return Err(format!(
                "sent {request:?} before the credentials that were added earlier"
            ));
        }
        match asked.requests.pop_front() {
            Some(asked) if asked == *request => Ok(()),
            asked => Err(format!("sent {request:?}, but was to send {asked:?}")),
        }
    }

    /// The oldest request waited too long for a connection, and will not be sent.
    pub(crate) fn is_given_up(&self) {
        let mut asked = self.lock();
        asked.requests.pop_front();
        asked.credentials_needed.pop_front();
    }

    pub(crate) fn is_answered(&self, zxid: Zxid) {
        self.lock().answers.push_back(zxid);
    }

    /// # Errors
    /// The next answer was another one.
    pub(crate) fn is_told(&self, zxid: Zxid) -> Result<(), String> {
        match self.lock().answers.pop_front() {
            Some(answered) if answered == zxid => Ok(()),
            answered => Err(format!(
                "told its caller of zxid {zxid}, but was answered {answered:?}"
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

/// The watches that a client has, by what it was answered and told.
#[derive(Debug, Default)]
pub(crate) struct WatchModel {
    watches: Watches,
    /// What the client asked for on a new connection, until it sends or gets something else.
    asked_again: Option<Watches>,
}

impl WatchModel {
    pub(crate) fn answered(&mut self, request: &Request, result: &Result<Response, ErrorCode>) {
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
        self.asked_again = Some(Watches::new());
    }

    pub(crate) fn asks_again(&mut self, lists: &WatchLists) {
        let asked = self.asked_again.get_or_insert_default();
        for (kind, paths) in [
            (WatchKind::Node, &lists.data),
            (WatchKind::Node, &lists.exist),
            (WatchKind::Children, &lists.child),
            (WatchKind::Persistent, &lists.persistent),
            (WatchKind::Recursive, &lists.recursive),
        ] {
            asked.extend(paths.iter().map(|path| (kind, path.clone())));
        }
    }

    /// The client has asked for everything that it wants to watch on a new connection.
    ///
    /// # Errors
    /// That is not what it watched.
    pub(crate) fn has_asked_again(&mut self) -> Result<(), String> {
        let Some(asked) = self.asked_again.take() else {
            return Ok(());
        };
        match asked.symmetric_difference(&self.watches).next() {
            None => Ok(()),
            Some((kind, path)) if asked.contains(&(*kind, path.clone())) => Err(format!(
                "watches {path} ({kind:?}) again, which it did not watch"
            )),
            Some((kind, path)) => Err(format!(
                "does not watch {path} ({kind:?}) any more after it reconnected"
            )),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::requests;

    #[test]
    fn what_is_sent_twice_too_early_or_never_is_found() {
        let [a, b] = ["/a", "/b"].map(|path| requests::get(path, false));
        let application = Application::default();
        application.asks(a.clone());
        application.asks(b.clone());
        assert!(application.is_sent(&b).is_err(), "too early");
        assert!(application.is_sent(&b).is_ok());
        assert!(application.is_sent(&b).is_err(), "twice");
        application.is_answered(Zxid(1));
        application.is_answered(Zxid(2));
        assert!(application.is_told(Zxid(2)).is_err());
    }

    #[test]
    fn a_forgotten_watch_is_found() {
        let mut model = WatchModel::default();
        for path in ["/a", "/b"] {
            let missing = Err(ErrorCode::NoNode);
            model.answered(&requests::exists(path, true), &missing);
            model.answered(&requests::get("/c", true), &missing);
        }
        model.notified(EventType::NodeCreated, &"/b".into());
        let asks = |model: &mut WatchModel, exist: &[&str]| {
            model.connected();
            model.asks_again(&WatchLists {
                exist: exist.iter().map(|path| (*path).into()).collect(),
                ..WatchLists::default()
            });
            model.has_asked_again()
        };
        assert_eq!(asks(&mut model, &["/a"]), Ok(()));
        assert!(asks(&mut model, &[]).is_err());
        assert!(asks(&mut model, &["/a", "/b"]).is_err());
    }
}
