//! `/proc/PID/environ`, from which the sanitizers read their options.

use super::process::Process;
use super::task::Task;

const LEAK_OPTIONS: &[u8] = b"LSAN_OPTIONS=";

impl Task {
    /// Returns the environment with which a process was started. If LeakSanitizer reads it, leak
    /// detection is disabled, because that needs ptrace. `LSAN_OPTIONS` overrides `ASAN_OPTIONS`.
    pub(super) fn read_environment(&self, process: &Process) -> Vec<u8> {
        let mut environment = process.tracee.borrow().environment().unwrap_or_default();
        let caller = self.tracee.borrow().location().file;
        let mut functions = caller.iter().flat_map(|(_, symbols)| symbols.functions());
        if functions.any(|it| it.symbol.starts_with("__lsan_")) {
            let own = environment
                .split(|byte| *byte == 0)
                .find(|entry| entry.starts_with(LEAK_OPTIONS));
            environment = [
                own.unwrap_or(LEAK_OPTIONS),
                b":detect_leaks=0\0",
                &environment,
            ]
            .concat();
        }
        environment
    }
}
