//! `setquota`, `listquota` and `delquota`.
//!
//! The limits of the subtree `/a` are stored in `/zookeeper/quota/a/zookeeper_limits`. The server
//! writes the current usage to the sibling node `zookeeper_stats`.

use super::commands::Line;
use super::output::{Failure, Reply};
use super::session::Session;
use crate::console::print_error;
use bytes::Bytes;
use gamekeeper_client::{Client, ClientError};
use gamekeeper_protocol::path::QUOTA;
use gamekeeper_protocol::{Acl, CreateOp, CreateRequest, ErrorCode, Request, WriteRequest};
use serde_json::json;
use std::collections::BTreeMap;
use std::fmt;

const LIMITS: &str = "/zookeeper_limits";
const STATS: &str = "/zookeeper_stats";

/// The flag of each limit and its name in [`Amounts`].
const KINDS: [(char, &str); 4] = [
    ('n', "count"),
    ('b', "bytes"),
    ('N', "countHardLimit"),
    ('B', "byteHardLimit"),
];

/// The content of a limits or stats node, such as
/// `count=1,bytes=2=;byteHardLimit=3;countHardLimit=4`. A limit of -1 means unlimited.
struct Amounts(BTreeMap<String, i64>);

impl Amounts {
    fn unlimited() -> Amounts {
        Amounts(KINDS.map(|(_, name)| (name.to_owned(), -1)).into())
    }

    fn parse(text: &[u8]) -> Amounts {
        let text = String::from_utf8_lossy(text);
        let pairs = text.split([',', ';']).filter_map(|pair| {
            let (name, amount) = pair.split_once('=')?;
            let amount = amount.trim_end_matches('=').parse().ok()?;
            Some((name.to_owned(), amount))
        });
        Amounts(pairs.collect())
    }

    fn get(&self, name: &str) -> i64 {
        self.0.get(name).copied().unwrap_or(-1)
    }
}

impl fmt::Display for Amounts {
    fn fmt(&self, f: &mut fmt::Formatter) -> fmt::Result {
        write!(f, "count={},bytes={}", self.get("count"), self.get("bytes"))?;
        // The hard limits follow a second `=` in the `bytes` field, because ZooKeeper before 3.7
        // ignores everything after that `=`.
        let mut separator = "=;";
        for (name, amount) in &self.0 {
            if name != "count" && name != "bytes" {
                write!(f, "{separator}{name}={amount}")?;
                separator = ";";
            }
        }
        Ok(())
    }
}

/// Runs `setquota`, `listquota` or `delquota`. `session` must have no chroot, and `path` must be
/// absolute, because quotas are stored under `/zookeeper`.
pub async fn run(line: &Line, session: &Session, path: &str) -> Result<Reply, Failure> {
    let usage_error = |text: &str| Err(Failure::Usage(text.into()));
    if path.is_empty() {
        return usage_error("The root cannot have a quota");
    }
    let mut kinds = KINDS.iter().filter(|(flag, _)| line.has(*flag));
    let kind = kinds.next();
    if kinds.next().is_some() {
        return Err(line.command.usage_error());
    }
    session
        .connected()
        .await
        .map_err(|error| session.explain(error, path))?;
    match (line.command.name, kind) {
        ("listquota", _) => list(&session.client, path).await,
        ("delquota", kind) => delete(&session.client, path, kind.map(|(_, name)| *name)).await,
        (_, None) => Err(line.command.usage_error()),
        (_, Some(_)) if path.starts_with(QUOTA) => {
            usage_error(&format!("cannot set a quota under the path: {QUOTA}"))
        }
        (_, Some((flag, name))) => match line.number(*flag)?.expect("the flag was given") {
            ..=0 if name.starts_with("count") => {
                usage_error("the num quota must be greater than zero")
            }
            ..0 => usage_error("the bytes quota must be greater than or equal to zero"),
            limit => set(session, path, name, limit).await,
        },
    }
}

async fn set(session: &Session, path: &str, name: &str, limit: i64) -> Result<Reply, Failure> {
    let client = &session.client;
    let rejected = |text: &str| Err(Failure::Rejected(format!("{path} {text}")));
    if !exists(client, path).await? {
        return rejected("does not exist.");
    }
    let quota = format!("{QUOTA}{path}");
    if exists(client, &quota).await? {
        for node in session.subtree(&quota, false).await? {
            if let Some(child) = node.strip_suffix(LIMITS)
                && child != quota
            {
                let child = &child[QUOTA.len()..];
                return rejected(&format!("has a child {child} which has a quota"));
            }
        }
    }
    let slashes = path.match_indices('/').skip(1);
    let parents: Vec<&str> = slashes.map(|(end, _)| &path[..end]).collect();
    for parent in &parents {
        if exists(client, &format!("{QUOTA}{parent}{LIMITS}")).await? {
            return rejected(&format!("has a parent {parent} which has a quota"));
        }
    }

    for node in parents.into_iter().chain([path]) {
        create(client, &format!("{QUOTA}{node}"), None).await?;
    }
    let node = quota.clone() + LIMITS;
    let stats = quota + STATS;
    create(client, &node, Some(Amounts::unlimited().to_string())).await?;
    create(client, &stats, Some("count=0,bytes=0".into())).await?;
    let limits = read(client, &node).await?;
    let mut limits = limits.unwrap_or_else(Amounts::unlimited);
    limits.0.insert(name.to_owned(), limit);
    write(client, &node, &limits).await?;

    let stats = read(client, &stats).await?;
    let mut warnings = String::new();
    for (what, hard) in [("count", "countHardLimit"), ("bytes", "byteHardLimit")] {
        let existing = stats.as_ref().map_or(0, |stats| stats.get(what));
        let exceeded = |name| (0..existing).contains(&limits.get(name));
        if exceeded(what) || exceeded(hard) {
            warnings += &format!(
                "[Warning]: the {what} quota you create is less than the existing {what}:{existing}\n"
            );
        }
    }
    Ok(Reply {
        text: warnings.into(),
        ..Reply::default()
    })
}

async fn list(client: &Client, path: &str) -> Result<Reply, Failure> {
    let node = format!("{QUOTA}{path}{LIMITS}");
    print_error(&format!("absolute path is {node}"));
    let limits = read(client, &node).await?;
    let stats = read(client, &format!("{QUOTA}{path}{STATS}")).await?;
    let (Some(limits), Some(stats)) = (limits, stats) else {
        let line = format!("quota for {path} does not exist.");
        return Err(Failure::Rejected(line));
    };
    let text = format!("Output quota for {path} {limits}\nOutput stat for {path} {stats}");
    let json = json!({ "quota": limits.0, "stat": stats.0 });
    Ok(Reply::new(text, json))
}

/// Removes the named limit. Without a name, removes the whole quota and any ancestors in the quota
/// tree that become empty.
async fn delete(client: &Client, path: &str, name: Option<&str>) -> Result<Reply, Failure> {
    let mut quota = format!("{QUOTA}{path}");
    let node = quota.clone() + LIMITS;
    let Some(mut limits) = read(client, &node).await? else {
        let line = format!("Quota does not exist for {path}");
        return Err(Failure::Rejected(line));
    };
    if let Some(name) = name {
        limits.0.insert(name.to_owned(), -1);
        write(client, &node, &limits).await?;
        return Ok(Reply::default());
    }
    let children = async |path: &str| {
        let children = client.children(path, false).await;
        children.map_err(|error| Failure::of(error, path))
    };
    let remove = async |path: &str| {
        let removed = client.delete(path, -1).await;
        removed.map_err(|error| Failure::of(error, path))
    };
    for child in children(&quota).await? {
        remove(&format!("{quota}/{child}")).await?;
    }
    while quota != QUOTA && children(&quota).await?.is_empty() {
        remove(&quota).await?;
        quota.truncate(quota.rfind('/').expect("the path is absolute"));
    }
    Ok(Reply::default())
}

async fn exists(client: &Client, path: &str) -> Result<bool, Failure> {
    let stat = client.exists(path, false).await;
    Ok(stat.map_err(|error| Failure::of(error, path))?.is_some())
}

/// Creates a node unless it exists.
async fn create(client: &Client, path: &str, data: Option<String>) -> Result<(), Failure> {
    let request = Request::Write(WriteRequest::Create(CreateRequest {
        op: CreateOp::Create,
        path: path.into(),
        data: data.map(Bytes::from),
        acl: Some(Acl::open()),
        flags: 0,
    }));
    match client.submit(request).await {
        Ok(_) | Err(ClientError::Server(ErrorCode::NodeExists)) => Ok(()),
        Err(error) => Err(Failure::of(error, path)),
    }
}

async fn read(client: &Client, path: &str) -> Result<Option<Amounts>, Failure> {
    match client.get(path, false).await {
        Ok((data, _)) => Ok(Some(Amounts::parse(&data.unwrap_or_default()))),
        Err(ClientError::Server(ErrorCode::NoNode)) => Ok(None),
        Err(error) => Err(Failure::of(error, path)),
    }
}

async fn write(client: &Client, path: &str, limits: &Amounts) -> Result<(), Failure> {
    let written = client.set(path, limits.to_string(), -1).await;
    written.map_err(|error| Failure::of(error, path)).map(drop)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn limits_are_written_so_that_old_servers_can_read_them() {
        let mut limits = Amounts::unlimited();
        limits.0.insert("countHardLimit".into(), 5);
        let text = "count=-1,bytes=-1=;byteHardLimit=-1;countHardLimit=5";
        assert_eq!(limits.to_string(), text);
        assert_eq!(Amounts::parse(text.as_bytes()).0, limits.0);
        let old = "count=4,bytes=5";
        assert_eq!(Amounts::parse(old.as_bytes()).to_string(), old);
    }
}
