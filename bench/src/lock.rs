//! The requests with which Curator's `InterProcessMutex` acquires and releases an uncontended lock.

use crate::session::Reply;
use gamekeeper_protocol::{Acl, CreateOp, CreateRequest, Request, WriteRequest};

const EPHEMERAL_SEQUENTIAL: i32 = 3;

/// One application thread that takes a lock repeatedly. It has one request in flight.
pub struct Locker {
    lock: String,
    next: Step,
}

enum Step {
    /// Sends this many reads first, so that the threads of a session do not run in lockstep.
    Stagger(usize),
    Create,
    List,
    Delete(String),
}

impl Locker {
    pub fn new(lock: String, thread: usize) -> Locker {
        let next = Step::Stagger(thread % 3);
        Locker { lock, next }
    }

    /// Returns the next request, given the reply to the previous one.
    pub fn advance(&mut self, reply: Option<&Reply>) -> Request {
        let (request, next) = match &self.next {
            Step::Stagger(0) | Step::Create => {
                let create = WriteRequest::Create(CreateRequest {
                    op: CreateOp::Create,
                    path: format!("{}/lock-", self.lock).into(),
                    data: None,
                    acl: Some(Acl::open()),
                    flags: EPHEMERAL_SEQUENTIAL,
                });
                (create.into(), Step::List)
            }
            Step::Stagger(left) => (Request::exists(&self.lock, false), Step::Stagger(left - 1)),
            Step::List => {
                // Without a path the deletion fails, and so does the run.
                let own = reply.and_then(Reply::created_path).unwrap_or_default();
                (Request::get_children(&self.lock, false), Step::Delete(own))
            }
            Step::Delete(own) => (Request::delete(own, -1), Step::Create),
        };
        self.next = next;
        request
    }
}
