//! The JSON lines that `gamekeeper dump` prints.

use gamekeeper_core::base::SessionId;
use gamekeeper_core::base::text::escape;
use gamekeeper_core::members::MemberEntries;
use gamekeeper_core::proto::Acl;
use gamekeeper_core::service::tree::StoredStat;
use gamekeeper_core::txn::{Txn, TxnHeader};
use serde::Serialize;

/// One line of the output. Zxids and session ids are hexadecimal strings.
#[derive(Serialize)]
#[serde(untagged)]
enum Line<'a> {
    Session {
        session: String,
        timeout_ms: u32,
    },
    Node {
        path: &'a str,
        data: Option<String>,
        acl: Vec<String>,
        czxid: String,
        mzxid: String,
        pzxid: String,
        ctime: i64,
        mtime: i64,
        version: i32,
        children_created: i32,
        aversion: i32,
        owner: String,
    },
    Txn {
        zxid: String,
        time: i64,
        session: String,
        cxid: i32,
        txn: Body<'a>,
    },
}

#[derive(Serialize)]
#[serde(tag = "type", rename_all = "camelCase")]
enum Body<'a> {
    CreateSession {
        timeout_ms: i32,
    },
    CloseSession {
        deletes: Vec<&'a str>,
    },
    Error {
        code: i32,
    },
    Create {
        path: &'a str,
        data: Option<String>,
        acl: Vec<String>,
        ephemeral: bool,
        parent_children_created: i32,
    },
    Delete {
        path: &'a str,
    },
    DeleteContainer {
        path: &'a str,
    },
    SetData {
        path: &'a str,
        data: Option<String>,
        version: i32,
    },
    #[serde(rename = "setACL")]
    SetAcl {
        path: &'a str,
        acl: Vec<String>,
        aversion: i32,
    },
    Check {
        path: &'a str,
        version: i32,
    },
    Multi {
        parts: Vec<Body<'a>>,
    },
    Configuration {
        ensemble: String,
        feature_level: u32,
        members: Vec<Member>,
        outgoing: Option<Vec<Member>>,
    },
}

#[derive(Serialize)]
struct Member {
    id: u16,
    observer: bool,
    incarnation: Option<String>,
    line: Option<String>,
}

fn json(line: &Line<'_>) -> String {
    let json = serde_json::to_string(line).expect("a line has no map with non-string keys");
    escape(&json).into_owned()
}

pub fn session_line((session, timeout_ms): (SessionId, u32)) -> String {
    let session = session.to_string();
    json(&Line::Session {
        session,
        timeout_ms,
    })
}

pub fn node_line(path: &str, data: Option<&[u8]>, acl: &[Acl], stat: &StoredStat) -> String {
    json(&Line::Node {
        path,
        data: data.map(text),
        acl: entries(acl),
        czxid: { stat.czxid }.to_string(),
        mzxid: { stat.mzxid }.to_string(),
        pzxid: { stat.pzxid }.to_string(),
        ctime: stat.ctime,
        mtime: stat.mtime,
        version: stat.version,
        children_created: stat.cversion,
        aversion: stat.aversion,
        owner: SessionId(stat.ephemeral_owner).to_string(),
    })
}

pub fn txn_line(header: &TxnHeader, txn: &Txn) -> String {
    json(&Line::Txn {
        zxid: header.zxid.to_string(),
        time: header.time_ms,
        session: header.session.to_string(),
        cxid: header.cxid,
        txn: body(txn),
    })
}

fn body(txn: &Txn) -> Body<'_> {
    match *txn {
        Txn::CreateSession { timeout_ms, .. } => Body::CreateSession { timeout_ms },
        Txn::CloseSession { ref paths } => Body::CloseSession {
            deletes: paths.iter().flatten().map(|path| &**path).collect(),
        },
        Txn::Error { code } => Body::Error { code },
        Txn::Create(ref create) => Body::Create {
            path: &create.path,
            data: create.data.as_deref().map(text),
            acl: entries(&create.acl),
            ephemeral: create.ephemeral,
            parent_children_created: create.parent_cversion,
        },
        Txn::Delete { ref path } => Body::Delete { path },
        Txn::DeleteContainer { ref path } => Body::DeleteContainer { path },
        Txn::SetData {
            ref path,
            ref data,
            version,
        } => Body::SetData {
            path,
            data: data.as_deref().map(text),
            version,
        },
        Txn::SetAcl {
            ref path,
            ref acl,
            version,
        } => Body::SetAcl {
            path,
            acl: entries(acl),
            aversion: version,
        },
        Txn::Check { ref path, version } => Body::Check { path, version },
        Txn::Multi(ref parts) => Body::Multi {
            parts: parts.iter().map(body).collect(),
        },
        Txn::Configuration(ref configuration) => Body::Configuration {
            ensemble: configuration.ensemble.to_string(),
            feature_level: configuration.level.0,
            members: members(&configuration.members),
            outgoing: configuration.outgoing.as_ref().map(members),
        },
    }
}

fn members(members: &MemberEntries) -> Vec<Member> {
    members
        .iter()
        .map(|(id, member)| Member {
            id: id.0,
            observer: member.observes,
            incarnation: member.incarnation.as_ref().map(ToString::to_string),
            line: member.line.as_ref().map(ToString::to_string),
        })
        .collect()
}

/// Converts node data to a string, with `\xNN` escapes if it is not UTF-8.
fn text(data: &[u8]) -> String {
    std::str::from_utf8(data).map_or_else(|_| data.escape_ascii().to_string(), str::to_owned)
}

fn entries(acl: &[Acl]) -> Vec<String> {
    let entry = |acl: &Acl| format!("{}:{}:{}", acl.id.scheme, acl.id.id, letters(acl.perms));
    acl.iter().map(entry).collect()
}

/// Formats permissions as `zkCli.sh` does.
fn letters(perms: i32) -> String {
    let all = [(4, 'c'), (8, 'd'), (1, 'r'), (2, 'w'), (16, 'a')];
    all.iter()
        .filter(|(bit, _)| perms & bit != 0)
        .map(|(_, letter)| letter)
        .collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn data_cannot_control_the_terminal() {
        let data = "\u{9b}31m\u{202e}\u{7f}ä";
        let line = node_line("/a", Some(data.as_bytes()), &[], &StoredStat::default());
        assert!(line.contains(r#""\u009b31m\u202e\u007fä""#), "{line}");
    }

    #[test]
    fn keys_keep_their_names_and_order() {
        let path = "/a".into();
        let acl = Acl::open();
        let version = 2;
        let multi = Txn::Multi(vec![Txn::SetAcl { path, acl, version }]);
        assert_eq!(
            serde_json::to_string(&body(&multi)).unwrap(),
            r#"{"type":"multi","parts":[{"type":"setACL","path":"/a","acl":["world:anyone:cdrwa"],"aversion":2}]}"#
        );
    }
}
