//! `SessionPassword`: a server attaches a session only for a client that has its password.

use crate::checks::check::{Check, Lifetime, Registration};
use crate::checks::findings::Findings;
use crate::checks::invariant::Invariant;
use crate::model::cluster::ClusterModel;
use crate::model::observation::{Fact, FactKind, Observation};
use crate::model::sessions::Session;
use gamekeeper_core::base::SessionId;
use gamekeeper_core::proto::Password;

#[derive(Default)]
struct SessionPassword;

inventory::submit!(Registration::new::<SessionPassword>(
    &[Invariant::SessionPassword],
    Lifetime::Process,
    &[FactKind::Response]
));

impl Check for SessionPassword {
    fn observe(&mut self, seen: &Observation<'_>, model: &ClusterModel, findings: &mut Findings) {
        if let Fact::Response { conn, frame, .. } = seen.fact
            && let Some(response) = &frame.connect
            && let Some(connection) = model.process(seen).connections.get(conn)
            && !connection.is_closed
        {
            let request = connection.connect.as_ref();
            if request.is_some_and(|request| request.session == SessionId::NONE) {
                return;
            }
            let given = request.and_then(|request| request.password.as_ref());
            let is_original = |session: &Session| {
                session.password == Some(Password::given(given.map(|bytes| &bytes[..])))
            };
            let session = model.sessions().open.get(&response.session);
            let has_password = given == Some(&response.password) && session.is_none_or(is_original);
            let is_denied = connection.grant.is_none();
            findings.require(
                Invariant::SessionPassword,
                has_password || is_denied,
                || {
                    seen.cite(format!(
                        "serves session {:#x} to a client that did not present the session \
                         password",
                        response.session.0
                    ))
                },
            );
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::checks::testing::*;
    use bytes::Bytes;
    use gamekeeper_core::proto::{ConnectRequest, ConnectResponse};

    fn attach_with(password: Option<&'static str>) -> Script {
        let mut script = Script::checking(Invariant::SessionPassword);
        let request = ConnectRequest {
            session: SESSION,
            password: password.map(Bytes::from),
            ..ConnectRequest::default()
        };
        let response = ConnectResponse {
            session: SESSION,
            timeout_ms: 30_000,
            password: "right".into(),
            ..ConnectResponse::expired(false)
        };
        script.handshake(1, &request, &response);
        script
    }

    #[test]
    fn a_password_that_the_server_only_echoes_is_not_the_sessions() {
        let mut script = Script::checking(Invariant::SessionPassword);
        script.elect(1, 1, &[2, 3]);
        script.open_session(1, SESSION, 30_000);
        let guess = Bytes::from_static(&[0; 16]);
        let request = ConnectRequest {
            session: SESSION,
            password: Some(guess.clone()),
            ..ConnectRequest::default()
        };
        let response = ConnectResponse {
            session: SESSION,
            timeout_ms: 30_000,
            password: guess,
            ..ConnectResponse::expired(false)
        };
        script.handshake(1, &request, &response);
        script.assert_violates(Invariant::SessionPassword);
    }

    #[test]
    fn a_session_is_attached_only_with_its_password() {
        attach_with(Some("right")).assert_holds(Invariant::SessionPassword);
        attach_with(Some("wrong")).assert_violates(Invariant::SessionPassword);
        attach_with(None).assert_violates(Invariant::SessionPassword);
    }
}
