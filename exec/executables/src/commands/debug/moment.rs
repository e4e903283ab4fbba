//! Names a point of a run, so that another replay can reach it without counting instructions.

use gamekeeper_tracee::{Traps, Watchpoint};

/// A kind of event that a replay can trap and count.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub enum Mark {
    /// Any instruction is about to be executed.
    Step,
    /// The instruction at this address is about to be executed.
    Instruction(u64),
    /// An instruction has accessed this memory.
    Access(Watchpoint),
}

impl Mark {
    pub fn add_to(self, traps: &mut Traps) {
        match self {
            Mark::Step => traps.is_stepping = true,
            Mark::Instruction(address) => _ = traps.breakpoints.insert(address),
            Mark::Access(watchpoint) => _ = traps.watchpoints.insert(watchpoint),
        }
    }
}

#[derive(Clone, Copy, Debug)]
struct Leg {
    mark: Mark,
    count: u64,
}

/// A turn and a route from its start, such as "the third hit of this address, then two steps".
#[derive(Clone, Default, Debug)]
pub struct Moment {
    pub turn: u64,
    route: Vec<Leg>,
}

impl Moment {
    pub fn start_of(turn: u64) -> Moment {
        let route = Vec::new();
        Moment { turn, route }
    }

    /// Returns the moment of the `count`th `mark` after this moment.
    pub fn then(&self, mark: Mark, count: u64) -> Moment {
        let mut later = self.clone();
        match later.route.last_mut() {
            Some(last) if last.mark == mark => last.count += count,
            _ => later.route.push(Leg { mark, count }),
        }
        later
    }

    /// Returns the previous moment on the route, or `None` at the start of the turn.
    pub fn previous(&self) -> Option<Moment> {
        let mut earlier = self.clone();
        earlier.route.last_mut()?.count -= 1;
        earlier.route.pop_if(|last| last.count == 0);
        Some(earlier)
    }

    /// Returns the mark that a replay in `turn` must trap to approach this moment.
    pub fn next_mark(&self, turn: u64) -> Option<Mark> {
        let first = self.route.first().filter(|_| turn == self.turn);
        first.map(|leg| leg.mark)
    }

    /// Removes an event with these marks from the remaining route.
    pub fn approach(&mut self, turn: u64, marks: &[Mark]) {
        if self.next_mark(turn).is_some_and(|it| marks.contains(&it)) {
            self.route[0].count -= 1;
            if self.route[0].count == 0 {
                self.route.remove(0);
            }
        }
    }

    /// True if nothing remains to approach. The turn can end before the route does, because the
    /// number of iterations of a polling loop differs between replays.
    pub fn is_reached(&self, turn: u64) -> bool {
        turn > self.turn || turn == self.turn && self.route.is_empty()
    }
}
