//! Reads the tree before the first client is accepted, for `--exclusive`: the checker must know the
//! initial state.
//!
//! All nodes must be read at the same zxid. If the tree changes during an attempt, it is read
//! again. If every attempt fails, other clients are evidently using the cluster.

use anyhow::{Context as _, anyhow};
use gamekeeper_checker::history::{ServerDeletion, Start, StartNode, Value};
use gamekeeper_client::{Client, ClientConfig, ClientError, State};
use gamekeeper_protocol::path::ZOOKEEPER;
use gamekeeper_protocol::{ErrorCode, ReadRequest, Request, Response};
use gamekeeper_tokio::TokioRuntime;
use gamekeeper_workload::convert;
use std::collections::VecDeque;
use std::net::SocketAddr;
use std::path::Path;
use std::time::Duration;

const NODES_MAX: usize = 50_000;
/// Maximum number of attempts to read the tree.
const TRIES: usize = 10;
/// Timeout for all attempts together.
const WAIT: Duration = Duration::from_secs(60);
/// Pause between two attempts.
const RETRY: Duration = Duration::from_millis(300);
const TIMEOUT_MS: u32 = 10_000;

/// Why an attempt failed.
enum ReadFailure {
    /// The tree changed during the attempt, or the connection was lost.
    Retry,
    Permanent(String),
}

fn failure(path: &str, error: ClientError) -> ReadFailure {
    match error {
        // The node was deleted after its parent's children were listed.
        ClientError::Server(ErrorCode::NoNode) => ReadFailure::Retry,
        ClientError::Server(ErrorCode::NoAuth) => {
            ReadFailure::Permanent(format!("NoAuth at {path} (use --auth-file)"))
        }
        ClientError::Server(code) => ReadFailure::Permanent(format!("{code:?} at {path}")),
        _ => ReadFailure::Retry,
    }
}

/// Reads credentials, one per line.
///
/// # Errors
///
/// The file cannot be read, or has an invalid line.
pub(super) fn credentials(file: &Path) -> anyhow::Result<Vec<String>> {
    let name = || format!("--auth-file: {}", file.display());
    let text =
        gamekeeper_text::read(file, gamekeeper_text::CREDENTIALS_BYTES_MAX).with_context(name)?;
    let lines: Vec<String> = text.lines().map(str::to_owned).collect();
    // The message must not contain the line, which is a secret.
    match lines.iter().position(|line| !line.contains(':')) {
        Some(index) => Err(anyhow!("line {} is not USER:PASSWORD", index + 1).context(name())),
        None => Ok(lines),
    }
}

/// Reads all nodes except `/zookeeper`.
///
/// # Errors
///
/// No server responds, a node cannot be read, the tree is too large, or it keeps changing.
pub(super) async fn read_tree(
    rt: &TokioRuntime,
    servers: &[SocketAddr],
    credentials: &[String],
) -> anyhow::Result<Start> {
    let cannot = |reason: &str| {
        anyhow!(
            "--exclusive: cannot read the tree: {reason}; omit --exclusive if other clients may write"
        )
    };
    let tries = async {
        for _ in 0..TRIES {
            let config = ClientConfig::new(servers.to_vec(), TIMEOUT_MS);
            let (client, _) = Client::open(rt, config, ());
            let read = read_once(&client, credentials).await;
            // A failure to close the session is harmless.
            let _ = client.close().await;
            match read {
                Ok(start) => return Ok(start),
                Err(ReadFailure::Permanent(mut reason)) => {
                    if credentials.iter().any(|line| line.ends_with([' ', '\t'])) {
                        reason += "; a password in --auth-file ends with a space or a tab";
                    }
                    return Err(cannot(&reason));
                }
                Err(ReadFailure::Retry) => tokio::time::sleep(RETRY).await,
            }
        }
        Err(cannot("other clients keep changing it"))
    };
    let outcome = tokio::time::timeout(WAIT, tries).await;
    outcome.unwrap_or_else(|_| Err(cannot("no server responded")))
}

async fn read_once(client: &Client, credentials: &[String]) -> Result<Start, ReadFailure> {
    let State::Connected { .. } = client.ready().await else {
        return Err(ReadFailure::Retry);
    };
    for secret in credentials {
        let added = client.add_auth("digest", secret.clone()).await;
        added.map_err(|error| failure("--auth-file", error))?;
    }
    let mut queue = VecDeque::from([String::from("/")]);
    let mut nodes = Vec::new();
    let mut as_of = None;
    while let Some(path) = queue.pop_front() {
        if nodes.len() >= NODES_MAX {
            return Err(ReadFailure::Permanent(format!(
                "more than {NODES_MAX} nodes"
            )));
        }
        let requests = [
            Request::get_data(&path, false),
            Request::Read(ReadRequest::GetAcl {
                path: path.as_str().into(),
            }),
            Request::get_children2(&path, false),
        ];
        let mut node = StartNode {
            path: path.as_str().into(),
            data: None,
            stat: Default::default(),
            acl: Vec::new(),
            server_deletion: None,
        };
        for request in requests {
            let outcome = client.submit(request).await;
            let (zxid, response) = outcome.map_err(|error| failure(&path, error))?;
            if *as_of.get_or_insert(zxid) != zxid {
                return Err(ReadFailure::Retry);
            }
            match response {
                Response::GetData { data, stat } => {
                    node.data = data.map(|data| Value::from(&*data));
                    node.stat = convert::stat(&stat);
                }
                Response::GetAcl { acl, .. } => node.acl = convert::acl(&acl),
                Response::GetChildren2 { children, .. } => {
                    let paths = children.iter().map(|name| match path.as_str() {
                        "/" => format!("/{name}"),
                        parent => format!("{parent}/{name}"),
                    });
                    queue.extend(paths.filter(|path| path != ZOOKEEPER));
                }
                _ => return Err(ReadFailure::Retry),
            }
        }
        node.server_deletion = server_deletion_of(&node);
        nodes.push(node);
    }
    let zxid = as_of.map_or(0, |zxid| zxid.to_wire());
    Ok(Start::Nodes { zxid, nodes })
}

/// Assumes that the server may delete any node that is neither ephemeral nor the root, because
/// servers do not reveal which nodes are containers or have a TTL.
fn server_deletion_of(node: &StartNode) -> Option<ServerDeletion> {
    let kept = *node.path == *"/" || node.stat.ephemeral_owner != 0;
    (!kept).then_some(ServerDeletion::Ttl(0))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn credentials_are_read_in_each_form() {
        let file = tempfile::NamedTempFile::new().unwrap();
        for form in gamekeeper_testing::forms::all("ann:owl\nbob:é\n") {
            std::fs::write(&file, form.bytes).unwrap();
            let read = credentials(file.path());
            match form.name {
                "UTF-16 without a mark" => assert!(read.is_err()),
                "trailing blanks" => assert_eq!(read.unwrap(), ["ann:owl \t", "bob:é \t"]),
                name => assert_eq!(read.expect(name), ["ann:owl", "bob:é"], "{name}"),
            }
        }
    }
}
