//! Converts a line of JSON into a record or a transaction.
//!
//! Where a key or a value has two spellings, stored histories have both, and the first is written.

use super::op::server_deletion;
use super::read::Entry;
use super::{
    Acl, Body, CloseBatch, ErrorCode, EventType, Identity, Op, Path, Record, Reply, SessionEvent,
    Stat, Txn, TxnKind, Value, WatchKind, WatchMode,
};
use serde::Deserialize;
use std::borrow::Cow;
use std::ops::Deref;

/// An invalid key and the reason.
pub type Fault = (&'static str, String);

/// A string that borrows from the line where possible.
#[derive(Deserialize)]
#[serde(transparent)]
struct Text<'a>(#[serde(borrow)] Cow<'a, str>);

impl Deref for Text<'_> {
    type Target = str;

    fn deref(&self) -> &str {
        &self.0
    }
}

/// A line other than the header, or one part of a multi. This struct has the keys of all record
/// types, and each key is optional.
///
/// Tagged enums would be shorter, but serde then cannot report which key an error is in, and
/// parsing takes several times as long.
#[derive(Deserialize)]
#[serde(expecting = "an object")]
pub struct Line<'a> {
    #[serde(borrow)]
    r#type: Option<Text<'a>>,
    process: Option<u32>,
    time: Option<u64>,
    server: Option<u32>,
    #[serde(borrow)]
    session: Option<Text<'a>>,
    xid: Option<i32>,
    zxid: Option<i64>,
    #[serde(borrow)]
    f: Option<Text<'a>>,
    #[serde(borrow, alias = "answer")]
    reply: Option<Text<'a>>,
    #[serde(borrow)]
    error: Option<Text<'a>>,
    #[serde(borrow)]
    event: Option<Text<'a>>,
    path: Option<Path>,
    paths: Option<Vec<Path>>,
    prefix: Option<Path>,
    number: Option<i32>,
    identities: Option<Vec<Identity>>,
    value: Option<Value>,
    version: Option<i32>,
    watch: Option<bool>,
    mode: Option<WatchMode>,
    watches: Option<WatchKind>,
    ephemeral: Option<bool>,
    sequential: Option<bool>,
    container: Option<bool>,
    ttl_ms: Option<u64>,
    acl: Option<Vec<Acl>>,
    stat: Option<Stat>,
    names: Option<Vec<Path>>,
    #[serde(borrow)]
    ops: Option<Vec<Line<'a>>>,
    #[serde(borrow)]
    results: Option<Vec<Line<'a>>>,
    last_zxid: Option<i64>,
    timeout_ms: Option<u64>,
    reattached: Option<bool>,
    address: Option<Path>,
    data: Option<Vec<Path>>,
    exist: Option<Vec<Path>>,
    child: Option<Vec<Path>>,
    persistent: Option<Vec<Path>>,
    recursive: Option<Vec<Path>>,
    scheme: Option<Path>,
    id: Option<Path>,
    ok: Option<bool>,
    sent: Option<u64>,
}

fn need<T>(value: Option<T>, key: &'static str) -> Result<T, Fault> {
    value.ok_or_else(|| (key, "is missing".into()))
}

fn named<T>(
    name: Option<&Text<'_>>,
    key: &'static str,
    of_name: impl Fn(&str) -> Option<T>,
) -> Result<T, Fault> {
    let name = need(name, key)?;
    of_name(name).ok_or_else(|| unknown(key, name))
}

fn unknown(key: &'static str, name: &str) -> Fault {
    (key, format!("{name:?} is not known"))
}

fn error_of(text: &str) -> Option<ErrorCode> {
    ErrorCode::of_name(text).or_else(|| text.parse().ok().map(ErrorCode))
}

impl Line<'_> {
    pub fn entry(&mut self) -> Result<Entry, Fault> {
        match self.r#type.as_deref() {
            Some("txn") => self.txn().map(Entry::Txn),
            _ => self.record().map(Entry::Record),
        }
    }

    fn txn(&mut self) -> Result<Txn, Fault> {
        Ok(Txn {
            zxid: need(self.zxid, "zxid")?,
            session: self.session()?,
            xid: need(self.xid, "xid")?,
            kind: match &*need(self.f.take(), "f")? {
                "open" => TxnKind::Open,
                "close" => TxnKind::Close,
                "close_batch" => TxnKind::CloseBatch(CloseBatch {
                    paths: need(self.paths.take(), "paths")?,
                }),
                "write" => TxnKind::Write,
                "rejected" | "refused" => TxnKind::Rejected,
                "delete_container" | "lapse" => {
                    TxnKind::DeleteContainer(need(self.path.take(), "path")?)
                }
                other => return Err(unknown("f", other)),
            },
        })
    }

    fn record(&mut self) -> Result<Record, Fault> {
        let body = match &*need(self.r#type.take(), "type")? {
            "invoke" => Body::Invoke {
                session: self.session()?,
                xid: need(self.xid, "xid")?,
                op: self.op()?,
            },
            "ok" => Body::Return {
                xid: need(self.xid, "xid")?,
                zxid: need(self.zxid, "zxid")?,
                result: Ok(self.reply()?),
            },
            "fail" => Body::Return {
                xid: need(self.xid, "xid")?,
                zxid: need(self.zxid, "zxid")?,
                result: Err(named(self.error.as_ref(), "error", error_of)?),
            },
            "info" => Body::Indeterminate {
                xid: need(self.xid, "xid")?,
            },
            "notify" => Body::Notify {
                zxid: self.zxid.unwrap_or(-1),
                event: named(self.event.as_ref(), "event", |name| {
                    EventType::try_from(name).ok()
                })?,
                path: need(self.path.take(), "path")?,
            },
            "session" => Body::Session(self.session_event()?),
            "ping" => Body::Ping {
                sent: need(self.sent, "sent")?,
            },
            "final" => Body::Final,
            other => return Err(unknown("type", other)),
        };
        Ok(Record {
            process: need(self.process, "process")?,
            time: need(self.time, "time")?,
            server: self.server,
            body,
        })
    }

    fn session(&self) -> Result<i64, Fault> {
        let text = need(self.session.as_deref(), "session")?;
        let digits = text.strip_prefix("0x");
        digits
            .and_then(|digits| u64::from_str_radix(digits, 16).ok())
            .map(|session| session as i64)
            .ok_or_else(|| {
                let reason = format!("expected a string like \"0x1f\", not {text:?}");
                ("session", reason)
            })
    }

    fn op(&mut self) -> Result<Op, Fault> {
        let f = need(self.f.take(), "f")?;
        match &*f {
            "multi" => {
                let ops = need(self.ops.take(), "ops")?
                    .into_iter()
                    .map(Line::part)
                    .collect::<Result<_, _>>()?;
                return Ok(Op::Multi { ops });
            }
            "close" => return Ok(Op::Close),
            "who_am_i" => return Ok(Op::WhoAmI),
            "ephemerals" => {
                let prefix = need(self.prefix.take(), "prefix")?;
                return Ok(Op::Ephemerals { prefix });
            }
            _ => {}
        }
        let path = need(self.path.take(), "path")?;
        let watch = self.watch.unwrap_or(false);
        let version = self.version.unwrap_or(-1);
        let data = self.value.take();
        let acl = self.acl.take();
        Ok(match &*f {
            "create" | "create2" => {
                let keys = server_deletion::Keys {
                    container: self.container,
                    ttl_ms: self.ttl_ms,
                };
                let ephemeral = self.ephemeral.unwrap_or(false);
                let server_deletion = keys.server_deletion(1)?;
                if ephemeral && server_deletion.is_some() {
                    let reason = "a container or TTL node is not ephemeral";
                    return Err(("ephemeral", reason.into()));
                }
                Op::Create {
                    path,
                    data,
                    acl: acl.map_or_else(Acl::open, Into::into),
                    ephemeral,
                    server_deletion,
                    sequential: self.sequential.unwrap_or(false),
                    stat: &*f == "create2",
                }
            }
            "delete" => Op::Delete { path, version },
            "exists" => Op::Exists { path, watch },
            "get" => Op::Get { path, watch },
            "set" => Op::Set {
                path,
                data,
                version,
            },
            "children" | "children2" => Op::Children {
                path,
                watch,
                stat: &*f == "children2",
            },
            "get_acl" => Op::GetAcl { path },
            "all_children_number" => Op::AllChildrenNumber { path },
            "set_acl" => Op::SetAcl {
                path,
                acl: acl.unwrap_or_default().into(),
                version,
            },
            "check" => Op::Check { path, version },
            "sync" => Op::Sync { path },
            "add_watch" => Op::AddWatch {
                path,
                mode: need(self.mode, "mode")?,
            },
            "remove_watches" => Op::RemoveWatches {
                path,
                watches: need(self.watches, "watches")?,
            },
            "check_watches" => Op::CheckWatches {
                path,
                watches: need(self.watches, "watches")?,
            },
            other => return Err(unknown("f", other)),
        })
    }

    /// Parses one part of a multi.
    fn part(mut self) -> Result<Op, Fault> {
        match self.f.as_deref() {
            Some("create" | "create2" | "delete" | "set" | "check") | None => self.op(),
            Some(other) => Err(("f", format!("{other:?} cannot be part of a multi"))),
        }
    }

    fn reply(&mut self) -> Result<Reply, Fault> {
        let stat = self.stat;
        let stat = || need(stat, "stat");
        Ok(match &*need(self.reply.take(), "reply")? {
            "done" => Reply::Done,
            "path" => Reply::Path(need(self.path.take(), "path")?),
            "created" => Reply::Created {
                path: need(self.path.take(), "path")?,
                stat: stat()?,
            },
            "stat" => Reply::Stat(stat()?),
            "data" => Reply::Data {
                data: self.value.take(),
                stat: stat()?,
            },
            "names" => Reply::Names(need(self.names.take(), "names")?),
            "number" => Reply::Number(need(self.number, "number")?),
            "paths" => Reply::Paths(need(self.paths.take(), "paths")?),
            "identities" => Reply::Identities(need(self.identities.take(), "identities")?),
            "names_stat" => Reply::NamesStat {
                names: need(self.names.take(), "names")?,
                stat: stat()?,
            },
            "acl" => Reply::Acl {
                acl: self.acl.take().unwrap_or_default(),
                stat: stat()?,
            },
            "multi" => {
                let result_of = |mut part: Line<'_>| match &part.error {
                    Some(_) => named(part.error.as_ref(), "error", error_of).map(Err),
                    None => part.reply().map(Ok),
                };
                Reply::Multi(
                    need(self.results.take(), "results")?
                        .into_iter()
                        .map(result_of)
                        .collect::<Result<_, _>>()?,
                )
            }
            other => return Err(unknown("reply", other)),
        })
    }

    fn session_event(&mut self) -> Result<SessionEvent, Fault> {
        Ok(match &*need(self.event.take(), "event")? {
            "connecting" => SessionEvent::Connecting {
                session: self.session()?,
                last_zxid_seen: need(self.last_zxid, "last_zxid")?,
            },
            "connected" => SessionEvent::Connected {
                session: self.session()?,
                timeout_ms: need(self.timeout_ms, "timeout_ms")?,
                reattached: self.reattached.unwrap_or(false),
                address: self.address.take(),
            },
            "disconnected" => SessionEvent::Disconnected,
            "expired" => SessionEvent::Expired {
                session: self.session()?,
            },
            "abandoned" => SessionEvent::Abandoned {
                session: self.session()?,
            },
            "set_watches" => SessionEvent::SetWatches {
                relative_zxid: need(self.last_zxid, "last_zxid")?,
                data: self.data.take().unwrap_or_default(),
                exist: self.exist.take().unwrap_or_default(),
                child: self.child.take().unwrap_or_default(),
                persistent: WatchMode::join(
                    self.persistent.take().unwrap_or_default(),
                    self.recursive.take().unwrap_or_default(),
                ),
            },
            "set_watches_done" => SessionEvent::SetWatchesDone {
                zxid: need(self.zxid, "zxid")?,
            },
            "watches_omitted" | "watches_left_out" => SessionEvent::WatchesOmitted,
            "auth" => SessionEvent::Auth {
                identity: Identity {
                    scheme: need(self.scheme.take(), "scheme")?,
                    id: need(self.id.take(), "id")?,
                },
            },
            "auth_done" => SessionEvent::AuthDone {
                ok: need(self.ok, "ok")?,
            },
            other => return Err(unknown("event", other)),
        })
    }
}
