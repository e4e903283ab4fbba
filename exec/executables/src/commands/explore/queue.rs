//! Orders the faults that have not been tried. Sites and kinds of faults are queued fairly, so a
//! site that occurs once is tried as early as one that occurs a thousand times.

use crate::run::sites::{Site, SiteFault};
use gamekeeper_reports::search::ListedSite;
use gamekeeper_world::random::RandomStream;
use std::collections::BTreeMap;

/// A kind of fault has half its initial priority after this many trials. Otherwise a kind that
/// applies to many sites would use up a small budget.
const KIND_TRIALS: u64 = 4;
/// One trial in this many goes to an untried site, however unpromising its faults are.
const NEW_SITE_ONE_IN: u64 = 3;

/// A fault at one occurrence of a site.
pub struct Entry {
    /// The index of the recorded run.
    pub recording: usize,
    pub fault: SiteFault,
    /// The time of the occurrence, which the cost of its trial depends on.
    pub time_ns: u64,
}

/// The entries with the same site, kind of fault and rank.
struct Lane {
    groups: [usize; 3],
    trials: u64,
    entries: Vec<Entry>,
}

/// Sites that resemble each other. One loop over many files has many sites, and so has one function
/// with many callers. Neither may use up the budget.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord)]
enum Group {
    Call(String),
    Sequence { call: String, previous: String },
    Code { stack: u64, previous_name: String },
}

impl Group {
    fn of(site: &Site) -> [Group; 3] {
        let previous = &site.recent[0];
        [
            Group::Call(site.call.clone()),
            Group::Sequence {
                call: site.call.clone(),
                previous: previous.clone(),
            },
            Group::Code {
                stack: site.stack,
                previous_name: previous.split(' ').take(1).collect(),
            },
        ]
    }
}

#[derive(PartialEq, Eq, PartialOrd, Ord)]
struct LaneKey {
    site: usize,
    kind: usize,
    rank: u64,
}

/// Numbers keys in the order of their appearance, and counts the trials of each.
struct Counts<K> {
    numbers: BTreeMap<K, usize>,
    trials: Vec<u64>,
}

impl<K> Default for Counts<K> {
    fn default() -> Self {
        Counts {
            numbers: BTreeMap::new(),
            trials: Vec::new(),
        }
    }
}

impl<K: Ord + Clone> Counts<K> {
    fn number(&mut self, key: &K) -> usize {
        self.numbers.get(key).copied().unwrap_or_else(|| {
            self.numbers.insert(key.clone(), self.trials.len());
            self.trials.push(0);
            self.trials.len() - 1
        })
    }
}

#[derive(Default)]
pub struct Queue {
    sites: Counts<Site>,
    kinds: Counts<String>,
    /// By kind of fault.
    groups: Counts<(usize, Group)>,
    lanes: BTreeMap<LaneKey, Lane>,
    /// What has been added since [`Queue::take_listing`].
    listing: BTreeMap<usize, ListedSite>,
}

impl Queue {
    pub fn site_number(&self, site: &Site) -> Option<usize> {
        self.sites.numbers.get(site).copied()
    }

    /// Adds an occurrence of a site with its faults and their ranks. Returns the site's number.
    pub fn add(&mut self, site: &Site, faults: Vec<(u64, Entry)>) -> usize {
        let number = self.sites.number(site);
        let listed = self.listing.entry(number).or_insert_with(|| ListedSite {
            number,
            call: format!("{}, after {}", site.call, site.recent[0]),
            functions: site.functions.clone(),
            occurrences: 0,
            states: BTreeMap::new(),
        });
        listed.occurrences += 1;
        for (rank, entry) in faults {
            let name = kind_name(&entry.fault);
            let kind = self.kinds.number(&name);
            *listed.states.entry(name).or_default() += 1;
            let key = LaneKey {
                site: number,
                kind,
                rank,
            };
            let lane = self.lanes.entry(key).or_insert_with(|| Lane {
                groups: Group::of(site).map(|group| self.groups.number(&(kind, group))),
                trials: 0,
                entries: Vec::new(),
            });
            lane.entries.push(entry);
        }
        number
    }

    pub fn take_listing(&mut self) -> Vec<ListedSite> {
        std::mem::take(&mut self.listing).into_values().collect()
    }

    pub fn is_empty(&self) -> bool {
        self.lanes.values().all(|lane| lane.entries.is_empty())
    }

    /// Removes the next fault, and returns it with the number of its site.
    pub fn pop(&mut self, rng: &mut RandomStream) -> Option<(usize, Entry)> {
        let trials: u64 = self.kinds.trials.iter().sum();
        let wants_new_site = trials.is_multiple_of(NEW_SITE_ONE_IN);
        let (key, lane) = self
            .lanes
            .iter_mut()
            .filter(|(_, lane)| !lane.entries.is_empty())
            .min_by_key(|(key, lane)| {
                // Earlier trials count the more, the more they resemble this one.
                let similar: u64 = lane.groups.iter().map(|it| self.groups.trials[*it]).sum();
                let repetition = 2 + self.sites.trials[key.site] + 2 * similar + 8 * lane.trials;
                let delay = key.rank * repetition * (KIND_TRIALS + self.kinds.trials[key.kind]);
                let is_passed_over = wants_new_site && self.sites.trials[key.site] > 0;
                (is_passed_over, delay, lane.entries.len())
            })?;
        lane.trials += 1;
        self.sites.trials[key.site] += 1;
        self.kinds.trials[key.kind] += 1;
        for group in lane.groups {
            self.groups.trials[group] += 1;
        }
        // The earlier of two random occurrences is cheaper, and still varies.
        let two = [(); 2].map(|()| rng.below(lane.entries.len() as u64) as usize);
        let index = two.into_iter().min_by_key(|it| lane.entries[*it].time_ns)?;
        Some((key.site, lane.entries.swap_remove(index)))
    }
}

/// Names a fault without its place and its numbers.
pub fn kind_name(fault: &SiteFault) -> String {
    let scope = if fault.all_servers { " on all" } else { "" };
    format!("{}{scope}", fault.fault)
}
