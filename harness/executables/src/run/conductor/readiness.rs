//! Delays the warm-up and the faults until the system is ready.

use super::members::Part;
use super::{Checked, Conductor, SETUP_FAILED};
use crate::spec::system::Ready;
use gamekeeper_io::time::NS_PER_MS;
use gamekeeper_reports::cli::print_error;
use std::sync::Once;

const LATE_EVENT: &str = "`setup_complete` arrived after the first fault; to wait for it, put \
    `ready = \"setup_complete\"` at the top of the system file, or `ready: setup_complete` under `x-sim`";

impl Conductor<'_> {
    /// Runs the set-up, starts the clients, waits for what `ready` names, and runs a `first_` command.
    pub(super) async fn become_ready(&mut self) -> Checked {
        let limit_ms = self.config.phases.setup_ms;
        let end_ns = limit_ms * NS_PER_MS;
        let limit = format!("{limit_ms} ms (`setup_ms`)");
        self.set_up().await?;
        if self.config.ready == Some(Ready::Health) {
            self.await_health(end_ns, SETUP_FAILED, &limit).await?;
        }
        self.start_in_order(|part| matches!(part, Part::Client | Part::Operator))
            .await?;
        if self.config.ready == Some(Ready::SetupComplete) {
            self.await_setup_complete(end_ns, &limit).await?;
        }
        self.begin_test_commands().await
    }

    async fn await_setup_complete(&mut self, end_ns: u64, limit: &str) -> Checked {
        self.run_until(end_ns, |it| it.is_setup_complete).await?;
        if self.is_setup_complete {
            return Ok(());
        }
        // The event usually comes from the workload.
        let client = self.members.iter().find(|it| it.part == Part::Client);
        let late = client.unwrap_or(&self.members[0]);
        let what = format!("no process has sent `setup_complete` within {limit}");
        Err(self.with_stacks(self.failure(late, SETUP_FAILED, what), late))
    }

    /// Handles the event. Only the first one counts, because a server repeats it at every start.
    pub(super) fn handle_setup_complete(&mut self, index: usize) {
        /// A sweep warns once, and not for every seed.
        static WARNING: Once = Once::new();
        if std::mem::replace(&mut self.is_setup_complete, true) {
            return;
        }
        let machine = &self.members[index].machine;
        if self.nemesis.counts().is_empty() {
            machine.log(format_args!("sends `setup_complete`"));
        } else {
            machine.log(format_args!("{LATE_EVENT}"));
            WARNING.call_once(|| print_error(&format!("warning: {LATE_EVENT}")));
        }
    }
}
