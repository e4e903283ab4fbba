//! The state that a verdict names, and the events that change it.

use super::names_in;
use gamekeeper_reports::system::Subject;

/// A part of a server's state.
struct Part {
    name: &'static str,
    /// The words with which a verdict names it.
    words: &'static [&'static str],
    /// The beginnings of the events and messages that change it.
    events: &'static [&'static str],
}

/// The changes of a server's data that are not transactions. Any violation may stem from them.
const DAMAGE: Subject<'static> = Subject::Local("damage");
const HISTORY: &str = "history";

const PARTS: [Part; 7] = [
    Part {
        name: HISTORY,
        words: &[],
        events: &[
            "recovered:",
            "Diff:",
            "Trunc:",
            "installed the leader's snapshot",
        ],
    },
    Part {
        name: "log",
        words: &["log", "logged", "durable", "disk"],
        events: &["writes its log", "truncates its log"],
    },
    Part {
        name: "acknowledged",
        words: &["acknowledged", "durable"],
        events: &["acknowledges "],
    },
    Part {
        name: "accepted epoch",
        words: &["accepted", "promised", "promises"],
        events: &["persists accepted epoch"],
    },
    Part {
        name: "current epoch",
        words: &["epoch"],
        events: &["persists current epoch"],
    },
    Part {
        name: "snapshot",
        words: &["snapshot", "snapshots", "digest"],
        events: &["snapshot taken", "installed the leader's snapshot"],
    },
    Part {
        name: "configuration",
        words: &[
            "configuration",
            "reconfig",
            "voter",
            "voters",
            "member",
            "members",
            "removed",
        ],
        events: &["uses the configuration"],
    },
];

/// Returns the state that a sentence of a verdict is about.
pub fn named_by(text: &str) -> Vec<Subject<'_>> {
    let mut subjects = vec![DAMAGE, Subject::Local(HISTORY)];
    subjects.extend(files_in(text));
    subjects.extend(names_in(text).map(Subject::Shared));
    for word in text.split(|c: char| !c.is_alphabetic()) {
        subjects.extend(
            PARTS
                .iter()
                .filter(|part| part.words.contains(&word))
                .map(|part| Subject::Local(part.name)),
        );
    }
    subjects
}

/// Returns the state that an event changes.
pub fn changed_by(text: &str) -> Vec<Subject<'_>> {
    if text.starts_with("Propose ") {
        return text.split("; ").flat_map(changed_by_transaction).collect();
    }
    if text.starts_with("expires session ") {
        return names_in(text).map(Subject::Shared).collect();
    }
    if text.starts_with("disk: delete ") || text.starts_with("disk: rename ") {
        return files_in(text).collect();
    }
    if text.starts_with("fault: ") || text.starts_with("loses ") {
        let mut subjects = Vec::from_iter(files_in(text));
        let is_wholesale = text.contains("is wiped") || text.contains("volume is missing");
        if is_wholesale || !subjects.is_empty() {
            subjects.push(DAMAGE);
        }
        return subjects;
    }
    PARTS
        .iter()
        .filter(|part| part.events.iter().any(|prefix| text.starts_with(prefix)))
        .map(|part| Subject::Local(part.name))
        .collect()
}

/// Every transaction names its session, but only opening and closing change that session. Creating
/// or deleting a znode also changes its parent.
fn changed_by_transaction(text: &str) -> Vec<Subject<'_>> {
    let change = text
        .split_once(" (session ")
        .map_or(text, |(before, _)| before);
    let is_of_session = change.contains("reattach session") || change.contains("close session");
    let mut names = Vec::from_iter(names_in(if is_of_session { text } else { change }));
    if change.contains("create /") || change.contains("delete /") {
        names.extend(names_in(change).filter_map(|path| Some(path.rsplit_once('/')?.0)));
    }
    names.into_iter().map(Subject::Shared).collect()
}

/// Returns the files of a data directory that `text` names, under their final names.
fn files_in(text: &str) -> impl Iterator<Item = Subject<'_>> {
    text.split(|c: char| !c.is_alphanumeric() && !".*".contains(c))
        .filter(|word| !word.ends_with('*'))
        .map(|word| word.trim_end_matches('.').trim_end_matches(".tmp"))
        .filter(|word| matches!(word.split_once('.'), Some(("log" | "snap" | "epoch", _))))
        .map(Subject::File)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::record::event::{Event, Zxid};
    use gamekeeper_reports::rundir;

    fn explains(event: &str, verdict: &str) -> bool {
        changed_by(event)
            .iter()
            .any(|subject| named_by(verdict).contains(subject))
    }

    #[test]
    fn event_explains_only_a_verdict_that_names_its_state() {
        let zxid = Zxid(7);
        let members = Event::Members {
            since: zxid,
            members: String::new(),
        };
        let deletion = Event::FileChanged {
            operation: "delete snap.01.02".into(),
            has_completed: true,
        };
        for (event, verdict) in [
            (Event::Logged { zxid }, "its log ends"),
            (Event::Truncated { zxid }, "its log ends"),
            (Event::Acked { zxid }, "acknowledged too much"),
            (Event::EpochAccepted { epoch: 2 }, "has accepted epoch 1"),
            (Event::EpochCurrent { epoch: 2 }, "has current epoch 1"),
            (Event::SnapshotTaken { zxid }, "a snapshot is missing"),
            (
                Event::SessionExpiring { session: 17 },
                "serves session 0x11",
            ),
            (deletion, "cannot read snap.01.02"),
            (members, "the voters are [1]"),
        ] {
            let rundir::Event::Note(note) = event.translate() else {
                panic!("{verdict}");
            };
            assert!(explains(&note.text, verdict), "{verdict}");
            assert!(!explains(&note.text, "panics"), "{verdict}");
        }
    }

    #[test]
    fn proposal_changes_its_znodes_but_not_the_session_of_a_write() {
        let batch =
            "Propose 0x105 create /a/b (session 0x11, xid 1); close session (session 0x12, xid 2)";
        for name in ["0x105", "/a/b", "/a", "0x12"] {
            assert!(explains(batch, name), "{name}");
        }
        assert!(!explains(batch, "0x11"));
    }

    #[test]
    fn only_a_fault_that_destroys_data_is_damage() {
        let lost = changed_by("loses unsynced changes: 2 writes to `snap.01.02.tmp`");
        assert_eq!(lost, [Subject::File("snap.01.02"), DAMAGE]);
        assert_eq!(changed_by("fault: the next fsync of epoch.a* fails"), []);
    }
}
