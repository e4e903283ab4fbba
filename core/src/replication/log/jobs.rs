//! Jobs: disk operations grouped into steps.
//!
//! The operations of a step are submitted together and take effect in order. The next step is
//! submitted only when all of them have succeeded. For example, one step writes and syncs a
//! temporary file and the next one renames it, so a file that has its final name is always
//! complete. When a job fails, its later steps do not run. A step marked `best_effort`, such as
//! deleting obsolete files, never fails the job.
//!
//! A failed directory sync is not the failure of one job, because a journalling file system then fails
//! every write until it is remounted. Whatever the error, [`Jobs::done`] returns it as an error of the
//! whole store, so the owner of a job never sees it and cannot retry it.

use super::interface::{StoreError, StoreOut};
use super::leftovers::Leftovers;
use crate::base::disk::{DiskDone, DiskError, DiskLane, DiskOp, DiskRequest, DiskToken, DiskValue};
use crate::base::{Inventory, Owner};
use std::collections::VecDeque;

const SYNC_DIR: &str = "sync-dir";

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub(super) struct JobId(u64);

/// The errors that do not fail a step.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum Ignored {
    Nothing,
    NotFound,
    NoSpace,
    All,
}

#[derive(Clone, PartialEq, Eq, Debug)]
pub(super) struct JobStep {
    ops: Vec<DiskOp>,
    ignored: Ignored,
}

impl JobStep {
    /// A step whose operations must all succeed.
    pub fn all(ops: Vec<DiskOp>) -> JobStep {
        JobStep {
            ops,
            ignored: Ignored::Nothing,
        }
    }

    /// A step whose operations may fail.
    pub fn best_effort(ops: Vec<DiskOp>) -> JobStep {
        JobStep {
            ops,
            ignored: Ignored::All,
        }
    }

    /// A step that deletes or renames files whose names must be gone afterwards. An earlier attempt may
    /// already have removed them.
    pub fn remove(ops: impl IntoIterator<Item = DiskOp>) -> JobStep {
        JobStep {
            ops: ops.into_iter().collect(),
            ignored: Ignored::NotFound,
        }
    }

    /// Lets the job continue if this step fails on a full disk.
    pub fn ignore_no_space(mut self) -> JobStep {
        if self.ignored != Ignored::All {
            self.ignored = Ignored::NoSpace;
        }
        self
    }
}

/// The most serious error of a job.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) struct Failure {
    pub error: DiskError,
    pub verb: &'static str,
}

impl Failure {
    /// True when the only error was a full disk.
    pub fn no_space(&self) -> bool {
        self.error == DiskError::NoSpace
    }

    /// Converts this failure of a job of `module` into the error that stops the store.
    pub fn fatal(&self, module: &'static str) -> StoreError {
        StoreError::Disk(module, self.verb, self.error)
    }
}

/// The value of the job's last operation.
pub(super) type JobResult = Result<DiskValue, Failure>;

#[derive(Clone, Debug)]
struct Job {
    lane: DiskLane,
    steps: VecDeque<JobStep>,
    outstanding: usize,
    ignored: Ignored,
    value: DiskValue,
    failure: Option<Failure>,
}

/// All jobs in flight.
#[derive(Clone, Debug, Default)]
pub(super) struct Jobs {
    next_token: u64,
    next_job: u64,
    /// The operations in flight, oldest first. There are few, and the oldest usually completes
    /// first, so a list is faster than a map.
    tokens: VecDeque<InFlight>,
    jobs: Vec<(JobId, Job)>,
    leftovers: Leftovers,
    /// The number of fsyncs that have succeeded in the log's lane.
    log_syncs: u64,
}

#[derive(Clone, Copy, Debug)]
struct InFlight {
    token: DiskToken,
    job: JobId,
    verb: &'static str,
    is_log_sync: bool,
}

impl Jobs {
    pub fn log_syncs(&self) -> u64 {
        self.log_syncs
    }

    /// Starts a job; it must have at least one operation.
    pub fn start(&mut self, lane: DiskLane, steps: Vec<JobStep>, out: &mut StoreOut) -> JobId {
        let steps: VecDeque<JobStep> = steps.into_iter().filter(|s| !s.ops.is_empty()).collect();
        assert!(!steps.is_empty(), "a job without operations");
        let (id, mut job) = self.begin(lane, steps);
        self.next_step(id, &mut job, out);
        self.jobs.push((id, job));
        id
    }

    fn begin(&mut self, lane: DiskLane, steps: VecDeque<JobStep>) -> (JobId, Job) {
        let id = JobId(self.next_job);
        self.next_job += 1;
        let job = Job {
            lane,
            steps,
            outstanding: 0,
            ignored: Ignored::Nothing,
            value: DiskValue::Done,
            failure: None,
        };
        (id, job)
    }

    /// Starts a job of one step whose operations must all succeed.
    pub fn all<const N: usize>(
        &mut self,
        lane: DiskLane,
        ops: [DiskOp; N],
        out: &mut StoreOut,
    ) -> JobId {
        const { assert!(N > 0, "a job without operations") };
        let (id, mut job) = self.begin(lane, VecDeque::new());
        self.submit(id, &mut job, Ignored::Nothing, N, ops, out);
        self.jobs.push((id, job));
        id
    }

    pub fn add_to(&self, inventory: &mut Inventory) {
        #[rustfmt::skip]
        let Jobs { tokens, jobs, leftovers, next_token: _, next_job: _, log_syncs: _ } = self;
        inventory.add(
            "jobs.tokens",
            |op: InFlight| Owner::DiskOp(op.token),
            tokens,
        );
        let is_idle = |id: JobId| tokens.iter().all(|op| op.job != id);
        inventory.add_unowned_if("jobs", jobs.iter().any(|(id, _)| is_idle(*id)));
        leftovers.add_to(inventory);
    }

    /// Drops the steps of a job that have not been submitted. The job still finishes, but its result
    /// no longer says that all steps have run, so the caller must forget the id.
    pub fn cancel(&mut self, id: JobId) {
        if let Some((_, job)) = self.jobs.iter_mut().find(|(job, _)| *job == id) {
            job.steps.clear();
        }
    }

    /// Tries again to remove the obsolete files whose removal has failed.
    pub fn retry_removals(&mut self, out: &mut StoreOut) {
        let ops = self.leftovers.take_failed();
        if !ops.is_empty() {
            self.start(DiskLane::Snapshot, vec![JobStep::best_effort(ops)], out);
        }
    }

    /// Handles a completion and returns the job if it is finished. Unknown tokens are ignored.
    ///
    /// # Errors
    /// If a directory sync has failed. The store must stop before it handles another completion.
    pub fn done(
        &mut self,
        done: DiskDone,
        out: &mut StoreOut,
    ) -> Result<Option<(JobId, JobResult)>, StoreError> {
        self.leftovers.record_done(&done);
        let at = self.tokens.iter().position(|t| t.token == done.token);
        let Some(InFlight {
            job,
            verb,
            is_log_sync,
            ..
        }) = at.and_then(|at| self.tokens.remove(at))
        else {
            return Ok(None);
        };
        self.log_syncs += u64::from(is_log_sync && done.result.is_ok());
        match done.result.map_err(|error| Failure { error, verb }) {
            Err(failure) if verb == SYNC_DIR => Err(failure.fatal("store")),
            result => Ok(self.advance(job, result, out)),
        }
    }

    /// Records the result of one operation, and returns its job if that is finished.
    fn advance(
        &mut self,
        id: JobId,
        result: JobResult,
        out: &mut StoreOut,
    ) -> Option<(JobId, JobResult)> {
        let at = self.jobs.iter().position(|(job, _)| *job == id)?;
        let job = &mut self.jobs[at].1;
        assert!(job.outstanding > 0, "a completion without an operation");
        job.outstanding -= 1;
        match result {
            Ok(value) => job.value = value,
            Err(_) if job.ignored == Ignored::All => {}
            Err(failure) if job.ignored == Ignored::NoSpace && failure.no_space() => {}
            Err(failure)
                if job.ignored == Ignored::NotFound && failure.error == DiskError::NotFound => {}
            Err(failure) => job.record_failure(failure),
        }
        if job.outstanding > 0 {
            return None;
        }
        let (id, mut job) = self.jobs.swap_remove(at);
        // The later steps rely on this one. They would give an incomplete file its final name, or
        // delete data whose replacement is not durable.
        if let Some(failure) = job.failure {
            return Some((id, Err(failure)));
        }
        if job.steps.is_empty() {
            return Some((id, Ok(job.value)));
        }
        self.next_step(id, &mut job, out);
        self.jobs.push((id, job));
        None
    }

    fn next_step(&mut self, id: JobId, job: &mut Job, out: &mut StoreOut) {
        let JobStep { ops, ignored } = job.steps.pop_front().expect("a step is left");
        self.submit(id, job, ignored, ops.len(), ops, out);
    }

    fn submit(
        &mut self,
        id: JobId,
        job: &mut Job,
        ignored: Ignored,
        count: usize,
        ops: impl IntoIterator<Item = DiskOp>,
        out: &mut StoreOut,
    ) {
        job.outstanding = count;
        job.ignored = ignored;
        let best_effort = ignored == Ignored::All;
        for op in ops {
            let token = DiskToken(self.next_token);
            self.next_token += 1;
            self.leftovers.record_submitted(token, &op, best_effort);
            self.tokens.push_back(InFlight {
                token,
                job: id,
                verb: verb(&op),
                is_log_sync: job.lane == DiskLane::Log
                    && matches!(op, DiskOp::Sync { .. } | DiskOp::SyncDir),
            });
            out.disk.push(DiskRequest {
                token,
                lane: job.lane,
                op,
            });
        }
    }
}

impl Job {
    /// Keeps the first error, except that an I/O error overrides any other. A file that
    /// could not be created on a full disk also causes not-found errors later, which are ignored.
    fn record_failure(&mut self, failure: Failure) {
        match self.failure {
            None => self.failure = Some(failure),
            Some(earlier) if earlier.error != DiskError::Io && failure.error == DiskError::Io => {
                self.failure = Some(failure);
            }
            Some(_) => {}
        }
    }
}

fn verb(op: &DiskOp) -> &'static str {
    match op {
        DiskOp::Create { .. } => "create",
        DiskOp::Write { .. } => "write",
        DiskOp::Sync { .. } => "sync",
        DiskOp::Truncate { .. } => "truncate",
        DiskOp::Rename { .. } => "rename",
        DiskOp::Delete { .. } => "delete",
        DiskOp::SyncDir => SYNC_DIR,
        DiskOp::Read { .. } => "read",
        DiskOp::List => "list",
        DiskOp::Space => "measure",
    }
}

/// Returns the steps that replace a file atomically and durably.
pub(super) fn replace_file(name: &str, temp: String, data: bytes::Bytes) -> Vec<JobStep> {
    vec![
        JobStep::all(vec![
            DiskOp::Create { file: temp.clone() },
            DiskOp::Write {
                file: temp.clone(),
                offset: 0,
                data,
            },
            DiskOp::Sync { file: temp.clone() },
        ]),
        // The rename waits until the sync has succeeded. Otherwise a power loss or a failed write
        // could replace a valid file with an incomplete one.
        JobStep::all(vec![
            DiskOp::Rename {
                from: temp,
                to: name.to_owned(),
            },
            // Without this, a power loss could undo the rename, and so lose the promises or the
            // acknowledged entries in the file.
            DiskOp::SyncDir,
        ]),
    ]
}

/// A step that deletes obsolete files.
pub(super) fn delete_files(files: impl IntoIterator<Item = String>) -> JobStep {
    JobStep::best_effort(
        files
            .into_iter()
            .map(|file| DiskOp::Delete { file })
            .collect(),
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    fn complete(
        out: &mut StoreOut,
        jobs: &mut Jobs,
        errors: &[(usize, DiskError)],
    ) -> Option<JobResult> {
        let requests = std::mem::take(&mut out.disk);
        let mut last = None;
        for (i, request) in requests.iter().enumerate() {
            let error = errors.iter().find(|(at, _)| *at == i).map(|(_, e)| *e);
            let result = error.map_or(Ok(DiskValue::Done), Err);
            let token = request.token;
            last = jobs.done(DiskDone { token, result }, out).unwrap();
        }
        last.map(|(_, result)| result)
    }

    #[test]
    fn a_file_gets_its_name_only_after_its_sync_returned() {
        let mut jobs = Jobs::default();
        let mut out = StoreOut::default();
        let steps = replace_file("x", "x.tmp".into(), bytes::Bytes::from_static(b"1"));
        jobs.start(DiskLane::Log, steps, &mut out);
        assert_eq!(out.disk.len(), 3);
        assert_eq!(complete(&mut out, &mut jobs, &[]), None);
        assert!(matches!(out.disk[0].op, DiskOp::Rename { .. }));
        assert_eq!(
            complete(&mut out, &mut jobs, &[]),
            Some(Ok(DiskValue::Done))
        );
    }

    #[test]
    fn a_failed_step_ends_the_job_with_its_worst_error() {
        let mut jobs = Jobs::default();
        let mut out = StoreOut::default();
        let steps = replace_file("x", "x.tmp".into(), bytes::Bytes::from_static(b"1"));
        jobs.start(DiskLane::Log, steps, &mut out);
        let errors = [(1, DiskError::NoSpace), (2, DiskError::Io)];
        let failure = Failure {
            error: DiskError::Io,
            verb: "sync",
        };
        assert_eq!(complete(&mut out, &mut jobs, &errors), Some(Err(failure)));
        assert!(out.disk.is_empty());
    }

    #[test]
    fn a_failed_directory_sync_is_fatal_before_its_step_ends() {
        for step in [JobStep::all, JobStep::best_effort] {
            let mut jobs = Jobs::default();
            let mut out = StoreOut::default();
            let steps = vec![step(vec![DiskOp::SyncDir, DiskOp::List])];
            jobs.start(DiskLane::Log, steps, &mut out);
            let token = out.disk[0].token;
            let result = Err(DiskError::NoSpace);
            assert!(jobs.done(DiskDone { token, result }, &mut out).is_err());
        }
    }

    #[test]
    fn a_best_effort_step_cannot_fail() {
        let mut jobs = Jobs::default();
        let mut out = StoreOut::default();
        jobs.start(DiskLane::Log, vec![delete_files(["gone".into()])], &mut out);
        let errors = [(0, DiskError::NotFound)];
        assert_eq!(
            complete(&mut out, &mut jobs, &errors),
            Some(Ok(DiskValue::Done))
        );
    }
}
