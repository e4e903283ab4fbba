//! The release that each machine has installed. The previous release is the same code, limited to
//! the first feature level.

use gamekeeper_core::base::{FeatureLevel, ServerId};
use std::collections::BTreeSet;

#[derive(Clone, Debug, Default)]
pub struct Releases {
    /// The machines that run the previous release from their next start.
    previous: BTreeSet<ServerId>,
    pub never_upgraded: BTreeSet<ServerId>,
    /// The machines that have had the previous release at any time.
    pub ever_previous: BTreeSet<ServerId>,
    /// The operator has begun to raise the level.
    pub is_confirmed: bool,
    /// The clients' ensemble has logged a level above the first, which may or may not be committed.
    pub is_above_first_level: bool,
}

impl Releases {
    /// The machines in `previous` start with the previous release, the others with the current one.
    pub fn new(previous: impl Iterator<Item = ServerId>) -> Releases {
        let previous: BTreeSet<ServerId> = previous.collect();
        Releases {
            never_upgraded: previous.clone(),
            ever_previous: previous.clone(),
            previous,
            ..Releases::default()
        }
    }

    pub fn level_max(&self, server: ServerId) -> FeatureLevel {
        if self.previous.contains(&server) {
            FeatureLevel::FIRST
        } else {
            FeatureLevel::LATEST
        }
    }

    pub fn install(&mut self, server: ServerId, level_max: FeatureLevel) {
        if level_max == FeatureLevel::LATEST {
            self.previous.remove(&server);
            self.never_upgraded.remove(&server);
        } else {
            self.previous.insert(server);
            self.ever_previous.insert(server);
        }
    }

    /// True if the server has the previous release although a higher feature level has been logged.
    /// Such a server may be unable to start or to follow the leader.
    pub fn is_too_old(&self, server: ServerId) -> bool {
        self.is_above_first_level && self.previous.contains(&server)
    }
}
