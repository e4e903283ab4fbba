//! The established leaders of a run, as reported by the servers.

use crate::lanes::{ServerLane, State};
use crate::rundir::{Event, Role, ServerEvent};
use serde::Serialize;
use std::collections::{BTreeMap, BTreeSet};

#[derive(Clone, PartialEq, Eq, Debug, Serialize)]
pub struct Election {
    pub epoch: u32,
    pub leader: u16,
    /// The leader's process number, which starts at 1 and increases with each restart.
    pub process: u32,
    /// When the leader was established, in nanoseconds.
    pub from: u64,
    /// When the leader stopped leading, in nanoseconds.
    pub until: u64,
    /// Time since the previous leader stopped leading, in nanoseconds.
    pub gap: u64,
    /// The last position in the leader's history when it was established.
    pub last: String,
    /// All followers and observers.
    pub learners: BTreeSet<u16>,
    /// The number of transactions of this epoch that any server delivered. If several clusters
    /// have used this epoch, only the leader's deliveries count.
    pub commits: usize,
    /// Why the leader stopped leading, which is what the next election is due to. `None` if it led until
    /// the end of the run, or has given no reason.
    pub ended_by: Option<String>,
}

pub(crate) fn elections(events: &[ServerEvent], servers: &[ServerLane]) -> Vec<Election> {
    let mut found: Vec<Election> = Vec::new();
    let mut commits: BTreeMap<u32, BTreeSet<(&str, u16, u32)>> = BTreeMap::new();
    for event in events {
        match event.event {
            Event::Established { epoch, ref last } => {
                let until = led_until(servers, event);
                let before = found.iter().map(|election| election.until).max();
                found.push(Election {
                    epoch,
                    leader: event.server,
                    process: event.process,
                    from: event.time,
                    until,
                    gap: event.time.saturating_sub(before.unwrap_or(0)),
                    last: last.clone(),
                    learners: BTreeSet::new(),
                    commits: 0,
                    ended_by: describe_outage(servers, event.server, until),
                });
            }
            Event::RoleEnded { ref reason } => {
                let ends = |election: &&mut Election| {
                    (election.leader, election.process) == (event.server, event.process)
                        && event.time <= election.until
                };
                if let Some(election) = found.iter_mut().rfind(ends) {
                    election.ended_by = Some(reason.clone());
                }
            }
            Event::Role(Role::Following { epoch, leader } | Role::Observing { epoch, leader }) => {
                // A server can lead the same epoch in two clusters, but not concurrently, so the
                // learner belongs to the most recent matching election.
                let is_followed =
                    |election: &&mut Election| (election.epoch, election.leader) == (epoch, leader);
                if let Some(election) = found.iter_mut().rfind(is_followed) {
                    election.learners.insert(event.server);
                }
            }
            Event::Delivered {
                epoch,
                ref position,
            } => {
                let delivery = (position.as_str(), event.server, event.process);
                commits.entry(epoch).or_default().insert(delivery);
            }
            _ => {}
        }
    }
    let repeated = repeated_epochs(&found);
    for election in &mut found {
        let epoch = election.epoch;
        let leader = election.leader;
        let own = commits
            .get(&epoch)
            .into_iter()
            .flatten()
            .filter(|(_, server, process)| {
                !repeated.contains(&epoch) || (*server, *process) == (leader, election.process)
            });
        election.commits = own.map(|(at, ..)| at).collect::<BTreeSet<_>>().len();
    }
    found
}

/// The epochs that have had more than one leader, as happens if a run has several clusters.
pub(crate) fn repeated_epochs(elections: &[Election]) -> BTreeSet<u32> {
    let mut seen = BTreeSet::new();
    elections
        .iter()
        .map(|election| election.epoch)
        .filter(|epoch| !seen.insert(*epoch))
        .collect()
}

/// Says so if a server has gone down or halted at `at_ns`.
fn describe_outage(servers: &[ServerLane], server: u16, at_ns: u64) -> Option<String> {
    let lane = servers.iter().find(|lane| lane.id == server)?;
    let mut begun = lane.spans.iter().filter(|span| span.from == at_ns);
    begun.find_map(|span| match span.state {
        State::Down => Some("the server went down".into()),
        State::Halted => Some("the server halted".into()),
        _ => None,
    })
}

/// Returns the time at which a leader stopped leading. `event` is its `Established` event.
fn led_until(servers: &[ServerLane], event: &ServerEvent) -> u64 {
    let lane = servers.iter().find(|lane| lane.id == event.server);
    let span = lane.and_then(|lane| {
        lane.spans
            .iter()
            .find(|span| span.state == State::Leading && span.until > event.time)
    });
    match span {
        Some(span) if span.from <= event.time => span.until,
        Some(_) | None => event.time,
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::testing::Directory;

    #[test]
    fn elections_record_their_learners_commit_count_and_leaderless_time() {
        let elections = Directory::new().lanes().elections;
        assert_eq!(elections.len(), 2);
        assert_eq!(
            (elections[0].leader, elections[0].until),
            (1, 2_000_000_000)
        );
        assert_eq!((elections[1].epoch, elections[1].gap), (2, 300_000_000));
        assert_eq!(elections[1].learners, BTreeSet::from([3]));
        assert_eq!(elections[0].commits, 1);
    }
}
