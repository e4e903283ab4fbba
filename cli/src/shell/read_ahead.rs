//! Pipelines the reads of a breadth-first walk, which has one request for each node.

use super::output::Failure;
use super::session::Session;
use gamekeeper_client::{ClientError, InFlight};
use gamekeeper_protocol::{Request, Response};
use std::collections::VecDeque;

/// Maximum number of requests in flight.
const WINDOW: usize = 256;

pub struct ReadAhead<'a> {
    session: &'a Session,
    request: fn(&str, bool) -> Request,
    watch: bool,
    in_flight: VecDeque<(String, InFlight)>,
    /// The number of requests sent.
    sent: usize,
}

/// The result of reading one node.
pub struct Read {
    pub path: String,
    pub outcome: Result<Response, ClientError>,
}

impl<'a> ReadAhead<'a> {
    /// Waits for a connection. An error names `root`.
    pub async fn start(
        session: &'a Session,
        root: &str,
        request: fn(&str, bool) -> Request,
        watch: bool,
    ) -> Result<ReadAhead<'a>, Failure> {
        let connected = session.connected().await;
        connected.map_err(|error| session.explain(error, root))?;
        Ok(ReadAhead {
            session,
            request,
            watch,
            in_flight: VecDeque::new(),
            sent: 0,
        })
    }

    /// Reads the next of the `found` nodes, or returns `None` if all have been read.
    pub async fn next(
        &mut self,
        found: usize,
        path_of: impl Fn(usize) -> String,
    ) -> Result<Option<Read>, Failure> {
        // Refill in bursts, so that many requests share one write to the socket.
        if self.in_flight.len() <= WINDOW / 2 {
            while self.sent < found && self.in_flight.len() < WINDOW {
                let path = path_of(self.sent);
                let sent = self.session.send((self.request)(&path, self.watch)).await;
                let sent = sent.map_err(|error| self.session.explain(error, &path))?;
                self.in_flight.push_back((path, sent));
                self.sent += 1;
            }
        }
        let Some((path, sent)) = self.in_flight.pop_front() else {
            return Ok(None);
        };
        let outcome = sent.outcome().await.map(|(_, response)| response);
        Ok(Some(Read { path, outcome }))
    }
}
