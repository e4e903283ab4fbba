//! What a rollout sees of the process that it waits for.

use super::links::Links;
use super::messages::MessageKind;
use super::observation::{Fact, Observation, Step};
use crate::scenario::HealthProbe;
use gamekeeper_core::base::{Mono, ServerId};
use gamekeeper_core::members::Configuration;
use gamekeeper_core::server::Input;
use std::collections::BTreeSet;

/// How far a process has come in the eyes of a rollout that waits for it.
#[derive(Clone, Copy, Default)]
pub struct Rollout {
    /// The health probe that has yet to pass.
    pub awaited: Option<HealthProbe>,
    /// The process has logged a joint configuration.
    pub is_being_admitted: bool,
    /// The process has opened its client port after faults kept it from every serving peer. That is a
    /// documented limit, so the rollout waits for `/readyz` instead.
    pub was_cut_off: bool,
    pub has_passed_probe: bool,
}

impl Rollout {
    pub(super) fn end_step(&mut self, step: &Step<'_>, first_dials: &FirstDials) {
        let Some(probe) = self.awaited else { return };
        let server = step.server;
        self.is_being_admitted |= server.role().serves()
            && server
                .logged_configuration()
                .is_some_and(Configuration::is_joint);
        if !server.passes(probe, step.now) {
            return;
        }
        if probe == HealthProbe::Port && first_dials.have_failed(step.now.mono) {
            self.was_cut_off = true;
            self.awaited = Some(HealthProbe::Readyz);
        } else {
            self.awaited = None;
            self.has_passed_probe = true;
        }
    }
}

/// The outcome of a replacement's first dials to the servers that were serving when it started.
#[derive(Default)]
pub struct FirstDials {
    /// The servers whose process still runs, and to which no dial has failed.
    pending: BTreeSet<ServerId>,
    sync_limit_ms: u64,
    /// The process's own clock at its first step.
    started_at: Option<Mono>,
    has_reached_peer: bool,
}

impl FirstDials {
    pub(super) fn new(serving: BTreeSet<ServerId>, sync_limit_ms: u64) -> FirstDials {
        FirstDials {
            pending: serving,
            sync_limit_ms,
            started_at: None,
            has_reached_peer: false,
        }
    }

    /// Stops expecting a response from this server.
    pub(super) fn abandon(&mut self, server: ServerId) {
        self.pending.remove(&server);
    }

    pub(super) fn apply(&mut self, seen: &Observation<'_>, links: &Links) {
        match seen.fact {
            Fact::StepHandled(step) => _ = self.started_at.get_or_insert(step.now.mono),
            Fact::Received { link, message, .. }
                if link.is_dialled() && message.is(MessageKind::Status) =>
            {
                let peer = links.peer(link);
                self.has_reached_peer |= peer.is_some_and(|peer| self.pending.contains(&peer));
            }
            Fact::Input(&Input::LinkDown { link }) if link.is_dialled() => {
                if let Some(link) = links.get(link) {
                    self.abandon(link.peer);
                }
            }
            _ => {}
        }
    }

    fn have_failed(&self, now: Mono) -> bool {
        let is_late = self
            .started_at
            .is_some_and(|at| now >= at.plus_ms(self.sync_limit_ms));
        !self.has_reached_peer && (self.pending.is_empty() || is_late)
    }
}
