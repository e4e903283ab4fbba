//! A deadline that can say how it was derived, so that a reader can tell a false alarm from a bug.

use gamekeeper_io::time::NS_PER_MS;
use gamekeeper_reports::rundir::{Evidence, seconds};

const TERMS_MAX: usize = 10;

/// A time that is the sum of named terms after an event. It allocates nothing until it is explained.
#[derive(Clone, Copy, Debug)]
pub struct Deadline {
    event: &'static str,
    since_ns: u64,
    terms: [Term; TERMS_MAX],
    len: usize,
}

#[derive(Clone, Copy, Debug, Default)]
struct Term {
    name: &'static str,
    ns: u64,
}

impl Deadline {
    /// `event` is a noun phrase, such as "the request".
    pub fn after(event: &'static str, since_ns: u64) -> Deadline {
        Deadline {
            event,
            since_ns,
            terms: Default::default(),
            len: 0,
        }
    }

    /// Counts from another event instead, if that is later.
    #[must_use]
    pub fn or_after(mut self, event: &'static str, since_ns: u64) -> Deadline {
        if since_ns > self.since_ns {
            self.event = event;
            self.since_ns = since_ns;
        }
        self
    }

    #[must_use]
    pub fn plus_ns(mut self, name: &'static str, ns: u64) -> Deadline {
        if ns > 0 {
            self.terms[self.len] = Term { name, ns };
            self.len += 1;
        }
        self
    }

    #[must_use]
    pub fn plus_ms(self, name: &'static str, ms: u64) -> Deadline {
        self.plus_ns(name, ms * NS_PER_MS)
    }

    pub fn due_ns(&self) -> u64 {
        self.since_ns + self.terms.iter().map(|term| term.ns).sum::<u64>()
    }

    /// The line of evidence. It must not be the first, which is the symptom.
    pub fn explain(&self) -> Evidence {
        let due = seconds(self.due_ns());
        let since = seconds(self.since_ns);
        let mut text = format!("the deadline was {due}: {} at {since}", self.event);
        for term in &self.terms[..self.len] {
            text += &format!(" + {} ({})", seconds(term.ns), term.name);
        }
        text.into()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_explanation_has_the_latest_event_and_every_term_that_counts() {
        let deadline = Deadline::after("the request", 1_000 * NS_PER_MS)
            .or_after("the election", 2_000 * NS_PER_MS)
            .or_after("the start", 0)
            .plus_ms("a commit", 300)
            .plus_ms("pauses", 0)
            .plus_ms("a tick", 2_000);
        assert_eq!(
            deadline.explain().text,
            "the deadline was 4.300 s: the election at 2.000 s + 0.300 s (a commit) + 2.000 s (a tick)"
        );
    }
}
