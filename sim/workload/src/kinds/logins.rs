//! Clients that log in with SASL's DIGEST-MD5 (RFC 2831), correctly or with one mistake, and test
//! what `sasl` ACLs then permit.
//!
//! The client library has no SASL, so these connections are not recorded, and their writes are
//! designed to fail. The digests are computed from the RFC, without the server's code.

use super::hostile::{self, Checked, Connection};
use crate::actor::Actor;
use crate::requests::{self, Mode};
use crate::time_limit::TimeLimit;
use bytes::Bytes;
use gamekeeper_protocol::jute::{Reader, Record, Writer};
use gamekeeper_protocol::{
    ConnectRequest, ErrorCode, OpCode, ReplyHeader, Request, RequestHeader, WriteRequest, perms,
};
use gamekeeper_runtime::Runtime;
use md5::{Digest, Md5};
use rand::RngExt;
use tokio::io::AsyncWriteExt;

/// The names and passwords that the servers must be configured with. One name needs quoting.
pub const SASL_USERS: [(&str, &str); 2] = [("dan", "yak"), ("eve, \"jr\"", "gnu")];

const ROOT: &str = "/logins";
const REALM: &str = "zk-sasl-md5";
const URI: &str = "zookeeper/zk-sasl-md5";
/// A version that the nodes never have.
const WRONG_VERSION: i32 = 7;

/// Why a visit ends early.
enum Interruption {
    /// The connection broke or timed out, which a fault may cause at any time.
    Lost,
    /// What the server did wrong.
    Violation(String),
}

/// A session on a connection of its own.
struct Visit<'a, R: Runtime> {
    actor: &'a mut Actor<R>,
    limit: &'a mut TimeLimit<R>,
    connection: Connection<R>,
    xid: i32,
}

pub(super) async fn work<R: Runtime>(actor: &mut Actor<R>) {
    actor.ensure_exist(&[ROOT.into()]).await;
    for (index, (user, _)) in SASL_USERS.into_iter().enumerate() {
        let acl = vec![requests::acl(perms::READ | perms::WRITE, "sasl", user)];
        let create = requests::create_with(&node_of(index), Bytes::new(), Mode::Persistent, acl);
        actor.submit_until_response(create).await;
    }
    actor.close().await;
    let mut limit = TimeLimit::new(actor.rt.clone());
    let mut last_nonce = String::new();
    while actor.should_continue() {
        if let Err(error) = visit(actor, &mut limit, &mut last_nonce).await {
            let error = format!("{error} (logins client {})", actor.index);
            actor.recorder.report_protocol_error(error);
        }
        actor.think().await;
    }
}

/// The node that only the user with this index may read and write.
fn node_of(user: usize) -> String {
    format!("{ROOT}/u{user}")
}

/// Opens a session and attempts one login. `last_nonce` is that of the previous challenge.
async fn visit<R: Runtime>(
    actor: &mut Actor<R>,
    limit: &mut TimeLimit<R>,
    last_nonce: &mut String,
) -> Checked<()> {
    let request = ConnectRequest {
        timeout_ms: i32::try_from(actor.spec.timeout_ms).unwrap_or(i32::MAX),
        ..ConnectRequest::default()
    };
    let Some(connection) = hostile::connect(actor, limit, &request.to_bytes()).await? else {
        return Ok(());
    };
    let server = connection.server;
    let mut visit = Visit {
        actor,
        limit,
        connection,
        xid: 0,
    };
    match visit.log_in(last_nonce).await {
        Ok(()) | Err(Interruption::Lost) => Ok(()),
        Err(Interruption::Violation(what)) => Err(format!("server {server} {what}")),
    }
}

impl<R: Runtime> Visit<'_, R> {
    async fn log_in(&mut self, last_nonce: &mut String) -> Result<(), Interruption> {
        let user = self.actor.rng.random_range(0..SASL_USERS.len());
        let other = (user + 1) % SASL_USERS.len();
        let nonce = self.request_nonce().await?;
        let old_nonce = std::mem::replace(last_nonce, nonce.clone());
        if self.actor.chance(30) {
            self.check_access(user, false).await?;
        }
        let (name, password) = SASL_USERS[user];
        let mut login = Login {
            name,
            password,
            acts_as: self.actor.chance(50).then_some(name),
            realm: REALM,
            uri: URI,
            nonce,
            client_nonce: self.actor.serial().to_string(),
            count: 1,
        };
        if self.actor.chance(40) {
            match self.actor.rng.random_range(0..8) {
                0 => login.name = "nobody",
                1 => login.acts_as = Some(SASL_USERS[other].0),
                2 => login.uri = "imap/zk-sasl-md5",
                3 => login.nonce = old_nonce,
                4 => login.count = 2,
                5 => login.password = "",
                _ => login.password = SASL_USERS[other].1,
            }
            self.send_token(&login.token(), ErrorCode::AuthFailed)
                .await?;
            self.check_access(user, false).await?;
            let what = "kept a connection open after a failed login";
            return Err(Interruption::Violation(what.into()));
        }
        let proof = self.send_token(&login.token(), ErrorCode::Ok).await?;
        if proof != format!("rspauth={}", login.digest("")) {
            let what = format!("ended a login with the wrong proof `{proof}`");
            return Err(Interruption::Violation(what));
        }
        self.check_access(user, true).await?;
        self.check_access(other, false).await?;
        self.send(&Request::Write(WriteRequest::CloseSession), ErrorCode::Ok)
            .await
    }

    async fn request_nonce(&mut self) -> Result<String, Interruption> {
        let challenge = self.send_token("", ErrorCode::Ok).await?;
        let nonce = challenge
            .split(',')
            .find_map(|field| field.strip_prefix("nonce=\"")?.strip_suffix('"'));
        nonce.map(String::from).ok_or_else(|| {
            Interruption::Violation(format!("sent a challenge without a nonce: `{challenge}`"))
        })
    }

    /// Tries a read, which this server authorises, or a write, which the leader authorises.
    async fn check_access(&mut self, user: usize, is_allowed: bool) -> Result<(), Interruption> {
        let path = node_of(user);
        let (request, if_allowed) = if self.actor.chance(50) {
            (Request::get_data(&path, false), ErrorCode::Ok)
        } else {
            (
                Request::set_data(&path, Bytes::new(), WRONG_VERSION),
                ErrorCode::BadVersion,
            )
        };
        let expected = if is_allowed {
            if_allowed
        } else {
            ErrorCode::NoAuth
        };
        self.send(&request, expected).await
    }

    async fn send(&mut self, request: &Request, expected: ErrorCode) -> Result<(), Interruption> {
        let mut body = Writer::new();
        request.encode(&mut body);
        let what = format!("{request:?}");
        self.exchange(request.op(), body, expected, &what).await?;
        Ok(())
    }

    /// Sends a SASL token, and returns the server's token, which is empty after an error.
    async fn send_token(
        &mut self,
        token: &str,
        expected: ErrorCode,
    ) -> Result<String, Interruption> {
        let mut body = Writer::new();
        body.string(token);
        let what = format!("the SASL token `{token}`");
        let reply = self.exchange(OpCode::Sasl, body, expected, &what).await?;
        let token = Reader::new(&reply).slice().ok().flatten();
        Ok(String::from_utf8_lossy(token.unwrap_or_default()).into())
    }

    /// Sends the request that `what` describes, checks its result, and returns the response's body.
    async fn exchange(
        &mut self,
        op: OpCode,
        body: Writer,
        expected: ErrorCode,
        what: &str,
    ) -> Result<Vec<u8>, Interruption> {
        self.xid += 1;
        let xid = self.xid;
        let header = RequestHeader {
            xid,
            op: op.to_wire(),
        };
        let frame = hostile::framed(&[header.to_bytes(), body.finish()].concat());
        let Connection { read, write, .. } = &mut self.connection;
        let round_trip = async {
            write.write_all(&frame).await.ok()?;
            hostile::next_frame(read).await.transpose()
        };
        let timeout_ms = self.actor.spec.timeout_ms.into();
        let reply = self
            .limit
            .run(timeout_ms, round_trip)
            .await
            .flatten()
            .ok_or(Interruption::Lost)?
            .map_err(Interruption::Violation)?;
        let (header, body) = ReplyHeader::split(&reply)
            .map_err(|error| Interruption::Violation(format!("sent a malformed reply: {error}")))?;
        if header.xid != xid || header.err != expected.to_wire() {
            return Err(Interruption::Violation(format!(
                "returned {} (xid {}) instead of {expected:?} (xid {xid}) for {what}",
                hostile::error_name(header.err),
                header.xid
            )));
        }
        Ok(body.to_vec())
    }
}

/// A client's response to a challenge (RFC 2831, section 2.1.2).
struct Login {
    name: &'static str,
    password: &'static str,
    /// The `authzid`.
    acts_as: Option<&'static str>,
    realm: &'static str,
    uri: &'static str,
    nonce: String,
    client_nonce: String,
    /// The number of responses with this nonce, including this one.
    count: u32,
}

impl Login {
    fn token(&self) -> String {
        let quoted = [
            ("username", self.name),
            ("realm", self.realm),
            ("nonce", &self.nonce),
            ("cnonce", &self.client_nonce),
            ("digest-uri", self.uri),
        ];
        let quoted = quoted
            .into_iter()
            .chain(self.acts_as.map(|id| ("authzid", id)))
            .map(|(key, value)| format!("{key}=\"{}\"", value.replace('"', "\\\"")));
        format!(
            "charset=utf-8,{},nc={:08x},response={},qop=auth",
            Vec::from_iter(quoted).join(","),
            self.count,
            self.digest("AUTHENTICATE")
        )
    }

    /// The `response-value`. The server's proof has an empty `method`.
    fn digest(&self, method: &str) -> String {
        let secret = [self.name, self.realm, self.password].join(":");
        let mut a1 = Md5::digest(secret).to_vec();
        for part in [&*self.nonce, &self.client_nonce]
            .into_iter()
            .chain(self.acts_as)
        {
            a1.push(b':');
            a1.extend(part.bytes());
        }
        let a2 = format!("{method}:{}", self.uri);
        md5_hex(format!(
            "{}:{}:{:08x}:{}:auth:{}",
            md5_hex(a1),
            self.nonce,
            self.count,
            self.client_nonce,
            md5_hex(a2)
        ))
    }
}

fn md5_hex(bytes: impl AsRef<[u8]>) -> String {
    format!("{:032x}", u128::from_be_bytes(Md5::digest(bytes).into()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn digests_match_the_example_of_the_rfc() {
        let login = Login {
            name: "chris",
            password: "secret",
            acts_as: None,
            realm: "elwood.innosoft.com",
            uri: "imap/elwood.innosoft.com",
            nonce: "OA6MG9tEQGm2hh".into(),
            client_nonce: "OA6MHXh6VqTrRk".into(),
            count: 1,
        };
        assert_eq!(
            login.digest("AUTHENTICATE"),
            "d388dad90d4bbd760a152321f2143af7"
        );
        assert_eq!(login.digest(""), "ea40f60335c427b5527b84dbabcdfffd");
    }
}
