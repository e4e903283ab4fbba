//! What remains of a server's set-up that was simulated alone, and what other runs replay.

use gamekeeper_linux::disk::Snapshot;
use gamekeeper_linux::inputs::Observed;
use gamekeeper_linux::kernel::{Event, JobId, Unimplemented};
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::sync::Arc;

/// The result of simulating a set-up alone.
#[derive(Serialize, Deserialize)]
pub struct Entry {
    pub observed: Observed,
    /// `None` if the command has to run within each run.
    pub setup: Option<RecordedSetup>,
}

impl Entry {
    /// The contents of the files.
    pub fn data(&self) -> &[u8] {
        self.setup.as_ref().map_or(&[], |setup| &setup.files.data)
    }
}

/// The effects of a successful set-up.
#[derive(Serialize, Deserialize)]
pub struct RecordedSetup {
    pub files: Snapshot,
    pub output: Vec<RecordedOutput>,
    pub ended_ns: u64,
    /// The last id of a process or thread.
    pub last_id: i32,
    /// The hash of its system calls.
    pub digest: u64,
    pub unimplemented: Unimplemented,
}

#[derive(Clone, Serialize, Deserialize)]
pub struct RecordedOutput {
    pub at_ns: u64,
    /// Whether the lines went to the device for assertions.
    pub is_assertion: bool,
    pub lines: Vec<String>,
}

impl RecordedSetup {
    /// The output as the kernel has reported it, with its times in nanoseconds.
    pub fn events(&self) -> Vec<(u64, Event)> {
        let events = self.output.iter().map(|output| {
            let lines = output.lines.clone();
            let event = if output.is_assertion {
                Event::Assertions(lines)
            } else {
                Event::Output {
                    job: JobId::Main,
                    lines,
                }
            };
            (output.at_ns, event)
        });
        events.collect()
    }
}

/// The set-ups of one run, by the index of the server.
pub type Prepared = BTreeMap<usize, Arc<Entry>>;
