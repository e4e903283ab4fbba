//! The operations that each *configuration* (a state of the search) has applied, as linked lists
//! with shared prefixes.
//!
//! A configuration stores the index of its last link, and each link stores the index of its parent.
//! Unreachable links are garbage-collected whenever the number of links has doubled.

/// The parent of the first link of a chain.
pub(super) const ROOT: u32 = u32::MAX;

/// Garbage collection does not run below this number of links.
const LINKS_MIN: usize = 1 << 16;

/// An applied operation.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Step {
    /// Index of the operation in the history.
    pub(super) op: u32,
    /// The operation took effect at an earlier point at which no other operation could observe it.
    pub(super) hidden: bool,
}

pub(super) struct Chains {
    /// Each step, with the index of its parent.
    links: Vec<(u32, Step)>,
    collect_at: usize,
}

impl Chains {
    pub(super) fn new() -> Self {
        Chains {
            links: Vec::new(),
            collect_at: LINKS_MIN,
        }
    }

    /// Appends a link after `parent` and returns its index.
    pub(super) fn push(&mut self, parent: u32, op: u32, hidden: bool) -> u32 {
        let link = self.links.len() as u32;
        assert!(link < ROOT, "links are numbered with 32 bits");
        self.links.push((parent, Step { op, hidden }));
        link
    }

    pub(super) fn bytes(&self) -> usize {
        self.links.capacity() * std::mem::size_of::<(u32, Step)>()
    }

    pub(super) fn is_full(&self) -> bool {
        self.links.len() >= self.collect_at
    }

    /// Drops every link that is unreachable from `ends`, and renumbers the ends.
    pub(super) fn collect<'a>(&mut self, ends: impl Iterator<Item = &'a mut u32>) {
        let ends: Vec<&mut u32> = ends.collect();
        let mut used = vec![false; self.links.len()];
        for end in &ends {
            let mut at = **end;
            while at != ROOT && !std::mem::replace(&mut used[at as usize], true) {
                at = self.links[at as usize].0;
            }
        }
        // A parent is older than its child, so the parent has already been renumbered.
        let mut numbers = vec![ROOT; self.links.len()];
        let links = std::mem::take(&mut self.links);
        let new = |numbers: &[u32], old: u32| numbers.get(old as usize).copied().unwrap_or(ROOT);
        for (at, (parent, step)) in links.into_iter().enumerate().filter(|(at, _)| used[*at]) {
            numbers[at] = self.links.len() as u32;
            self.links.push((new(&numbers, parent), step));
        }
        self.collect_at = (self.links.len() * 2).max(LINKS_MIN);
        for end in ends {
            *end = new(&numbers, *end);
        }
    }

    /// Returns the steps of the chain that ends at `end`, from first to last.
    pub(super) fn read(&self, end: u32) -> Vec<Step> {
        let link = |at: u32| self.links.get(at as usize);
        let steps = std::iter::successors(link(end), |(parent, _)| link(*parent));
        let mut steps: Vec<Step> = steps.map(|(_, step)| *step).collect();
        steps.reverse();
        steps
    }
}
