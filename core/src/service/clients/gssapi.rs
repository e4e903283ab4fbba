//! Passes a client's SASL tokens to the Kerberos acceptor.

use super::ClientConnections;
use crate::base::event::Notice;
use crate::base::{ConnId, Event, Output, Zxid};
use crate::jute::Reader;
use crate::proto::Id;
use crate::service::auth::gssapi::{Rejection, Step};
use crate::service::{StepContext, auth, reply};
use bytes::Bytes;

impl ClientConnections {
    /// Handles one step of the exchange, and replies immediately.
    pub(super) fn gssapi(
        &mut self,
        conn: ConnId,
        xid: i32,
        body: &[u8],
        out: &mut StepContext<'_>,
    ) {
        let token = Reader::new(body).slice().ok().flatten().unwrap_or_default();
        let rejection = match self.step_exchange(conn, token, out.now.wall_ms) {
            Ok(token) => return self.send(conn, reply::sasl(xid, token.as_deref()), out.outbox),
            Err(rejection) => rejection,
        };
        let notice = Notice::KerberosRejected {
            addr: self.conns[&conn].addr,
            reason: rejection.reason,
            detail: rejection.detail,
        };
        out.outbox.push(Output::Event(Event::Notice(notice)));
        if !rejection.is_transient {
            let failure = reply::header(xid, Zxid::ZERO, self.accounts.sasl_failure());
            self.send(conn, failure, out.outbox);
        }
        self.close(conn, out.outbox);
    }

    /// Advances the exchange and returns the token to send to the client. Once the client has
    /// authenticated, the token is null (`None`); the Java client waits for this final token.
    fn step_exchange(
        &mut self,
        conn: ConnId,
        token: &[u8],
        wall_ms: i64,
    ) -> Result<Option<Bytes>, Rejection> {
        let c = self.conns.get_mut(&conn).expect("a known connection");
        let acceptor = self.accounts.gssapi.as_ref().expect("Kerberos is enabled");
        let mut exchange = c.gssapi.take().unwrap_or_else(|| acceptor.0.begin());
        match exchange.step(token, wall_ms)? {
            Step::Challenge(token) => {
                c.gssapi = Some(exchange);
                Ok(Some(token))
            }
            Step::Authenticated(id) => {
                let added = c.identities.add_verified(Id::new("sasl", &*id));
                added.map_err(|_| Rejection {
                    reason: "too many identities",
                    detail: format!("the connection cannot also authenticate as {id}"),
                    is_transient: false,
                })?;
                auth::promote(&mut c.identities, &self.accounts);
                Ok(None)
            }
        }
    }
}
