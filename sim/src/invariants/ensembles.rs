//! Keeps the invariants of each ensemble apart, and checks those between ensembles.
//!
//! * `EnsembleIsolation`: a replica accepts no epoch and no data from a leader of another ensemble.
//! * `SingleEnsemble`: only the ensemble that clients use elects a leader, unless the operator has allowed a
//!   server to bootstrap another one.

use super::all::Invariants;
use super::{EventSource, Invariant, Violation};
use gamekeeper_core::base::event::Role;
use gamekeeper_core::base::{Event, ServerId, Zxid};
use std::collections::{BTreeMap, BTreeSet};

#[derive(Debug, Default)]
pub struct Ensembles {
    by_id: BTreeMap<u64, Invariants>,
    /// The ensemble that clients use.
    main: u64,
    directories: BTreeMap<ServerId, Directory>,
    /// Servers that may bootstrap an ensemble of their own.
    may_bootstrap: BTreeSet<ServerId>,
    /// Servers whose disks a fault has damaged.
    damaged: BTreeSet<ServerId>,
    suspended: bool,
}

#[derive(Debug, Default)]
struct Directory {
    /// `None` while the directory is empty.
    ensemble: Option<u64>,
    /// The events of an empty server since its start, for the ensemble that it joins.
    pending: Vec<(EventSource, Event)>,
    leads: bool,
    /// The leader with which the server synchronises, and that leader's ensemble.
    leader: Option<(ServerId, u64)>,
}

impl Ensembles {
    /// The invariants of the ensemble that clients use.
    pub fn main(&self) -> Option<&Invariants> {
        self.by_id.get(&self.main)
    }

    /// The invariants of the ensemble to which a server's directory belongs.
    pub fn of(&mut self, server: ServerId) -> Option<&mut Invariants> {
        let id = self.id_of(server)?;
        self.by_id.get_mut(&id)
    }

    fn id_of(&self, server: ServerId) -> Option<u64> {
        self.directories.get(&server)?.ensemble
    }

    /// True if the server's directory belongs to an ensemble that clients do not use.
    pub fn is_foreign(&self, server: ServerId) -> bool {
        self.id_of(server).is_some_and(|id| id != self.main)
    }

    pub fn commits(&self) -> u64 {
        self.main().map_or(0, Invariants::commits)
    }

    pub fn elections(&self) -> u64 {
        self.main().map_or(0, Invariants::elections)
    }

    pub fn allow_bootstrap(&mut self, server: ServerId, is_allowed: bool) {
        if is_allowed {
            self.may_bootstrap.insert(server);
        } else {
            self.may_bootstrap.remove(&server);
        }
    }

    /// A fault within the fault model damaged the disk of this server.
    pub fn disk_damaged(&mut self, server: ServerId) {
        self.damaged.insert(server);
        self.by_id
            .values_mut()
            .for_each(|invariants| invariants.disk_damaged(server));
    }

    pub fn disk_replaced(&mut self, server: ServerId) {
        self.directories.remove(&server);
        self.by_id
            .values_mut()
            .for_each(|invariants| invariants.disk_replaced(server));
    }

    pub fn sent_ack(&mut self, by: EventSource, zxid: Zxid) -> Result<(), Violation> {
        let is_checked = !self.suspended;
        let invariants = self.of(by.server).filter(|_| is_checked);
        invariants.map_or(Ok(()), |invariants| invariants.quorums.acked(by, zxid))
    }

    pub fn is_suspended(&self) -> bool {
        self.suspended
    }

    /// Stops checking. Commits and elections are still counted.
    pub fn suspend(&mut self) {
        self.suspended = true;
        self.by_id.values_mut().for_each(Invariants::suspend);
    }

    fn join(&mut self, server: ServerId, id: u64) -> Result<(), Violation> {
        let invariants = self.by_id.entry(id).or_insert_with(|| {
            let mut invariants = Invariants::default();
            self.damaged
                .iter()
                .for_each(|server| invariants.disk_damaged(*server));
            if self.suspended {
                invariants.suspend();
            }
            invariants
        });
        let directory = self.directories.entry(server).or_default();
        directory.ensemble = Some(id);
        let mut pending = directory.pending.drain(..);
        pending.try_for_each(|(by, event)| invariants.observe(by, &event))
    }

    fn check(&self, by: EventSource, event: &Event, id: u64) -> Result<(), Violation> {
        let leader = self.directories[&by.server].leader;
        match (event, leader) {
            (Event::Established { .. }, _)
                if id != self.main && !self.may_bootstrap.contains(&by.server) =>
            {
                let what = format!("{by} leads ensemble {id:x} beside ensemble {:x}", self.main);
                Err(Violation::new("SingleEnsemble", vec![what]))
            }
            (
                Event::EpochAccepted(_)
                | Event::Truncated { .. }
                | Event::SnapshotInstalled { .. }
                | Event::Acked { .. },
                Some((leader, other)),
            ) if other != id => Err(Violation::new(
                "EnsembleIsolation",
                vec![format!(
                    "{by} of ensemble {id:x} accepted {event:?} from server {leader} of ensemble {other:x}"
                )],
            )),
            _ => Ok(()),
        }
    }
}

impl Invariant for Ensembles {
    fn observe(&mut self, by: EventSource, event: &Event) -> Result<(), Violation> {
        let leader = match *event {
            Event::Role(Role::Electing { leader }) => Some(leader).zip(self.id_of(leader)),
            Event::Role(Role::Looking) | Event::Recovered { .. } => None,
            _ => self
                .directories
                .get(&by.server)
                .and_then(|directory| directory.leader),
        };
        let directory = self.directories.entry(by.server).or_default();
        directory.leader = leader;
        if matches!(event, Event::Recovered { .. }) {
            directory.pending.clear();
        }
        if let Event::Role(Role::Electing { leader }) = event {
            directory.leads = *leader == by.server;
        }
        let directory_leads = directory.leads;
        if directory.ensemble.is_none() {
            if *event == Event::Probe("became an initial member") {
                for (_, event) in &mut directory.pending {
                    if let Event::Recovered { data, .. } = event {
                        *data = gamekeeper_core::base::DataId::FOUNDER;
                    }
                }
            }
            if !matches!(event, Event::EpochAccepted(_)) {
                directory.pending.push((by, event.clone()));
                return Ok(());
            }
            let is_second = self.elections() > 0 && directory_leads;
            let own = if is_second {
                self.by_id.len() as u64
            } else {
                0
            };
            self.join(by.server, leader.map_or(own, |(_, id)| id))?;
        }
        let id = self.id_of(by.server).expect("it has joined");
        if !self.suspended {
            self.check(by, event, id)?;
        }
        self.of(by.server)
            .expect("it has joined")
            .observe(by, event)
    }
}
