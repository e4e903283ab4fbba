//! A client that also accepts servers in read-only mode.
//!
//! Such a server has no leader, so the history's rules for sessions do not apply, and this client
//! is not recorded. It checks its own invariants instead: no response is older than an earlier one,
//! the root's `pzxid` never decreases, and a write is either decided by a leader or rejected with
//! `NotReadOnly`. The simulator's invariant `ReadOnlyIsRecent` judges the age of the state.

use super::hostile;
use crate::actor::Actor;
use crate::requests;
use crate::time_limit::TimeLimit;
use gamekeeper_client::{Client, ClientConfig, ClientError, State};
use gamekeeper_protocol::ids::Zxid;
use gamekeeper_protocol::jute::Record;
use gamekeeper_protocol::{ConnectRequest, ErrorCode, Request, Response};
use gamekeeper_runtime::Runtime;

/// The probability that a client without a connection is replaced by a new one.
const NEW_CLIENT_PERCENT: u32 = 50;

pub(super) async fn work<R: Runtime>(actor: &mut Actor<R>) {
    while actor.should_continue() {
        let config = ClientConfig {
            servers: actor.servers.iter().map(|server| server.addr).collect(),
            timeout_ms: actor.spec.timeout_ms,
            backoff_ms: 100,
            read_only: true,
        };
        let (client, _events) = Client::open(&actor.rt, config, ());
        if let Err(error) = use_session(actor, &client).await {
            let error = format!("in a read-only client's session, a server {error}");
            actor.recorder.report_protocol_error(error);
        }
        let _lost = client.close().await;
    }
}

async fn use_session<R: Runtime>(actor: &mut Actor<R>, client: &Client) -> Result<(), String> {
    let mut last_zxid = Zxid::ZERO;
    let mut last_pzxid = Zxid::ZERO;
    while actor.should_continue() && !client.state().is_over() {
        actor.think().await;
        // A server rejects a client that has seen a newer state, so only a new client can reach one
        // that has fallen back.
        if last_zxid > Zxid::ZERO
            && !matches!(client.state(), State::Connected { .. })
            && actor.chance(NEW_CLIENT_PERCENT)
        {
            break;
        }
        match client.submit(Request::exists("/", false)).await {
            Ok((zxid, Response::Exists { stat })) => {
                if zxid < last_zxid || stat.pzxid < last_pzxid || stat.pzxid > zxid {
                    return Err(format!(
                        "returned {stat:?} at zxid {zxid}, after zxid {last_zxid}"
                    ));
                }
                last_zxid = zxid;
                last_pzxid = stat.pzxid;
            }
            other @ (Ok(_) | Err(ClientError::Server(_))) => {
                return Err(format!("responded to a read of the root with {other:?}"));
            }
            Err(_) => continue,
        }
        match client
            .submit(Request::delete("/absent", requests::ANY))
            .await
        {
            Err(ClientError::Server(ErrorCode::NotReadOnly)) if actor.chance(30) => {
                attach_without_password(actor, client).await?;
            }
            Err(ClientError::Server(ErrorCode::NoNode | ErrorCode::NotReadOnly)) => {}
            other @ (Ok(_) | Err(ClientError::Server(_))) => {
                return Err(format!(
                    "responded to the deletion of an absent node with {other:?}"
                ));
            }
            Err(_) => {}
        }
    }
    Ok(())
}

/// Tries to take over the client's session. The invariant `SessionPassword` checks the outcome.
async fn attach_without_password<R: Runtime>(
    actor: &mut Actor<R>,
    client: &Client,
) -> Result<(), String> {
    if let State::Connected { session, .. } = client.state() {
        let request = ConnectRequest {
            session,
            read_only: Some(true),
            ..ConnectRequest::default()
        };
        let mut limit = TimeLimit::new(actor.rt.clone());
        hostile::connect(actor, &mut limit, &request.to_bytes()).await?;
    }
    Ok(())
}
