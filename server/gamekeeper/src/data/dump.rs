//! `gamekeeper dump`: prints a Gamekeeper or Apache ZooKeeper log or snapshot as JSON lines.

use super::zookeeper;
use bytes::Bytes;
use gamekeeper_core::base::SessionId;
use gamekeeper_core::members::Seats;
use gamekeeper_core::proto::Acl;
use gamekeeper_core::replication::log::{FileContent, read_file};
use gamekeeper_core::service::database::Database;
use gamekeeper_core::service::tree::StoredStat;
use gamekeeper_core::txn::{self, Txn, TxnHeader};
use serde_json::Value;
use std::io::{self, Write};
use std::path::Path;
use std::{fmt, fs};

/// Writes one line for each transaction, or for each session and node.
pub fn dump(path: &Path, out: &mut impl Write) -> Result<(), String> {
    let at = |error: String| format!("{}: {error}", path.display());
    let name = path.file_name().unwrap_or_default().to_string_lossy();
    let bytes = fs::read(path).map_err(|error| at(error.to_string()))?;
    let own = read_file(&name, &Bytes::from(bytes));
    let lines: Vec<String> = match own {
        Some(FileContent::Log(entries)) => {
            let txns = entries.iter().map(|entry| txn::decode(&entry.payload));
            let lines = txns.map(|txn| txn.map(|(header, txn)| txn_line(&header, &txn)));
            let lines: Result<_, _> = lines.collect();
            lines.map_err(|error| at(error.to_string()))?
        }
        Some(FileContent::Snapshot(body)) => {
            let database = Database::load(&body).map_err(|error| at(error.to_string()))?;
            let sessions = database.sessions().iter().map(session_line);
            let nodes = database.tree().nodes().into_iter();
            let nodes = nodes.map(|n| node_line(n.path(), n.data(), n.acl(), n.stored()));
            sessions.chain(nodes).collect()
        }
        None if name.starts_with("snapshot") => {
            let snapshot = zookeeper::read_snapshot(path).map_err(at)?;
            let sessions = snapshot.sessions.into_iter().map(session_line);
            let nodes = snapshot.nodes.iter();
            let nodes = nodes.map(|(path, n)| node_line(path, n.data.as_deref(), &n.acl, &n.stat));
            sessions.chain(nodes).collect()
        }
        None => {
            let txns = zookeeper::read_log(path).map_err(at)?;
            txns.iter()
                .map(|(header, txn)| txn_line(header, txn))
                .collect()
        }
    };
    for line in lines {
        match writeln!(out, "{line}") {
            // A reader such as `head` may close the pipe early.
            Err(error) if error.kind() == io::ErrorKind::BrokenPipe => return Ok(()),
            done => done.map_err(|error| error.to_string())?,
        }
    }
    Ok(())
}

/// Formats a JSON object with its keys in this order. The values must already be JSON.
fn object(fields: &[(&str, &dyn fmt::Display)]) -> String {
    let fields = fields
        .iter()
        .map(|(key, value)| format!("\"{key}\":{value}"));
    format!("{{{}}}", fields.collect::<Vec<String>>().join(","))
}

fn list(items: impl Iterator<Item = String>) -> String {
    format!("[{}]", items.collect::<Vec<String>>().join(","))
}

fn quoted(text: impl fmt::Display) -> String {
    Value::from(text.to_string()).to_string()
}

fn session_line((session, timeout_ms): (SessionId, u32)) -> String {
    object(&[("session", &quoted(session)), ("timeout_ms", &timeout_ms)])
}

fn node_line(path: &str, data: Option<&[u8]>, acl: &[Acl], stat: &StoredStat) -> String {
    object(&[
        ("path", &quoted(path)),
        ("data", &text(data)),
        ("acl", &acl_line(acl)),
        ("czxid", &quoted(stat.czxid)),
        ("mzxid", &quoted(stat.mzxid)),
        ("pzxid", &quoted(stat.pzxid)),
        ("ctime", &{ stat.ctime }),
        ("mtime", &{ stat.mtime }),
        ("version", &stat.version),
        ("children_created", &stat.cversion),
        ("aversion", &stat.aversion),
        ("owner", &quoted(SessionId(stat.ephemeral_owner))),
    ])
}

fn txn_line(header: &TxnHeader, txn: &Txn) -> String {
    object(&[
        ("zxid", &quoted(header.zxid)),
        ("time", &header.time_ms),
        ("session", &quoted(header.session)),
        ("cxid", &header.cxid),
        ("txn", &txn_object(txn)),
    ])
}

fn txn_object(txn: &Txn) -> String {
    let kind = |name| Value::from(name);
    match txn {
        Txn::CreateSession { timeout_ms, .. } => {
            object(&[("type", &kind("createSession")), ("timeout_ms", timeout_ms)])
        }
        Txn::CloseSession { paths } => object(&[
            ("type", &kind("closeSession")),
            ("deletes", &list(paths.iter().flatten().map(quoted))),
        ]),
        Txn::Error { code } => object(&[("type", &kind("error")), ("code", code)]),
        Txn::Create(create) => object(&[
            ("type", &kind("create")),
            ("path", &quoted(&create.path)),
            ("data", &text(create.data.as_deref())),
            ("acl", &acl_line(&create.acl)),
            ("ephemeral", &create.ephemeral),
            ("parent_children_created", &create.parent_cversion),
        ]),
        Txn::Delete { path } => object(&[("type", &kind("delete")), ("path", &quoted(path))]),
        Txn::DeleteContainer { path } => {
            object(&[("type", &kind("deleteContainer")), ("path", &quoted(path))])
        }
        Txn::SetData {
            path,
            data,
            version,
        } => object(&[
            ("type", &kind("setData")),
            ("path", &quoted(path)),
            ("data", &text(data.as_deref())),
            ("version", version),
        ]),
        Txn::SetAcl { path, acl, version } => object(&[
            ("type", &kind("setACL")),
            ("path", &quoted(path)),
            ("acl", &acl_line(acl)),
            ("aversion", version),
        ]),
        Txn::Check { path, version } => object(&[
            ("type", &kind("check")),
            ("path", &quoted(path)),
            ("version", version),
        ]),
        Txn::Multi(parts) => object(&[
            ("type", &kind("multi")),
            ("parts", &list(parts.iter().map(txn_object))),
        ]),
        Txn::Configuration(configuration) => object(&[
            ("type", &kind("configuration")),
            ("ensemble", &quoted(configuration.ensemble)),
            ("members", &seats_list(&configuration.members)),
            (
                "outgoing",
                &configuration
                    .outgoing
                    .as_ref()
                    .map_or("null".into(), seats_list),
            ),
        ]),
    }
}

fn seats_list(seats: &Seats) -> String {
    list(seats.iter().map(|(id, seat)| {
        object(&[
            ("id", &id.0),
            ("observer", &seat.observes),
            (
                "incarnation",
                &seat.incarnation.map_or("null".into(), quoted),
            ),
            ("line", &seat.line.as_ref().map_or("null".into(), quoted)),
        ])
    }))
}

/// Converts node data to a JSON string, with `\xNN` escapes if it is not UTF-8.
fn text(data: Option<&[u8]>) -> Value {
    data.map_or(Value::Null, |data| match std::str::from_utf8(data) {
        Ok(text) => text.into(),
        Err(_) => data.escape_ascii().to_string().into(),
    })
}

fn acl_line(acl: &[Acl]) -> String {
    list(acl.iter().map(|acl| {
        let (scheme, id, perms) = (&acl.id.scheme, &acl.id.id, letters(acl.perms));
        quoted(format!("{scheme}:{id}:{perms}"))
    }))
}

/// Formats permissions as `zkCli.sh` does.
fn letters(perms: i32) -> String {
    let all = [(4, 'c'), (8, 'd'), (1, 'r'), (2, 'w'), (16, 'a')];
    let held = all.iter().filter(|(bit, _)| perms & bit != 0);
    held.map(|(_, letter)| letter).collect()
}
