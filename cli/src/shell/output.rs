//! Formats responses and errors, either as zkCli.sh does or as JSON.

use super::commands::PERMS;
use gamekeeper_checker::history::Value;
use gamekeeper_client::ClientError;
use gamekeeper_protocol::{ErrorCode, Response, Stat};
use gamekeeper_workload::convert;
use jiff::{Timestamp, tz::TimeZone};
use serde_json::json;

/// Why a command failed, in one line.
#[derive(Debug, PartialEq, Eq)]
pub enum Failure {
    /// The server rejected the command, or no server was reachable: exit code 1.
    Rejected(String),
    /// A usage error, or the output cannot be written: exit code 2.
    Usage(String),
}

impl Failure {
    pub fn of(error: ClientError, path: &str) -> Failure {
        let reason = match error {
            ClientError::Server(ErrorCode::NoNode) => "Node does not exist: ",
            ClientError::Server(ErrorCode::NodeExists) => "Node already exists: ",
            ClientError::Server(ErrorCode::NotEmpty) => "Node not empty: ",
            ClientError::Server(ErrorCode::NoChildrenForEphemerals) => {
                "Ephemerals cannot have children: "
            }
            ClientError::Server(ErrorCode::NotReadOnly) => "Not a read-only call: ",
            ClientError::Server(ErrorCode::InvalidAcl) => "Acl is not valid : ",
            ClientError::Server(ErrorCode::NoAuth) => "Insufficient permission : ",
            ClientError::Server(ErrorCode::BadArguments) => "Arguments are not valid : ",
            ClientError::Server(ErrorCode::BadVersion) => "version No is not valid : ",
            ClientError::Server(ErrorCode::QuotaExceeded) => "Quota has exceeded : ",
            ClientError::Server(ErrorCode::NoWatcher) => "KeeperErrorCode = No such watcher for ",
            ClientError::Server(ErrorCode::NewConfigNoQuorum) => {
                return Failure::Rejected(
                    "No quorum of new config is connected and up-to-date with the leader of last commmitted \
                     config - try invoking reconfiguration after new servers are connected and synced"
                        .to_string(),
                );
            }
            ClientError::Server(ErrorCode::ReconfigInProgress) => {
                return Failure::Rejected(
                    "Another reconfiguration is in progress -- concurrent reconfigs not supported (yet)"
                        .to_string(),
                );
            }
            ClientError::Server(other) => {
                return Failure::Rejected(format!("KeeperErrorCode = {other:?} for {path}"));
            }
            ClientError::ConnectionLoss | ClientError::NotSent => {
                "KeeperErrorCode = ConnectionLoss for "
            }
            ClientError::SessionExpired => "KeeperErrorCode = Session expired for ",
            ClientError::AuthFailed => "KeeperErrorCode = AuthFailed for ",
            ClientError::TooLarge
            | ClientError::NotARequest
            | ClientError::TooManyCredentials
            | ClientError::Closed => return Failure::Rejected(error.to_string()),
        };
        Failure::Rejected(format!("{reason}{path}"))
    }
}

/// The result of a command. The text includes its line breaks and need not be valid UTF-8.
#[derive(Default)]
pub struct Reply {
    pub text: Vec<u8>,
    pub json: serde_json::Value,
    /// Why the result is incomplete. It is reported after the result.
    pub failure: Option<Failure>,
}

impl Reply {
    pub fn new(text: impl Into<Vec<u8>>, json: serde_json::Value) -> Reply {
        let mut text = text.into();
        text.push(b'\n');
        Reply {
            text,
            json,
            failure: None,
        }
    }

    /// Formats one path per line.
    pub fn paths(paths: &[String]) -> Reply {
        Reply::new(paths.join("\n"), json!({ "paths": paths }))
    }

    pub fn of(response: Response, with_stat: bool) -> Reply {
        let (reply, stat) = match response {
            Response::Empty | Response::AddWatch => return Reply::default(),
            Response::Create { path } | Response::Create2 { path, .. } => {
                return Reply::new(format!("Created {path}"), json!({ "path": path }));
            }
            Response::Sync { path } => return Reply::new("Sync is OK", json!({ "path": path })),
            Response::GetEphemerals { paths } => {
                return Reply::new(format!("[{}]", paths.join(", ")), json!({ "paths": paths }));
            }
            Response::GetAllChildrenNumber { number } => {
                return Reply::new(number.to_string(), json!({ "number": number }));
            }
            Response::WhoAmI(ids) => {
                let users = ids.iter().map(|id| format!("\n{}: {}", id.scheme, id.id));
                let json = ids
                    .iter()
                    .map(|id| json!({ "scheme": id.scheme, "user": id.id }));
                let text = format!("Auth scheme: User{}", users.collect::<String>());
                return Reply::new(text, json!({ "users": json.collect::<Vec<_>>() }));
            }
            Response::Exists { stat } => return Reply::default().with(&stat, true),
            Response::SetData { stat } | Response::SetAcl { stat } => (Reply::default(), stat),
            Response::GetData { data, stat } => {
                let value = data.as_deref().map(|data| match std::str::from_utf8(data) {
                    Ok(text) => json!(text),
                    Err(_) => json!(Value::from(data)),
                });
                let json = json!({ "data": value });
                let text = data.map_or(b"null".to_vec(), Vec::from);
                (Reply::new(text, json), stat)
            }
            Response::GetAcl { acl, stat } => {
                let entry = |entry: &gamekeeper_protocol::Acl| {
                    let letters: String = PERMS
                        .iter()
                        .filter(|(_, bit)| entry.perms & bit != 0)
                        .map(|(letter, _)| letter)
                        .collect();
                    (entry.id.scheme.clone(), entry.id.id.clone(), letters)
                };
                let entries: Vec<_> = acl.iter().map(entry).collect();
                let text = entries
                    .iter()
                    .map(|(scheme, id, p)| format!("'{scheme},'{id}\n: {p}"));
                let json = entries
                    .iter()
                    .map(|(scheme, id, p)| json!({ "scheme": scheme, "id": id, "perms": p }));
                let json = json!({ "acl": json.collect::<Vec<_>>() });
                (Reply::new(text.collect::<Vec<_>>().join("\n"), json), stat)
            }
            Response::GetChildren2 { mut children, stat } => {
                children.sort();
                let json = json!({ "children": children });
                (Reply::new(format!("[{}]", children.join(", ")), json), stat)
            }
            Response::GetChildren { .. } | Response::Multi(_) => {
                unreachable!("no command sends this request")
            }
        };
        reply.with(&stat, with_stat)
    }

    /// Adds the stat: always to the JSON, and to the text if `in_text` is set.
    fn with(mut self, stat: &Stat, in_text: bool) -> Reply {
        if in_text {
            self.text.extend(lines(stat).into_bytes());
        }
        if self.json.is_null() {
            self.json = json!({});
        }
        self.json["stat"] = json!(convert::stat(stat));
        self
    }
}

/// Formats a hex dump as zkCli.sh does: rows of 16 bytes, in hexadecimal and ASCII.
pub fn hex_dump(data: &[u8]) -> String {
    if data.is_empty() {
        return String::new();
    }
    let [offset, bytes, text] = [8, 49, 16].map(|width| "-".repeat(width));
    let columns: String = (0..16).map(|column| format!("  {column:x}")).collect();
    let mut dump = format!("{:9}+{bytes}+\n{:9}|{columns} |\n", "", "");
    let edge = format!("+{offset}+{bytes}+{text}+");
    dump += &edge;
    for (row, bytes) in data.chunks(16).enumerate() {
        let hex: String = bytes.iter().map(|byte| format!(" {byte:02x}")).collect();
        let text: String = bytes
            .iter()
            .map(|byte| match byte {
                b' '..=b'~' => char::from(*byte),
                _ => '.',
            })
            .collect();
        dump += &format!("\n|{:08x}|{hex:48} |{text:16}|", row * 16);
    }
    format!("{dump}\n{edge}")
}

/// Extracts the version and the client addresses from a configuration: `100000000 a:2181,b:2181`.
pub fn client_addresses(config: &[u8]) -> String {
    let config = String::from_utf8_lossy(config);
    let version = config
        .lines()
        .find_map(|line| line.strip_prefix("version="));
    let addresses = config
        .lines()
        .filter(|line| line.starts_with("server."))
        .map(|server| server.split(';').nth(1).unwrap_or_default());
    let addresses: Vec<&str> = addresses.collect();
    format!("{} {}", version.unwrap_or_default(), addresses.join(","))
}

fn lines(stat: &Stat) -> String {
    format!(
        "cZxid = {:#x}\nctime = {}\nmZxid = {:#x}\nmtime = {}\npZxid = {:#x}\n\
         cversion = {}\ndataVersion = {}\naclVersion = {}\nephemeralOwner = {:#x}\n\
         dataLength = {}\nnumChildren = {}\n",
        stat.czxid.to_wire(),
        date(stat.ctime),
        stat.mzxid.to_wire(),
        date(stat.mtime),
        stat.pzxid.to_wire(),
        stat.cversion,
        stat.version,
        stat.aversion,
        stat.owner.0,
        stat.data_length,
        stat.num_children,
    )
}

/// Formats a date as Java does, in the local time zone: `Sun Dec 20 18:16:22 UTC 2026`.
fn date(unix_ms: i64) -> String {
    match Timestamp::from_millisecond(unix_ms) {
        Ok(time) => time
            .to_zoned_datetime(TimeZone::system())
            .strftime("%a %b %d %H:%M:%S %Z %Y")
            .to_string(),
        Err(_) => format!("{unix_ms} ms"),
    }
}

#[cfg(test)]
mod tests {
    use super::client_addresses;

    #[test]
    fn servers_without_a_client_port_have_an_empty_address() {
        let config = "server.1=a:1:2:participant;a:2181\nserver.2=b:1:2:observer\nversion=1f";
        assert_eq!(client_addresses(config.as_bytes()), "1f a:2181,");
        assert_eq!(client_addresses(b""), " ");
    }
}
