//! Derives the [`Symptom`] of a failed command. The most specific source wins: the crash report of
//! its language's runtime, then its native stack, and then its last error message.
//!
//! Where the choice is unclear, these rules prefer to split one bug into a few groups, because
//! merging two bugs hides the rarer one.

/// Compiles a regular expression once.
macro_rules! regex {
    ($pattern:expr) => {{
        static REGEX: std::sync::LazyLock<regex_lite::Regex> = std::sync::LazyLock::new(|| {
            regex_lite::Regex::new($pattern).expect("the pattern is well-formed")
        });
        &*REGEX
    }};
}

mod message;
mod runtimes;
#[cfg(test)]
mod tests;
mod uncaught;

pub use uncaught::Exception;

use gamekeeper_linux::kernel::Backtrace;
use gamekeeper_reports::rundir::{Symptom, Wording};
use gamekeeper_tracee::Location;
use std::collections::VecDeque;

/// The number of frames that identify a crash, as in ClusterFuzz's crash state.
pub const FRAMES_MAX: usize = 3;
/// For this long, a message or a stack can explain the end of a command.
const RECENT_NS: u64 = 1_500_000_000;
/// Enough for Go's dump of all goroutines, which follows the one that has failed.
const LINES_MAX: usize = 10_000;
const LINE_BYTES_MAX: usize = 2_000;

/// The frames below any signal handler. A crash handler is the same for every crash.
fn below_handlers(stack: &Backtrace) -> &[Location] {
    let first = stack.frames.iter().rposition(|frame| frame.is_interrupted);
    &stack.frames[first.unwrap_or(0)..]
}

/// Returns whether the process has sent the signal to itself.
fn is_deliberate(stack: &Backtrace) -> bool {
    below_handlers(stack)
        .iter()
        .filter_map(Location::function)
        .any(|it| matches!(&*it.name(), "abort" | "raise" | "gsignal" | "kill"))
}

/// Names the innermost frames outside the system's libraries. Generated code has no stable name.
fn application_frames(stack: &Backtrace) -> Vec<String> {
    let mut names = Vec::new();
    for frame in below_handlers(stack) {
        let Some((file, _)) = &frame.file else {
            continue;
        };
        let name = match frame.function() {
            Some(function) => function.name(),
            None => format!("{file}+{:#x}", frame.address),
        };
        let is_system = regex!(r"^(lib(c|pthread|stdc\+\+|gcc_s)\.so|ld-)").is_match(file)
            || regex!(r"^(__|<?(std|core|alloc)::|(_start|abort|raise|gsignal|pthread_kill)\b)")
                .is_match(&name);
        if !is_system && !names.contains(&name) {
            names.push(name);
        }
    }
    names.truncate(FRAMES_MAX);
    names
}

#[derive(Clone)]
struct Line {
    text: String,
    at_ns: u64,
}

impl Line {
    fn with_text(&self, text: &str) -> Line {
        Line {
            text: text.into(),
            at_ns: self.at_ns,
        }
    }
}

/// The lines that a command has printed shortly before its latest one, and its uncaught exceptions.
#[derive(Default)]
pub struct Tail {
    lines: VecDeque<Line>,
    uncaught: uncaught::Reports,
}

impl Tail {
    pub fn push(&mut self, line: &str, at_ns: u64) {
        let text = line[..line.floor_char_boundary(LINE_BYTES_MAX)].into();
        let line = Line { text, at_ns };
        self.uncaught.push(&self.lines, &line);
        self.lines.push_back(line);
        while self.lines.len() > LINES_MAX || at_ns - self.lines[0].at_ns > RECENT_NS {
            self.lines.pop_front();
        }
    }

    /// Records that one of the command's processes has exited with `code`.
    pub fn note_exit(&mut self, code: u8, now_ns: u64) {
        self.uncaught.note_exit(&self.lines, code, now_ns);
    }

    /// Returns the uncaught exception that ends the command now. `is_requested` says whether the
    /// command was told to stop.
    pub fn fatal_exception(&self, now_ns: u64, is_requested: bool) -> Option<Exception> {
        self.uncaught.fatal(now_ns, is_requested)
    }

    /// Returns the symptom of a command that fails now. `what` says how it has ended.
    pub fn symptom(&self, what: String, backtrace: Option<&Backtrace>, now_ns: u64) -> Symptom {
        let lines = Vec::from_iter(&self.lines);
        let with_message = |message: Option<String>| match message {
            Some(message) => format!("{what}: {message}"),
            None => what.clone(),
        };
        let backtrace = backtrace.filter(|it| now_ns - it.at_ns <= RECENT_NS);
        let Some(backtrace) = backtrace else {
            return runtimes::last_report(&lines).unwrap_or_else(|| Symptom::Message {
                text: with_message(message::before_exit(&lines, now_ns)),
            });
        };
        let recent = &lines[lines.partition_point(|line| now_ns - line.at_ns > RECENT_NS)..];
        let frames = application_frames(backtrace);
        // An invalid access comes without a warning, so the output before it is unrelated.
        if !is_deliberate(backtrace) {
            return Symptom::Frames {
                what,
                frames,
                wording: Wording::default(),
            };
        }
        runtimes::last_report(recent).unwrap_or_else(|| {
            // Without symbols, the frames are probably those of an interpreter.
            let message = if frames.first().is_none_or(|frame| frame.contains("+0x")) {
                message::before_exit(recent, now_ns)
            } else {
                message::before_abort(recent, now_ns)
            };
            Symptom::Frames {
                what: with_message(message),
                frames,
                wording: Wording::default(),
            }
        })
    }
}
