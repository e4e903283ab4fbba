//! A process's handle to its simulated disk.

use crate::state::Process;
use gamekeeper_io::{DiskDone, DiskRequest};
use gamekeeper_runtime::Disk;
use std::task::{Context, Poll};

/// A host's directory, opened by a process. Dropping it closes the directory; submitted operations
/// are still performed.
#[derive(Debug)]
pub struct SimDisk {
    pub(crate) process: Process,
    pub(crate) index: usize,
    pub(crate) session: u64,
}

impl Disk for SimDisk {
    fn submit(&mut self, request: DiskRequest) {
        let index = self.index;
        let session = self.session;
        self.process.act(|state, env| {
            state.directories[index].submit(env, session, request);
        });
    }

    fn poll_done(&mut self, cx: &mut Context<'_>) -> Poll<DiskDone> {
        let index = self.index;
        let session = self.session;
        let done = self
            .process
            .act(|state, env| state.directories[index].poll_done(env, session, cx));
        done.unwrap_or(Poll::Pending)
    }
}

impl Drop for SimDisk {
    fn drop(&mut self) {
        let index = self.index;
        let session = self.session;
        self.process
            .act(|state, _| state.directories[index].close(session));
    }
}
