//! Formats records as human-readable text.
//!
//! Each description is one line without control characters, regardless of what the history
//! contains. The description of a whole record begins with `process P at T s: `, which reports use
//! to find the record.

use crate::history::{
    Acl, Body, ErrorCode, Identity, Op, Record, Reply, ServerDeletion, SessionEvent, StartNode,
    Stat,
};

/// Maximum number of characters shown of a path.
const PATH_CHARS_MAX: usize = 120;
/// Maximum number of multi parts, child names or ACL entries shown.
const PARTS_SHOWN_MAX: usize = 6;

/// Describes a record: `process 4 at 2.500000 s: session 0x11 sends get /a (xid 7)`.
pub fn record(record: &Record) -> String {
    let time = time(record.time);
    let body = body(&record.body);
    format!("process {} at {time}: {body}", record.process)
}

/// Describes a record without its process and time.
pub fn body(body: &Body) -> String {
    match body {
        Body::Invoke { session, xid, op } => {
            format!("session {session:#x} sends {} (xid {xid})", self::op(op))
        }
        Body::Return { xid, zxid, result } => {
            let outcome = outcome(result);
            format!("response to xid {xid} at zxid {zxid:#x}: {outcome}")
        }
        Body::Indeterminate { xid } => format!("xid {xid} is abandoned, outcome unknown"),
        Body::Notify { zxid, event, path } => {
            let place = match zxid {
                -1 => "at an unknown zxid".to_string(),
                zxid => format!("at zxid {zxid:#x}"),
            };
            format!("notified of {} {} {place}", event.name(), self::path(path))
        }
        Body::Session(event) => session(event),
        Body::Ping { sent } => format!("ping sent at {} completes", time(*sent)),
        Body::Final => "final reads begin".into(),
    }
}

/// Formats nanoseconds as seconds with six decimal places: `2.500000 s`.
pub fn time(time: u64) -> String {
    let seconds = time / 1_000_000_000;
    let micros = time % 1_000_000_000 / 1000;
    format!("{seconds}.{micros:06} s")
}

/// Describes a request: `set /a to "x", expecting version 3`.
pub fn op(op: &Op) -> String {
    let path = op
        .path()
        .map_or(String::new(), |path| format!(" {}", self::path(path)));
    let watching = |watch: bool| if watch { ", setting a watch" } else { "" }.to_string();
    let expecting = |version: i32| match version {
        -1 => String::new(),
        version => format!(", expecting version {version}"),
    };
    let rest = match op {
        Op::Create {
            data,
            acl,
            ephemeral,
            server_deletion,
            sequential,
            ..
        } => {
            let server_deletion = match server_deletion {
                None => String::new(),
                Some(ServerDeletion::Container) => ", container".into(),
                Some(ServerDeletion::Ttl(ms)) => format!(", TTL {ms} ms"),
            };
            let ephemeral = if *ephemeral { ", ephemeral" } else { "" };
            let sequential = if *sequential { ", sequential" } else { "" };
            let acl = if Acl::is_open(acl) {
                String::new()
            } else {
                format!(", {}", self::acl(acl))
            };
            format!(
                " with {}{server_deletion}{ephemeral}{sequential}{acl}",
                value(data)
            )
        }
        Op::Set { data, version, .. } => format!(" to {}{}", value(data), expecting(*version)),
        Op::SetAcl { acl, version, .. } => {
            format!(" to {}{}", self::acl(acl), expecting(*version))
        }
        Op::Delete { version, .. } | Op::Check { version, .. } => expecting(*version),
        Op::Exists { watch, .. } | Op::Get { watch, .. } | Op::Children { watch, .. } => {
            watching(*watch)
        }
        Op::Multi { ops } => format!(" of {}", list(ops, "; ", self::op)),
        Op::AddWatch { mode, .. } => format!(", {}", mode.name()),
        Op::RemoveWatches { watches, .. } | Op::CheckWatches { watches, .. } => {
            format!(", {}", watches.name())
        }
        Op::Ephemerals { prefix } => format!(" with prefix {}", self::path(prefix)),
        Op::GetAcl { .. }
        | Op::AllChildrenNumber { .. }
        | Op::WhoAmI
        | Op::Sync { .. }
        | Op::Close => String::new(),
    };
    format!("{}{path}{rest}", op.name())
}

/// Describes the outcome of a request.
pub fn outcome(result: &Result<Reply, ErrorCode>) -> String {
    match result {
        Ok(reply) => self::reply(reply),
        Err(code) => code.to_string(),
    }
}

/// Describes a response: `"x", version 3, mzxid 0x5, …`.
pub fn reply(reply: &Reply) -> String {
    match reply {
        Reply::Done => "done".into(),
        Reply::Path(path) => format!("created {}", self::path(path)),
        Reply::Created { path, stat } => {
            format!("created {}: {}", self::path(path), self::stat(stat))
        }
        Reply::Stat(stat) => self::stat(stat),
        Reply::Data { data, stat } => format!("{}, {}", value(data), self::stat(stat)),
        Reply::Names(names) => self::names(names),
        Reply::NamesStat { names, stat } => {
            format!("{}; {}", self::names(names), self::stat(stat))
        }
        Reply::Acl { acl, stat } => format!("{}; {}", self::acl(acl), self::stat(stat)),
        Reply::Number(number) => count(*number, "descendant", "descendants"),
        Reply::Paths(paths) => format!("[{}]", list(paths, ", ", |each| path(each))),
        Reply::Identities(identities) => format!("[{}]", list(identities, ", ", identity)),
        Reply::Multi(parts) => format!("[{}]", list(parts, "; ", outcome)),
    }
}

/// Describes a Stat, omitting fields that have their usual value of zero.
pub fn stat(stat: &Stat) -> String {
    let version = stat.version;
    let czxid = stat.czxid;
    let mzxid = stat.mzxid;
    let cversion = stat.cversion;
    let pzxid = stat.pzxid;
    let mut words = format!("version {version}, czxid {czxid:#x}, mzxid {mzxid:#x}");
    if stat.num_children != 0 || cversion != 0 {
        let children = count(stat.num_children, "child", "children");
        words += &format!(", {children}, cversion {cversion}, pzxid {pzxid:#x}");
    }
    if stat.aversion != 0 {
        words += &format!(", aversion {}", stat.aversion);
    }
    if stat.ephemeral_owner != 0 {
        words += &format!(", ephemeral of session {:#x}", stat.ephemeral_owner);
    }
    words + ", " + &count(stat.data_length, "byte", "bytes")
}

/// Formats a path for printing. It is quoted and escaped if it is empty or contains control
/// characters or whitespace, and truncated if it is too long.
pub fn path(path: &str) -> String {
    let plain = !path.is_empty() && !path.contains(|c: char| c.is_control() || c.is_whitespace());
    let truncated: String = path.chars().take(PATH_CHARS_MAX).collect();
    let dots = if truncated.len() < path.len() {
        "…"
    } else {
        ""
    };
    if plain {
        format!("{truncated}{dots}")
    } else {
        format!("{truncated:?}{dots}")
    }
}

/// Describes a node of a start state: `/a = "x", version 3, …`.
pub fn node(node: &StartNode) -> String {
    let path = path(&node.path);
    let stat = stat(&node.stat);
    format!("{path} = {}, {stat}", value(&node.data))
}

/// Makes text safe to print by replacing control characters with U+FFFD.
pub fn plain(text: &str) -> String {
    text.replace(char::is_control, "\u{fffd}")
}

/// Describes the data of a node.
pub(crate) fn value(data: &Option<crate::history::Value>) -> String {
    match data {
        Some(data) => format!("{data:?}"),
        None => "null".into(),
    }
}

fn names(names: &[crate::history::Path]) -> String {
    let count = match names.len() {
        0 => return "no children".into(),
        count => self::count(count as i32, "child", "children"),
    };
    format!("{count}: {}", list(names, ", ", |name| path(name)))
}

/// Describes an ACL, with permissions as letters.
pub fn acl(acl: &[Acl]) -> String {
    let entry = |entry: &Acl| {
        let perms: String = (0..5)
            .filter(|bit| entry.perms >> bit & 1 == 1)
            .map(|bit| ["r", "w", "c", "d", "a"][bit])
            .collect();
        let id = &entry.identity;
        let name = Some(&id.id)
            .filter(|id| !id.is_empty())
            .map_or(String::new(), |id| path(id));
        format!("{}:{name}:{perms}", path(&id.scheme))
    };
    format!("ACL {}", list(acl, ", ", entry))
}

fn identity(identity: &Identity) -> String {
    format!("{}:{}", path(&identity.scheme), path(&identity.id))
}

fn list<T>(items: &[T], between: &str, each: impl Fn(&T) -> String) -> String {
    let mut words: Vec<String> = items.iter().take(PARTS_SHOWN_MAX).map(each).collect();
    if items.len() > PARTS_SHOWN_MAX {
        words.push(format!("{} more", items.len() - PARTS_SHOWN_MAX));
    }
    words.join(between)
}

/// Formats a number with the singular or plural form of a noun.
pub(crate) fn count(number: i32, one: &str, many: &str) -> String {
    format!("{number} {}", if number == 1 { one } else { many })
}

fn session(event: &SessionEvent) -> String {
    match event {
        SessionEvent::Connecting {
            session: 0,
            last_zxid_seen,
        } => format!("requests a new session, last zxid seen {last_zxid_seen:#x}"),
        SessionEvent::Connecting {
            session,
            last_zxid_seen,
        } => {
            format!("connects with session {session:#x}, last zxid seen {last_zxid_seen:#x}")
        }
        SessionEvent::Connected {
            session,
            timeout_ms,
            reattached,
            ..
        } => {
            let how = if *reattached { "re-attached" } else { "new" };
            format!("is connected, session {session:#x} ({how}), timeout {timeout_ms} ms")
        }
        SessionEvent::Disconnected => "is disconnected".into(),
        SessionEvent::Expired { session } => {
            format!("learns that session {session:#x} has expired")
        }
        SessionEvent::Abandoned { session } => {
            format!("abandons session {session:#x} without closing it")
        }
        SessionEvent::SetWatches {
            relative_zxid,
            data,
            exist,
            child,
            persistent,
        } => {
            let lists = [("data", data), ("exist", exist), ("child", child)];
            let mut lists: Vec<String> = lists
                .into_iter()
                .filter(|(_, paths)| !paths.is_empty())
                .map(|(kind, paths)| format!("{kind} {}", list(paths, ", ", |at| path(at))))
                .collect();
            if !persistent.is_empty() {
                lists.push(format!("{} persistent", persistent.len()));
            }
            let lists = lists.join("; ");
            format!("re-registers watches relative to {relative_zxid:#x}: {lists}")
        }
        SessionEvent::SetWatchesDone { zxid } => {
            format!("has re-registered its watches at {zxid:#x}")
        }
        SessionEvent::WatchesOmitted => "has its watches omitted from the history".into(),
        SessionEvent::Auth { identity } => {
            format!("authenticates as {}", self::identity(identity))
        }
        SessionEvent::AuthDone { ok } => {
            format!("authentication {}", if *ok { "succeeds" } else { "fails" })
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::history::Value;

    fn describe_request(op: Op) -> String {
        let body = Body::Invoke {
            session: 0x11,
            xid: 7,
            op,
        };
        record(&Record {
            process: 4,
            time: 2_500_000_000,
            server: None,
            body,
        })
    }

    #[test]
    fn request_is_described_as_a_sentence() {
        let set = Op::Set {
            path: "/a".into(),
            data: Some(Value::from("x")),
            version: 3,
        };
        assert_eq!(
            describe_request(set),
            "process 4 at 2.500000 s: session 0x11 sends set /a to \"x\", expecting version 3 (xid 7)"
        );
    }

    #[test]
    fn hostile_paths_and_values_are_escaped_and_truncated() {
        for hostile in ["/\u{1b}[31m", "/a\nb", "", "/\u{0}", &"/x".repeat(10_000)] {
            let text = describe_request(Op::Set {
                path: hostile.into(),
                data: Some(Value::from(hostile)),
                version: -1,
            });
            assert!(!text.chars().any(char::is_control), "{text}");
            assert!(text.len() < 1000, "{} bytes", text.len());
        }
    }
}
