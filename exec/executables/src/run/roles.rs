//! Tracks which server leads, for the reports and for the faults that aim at the leader.

use crate::run::faults::Faults;
use crate::run::output::Leadership;
use crate::run::supervisor::Member;
use gamekeeper_reports::rundir::{Event, Role, ServerEvent};
use gamekeeper_runner::Run;

#[derive(Clone, Copy)]
struct Leader {
    index: usize,
    term: u64,
}

/// The roles that the servers have announced.
#[derive(Default)]
pub struct Roles {
    leader: Option<Leader>,
    events: Vec<ServerEvent>,
}

impl Roles {
    /// Records that the server at `index` has announced its leadership. If announcements carry no
    /// term, the most recent one determines the leader.
    pub fn announce(
        &mut self,
        members: &[Member],
        index: usize,
        leadership: Leadership,
        faults: &mut Faults,
    ) {
        let term = leadership
            .term
            .unwrap_or(self.leader.map_or(1, |it| it.term + 1));
        if self.leader.is_some_and(|it| term <= it.term) {
            return;
        }
        if let Some(old) = self.leader.replace(Leader { index, term })
            && members[old.index].is_up()
        {
            self.reset(&members[old.index], faults);
        }
        self.set(&members[index], Some(term), faults);
    }

    /// True if the server has announced the latest term.
    pub fn is_leader(&self, server: &Member) -> bool {
        self.leader.is_some_and(|it| it.index == server.index)
    }

    /// Records that a server does not lead.
    pub fn reset(&mut self, server: &Member, faults: &mut Faults) {
        self.set(server, None, faults);
    }

    fn set(&mut self, server: &Member, term: Option<u64>, faults: &mut Faults) {
        faults.observe_role(server.server_id(), term);
        let role = term.map_or(Role::Running, |term| Role::Leading { epoch: term as u32 });
        self.events.push(ServerEvent {
            time: server.now_ns(),
            server: server.server_id(),
            process: server.machine.starts() as u32,
            event: Event::Role(role),
        });
    }

    /// Sets the events of a run and its number of elections.
    pub fn add_to(&self, run: &mut Run) {
        let is_election = |it: &&ServerEvent| matches!(it.event, Event::Role(Role::Leading { .. }));
        run.outcome.elections = self.events.iter().filter(is_election).count() as u64;
        let line = |event| serde_json::to_string(event).expect("an event always serializes") + "\n";
        run.events = self
            .events
            .iter()
            .map(line)
            .collect::<String>()
            .into_bytes();
    }
}
