//! Lists the occurrences of sites in one phase of a run. A recording has no effect on the run.

use super::Trigger;
use gamekeeper_linux::disk::{Disk, Unsynced};
use gamekeeper_linux::kernel::DiskOperation;
use gamekeeper_linux::kernel::hooks::Access;
use gamekeeper_tracee::Location;
use std::collections::BTreeMap;
use std::hash::{DefaultHasher, Hash, Hasher};

const FUNCTIONS_SHOWN: usize = 2;

/// What two executions of the same code have in common.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord)]
pub struct Site {
    /// The system call and the pattern of its file, or the acknowledged operation.
    pub call: String,
    /// The same for the server's two previous changes, starting with the latest.
    pub recent: [String; 2],
    /// A hash of the return addresses.
    pub stack: u64,
    /// The innermost functions outside of the C library, for reports.
    pub functions: String,
}

pub struct Occurrence {
    pub site: Site,
    pub server: u16,
    pub trigger: Trigger,
    /// `None` for an acknowledgement, and for the end of the phase, which is a site because stores
    /// through a mapping need no call.
    pub access: Option<Access>,
    pub time_ns: u64,
    pub unsynced: Unsynced,
}

pub struct Recorder {
    records_reads: bool,
    /// What precedes the first changes of each server.
    beginning: &'static str,
    servers: BTreeMap<u16, Server>,
    occurrences: Vec<Occurrence>,
}

struct Server {
    recent: [String; 2],
    /// The latest call with the version of the disk before it, until it is known to have changed
    /// something. Removing a file that does not exist, for example, is not a site.
    pending: Option<(u64, Occurrence)>,
}

impl Recorder {
    pub fn new(beginning: &'static str, records_reads: bool) -> Recorder {
        Recorder {
            records_reads,
            beginning,
            servers: BTreeMap::new(),
            occurrences: Vec::new(),
        }
    }

    pub(super) fn records(&self, access: Access) -> bool {
        access != Access::Read || self.records_reads
    }

    /// Decides about the server's pending call, and returns the server.
    fn settle(&mut self, id: u16, disk_version: u64) -> &mut Server {
        let server = self.servers.entry(id).or_insert_with(|| Server {
            recent: [self.beginning.into(), String::new()],
            pending: None,
        });
        if let Some((before, change)) = server.pending.take()
            && before != disk_version
        {
            server.recent = [change.site.call.clone(), server.recent[0].clone()];
            self.occurrences.push(change);
        }
        server
    }

    pub(super) fn add_call(&mut self, id: u16, trigger: Trigger, operation: &DiskOperation<'_>) {
        let disk = operation.machine().disk();
        let stack = operation.stack();
        let server = self.settle(id, disk.version());
        let occurrence = Occurrence {
            site: Site {
                call: format!("{} {}", operation.call(), file_pattern(&operation.path())),
                recent: server.recent.clone(),
                stack: hash_stack(&stack),
                functions: name_functions(&stack),
            },
            server: id,
            trigger,
            access: Some(operation.access),
            time_ns: operation.machine().true_ns(),
            unsynced: disk.unsynced(),
        };
        if operation.access == Access::Read {
            self.occurrences.push(occurrence);
        } else {
            server.pending = Some((disk.version(), occurrence));
        }
    }

    /// Adds an acknowledgement or the end of the phase, as it finds the disk of one server.
    pub fn add_event(&mut self, id: u16, trigger: Trigger, event: &str, disk: &Disk, time_ns: u64) {
        let recent = self.settle(id, disk.version()).recent.clone();
        let unsynced = disk.unsynced();
        if trigger == Trigger::End && unsynced == Unsynced::default() {
            return;
        }
        self.occurrences.push(Occurrence {
            site: Site {
                call: event.into(),
                recent,
                stack: 0,
                functions: String::new(),
            },
            server: id,
            trigger,
            access: None,
            time_ns,
            unsynced,
        });
    }

    pub fn finish(mut self) -> Vec<Occurrence> {
        let pending = self.servers.into_values().filter_map(|it| it.pending);
        self.occurrences.extend(pending.map(|(_, it)| it));
        self.occurrences
    }
}

/// Frames of generated code are left out, because their addresses differ between runs.
fn hash_stack(stack: &[Location]) -> u64 {
    let mut hasher = DefaultHasher::new();
    for frame in stack {
        if let Some((file, _)) = &frame.file {
            (file, frame.address).hash(&mut hasher);
        }
    }
    hasher.finish()
}

fn name_functions(stack: &[Location]) -> String {
    const LIBRARIES: [&str; 7] = [
        "std::",
        "<std::",
        "<&std::",
        "syscall.",
        "runtime",
        "internal/",
        "os.",
    ];
    let is_libc = |it: &Location| {
        it.file
            .as_ref()
            .is_some_and(|(file, _)| file.starts_with("libc."))
    };
    let names = stack
        .iter()
        .filter(|it| !is_libc(it))
        .filter_map(Location::function)
        .map(|it| it.name())
        .filter(|name| !LIBRARIES.iter().any(|it| name.starts_with(it)));
    Vec::from_iter(names.take(FUNCTIONS_SHOWN)).join(" < ")
}

/// Replaces the numbers, hashes and random parts of a path with `#`.
pub fn file_pattern(path: &str) -> String {
    let is_separator = |c: char| !c.is_ascii_alphanumeric();
    let mut pattern = String::new();
    for part in path.split_inclusive(is_separator) {
        let word = part.trim_end_matches(is_separator);
        let stem = word.trim_end_matches(|c: char| c.is_ascii_digit());
        let is_hexadecimal = word.chars().all(|c| c.is_ascii_hexdigit());
        let has_mixed_case =
            word.contains(char::is_lowercase) && word.chars().skip(1).any(char::is_uppercase);
        // `mkstemp` appends six letters and digits.
        let is_template = word.len() == 6
            && word.contains(char::is_uppercase)
            && !word.chars().all(char::is_uppercase);
        let is_random = has_mixed_case
            || is_template
            || stem.contains(|c: char| c.is_ascii_digit())
            || word.starts_with("tmp") && word != "tmp";
        if is_random || is_hexadecimal && !matches!(word, "" | "db") {
            pattern += "#";
        } else {
            pattern += stem;
            pattern += if stem == word { "" } else { "#" };
        }
        pattern += &part[word.len()..];
    }
    pattern
}

#[cfg(test)]
mod tests {
    use super::file_pattern;

    #[test]
    fn pattern_keeps_only_the_role_of_a_file() {
        for (path, pattern) in [
            ("/data/db/000012.sst", "/data/db/#.sst"),
            ("/data/MANIFEST-000005", "/data/MANIFEST-#"),
            ("/data/new.Ppxwbc", "/data/new.#"),
            ("/data/wal17", "/data/wal#"),
            ("/data/log.a", "/data/log.#"),
            (
                "/data/objects/ef/tmp_obj_xYzwQp",
                "/data/objects/#/tmp_obj_#",
            ),
            ("/data/.tmpqwerty", "/data/.#"),
            ("/data/0x0001-7c9e.ref", "/data/#-#.ref"),
        ] {
            assert_eq!(file_pattern(path), pattern);
        }
    }
}
