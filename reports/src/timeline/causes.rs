//! Finds the likely causes of a violation, which may be much older than the last events.

use super::{Actor, TimelineEntry, property_of};
use crate::read::Run;
use crate::rundir::{EntryKind, Topic};
use crate::system::Subject;
use std::collections::{BTreeMap, BTreeSet};

/// The number of changes that are shown for one subject on one server. The last change is often the
/// violation itself, and the one before it the cause.
const CHANGES_PER_SUBJECT: usize = 2;
/// Limits the changes of all subjects, because a verdict may describe every server and session.
const CHANGES_MAX: usize = 20;
/// The number of different events of each sort that are shown if the verdict names one stuck server.
/// If any of several may be stuck, each gets one.
const LAST_EVENTS: usize = 2;
/// The number of a server's last deletions and renames that are shown, whatever their files.
const LAST_FILE_CHANGES: usize = 5;

/// Returns the last changes of the state that the verdict names. `cited` are the servers that
/// it cites.
pub(super) fn last_changes(run: &Run, all: &[TimelineEntry], cited: &BTreeSet<u16>) -> Vec<usize> {
    let evidence = run.outcome.evidence().iter();
    let mut servers = cited.clone();
    servers.extend(evidence.clone().flat_map(|record| servers_in(&record.text)));
    let subjects =
        Vec::from_iter(evidence.flat_map(|record| (run.vocabulary.subjects)(&record.text)));
    // The changes of each subject, by server, from the newest.
    let mut changes: BTreeMap<usize, BTreeMap<Option<u16>, Vec<usize>>> = BTreeMap::new();
    for (index, entry) in all.iter().enumerate().rev() {
        for subject in (run.vocabulary.changes)(&entry.text) {
            let Some(position) = subjects.iter().position(|known| *known == subject) else {
                continue;
            };
            for owner in owners(entry, subject, &servers) {
                let found = changes
                    .entry(position)
                    .or_default()
                    .entry(owner)
                    .or_default();
                let is_repeated = found.iter().any(|earlier| all[*earlier].text == entry.text);
                if found.len() < CHANGES_PER_SUBJECT && !is_repeated {
                    found.push(index);
                }
            }
        }
    }
    // Take from the subjects in turn, so that none uses up the limit.
    let mut turns = Vec::new();
    for by_server in changes.values() {
        let nth = |age| {
            by_server
                .values()
                .filter_map(move |indices| indices.get(age).copied())
        };
        turns.extend((0..CHANGES_PER_SUBJECT).flat_map(nth).enumerate());
    }
    turns.sort_by_key(|(turn, _)| *turn);
    turns.truncate(CHANGES_MAX);
    turns.into_iter().map(|(_, index)| index).collect()
}

/// For a storage violation, returns the last deletions and renames of the `cited` servers.
pub(super) fn last_file_changes(
    run: &Run,
    all: &[TimelineEntry],
    cited: &BTreeSet<u16>,
) -> Vec<usize> {
    if !run
        .vocabulary
        .storage_properties
        .contains(&property_of(run))
    {
        return Vec::new();
    }
    let mut found = Vec::new();
    for server in cited {
        let changes = all.iter().enumerate().rev().filter(|(_, entry)| {
            entry.topic == Topic::FileChange && entry.who == Actor::Server(*server)
        });
        let mut sorts = BTreeSet::new();
        for (age, (index, entry)) in changes.enumerate() {
            // The text up to the first dot has the operation and the sort of file. The last change
            // of each sort is shown, or the log segments of a purge would displace its snapshot.
            let is_last_of_sort = sorts.insert(entry.text.split('.').next());
            if age < LAST_FILE_CHANGES || is_last_of_sort {
                found.push(index);
            }
        }
    }
    found
}

/// For a liveness failure, returns the last errors, messages and other rare events of the servers that
/// may be stuck, however old. Those are the servers that the verdict's first statement names, or else
/// the `cited` ones.
pub(super) fn last_events_of_stuck_servers(
    run: &Run,
    all: &[TimelineEntry],
    cited: &BTreeSet<u16>,
) -> Vec<usize> {
    let properties = run.vocabulary.liveness_properties;
    if run.outcome.stall_ns().is_none() && !properties.contains(&property_of(run)) {
        return Vec::new();
    }
    // A statement that cites a server has that server as its subject.
    let first = run.outcome.evidence().first();
    let first = first.filter(|evidence| evidence.cites.is_none());
    let mut stuck = BTreeSet::from_iter(
        first
            .into_iter()
            .flat_map(|evidence| servers_in(&evidence.text)),
    );
    if stuck.is_empty() {
        stuck.clone_from(cited);
    }
    let count = if stuck.len() == 1 { LAST_EVENTS } else { 1 };
    let mut found: BTreeMap<(u16, Sort), Vec<usize>> = BTreeMap::new();
    for (index, entry) in all.iter().enumerate().rev() {
        for id in entry.servers().filter(|id| stuck.contains(id)) {
            let Some(sort) = Sort::of(entry, id) else {
                continue;
            };
            let last = found.entry((id, sort)).or_default();
            if last.len() < count && last.iter().all(|earlier| all[*earlier].text != entry.text) {
                last.push(index);
            }
        }
    }
    found.into_values().flatten().collect()
}

/// The sorts of a stuck server's events. Each has its own quota, so that a repeated warning or a routine
/// message cannot displace a disk error or the last step of a handshake.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Sort {
    DiskError,
    Problem,
    Sent { is_routine: bool },
    Received { is_routine: bool },
    Other,
}

impl Sort {
    fn of(entry: &TimelineEntry, server: u16) -> Option<Sort> {
        let is_routine = match entry.kind {
            EntryKind::Rare => false,
            EntryKind::Routine => true,
            EntryKind::Logged | EntryKind::Traffic | EntryKind::Repetition => return None,
        };
        let is_own = entry.who == Actor::Server(server);
        match entry.topic {
            Topic::DiskError => Some(Sort::DiskError),
            Topic::Problem => Some(Sort::Problem),
            _ if entry.is_fault() => None,
            _ if entry.to.is_empty() => (is_own && !is_routine).then_some(Sort::Other),
            _ if is_own => Some(Sort::Sent { is_routine }),
            _ => Some(Sort::Received { is_routine }),
        }
    }
}

/// Returns the id of each `server N` in `text`.
fn servers_in(text: &str) -> impl Iterator<Item = u16> {
    text.split("server ").skip(1).filter_map(|rest| {
        rest.split(|c: char| !c.is_ascii_digit())
            .next()?
            .parse()
            .ok()
    })
}

/// Returns those of `servers` on which an event changes `subject`. `None` owns the shared state.
fn owners(
    entry: &TimelineEntry,
    subject: Subject<'_>,
    servers: &BTreeSet<u16>,
) -> Vec<Option<u16>> {
    if matches!(subject, Subject::Shared(_)) {
        return vec![None];
    }
    let is_changed = |id: &u16| {
        let server = Actor::Server(*id);
        let is_received = entry
            .to
            .iter()
            .any(|(to, at)| *to == server && at.is_some());
        is_received || entry.to.is_empty() && entry.who == server
    };
    servers
        .iter()
        .copied()
        .filter(is_changed)
        .map(Some)
        .collect()
}

/// Returns the last fault of each file that a shown event names, such as a warning about corruption.
pub(super) fn faults_of_named_files(
    run: &Run,
    all: &[TimelineEntry],
    shown: &BTreeSet<usize>,
) -> Vec<usize> {
    let mut faults = Vec::new();
    for &index in shown.iter().filter(|index| !all[**index].is_fault()) {
        let entry = &all[index];
        let subjects = (run.vocabulary.subjects)(&entry.text);
        for file in subjects
            .iter()
            .filter(|subject| matches!(subject, Subject::File(_)))
        {
            faults.extend(all[..index].iter().rposition(|earlier| {
                earlier.is_fault()
                    && earlier.who == entry.who
                    && (run.vocabulary.changes)(&earlier.text).contains(file)
            }));
        }
    }
    faults
}

/// Returns all lines of the shown faults. A fault and its losses have the same machine and time.
pub(super) fn whole_faults(all: &[TimelineEntry], shown: &BTreeSet<usize>) -> Vec<usize> {
    let place = |index: &usize| {
        let entry = &all[*index];
        (entry.is_fault() && entry.kind != EntryKind::Repetition).then_some((entry.who, entry.time))
    };
    let places = BTreeSet::from_iter(shown.iter().filter_map(place));
    let is_shown = |index: &usize| place(index).is_some_and(|found| places.contains(&found));
    (0..all.len()).filter(is_shown).collect()
}
