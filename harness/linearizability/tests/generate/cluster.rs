//! Generates the history of a simulated replicated log. It shares no code with the checker.
//!
//! Writes take effect in one journal, and a lagging replica has applied a prefix of that journal.

use crate::rng::Rng;
use serde_json::{Value, json};
use std::collections::BTreeMap;

const CLIENTS: usize = 4;
pub const REPLICAS: usize = 3;

/// Pairs of a position and a value.
pub type Entries = Vec<(usize, usize)>;

#[derive(Clone, Copy)]
enum Write {
    Append(usize),
    Remove(usize),
}

#[derive(Clone, Copy)]
enum Client {
    Idle,
    Sent(Write),
    /// The write has taken effect at this position.
    Applied(Write, usize),
}

/// How often each valid effect has occurred.
#[derive(Default)]
pub struct Effects {
    pub redeliveries: usize,
    pub lagging_reads: usize,
    pub gaps: usize,
    pub late_writes: usize,
}

pub struct Cluster {
    rng: Rng,
    key: u64,
    journal: Vec<(usize, Write)>,
    /// Writes that have timed out, and may still take effect.
    delayed: Vec<Write>,
    /// The number of journal records that the subscriber has passed.
    cursor: usize,
    next_value: usize,
    history: String,
    pub effects: Effects,
}

impl Cluster {
    /// Runs concurrent clients on the key `seed`. Their last operations may never complete.
    pub fn run(seed: u64, steps: usize) -> Cluster {
        let mut cluster = Cluster {
            rng: Rng(seed),
            key: seed,
            journal: Vec::new(),
            delayed: Vec::new(),
            cursor: 0,
            next_value: 0,
            history: String::new(),
            effects: Effects::default(),
        };
        let mut clients = [Client::Idle; CLIENTS];
        for _ in 0..steps {
            let process = cluster.rng.below(CLIENTS);
            clients[process] = cluster.step(process, clients[process]);
            if cluster.rng.one_in(30)
                && let Some(write) = cluster.delayed.pop()
            {
                cluster.apply(write);
                cluster.effects.late_writes += 1;
            }
            if cluster.rng.one_in(20) {
                cluster.poll("poll");
            }
            if cluster.rng.one_in(steps / 8) {
                cluster.read_with_lag("read");
            }
        }
        cluster
    }

    fn step(&mut self, process: usize, client: Client) -> Client {
        match client {
            Client::Idle => {
                let write = if self.rng.one_in(4) {
                    Write::Remove(self.next_value.saturating_sub(self.rng.below(8)))
                } else {
                    self.next_value += 1;
                    Write::Append(self.next_value)
                };
                self.print_write(process, "invoke", write);
                return Client::Sent(write);
            }
            Client::Sent(write) if self.rng.one_in(10) => self.print_write(process, "fail", write),
            Client::Sent(write) if self.rng.one_in(6) => {
                self.delayed.push(write);
                self.print_write(process, "info", write);
            }
            Client::Sent(write) => return Client::Applied(write, self.apply(write)),
            Client::Applied(write, _) if self.rng.one_in(8) => {
                self.print_write(process, "info", write)
            }
            Client::Applied(Write::Append(value), position) if self.rng.one_in(2) => {
                self.print(process, "ok", "append", json!([position, value]));
            }
            Client::Applied(write, _) => self.print_write(process, "ok", write),
        }
        Client::Idle
    }

    fn apply(&mut self, write: Write) -> usize {
        let gap = self.rng.below(3);
        self.effects.gaps += gap;
        let position = self.journal.last().map_or(0, |last| last.0) + 1 + gap;
        self.journal.push((position, write));
        position
    }

    /// Returns the entries of a replica that has caught up.
    pub fn entries(&self) -> Entries {
        replay(&self.journal)
    }

    /// Appends a value whose position no operation has returned yet, and returns its entry.
    pub fn append(&mut self) -> (usize, usize) {
        self.next_value += 1;
        self.call("append", json!(self.next_value), Value::Null);
        (self.apply(Write::Append(self.next_value)), self.next_value)
    }

    pub fn remove(&mut self, value: usize) {
        self.call("remove", json!(value), Value::Null);
        self.apply(Write::Remove(value));
    }

    pub fn poll(&mut self, f: &str) {
        let from = self.cursor.saturating_sub(self.rng.below(4));
        let entries = replay(&self.journal[from..]);
        self.effects.redeliveries += entries.len() - replay(&self.journal[self.cursor..]).len();
        self.cursor = self.journal.len();
        self.call(f, json!("subscriber"), json!(entries));
    }

    pub fn read_with_lag(&mut self, f: &str) {
        let entries = replay(&self.journal[..self.rng.below(self.journal.len() + 1)]);
        self.effects.lagging_reads += usize::from(entries != self.entries());
        let replica = self.rng.below(REPLICAS);
        self.call(f, json!(replica), json!(entries));
    }

    /// Returns the history, which ends with final reads that return `replicas`.
    pub fn finish(mut self, replicas: &[Entries]) -> String {
        for (replica, entries) in replicas.iter().enumerate() {
            self.call("final-read", json!(replica), json!(entries));
        }
        self.history
    }

    /// Records a successful operation that has no effect on the simulated log.
    pub fn call(&mut self, f: &str, argument: Value, result: Value) {
        self.print(CLIENTS, "invoke", f, argument);
        self.print(CLIENTS, "ok", f, result);
    }

    fn print_write(&mut self, process: usize, kind: &str, write: Write) {
        match write {
            Write::Append(value) => self.print(process, kind, "append", json!(value)),
            Write::Remove(value) => self.print(process, kind, "remove", json!(value)),
        }
    }

    fn print(&mut self, process: usize, kind: &str, f: &str, value: Value) {
        let key = self.key;
        self.history +=
            &format!("{{:process {process} :type :{kind} :f :{f} :key {key} :value {value}}}\n");
    }
}

fn replay(journal: &[(usize, Write)]) -> Entries {
    let mut by_value = BTreeMap::new();
    for &(position, write) in journal {
        match write {
            Write::Append(value) => by_value.insert(value, (position, value)),
            Write::Remove(value) => by_value.remove(&value),
        };
    }
    let mut entries: Entries = by_value.into_values().collect();
    entries.sort_unstable();
    entries
}
