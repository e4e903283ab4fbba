//! What this server currently does for its clients.

use crate::base::Zxid;

/// Which requests this server currently serves.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum Serving {
    /// No requests are served, and clients wait. `decided_at` is the zxid of the new leader's last
    /// proposal, or `None` until the leader has reported it. Once this server has applied that
    /// zxid, it knows the outcome of every write that it forwarded earlier: a write that is not
    /// applied by then never will be.
    Nothing {
        decided_at: Option<Zxid>,
    },
    /// Read-only mode: there has been no leader for a while, and clients that opt in may read the
    /// local state.
    Reads,
    Everything,
}

#[derive(Debug)]
pub struct Role {
    serving: Serving,
    leads: bool,
    /// This process has caught up with a leader at some time.
    has_caught_up: bool,
    /// This server is shutting down: it completes pending requests and rejects new ones.
    stopping: bool,
}

impl Role {
    pub fn new() -> Role {
        Role {
            serving: Serving::Nothing { decided_at: None },
            leads: false,
            has_caught_up: false,
            stopping: false,
        }
    }

    /// Makes all requests wait, because a leader has been lost or found.
    pub fn change_leader(&mut self, leads: bool) {
        self.serving = Serving::Nothing { decided_at: None };
        self.leads = leads;
    }

    pub fn begin(&mut self, last_proposed: Zxid) {
        let decided_at = Some(last_proposed);
        self.serving = Serving::Nothing { decided_at };
    }

    /// Ends the wait if the leader's last proposal is applied. Returns true if it has just ended.
    pub fn try_serve(&mut self, applied: Zxid) -> bool {
        let is_decided =
            matches!(self.serving, Serving::Nothing { decided_at: Some(zxid) } if zxid <= applied);
        if is_decided {
            self.serving = Serving::Everything;
            self.has_caught_up = true;
        }
        is_decided
    }

    pub fn serve_reads(&mut self) {
        self.serving = Serving::Reads;
    }

    pub fn stop(&mut self) {
        self.stopping = true;
    }

    pub fn has_begun(&self) -> bool {
        self.serving != Serving::Nothing { decided_at: None }
    }

    pub fn has_caught_up(&self) -> bool {
        self.has_caught_up
    }

    pub fn awaits_leader(&self) -> bool {
        matches!(self.serving, Serving::Nothing { .. })
    }

    pub fn is_read_only(&self) -> bool {
        self.serving == Serving::Reads
    }

    pub fn serves_writes(&self) -> bool {
        self.serving == Serving::Everything
    }

    pub fn leads(&self) -> bool {
        self.leads
    }

    pub fn is_stopping(&self) -> bool {
        self.stopping
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn serves_once_the_last_proposal_is_applied() {
        let mut role = Role::new();
        let last = Zxid::from_wire(5);
        assert!(!role.try_serve(last));
        role.begin(last);
        assert!(!role.try_serve(Zxid::ZERO));
        assert!(role.try_serve(last) && role.serves_writes());
        assert!(!role.try_serve(last));
    }
}
