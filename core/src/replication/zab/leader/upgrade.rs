//! Raises the feature level, and disconnects learners whose release does not support it.
//!
//! Invariants: the leader proposes a higher level only while every member is connected and supports
//! it; a learner is sent no entry and no snapshot once the leader's log has a level that the
//! learner does not support.

use super::Leader;
use super::learner_progress::SyncStage;
use crate::base::{Event, FeatureLevel, Now, Probe, ServerId};
use crate::committed_log::Update;
use crate::members::{Configuration, id_list};
use crate::replication::zab::io::ZabOutput;
use crate::replication::zab::local_state::LocalState;
use std::collections::BTreeSet;
use thiserror::Error;

/// Why the feature level cannot be raised. Nothing was changed.
#[derive(Clone, PartialEq, Eq, Debug, Error)]
pub enum RaiseError {
    #[error("this server is not the leader: send the request to server {0}")]
    NotLeader(ServerId),
    #[error("this server has no leader: retry when the ensemble serves clients")]
    NoLeader,
    #[error("the ensemble is already at feature level {0}, and the level cannot be lowered")]
    Reached(FeatureLevel),
    #[error("a configuration entry is not committed yet: retry")]
    Reconfiguring,
    #[error(
        "feature level {} is not supported by the release on {}: upgrade every server first",
        .1,
        servers(.0)
    )]
    Unsupported(Vec<ServerId>, FeatureLevel),
    #[error(
        "the leader is not in sync with {}, whose release is therefore unknown: start or remove every absent member",
        servers(.0)
    )]
    Absent(Vec<ServerId>),
}

fn servers(ids: &[ServerId]) -> String {
    match ids {
        [id] => format!("server {id}"),
        _ => format!("servers {}", id_list(ids)),
    }
}

impl Leader {
    /// Checks that this leader, which must be serving, may raise the feature level now.
    pub fn check_raise(&self, local: &LocalState, level: FeatureLevel) -> Result<(), RaiseError> {
        let current = local.history.last_configuration_if_delivered();
        let current = current.filter(|current| !current.is_joint());
        let current = current.ok_or(RaiseError::Reconfiguring)?;
        if level <= current.level {
            return Err(RaiseError::Reached(current.level));
        }
        // A learner that is not a member counts too, because it is probably about to become one.
        let unsupported: BTreeSet<ServerId> = self
            .learners
            .values()
            .map(|learner| (learner.replica.server, learner.level_max))
            .chain([(local.me(), local.config.level_max)])
            .filter_map(|(server, level_max)| (level_max < level).then_some(server))
            .collect();
        if !unsupported.is_empty() {
            return Err(RaiseError::Unsupported(Vec::from_iter(unsupported), level));
        }
        let is_present = |server: ServerId| {
            server == local.me()
                || self.learners.values().any(|learner| {
                    learner.replica.server == server && learner.stage == SyncStage::UpToDate
                })
        };
        let absent: Vec<ServerId> = current
            .members
            .keys()
            .copied()
            .filter(|server| !is_present(*server))
            .collect();
        if !absent.is_empty() {
            return Err(RaiseError::Absent(absent));
        }
        Ok(())
    }

    /// Drafts the configuration with the new level. [`Leader::check_raise`] must have succeeded.
    pub fn raise(local: &LocalState, level: FeatureLevel, out: &mut Vec<ZabOutput>) {
        let draft = Configuration {
            level,
            ..local.expect_configuration().clone()
        };
        out.push(Event::Probe(Probe::FeatureLevelProposed).into());
        out.push(Update::Configure(Box::new(draft)).into());
    }

    /// Disconnects the learners that cannot read this leader's log. A server normally avoids a
    /// leader whose feature level it does not support, but it may have chosen this leader from a
    /// status that was out of date.
    pub fn drop_too_old(&mut self, local: &mut LocalState, now: Now, out: &mut Vec<ZabOutput>) {
        let too_old = self
            .learners
            .iter()
            .filter(|(_, learner)| learner.level_max < local.level());
        for link in too_old.map(|(link, _)| *link).collect::<Vec<_>>() {
            self.drop_learner(local, link, now, out);
        }
    }
}
