//! Generates list-append histories from a simulated database, which is strictly serializable unless
//! it has a defect.

use crate::rng::Rng;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Defect {
    None,
    /// Reads may miss the latest transaction on their key.
    Stale,
    /// The operations of concurrent transactions interleave.
    Interleaved,
    /// Reads may have a wrong element, and aborted transactions may take effect.
    Corrupt,
}

pub struct Database {
    pub transactions: usize,
    pub clients: usize,
    /// The number of keys in use at any time.
    pub keys: usize,
    pub appends_per_key: usize,
    pub ops_max: usize,
    pub defect: Defect,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Op {
    Append(usize),
    Read(Vec<usize>),
}

#[derive(Debug, Clone)]
pub struct Txn {
    pub process: usize,
    pub call: usize,
    pub ret: usize,
    /// `ok`, `fail` or `info`.
    pub outcome: &'static str,
    /// The operations with their keys.
    pub ops: Vec<(usize, Op)>,
}

#[derive(Clone, Default)]
struct List {
    /// The number of elements that clients have chosen.
    chosen: usize,
    /// The elements with their writers.
    elements: Vec<(usize, usize)>,
}

impl Database {
    pub fn run(&self, rng: &mut Rng) -> Vec<Txn> {
        let mut history: Vec<Txn> = Vec::new();
        let mut lists = vec![List::default(); self.keys];
        let mut keys: Vec<usize> = (0..self.keys).collect();
        // The transactions in progress, each with the number of operations that it has executed.
        let mut running: Vec<(usize, usize)> = Vec::new();
        let mut idle: Vec<usize> = (0..self.clients).collect();
        let mut time = 0;
        while history.len() < self.transactions || !running.is_empty() {
            time += 2;
            if history.len() < self.transactions && rng.below(self.clients) < idle.len() {
                let process = idle.swap_remove(rng.below(idle.len()));
                let outcome = *["fail", "info"].get(rng.below(10)).unwrap_or(&"ok");
                let ops = self.choose_ops(rng, &mut keys, &mut lists);
                let may_apply = outcome == "info" || self.defect == Defect::Corrupt;
                if outcome == "ok" || may_apply && rng.one_in(2) {
                    running.push((history.len(), 0));
                }
                // After an error, the client continues while its transaction may be running.
                idle.extend((outcome != "ok").then_some(process));
                history.push(Txn {
                    process,
                    call: time,
                    ret: time + 1,
                    outcome,
                    ops,
                });
                continue;
            }
            let (id, done) = running.swap_remove(rng.below(running.len()));
            let txn = &mut history[id];
            if done < txn.ops.len() {
                let is_atomic = self.defect != Defect::Interleaved;
                let end = if is_atomic { txn.ops.len() } else { done + 1 };
                for (key, op) in &mut txn.ops[done..end] {
                    match op {
                        Op::Append(element) => lists[*key].elements.push((*element, id)),
                        Op::Read(result) => *result = self.read(rng, &lists[*key], id),
                    }
                }
                running.push((id, end));
            } else if txn.outcome == "ok" {
                txn.ret = time;
                idle.push(txn.process);
            }
        }
        history
    }

    fn choose_ops(
        &self,
        rng: &mut Rng,
        keys: &mut [usize],
        lists: &mut Vec<List>,
    ) -> Vec<(usize, Op)> {
        let count = 1 + rng.below(self.ops_max);
        let choose = |_| {
            let key = &mut keys[rng.below(keys.len())];
            if rng.one_in(2) {
                return (*key, Op::Read(Vec::new()));
            }
            if lists[*key].chosen == self.appends_per_key {
                *key = lists.len();
                lists.push(List::default());
            }
            lists[*key].chosen += 1;
            (*key, Op::Append(lists[*key].chosen))
        };
        (0..count).map(choose).collect()
    }

    fn read(&self, rng: &mut Rng, list: &List, reader: usize) -> Vec<usize> {
        let missed = list
            .elements
            .last()
            .map(|(_, writer)| *writer)
            .filter(|it| self.defect == Defect::Stale && *it != reader && rng.one_in(2));
        let mut result: Vec<usize> = list
            .elements
            .iter()
            .filter(|it| Some(it.1) != missed)
            .map(|it| it.0)
            .collect();
        if self.defect == Defect::Corrupt && rng.one_in(6) {
            if !result.is_empty() && rng.one_in(2) {
                result.remove(rng.below(result.len()));
            } else {
                result.insert(rng.below(result.len() + 1), 1 + rng.below(list.chosen + 1));
            }
        }
        result
    }
}

/// Formats a history as Jepsen does.
pub fn to_edn(history: &[Txn]) -> String {
    let mut lines = Vec::new();
    for txn in history {
        for (time, kind) in [(txn.call, "invoke"), (txn.ret, txn.outcome)] {
            let show = |(key, op): &(usize, Op)| match op {
                Op::Append(element) => format!("[:append {key} {element}]"),
                Op::Read(list) if kind == "ok" => format!("[:r {key} {list:?}]").replace(',', ""),
                Op::Read(_) => format!("[:r {key} nil]"),
            };
            let ops: Vec<String> = txn.ops.iter().map(show).collect();
            let process = txn.process;
            let ops = ops.join(" ");
            let line = format!(
                "{{:time {time}, :type :{kind}, :process {process}, :f :txn, :value [{ops}]}}\n"
            );
            lines.push((time, line));
        }
    }
    lines.sort();
    lines.into_iter().map(|(_, line)| line).collect()
}
