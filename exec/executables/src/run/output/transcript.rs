//! Interprets the output of a command: the lines that a verdict quotes, and what they reveal about
//! the end of a process.

use super::defects::{Defect, JAVA_NULL_POINTER};
use super::symptom::{Exception, Tail};
use crate::run::history::shortened;
use gamekeeper_linux::kernel::{Backtrace, Status};
use gamekeeper_reports::rundir::Symptom;
use libc::{SIGABRT, SIGBUS, SIGFPE, SIGILL, SIGSEGV, SIGSYS, SIGTRAP};
use std::collections::VecDeque;

const QUOTED_LINES: usize = 6;
const STACK_LINES: usize = 12;
/// For this long, an error message is not replaced by a less severe one. That is enough for the
/// stack trace and the diagnostics that follow it.
const ERROR_NS: u64 = 1_000_000_000;
const GO_REPORTS: [&str; 4] = ["panic: ", "fatal error: ", "SIGSEGV: ", "SIGABRT: "];
const GO_PANIC: Status = Status::Code(2);
const RUST_PANIC: Status = Status::Code(101);

/// How a process has ended, independently of its language.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Ending {
    /// An exit with any code, or a signal such as `SIGTERM`.
    Exit,
    /// A deliberate stop: `abort()`, a trap instruction, or a panic in Go or Rust.
    Panic,
    /// An error that the CPU or the runtime has detected, such as an invalid memory access.
    Defect,
}

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Severity {
    Error,
    Fatal,
    Panic,
    /// The panic message of a runtime. Go does not indent the function names in the stack trace
    /// that follows, so they may have any of the other severities.
    RuntimePanic,
}

impl Severity {
    fn of(line: &str) -> Option<Severity> {
        if announced_exit(line).is_some() {
            return Some(Severity::RuntimePanic);
        }
        // The frames of a stack trace are indented.
        if line.starts_with(char::is_whitespace) {
            return None;
        }
        let severity = |word: &str| match word {
            "panic" => Some(Severity::Panic),
            "fatal" | "assertion" => Some(Severity::Fatal),
            _ => {
                (word.ends_with("error") || word.ends_with("exception")).then_some(Severity::Error)
            }
        };
        let lower = line.to_lowercase();
        lower
            .split(|c: char| !c.is_alphanumeric() && c != '_')
            .filter_map(severity)
            .max()
    }
}

struct QuotedLine {
    text: String,
    at_ns: u64,
}

struct ErrorLine {
    text: String,
    /// The lines after a runtime's panic message. Go prints the failing goroutine first, so the last
    /// lines of its output belong to another one.
    stack: Vec<String>,
    severity: Severity,
    at_ns: u64,
}

/// The output of a command since its start.
#[derive(Default)]
pub struct Transcript {
    tail: Tail,
    last_lines: VecDeque<QuotedLine>,
    error: Option<ErrorLine>,
    /// The exit status that is expected to follow the latest panic message.
    panic: Option<Status>,
    has_memory_error: bool,
    /// When a line last mentioned a memory error. That may be a report behind an unterminated line,
    /// but also the log of a handled error, so it expires.
    memory_mention_ns: Option<u64>,
}

impl Transcript {
    pub fn push(&mut self, line: &str, at_ns: u64) {
        self.tail.push(line, at_ns);
        self.panic = announced_exit(line).or(self.panic);
        self.has_memory_error |= Defect::Memory.is_reported_by(line);
        if Defect::Memory.is_mentioned_by(line) {
            self.memory_mention_ns = Some(at_ns);
        }
        // Behind an unterminated line, only the stack tells Go's report from a logged error.
        let has_report = |it: &QuotedLine| GO_REPORTS.iter().any(|words| it.text.contains(words));
        if line.starts_with("goroutine ") && self.last_lines.iter().any(has_report) {
            self.panic = Some(GO_PANIC);
        }
        let text = shortened(line);
        if let Some(severity) = Severity::of(line)
            && self
                .recent_error(at_ns)
                .is_none_or(|error| severity >= error.severity)
        {
            self.error = Some(ErrorLine {
                text: text.clone(),
                stack: Vec::new(),
                severity,
                at_ns,
            });
        } else if let Some(error) = &mut self.error
            && error.severity == Severity::RuntimePanic
            && error.stack.len() < STACK_LINES
        {
            error.stack.push(text.clone());
        }
        self.last_lines.push_back(QuotedLine { text, at_ns });
        if self.last_lines.len() > QUOTED_LINES {
            self.last_lines.pop_front();
        }
    }

    /// Records that one of the command's processes has ended.
    pub fn note_exit(&mut self, status: Status, now_ns: u64) {
        if let Status::Code(code) = status {
            self.tail.note_exit(code, now_ns);
        }
    }

    /// See [`Tail::fatal_exception`].
    pub fn fatal_exception(&self, now_ns: u64, is_requested: bool) -> Option<Exception> {
        self.tail.fatal_exception(now_ns, is_requested)
    }

    /// See [`Tail::symptom`].
    pub fn symptom(&self, what: String, backtrace: Option<&Backtrace>, now_ns: u64) -> Symptom {
        self.tail.symptom(what, backtrace, now_ns)
    }

    fn recent_error(&self, now_ns: u64) -> Option<&ErrorLine> {
        self.error
            .as_ref()
            .filter(|error| now_ns - error.at_ns < ERROR_NS)
    }

    /// The line that most likely explains why a process ends now.
    pub fn reason(&self, now_ns: u64) -> Option<&String> {
        self.recent_error(now_ns)
            .map(|error| &error.text)
            .or(self.last_lines.back().map(|line| &line.text))
    }

    /// The last lines, preceded by the latest error message if they do not include it.
    pub fn quote(&self) -> impl Iterator<Item = String> {
        self.quote_since(0)
    }

    /// Like [`Self::quote`], without the lines that were printed before `since_ns`.
    pub fn quote_since(&self, since_ns: u64) -> impl Iterator<Item = String> {
        let earlier = self
            .error
            .iter()
            .filter(move |error| error.at_ns >= since_ns)
            .flat_map(|error| [&error.text].into_iter().chain(&error.stack))
            .filter(|line| self.last_lines.iter().all(|it| it.text != **line))
            .map(|line| format!("earlier output: {line}"));
        let last = self
            .last_lines
            .iter()
            .filter(move |line| line.at_ns >= since_ns);
        earlier.chain(last.map(|line| format!("output: {}", line.text)))
    }

    /// Classifies the end of a process. If it ends the server, Rust's exit code 101 is rare enough
    /// to count even without a panic message, which may have gone to a file.
    pub fn ending(&self, status: Status, ends_server: bool, now_ns: u64) -> Ending {
        let is_mentioned = self
            .memory_mention_ns
            .is_some_and(|at_ns| now_ns - at_ns < ERROR_NS);
        let is_panic = matches!(status, Status::Signal(SIGABRT | SIGILL | SIGTRAP))
            || self.panic == Some(status)
            || ends_server && status == RUST_PANIC;
        match status {
            Status::Signal(SIGSEGV | SIGBUS | SIGFPE | SIGSYS) => Ending::Defect,
            _ if !is_panic => Ending::Exit,
            _ if self.has_memory_error || is_mentioned => Ending::Defect,
            _ => Ending::Panic,
        }
    }
}

/// If the line is the panic message of a runtime, returns the status with which the process is
/// expected to exit.
fn announced_exit(line: &str) -> Option<Status> {
    if GO_REPORTS.iter().any(|start| line.starts_with(start)) {
        Some(GO_PANIC)
    } else if line.starts_with(JAVA_NULL_POINTER) {
        Some(Status::Code(1))
    } else {
        (line.contains("thread '") && line.contains(" panicked at ")).then_some(RUST_PANIC)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The transcript of a process that makes these writes, and ends at `end_ns`.
    fn ended(writes: &[&str], status: Status, end_ns: u64) -> Transcript {
        let mut output = Transcript::default();
        for (at_ns, write) in (0..).zip(writes) {
            write.lines().for_each(|line| output.push(line, at_ns));
        }
        output.note_exit(status, end_ns);
        output
    }

    #[test]
    fn unterminated_line_hides_no_report() {
        let abort = Status::Signal(SIGABRT);
        for (text, status, end_ns, expected) in [
            ("saving...free(): invalid size", abort, 0, Ending::Defect),
            ("handled free(): busy", abort, 2 * ERROR_NS, Ending::Panic),
            (
                "saving...panic: x\ngoroutine 1 [running]:",
                GO_PANIC,
                0,
                Ending::Panic,
            ),
            ("db: fatal error: no peer", GO_PANIC, 0, Ending::Exit),
        ] {
            let output = ended(&[text], status, end_ns);
            assert_eq!(output.ending(status, true, end_ns), expected, "{text}");
        }
    }

    #[test]
    fn programming_error_counts_unless_it_was_handled() {
        const STACK: &str = "Traceback (most recent call last):\n  File \"a\", line 1, in <module>";
        const CHAIN: &str = "During handling of the above exception, another exception occurred:";
        let logged = format!("CRITICAL\n{STACK}\nAssertionError");
        for (writes, end_ns, is_defect) in [
            (&[STACK, "KeyError", "error: closing"][..], 9, true),
            (&[STACK, "UnboundLocalError"], 9, true),
            (&[STACK, "KeyError", CHAIN, STACK, "OSError"], 9, false),
            (&[STACK, "AssertionError", CHAIN, STACK, "OSError"], 9, true),
            (&[&logged], 9, true),
            (&[&logged], ERROR_NS, false),
        ] {
            let exception = ended(writes, Status::Code(1), end_ns).fatal_exception(end_ns, false);
            let defect = exception.and_then(|it| it.defect);
            assert_eq!(defect.is_some(), is_defect, "{writes:?}");
        }
    }

    #[test]
    fn a_panic_is_quoted_with_the_first_stack() {
        let mut output = Transcript::default();
        output.push("fatal error: fault", 0);
        output.push("main.culprit()", 0);
        (0..100).for_each(|_| output.push("main.bystander()", 0));
        assert!(output.quote().any(|line| line.ends_with("main.culprit()")));
    }

    #[test]
    fn fatal_message_outlasts_its_diagnostics_but_not_a_later_error() {
        let mut output = Transcript::default();
        for line in [
            "[FATAL] pwrite",
            "[ERROR] got signal 6",
            "handle_fatal_signal",
        ] {
            output.push(line, 0);
        }
        (0..QUOTED_LINES).for_each(|_| output.push("Max open files", 1));
        assert_eq!(
            output.quote().next().unwrap(),
            "earlier output: [FATAL] pwrite"
        );
        output.push("IOError", ERROR_NS);
        output.push("bye", ERROR_NS);
        assert_eq!(output.reason(ERROR_NS).unwrap(), "IOError");
    }
}
