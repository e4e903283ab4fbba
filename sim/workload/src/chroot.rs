//! The subtree in which a run works, so that it can use a cluster that holds other data.
//!
//! The workloads use `/mix`, `/register` and so on. The prefix is added to requests and removed
//! from responses, like the chroot of ZooKeeper's client. The history contains the full paths.

use gamekeeper_client::ReceivedEvent;
use gamekeeper_protocol::{
    MultiOp, MultiResult, ReadOp, ReadRequest, Request, Response, WriteRequest,
};
use std::sync::Arc;

/// The prefix of every path of a run; empty for the root of the tree.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct Chroot(String);

impl Chroot {
    /// Creates a chroot from an absolute path. Trailing slashes are ignored; `/` and "" mean the
    /// root.
    pub fn new(path: &str) -> Chroot {
        Chroot(path.trim_end_matches('/').to_owned())
    }

    pub fn path(&self) -> &str {
        if self.0.is_empty() { "/" } else { &self.0 }
    }

    fn add(&self, path: &mut Arc<str>) {
        if !self.0.is_empty() {
            *path = match &**path {
                "/" => self.0.as_str().into(),
                inner => format!("{}{inner}", self.0).into(),
            };
        }
    }

    fn remove(&self, path: &mut Arc<str>) {
        if let Some(inner) = path.strip_prefix(&self.0)
            && !self.0.is_empty()
        {
            *path = if inner.is_empty() { "/" } else { inner }.into();
        }
    }

    /// Adds the prefix to a request.
    pub fn outward(&self, mut request: Request) -> Request {
        match &mut request {
            Request::Read(read) => match read {
                ReadRequest::Exists(r)
                | ReadRequest::GetData(r)
                | ReadRequest::GetChildren(r)
                | ReadRequest::GetChildren2(r) => self.add(&mut r.path),
                ReadRequest::GetAcl { path }
                | ReadRequest::AddWatch { path, .. }
                | ReadRequest::CheckWatches { path, .. }
                | ReadRequest::RemoveWatches { path, .. }
                | ReadRequest::GetEphemerals { prefix: path }
                | ReadRequest::GetAllChildrenNumber { path } => self.add(path),
                ReadRequest::MultiRead(ops) => {
                    for op in ops {
                        let (ReadOp::GetData { path } | ReadOp::GetChildren { path }) = op;
                        self.add(path);
                    }
                }
                ReadRequest::WhoAmI => {}
            },
            Request::Write(write) => match write {
                WriteRequest::Create(r) => self.add(&mut r.path),
                WriteRequest::Delete(r) => self.add(&mut r.path),
                WriteRequest::SetData(r) => self.add(&mut r.path),
                WriteRequest::SetAcl(r) => self.add(&mut r.path),
                WriteRequest::Multi(ops) => {
                    for op in ops {
                        match op {
                            MultiOp::Create(r) => self.add(&mut r.path),
                            MultiOp::Delete(r) => self.add(&mut r.path),
                            MultiOp::SetData(r) => self.add(&mut r.path),
                            MultiOp::Check(r) => self.add(&mut r.path),
                        }
                    }
                }
                WriteRequest::CloseSession | WriteRequest::Reconfig(_) => {}
            },
            Request::Sync { path } => self.add(path),
            Request::Ping | Request::Auth(_) | Request::SetWatches(_) => {}
        }
        request
    }

    /// Removes the prefix from a response.
    pub fn inward(&self, mut response: Response) -> Response {
        match &mut response {
            Response::Create { path } | Response::Create2 { path, .. } => self.remove(path),
            Response::Multi(results) => {
                for result in results {
                    match result {
                        MultiResult::Create { path } | MultiResult::Create2 { path, .. } => {
                            self.remove(path);
                        }
                        MultiResult::Delete
                        | MultiResult::Check
                        | MultiResult::SetData { .. }
                        | MultiResult::GetData { .. }
                        | MultiResult::GetChildren { .. }
                        | MultiResult::Error { .. } => {}
                    }
                }
            }
            Response::GetEphemerals { paths } => {
                for path in paths {
                    self.remove(path);
                }
            }
            Response::Empty
            | Response::AddWatch
            | Response::GetAllChildrenNumber { .. }
            | Response::WhoAmI(_)
            | Response::Exists { .. }
            | Response::GetData { .. }
            | Response::SetData { .. }
            | Response::GetAcl { .. }
            | Response::SetAcl { .. }
            | Response::GetChildren { .. }
            | Response::GetChildren2 { .. }
            | Response::Sync { .. } => {}
        }
        response
    }

    /// Removes the prefix from a watch event.
    pub fn inward_event(&self, mut watched: ReceivedEvent) -> ReceivedEvent {
        self.remove(&mut watched.event.path);
        watched
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::requests;
    use bytes::Bytes;

    #[test]
    fn prefix_is_added_to_requests_and_removed_from_responses() {
        let root = Chroot::new("/away/");
        assert_eq!(root.path(), "/away");
        let request = root.outward(requests::multi(vec![
            requests::op_check("/a", 1),
            requests::op_set("/", Bytes::new(), 0),
        ]));
        let Request::Write(WriteRequest::Multi(ops)) = request else {
            panic!("{request:?}")
        };
        assert_eq!(&**ops[0].path(), "/away/a");
        assert_eq!(&**ops[1].path(), "/away");
        let path = "/away/q/n-0000000001".into();
        assert_eq!(
            root.inward(Response::Create { path }),
            Response::Create {
                path: "/q/n-0000000001".into()
            }
        );
    }

    #[test]
    fn empty_prefix_changes_nothing() {
        let root = Chroot::new("/");
        assert_eq!(root.path(), "/");
        assert_eq!(
            root.outward(Request::get_data("/a", true)),
            Request::get_data("/a", true)
        );
        let path: Arc<str> = "/a".into();
        let response = Response::Create { path };
        assert_eq!(root.inward(response.clone()), response);
    }
}
