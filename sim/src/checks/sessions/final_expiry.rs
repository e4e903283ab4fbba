//! `FinalExpiry`: a server reports a session as expired only once the session's end is committed.

use crate::checks::check::{Check, Lifetime, Registration};
use crate::checks::findings::Findings;
use crate::checks::invariant::Invariant;
use crate::model::cluster::ClusterModel;
use crate::model::observation::{Fact, FactKind, Observation};
use gamekeeper_core::proto::{ConnectRequest, Password};

#[derive(Default)]
struct FinalExpiry {
    /// The connect requests that the server rejected with "session expired" in the last step.
    denied: Vec<ConnectRequest>,
}

inventory::submit!(Registration::new::<FinalExpiry>(
    &[Invariant::FinalExpiry],
    Lifetime::Process,
    &[FactKind::Response, FactKind::StepBegan]
));

impl Check for FinalExpiry {
    fn observe(&mut self, seen: &Observation<'_>, model: &ClusterModel, findings: &mut Findings) {
        match seen.fact {
            Fact::Response { conn, frame, .. } => {
                if frame
                    .connect
                    .as_ref()
                    .is_some_and(|response| response.timeout_ms <= 0)
                    && let Some(connection) = model.process(seen).connections.get(conn)
                    && !connection.is_closed
                {
                    self.denied.extend(connection.connect.clone());
                }
            }
            // The model learns of a step's commits only when its outputs are executed.
            Fact::StepBegan(_) => {
                while let Some(request) = self.denied.pop() {
                    let given = Password::given(request.password.as_deref());
                    let has_ended = model
                        .sessions()
                        .open
                        .get(&request.session)
                        .is_none_or(|session| session.password != Some(given));
                    findings.require(Invariant::FinalExpiry, has_ended, || {
                        seen.cite(format!(
                            "reported session {:#x} as expired, but the expiry is not committed",
                            request.session.0
                        ))
                    });
                }
            }
            _ => {}
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::checks::sessions::testing::*;
    use crate::checks::testing::*;
    use gamekeeper_core::proto::ConnectResponse;

    fn report_expired(script: &mut Script, password: Password) {
        let request = ConnectRequest {
            session: SESSION,
            password: Some(password.to_bytes().to_vec().into()),
            ..ConnectRequest::default()
        };
        script.handshake(3, &request, &ConnectResponse::expired(false));
        script.emit(3, &[]);
    }

    #[test]
    fn an_open_session_is_denied_only_for_a_wrong_password() {
        let (mut script, _) = client_of_follower(Invariant::FinalExpiry);
        report_expired(&mut script, Password::new(1, SESSION));
        script.assert_holds(Invariant::FinalExpiry);
        report_expired(&mut script, Password::computed(SESSION));
        script.assert_violates(Invariant::FinalExpiry);
    }

    #[test]
    fn a_committed_expiry_may_be_reported() {
        let (mut script, _) = client_of_follower(Invariant::FinalExpiry);
        script.expire_session(1, SESSION);
        report_expired(&mut script, Password::computed(SESSION));
        script.assert_holds(Invariant::FinalExpiry);
    }
}
