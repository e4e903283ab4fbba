//! Scheduling for a [`TestCluster`]: finds the enabled events, runs them, and advances time.

use super::cluster::{End, Item, TestCluster};
use super::disk::last_of;
use crate::base::event::Role;
use crate::base::{LinkId, Mono, ServerId, Zxid};
use crate::replication::zab::ZabInput;
use crate::replication::zab::message::Message;

/// True if the next event is a message that can carry a client's data.
fn is_next_large(end: &End) -> bool {
    matches!(
        end.inbox.front(),
        Some(Item::Message(
            Message::Propose(_) | Message::SnapChunk(_) | Message::App(_)
        ))
    )
}

impl TestCluster {
    /// The links of a server that have a deliverable event.
    pub fn ready(&self, id: ServerId) -> Vec<LinkId> {
        let ends = self.servers[&id].ends.iter();
        let open = |peer| !self.partitions.contains(&(id, peer));
        ends.filter(|(_, end)| open(end.peer) && (end.dialling || !end.inbox.is_empty()))
            .filter(|(_, end)| !(self.is_blocked)(end))
            .filter(|(_, end)| !(self.black_holes.contains(&(id, end.peer)) && is_next_large(end)))
            .map(|(link, _)| *link)
            .collect()
    }

    pub fn receive_next(&mut self, id: ServerId, link: LinkId) {
        if self.servers[&id].ends[&link].dialling {
            self.connect(id, link);
        } else {
            self.receive(id, link);
        }
    }

    pub fn deadline(&self, id: ServerId) -> Option<Mono> {
        self.servers[&id].zab.as_ref()?.deadline()
    }

    pub fn next_deadline(&self) -> Option<Mono> {
        self.servers
            .keys()
            .filter_map(|id| self.deadline(*id))
            .min()
    }

    /// Advances the clock and fires the timers that are due.
    pub fn advance_to(&mut self, at: Mono) {
        self.now = self.now.max(at);
        for id in self.ids() {
            if self.deadline(id).is_some_and(|at| at <= self.now) {
                self.step(id, ZabInput::Timer);
            }
        }
    }

    /// Proposes a transaction on `leader`. Panics if that server does not accept proposals.
    pub fn must_propose(&mut self, leader: ServerId) -> Zxid {
        self.propose(leader).expect("the leader accepts proposals")
    }

    /// Proposes a transaction, and checks that every server delivers it within `ms`.
    pub fn commit_everywhere(&mut self, ms: u64) {
        let zxid = self.must_propose(self.leader().expect("there is a leader"));
        self.run_until(ms, "all deliver a new transaction", |cluster| {
            cluster
                .servers
                .iter()
                .all(|(id, s)| cluster.is_removed(*id) || last_of(&s.state) == zxid)
        });
        for (id, server) in self.servers.iter().filter(|(id, _)| self.is_removed(**id)) {
            assert!(!server.disk.holds(zxid), "s{id} was removed");
        }
    }

    /// True if a `reconfig` has removed the server from the leader's configuration.
    pub fn is_removed(&self, id: ServerId) -> bool {
        let leader = self.leader().and_then(|id| self.servers[&id].zab.as_ref());
        let last = leader.and_then(crate::replication::zab::Zab::configuration);
        self.reconfig_enabled
            && last.is_some_and(|last| last.was_removed(id) && last.member(id).is_none())
    }

    /// Runs until only timeouts are pending.
    pub fn run_until_idle(&mut self) {
        for round in 0.. {
            let mut is_idle = true;
            for id in self.ids() {
                for link in self.ready(id) {
                    is_idle = false;
                    if self.ready(id).contains(&link) {
                        self.receive_next(id, link);
                    }
                }
                if let Some(input) = self.server(id).local.pop_front() {
                    is_idle = false;
                    self.step(id, input);
                }
                let disk = &self.servers[&id].disk;
                if self.paused_disks.contains(&id) || self.servers[&id].zab.is_none() {
                    continue;
                }
                is_idle &= disk.ops.is_empty() && disk.saves.is_empty();
                self.finish_save(id);
                self.finish_ops(id, 3);
            }
            if is_idle {
                return;
            }
            assert!(round < 20_000, "messages never stop");
        }
    }

    /// Advances time until `done` is true, for at most `ms`.
    pub fn run_until(&mut self, ms: u64, what: &str, done: impl Fn(&TestCluster) -> bool) {
        let end = self.now.plus_ms(ms);
        loop {
            self.run_until_idle();
            if done(self) {
                return;
            }
            let next = self.next_deadline().expect("there is always a deadline");
            assert!(
                next <= end,
                "`{what}` did not hold within {ms} ms: {}",
                self.roles()
            );
            self.advance_to(next);
        }
    }

    pub fn leader(&self) -> Option<ServerId> {
        let leads = |id: &ServerId| {
            let zab = self.servers[id].zab.as_ref();
            zab.is_some_and(|zab| matches!(zab.role(), Role::Leading { .. }))
        };
        self.ids().into_iter().find(leads)
    }

    /// True when no reconfiguration is in flight and every running voter has been admitted.
    pub fn all_vote(&self) -> bool {
        self.servers.iter().all(|(id, server)| {
            let Some(zab) = &server.zab else {
                return true;
            };
            if self.is_removed(*id) {
                return true;
            }
            zab.configuration().is_some_and(|last| {
                let should_vote = last.member(*id).is_some_and(|member| !member.observes);
                !last.is_joint() && last.zxid <= zab.delivered() && zab.may_vote() == should_vote
            })
        })
    }

    /// True if there is a leader, every other running member serves clients under that leader, and
    /// no removed server is serving.
    pub fn is_serving(&self) -> bool {
        let Some(leader) = self.leader() else {
            return false;
        };
        self.servers.iter().all(|(id, server)| {
            let role = server.zab.as_ref().map(crate::replication::zab::Zab::role);
            match role {
                Some(role) if self.is_removed(*id) => !role.serves(),
                Some(Role::Leading { .. }) => *id == leader,
                Some(Role::Following { leader: l, .. } | Role::Observing { leader: l, .. }) => {
                    l == leader && server.serving
                }
                None => true,
                Some(_) => false,
            }
        })
    }

    pub fn roles(&self) -> String {
        let role = |(id, server): (&ServerId, &super::cluster::Server)| {
            format!(
                "s{id} {:?}",
                server.zab.as_ref().map(crate::replication::zab::Zab::role)
            )
        };
        self.servers.iter().map(role).collect::<Vec<_>>().join(", ")
    }

    pub fn wait(&mut self, ms: u64) {
        let end = self.now.plus_ms(ms);
        loop {
            self.run_until_idle();
            match self.next_deadline().filter(|due| *due <= end) {
                Some(due) => self.advance_to(due),
                None => break,
            }
        }
        self.now = end;
    }
}
