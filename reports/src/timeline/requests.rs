//! Pins the requests of a verdict to its timeline.
//!
//! A check needs to do nothing for this: it cites a client or its record, or names a request in
//! the system's [vocabulary](crate::system::Vocabulary::requests).

use super::{Actor, TimelineEntry};
use crate::read::Run;
use crate::rundir::{Citation, Evidence, Source};
use crate::system::{ClientRecord, RecordKind, RequestName};

/// The number of requests whose messages are shown. A verdict begins with the requests at fault,
/// but may continue with every request that is pending.
const FOLLOWED_MAX: usize = 2;
/// The number of server events that are shown for such a request.
const MESSAGES_MAX: usize = 6;

/// Pins each request and its response in `of_clients`, which has an entry for each record of the
/// history, and its messages in `of_servers`. Returns entries for requests that the history lacks.
pub(super) fn pin(
    run: &Run,
    of_servers: &mut [TimelineEntry],
    of_clients: &mut [TimelineEntry],
) -> Vec<TimelineEntry> {
    let mut requests = Vec::new();
    let mut unrecorded = Vec::new();
    let mut seen = Vec::new();
    for evidence in run.outcome.evidence() {
        if let Some(Citation { time, source }) = evidence.cites
            && let Source::Client { process, record } = source
        {
            if let Some(index) = record {
                requests.extend(request_of(&run.history, index));
                continue;
            }
            requests.extend(oldest_pending(&run.history, process, time));
        }
        for name in (run.vocabulary.requests)(&evidence.text) {
            if name.id.is_none() || seen.contains(&name) {
                continue;
            }
            seen.push(name);
            match find_named(run, name) {
                Some(index) => {
                    of_clients[index].cite();
                    requests.push(index);
                }
                None => unrecorded.extend(stand_in(run, name, evidence)),
            }
        }
    }
    requests.dedup();
    for (rank, request) in requests.into_iter().enumerate() {
        of_clients[request].is_pinned = true;
        let response = response_to(&run.history, request);
        if let Some(response) = response {
            of_clients[response].is_pinned = true;
        }
        if rank < FOLLOWED_MAX {
            let end = response.map_or(u64::MAX, |index| run.history[index].time);
            pin_messages(run, &run.history[request], end, of_servers);
        }
    }
    unrecorded
}

fn invoked_id(record: &ClientRecord) -> Option<i32> {
    match record.kind {
        RecordKind::Invoke { id, .. } => Some(id),
        _ => None,
    }
}

fn completed_id(record: &ClientRecord) -> Option<i32> {
    match record.kind {
        RecordKind::Complete { id, .. } => Some(id),
        _ => None,
    }
}

/// The request that the record at `index` sends or completes.
fn request_of(history: &[ClientRecord], index: usize) -> Option<usize> {
    let record = history.get(index)?;
    let id = invoked_id(record).or(completed_id(record))?;
    history[..=index]
        .iter()
        .rposition(|earlier| earlier.process == record.process && invoked_id(earlier) == Some(id))
}

fn response_to(history: &[ClientRecord], index: usize) -> Option<usize> {
    let request = &history[index];
    (index..history.len()).find(|later| {
        let later = &history[*later];
        later.process == request.process && completed_id(later) == invoked_id(request)
    })
}

/// The request for whose response a client was waiting just before `time`, in ns.
fn oldest_pending(history: &[ClientRecord], process: u32, time: u64) -> Option<usize> {
    let mut pending = Vec::new();
    for (index, record) in history.iter().enumerate() {
        if record.process == process && record.time < time {
            pending.extend(invoked_id(record).map(|id| (id, index)));
            pending.retain(|(id, _)| completed_id(record) != Some(*id));
        }
    }
    pending.first().map(|(_, index)| *index)
}

fn find_named(run: &Run, name: RequestName) -> Option<usize> {
    run.history.iter().rposition(|record| {
        invoked_id(record) == name.id && (run.vocabulary.requests)(&record.text).contains(&name)
    })
}

/// States a request that the history lacks, at the time of the failure. Returns `None` if the
/// evidence has its own entry, or if the session is not recorded either.
fn stand_in(run: &Run, name: RequestName, evidence: &Evidence) -> Option<TimelineEntry> {
    if evidence.cites.is_some() {
        return None;
    }
    let client = run.history.iter().rfind(|record| {
        matches!(record.kind, RecordKind::Connected { session, .. } if session == name.session)
    })?;
    let cited = run.outcome.citations().map(|citation| citation.time).max();
    let time = cited.unwrap_or(run.outcome.failed_ns());
    Some(TimelineEntry::of_evidence(
        time,
        Actor::Client(client.process),
        evidence,
    ))
}

/// Pins the first server events between a request and `end` (in ns) that name the request, or only
/// its session.
fn pin_messages(run: &Run, request: &ClientRecord, end: u64, of_servers: &mut [TimelineEntry]) {
    let names_in = run.vocabulary.requests;
    let Some(&name) = names_in(&request.text).first() else {
        return;
    };
    let session = RequestName { id: None, ..name };
    let messages = of_servers.iter_mut().filter(|entry| {
        (request.time..=end).contains(&entry.time)
            && names_in(&entry.text)
                .iter()
                .any(|named| [name, session].contains(named))
    });
    let mut messages = Vec::from_iter(messages);
    messages.sort_by_key(|entry| entry.time);
    for entry in messages.into_iter().take(MESSAGES_MAX) {
        entry.is_pinned = true;
    }
}
