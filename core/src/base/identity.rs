//! What a dial to a guessed address expects, and what a process compares it with.
//!
//! An address is *guessed* if no name leads to it now: it is cached, or it is the source of a peer's
//! connection. A server of another deployment may have it by now.

use super::ids::{EnsembleId, Incarnation, ProcessId};
use super::members::Member;

/// A process with its data directory and its file.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Identity {
    pub process: ProcessId,
    pub incarnation: Incarnation,
    /// `None` while the server is empty.
    pub ensemble: Option<EnsembleId>,
    /// The deployment to which its `zoo.cfg` is known to belong.
    pub deployment: Option<ProcessId>,
    /// Its ensemble has another voter, and so may serve without it.
    pub has_other_voters: bool,
}

/// The processes that a dial to a guessed address may reach.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Expectation {
    /// The peer that last responded to a dial.
    pub reached: Option<Identity>,
    /// The process that has connected with the peer's server id, unless it is rejected.
    pub inbound: Option<ProcessId>,
}

/// What this server knows about itself.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct OwnIdentity {
    pub identity: Identity,
    /// The ensembles that its ensemble has replaced.
    pub retired: Vec<EnsembleId>,
    /// Its own `server.N` line.
    pub line: Option<Member>,
}

impl OwnIdentity {
    /// True if this process is the expected one, or its successor. `has_dialled_name` is true if the
    /// dial was meant for the address in this server's own line.
    pub fn meets(&self, expectation: &Expectation, has_dialled_name: bool) -> bool {
        let own = self.identity;
        let is_reached = |reached: Identity| {
            // A copy has the same directory, so only the file tells it from a restart.
            let has_directory =
                own.incarnation == reached.incarnation && own.ensemble == reached.ensemble;
            let has_deployment = own.deployment.is_some() && own.deployment == reached.deployment;
            // Old servers must learn of a recovery, or they would keep a quorum of their own.
            let is_recovered = reached
                .ensemble
                .is_some_and(|id| self.retired.contains(&id));
            own.process == reached.process
                || has_directory && (has_deployment || has_dialled_name)
                || is_recovered && has_dialled_name
        };
        expectation.inbound == Some(own.process) || expectation.reached.is_some_and(is_reached)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Rows of the expected process, disk, ensemble and deployment, and of the dialled name. A letter is
    /// `s` for the same as the acceptor's, `o` for another, `r` for one that it has retired, `-` for none
    /// on both sides, `0` for none in the expectation alone, and `*` for any.
    const ACCEPTED: [&str; 6] = ["s****", "*sss*", "*s-s*", "*ss*s", "*s-*s", "**r*s"];

    fn meets(row: [char; 5], inbound: Option<ProcessId>) -> bool {
        let [process, disk, ensemble, deployment, name] = row;
        let theirs = |letter| match letter {
            's' => Some(1),
            'o' => Some(2),
            'r' => Some(3),
            _ => None,
        };
        let ours = |letter| (letter != '-').then_some(1);
        let own = OwnIdentity {
            identity: Identity {
                process: ProcessId::new(1),
                incarnation: Incarnation::new(1),
                ensemble: ours(ensemble).map(EnsembleId::new),
                deployment: ours(deployment).map(ProcessId::new),
                has_other_voters: true,
            },
            retired: vec![EnsembleId::new(3)],
            line: None,
        };
        let reached = theirs(process).map(|process| Identity {
            process: ProcessId::new(process),
            incarnation: Incarnation::new(theirs(disk).expect("a process has a disk")),
            ensemble: theirs(ensemble).map(EnsembleId::new),
            deployment: theirs(deployment).map(ProcessId::new),
            has_other_voters: true,
        });
        own.meets(&Expectation { reached, inbound }, name == 's')
    }

    #[test]
    fn every_combination_of_process_disk_ensemble_deployment_and_name() {
        let mut rows = vec![Vec::new()];
        for letters in ["so0", "so", "sor-0", "so-0", "so"] {
            rows = rows
                .iter()
                .flat_map(|row| letters.chars().map(|letter| [&row[..], &[letter]].concat()))
                .collect();
        }
        for row in rows {
            let row: [char; 5] = row.try_into().expect("five letters");
            let fits = |pattern: &&str| {
                let mut pairs = pattern.chars().zip(row);
                pairs.all(|(wanted, letter)| wanted == '*' || wanted == letter)
            };
            let is_accepted = row[0] != '0' && ACCEPTED.iter().any(fits);
            assert_eq!(meets(row, None), is_accepted, "{row:?}");
            assert_eq!(meets(row, Some(ProcessId::new(2))), is_accepted, "{row:?}");
            assert!(meets(row, Some(ProcessId::new(1))), "{row:?}");
        }
    }
}
