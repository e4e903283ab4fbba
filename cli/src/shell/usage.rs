//! `du`: finds the largest subtrees, by number of nodes and by bytes of data.
//!
//! The command reads the tree breadth first, with one pipelined `getChildren2` per node. It
//! transfers no data, because the stat in the response has the length. The result is not a
//! snapshot: a node that is created or deleted meanwhile may or may not be counted.

use super::commands::Line;
use super::output::{Failure, Reply};
use super::read_ahead::{Read, ReadAhead};
use super::session::Session;
use gamekeeper_client::ClientError;
use gamekeeper_protocol::{ErrorCode, Request, Response};
use serde_json::{Value, json};
use std::cmp::Reverse;

/// Maximum number of times that a request is resent after a connection loss.
const RETRIES_MAX: usize = 3;
/// Default number of subtrees in each list.
const LISTED: usize = 10;

/// A node and, once the walk is complete, the totals of its subtree.
#[derive(Default)]
struct Subtree {
    /// The last segment of the path, or the whole path for the first node.
    name: Box<str>,
    parent: usize,
    depth: u32,
    /// Zero for a node that was deleted before it was read.
    nodes: u64,
    bytes: u64,
    /// The number of nodes whose children could not be listed.
    unreadable: u32,
}

/// The nodes found so far. Each comes after its parent.
struct Tree(Vec<Subtree>);

pub async fn run(line: &Line, session: &Session, path: &str) -> Result<Reply, Failure> {
    let listed = line.number('n')?.unwrap_or(LISTED);
    let depth = line.number('d')?.unwrap_or(u32::MAX);
    let mut tree = Tree::new(path);
    let mut reads = ReadAhead::start(session, path, Request::get_children2, false).await?;
    let mut next = 0;
    while let Some(Read { path, mut outcome }) =
        reads.next(tree.0.len(), |index| tree.path(index)).await?
    {
        if outcome == Err(ClientError::ConnectionLoss) {
            outcome = read(session, Request::get_children2(&path, false)).await;
        }
        let is_unreadable = outcome == Err(ClientError::Server(ErrorCode::NoAuth));
        if is_unreadable {
            // Some servers return the stat even if the client lacks the READ permission.
            outcome = read(session, Request::exists(&path, false)).await;
        }
        let added = tree.add(next, outcome, is_unreadable);
        added.map_err(|error| session.explain(error, &path))?;
        next += 1;
    }
    Ok(tree.summarise(listed, depth))
}

/// Sends a read, and resends it if the connection is lost.
async fn read(session: &Session, request: Request) -> Result<Response, ClientError> {
    for _ in 0..RETRIES_MAX {
        match session.send(request.clone()).await?.outcome().await {
            Err(ClientError::ConnectionLoss) => {}
            outcome => return outcome.map(|(_, response)| response),
        }
    }
    Err(ClientError::ConnectionLoss)
}

impl Tree {
    fn new(path: &str) -> Tree {
        Tree(vec![Subtree {
            name: path.into(),
            ..Subtree::default()
        }])
    }

    fn path(&self, mut index: usize) -> String {
        let mut names = Vec::new();
        while index > 0 {
            names.push(&*self.0[index].name);
            index = self.0[index].parent;
        }
        if names.is_empty() {
            return self.0[0].name.to_string();
        }
        names.push(self.0[0].name.trim_end_matches('/'));
        names.reverse();
        names.join("/")
    }

    /// Records the response for a node, and queues its children.
    fn add(
        &mut self,
        index: usize,
        outcome: Result<Response, ClientError>,
        is_unreadable: bool,
    ) -> Result<(), ClientError> {
        let (mut children, length) = match outcome {
            Ok(Response::GetChildren2 { children, stat }) => (children, stat.data_length),
            Ok(Response::Exists { stat }) => (Vec::new(), stat.data_length),
            Ok(other) => unreachable!("unexpected response type: {other:?}"),
            Err(ClientError::Server(ErrorCode::NoAuth)) => (Vec::new(), 0),
            // The node was deleted after its parent was read.
            Err(ClientError::Server(ErrorCode::NoNode)) if index > 0 => return Ok(()),
            Err(error) => return Err(error),
        };
        let node = &mut self.0[index];
        node.nodes = 1;
        node.bytes = u64::try_from(length).unwrap_or(0);
        node.unreadable = is_unreadable.into();
        let depth = node.depth + 1;
        children.sort_unstable();
        self.0.extend(children.into_iter().map(|name| Subtree {
            name: name.into(),
            parent: index,
            depth,
            ..Subtree::default()
        }));
        Ok(())
    }

    /// Adds up the subtrees, and lists the largest ones down to `depth`.
    fn summarise(mut self, listed: usize, depth: u32) -> Reply {
        let first_unreadable = self.0.iter().position(|node| node.unreadable > 0);
        for index in (1..self.0.len()).rev() {
            let (before, rest) = self.0.split_at_mut(index);
            let child = &rest[0];
            let parent = &mut before[rest[0].parent];
            parent.nodes += child.nodes;
            parent.bytes += child.bytes;
            parent.unreadable += child.unreadable;
        }
        let by_nodes = self.largest(listed, depth, |subtree| subtree.nodes);
        let by_bytes = self.largest(listed, depth, |subtree| subtree.bytes);
        let mut lines = vec![format!("{:>10} {:>14}  path", "nodes", "bytes")];
        lines.push(self.row(0));
        for (unit, largest) in [("nodes", &by_nodes), ("bytes", &by_bytes)] {
            lines.extend((!largest.is_empty()).then(|| format!("\nLargest subtrees by {unit}:")));
            lines.extend(largest.iter().map(|index| self.row(*index)));
        }
        let list = |all: &[usize]| all.iter().map(|at| self.json(*at)).collect::<Value>();
        let json = json!({
            "total": self.json(0), "by_nodes": list(&by_nodes), "by_bytes": list(&by_bytes),
        });
        let failure = first_unreadable.map(|first| {
            Failure::Rejected(format!(
                "Insufficient permission : {} (unreadable nodes: {}). The totals leave out the descendants of unreadable nodes; use addauth to include them.",
                self.path(first),
                self.0[0].unreadable
            ))
        });
        Reply {
            failure,
            ..Reply::new(lines.join("\n"), json)
        }
    }

    /// Returns the indices of the largest subtrees, largest first. Among equals, a parent comes
    /// before its children.
    fn largest(&self, listed: usize, depth: u32, size: fn(&Subtree) -> u64) -> Vec<usize> {
        let is_candidate = |index: &usize| {
            let subtree = &self.0[*index];
            subtree.depth <= depth && size(subtree) > 0
        };
        let mut found: Vec<usize> = (1..self.0.len()).filter(is_candidate).collect();
        found.sort_by_key(|index| Reverse(size(&self.0[*index])));
        found.truncate(listed);
        found
    }

    fn row(&self, index: usize) -> String {
        let subtree = &self.0[index];
        let path = self.path(index);
        let note = match subtree.unreadable {
            0 => String::new(),
            count => format!("  (incomplete: {count} unreadable)"),
        };
        format!("{:>10} {:>14}  {path}{note}", subtree.nodes, subtree.bytes)
    }

    fn json(&self, index: usize) -> Value {
        let subtree = &self.0[index];
        json!({
            "path": self.path(index), "nodes": subtree.nodes, "bytes": subtree.bytes,
            "unreadable": subtree.unreadable,
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use gamekeeper_protocol::Stat;

    #[test]
    fn node_that_is_deleted_during_the_walk_is_not_counted() {
        let listing = |children: &[&str]| {
            let children = children.iter().map(ToString::to_string).collect();
            let stat = Stat::default();
            Ok(Response::GetChildren2 { children, stat })
        };
        let gone = || Err(ClientError::Server(ErrorCode::NoNode));
        assert!(Tree::new("/").add(0, gone(), false).is_err());
        let mut tree = Tree::new("/");
        let outcomes = [listing(&["b", "a"]), gone(), listing(&[])];
        for (index, outcome) in outcomes.into_iter().enumerate() {
            tree.add(index, outcome, false).unwrap();
        }
        let json = tree.summarise(9, 9).json;
        let only = json!([{ "path": "/b", "nodes": 1, "bytes": 0, "unreadable": 0 }]);
        assert_eq!(json["total"]["nodes"], 2);
        assert_eq!(json["by_nodes"], only);
    }
}
