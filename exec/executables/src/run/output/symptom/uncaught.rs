//! Recognises the reports of uncaught exceptions while they are printed, and keeps them until the
//! command ends. Programs also log exceptions that they handle, so this looks for what only a
//! runtime prints. Lines with equal times come from one write.

use super::message::{BURST_NS, candidates};
use super::runtimes;
use super::{Line, RECENT_NS};
use crate::run::output::defects::Defect;
use gamekeeper_reports::rundir::Symptom;
use std::collections::VecDeque;

const REPORTS_MAX: usize = 100;
/// Enough for the 1024 frames of a stack overflow in Java.
const REPORT_LINES_MAX: usize = 2_000;
/// An exit within this time of an event is taken to be its consequence.
const PROMPT_NS: u64 = 10 * BURST_NS;
const TRACEBACK: &str = "Traceback (most recent call last):";

/// An exception that has ended a command.
pub struct Exception {
    pub defect: Option<Defect>,
    /// `None` if the report has no stack.
    pub symptom: Option<Symptom>,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Runtime {
    Python,
    Java,
    Node,
}

#[derive(Clone, Copy)]
struct Exit {
    code: u8,
    at_ns: u64,
}

struct Report {
    runtime: Runtime,
    is_main_thread: bool,
    /// False while it may be the output of Python's `traceback.print_exc()`.
    is_certain: bool,
    /// Whether a logger has printed it, either in an `except` block or in `sys.excepthook`.
    is_logged: bool,
    /// The preceding output, where Python prints the causes.
    context: Vec<Line>,
    /// Never empty.
    lines: Vec<Line>,
    is_complete: bool,
    /// The end of the process whose main thread has failed.
    exit: Option<Exit>,
}

impl Report {
    fn new(runtime: Runtime, is_main_thread: bool, lines: Vec<Line>) -> Report {
        Report {
            runtime,
            is_main_thread,
            is_certain: true,
            is_logged: false,
            context: Vec::new(),
            lines,
            is_complete: runtime == Runtime::Node,
            exit: None,
        }
    }

    fn in_java(line: &Line) -> Option<Report> {
        // The report may continue an unterminated line.
        let text = &line.text[line.text.find("Exception in thread ")?..];
        let found = regex!(r#"Exception in thread "(.*?)" [\w.$]+(:.*)?$"#).captures(text)?;
        let lines = vec![line.with_text(&found[0])];
        Some(Report::new(Runtime::Java, &found[1] == "main", lines))
    }

    /// Node begins its report by marking the source code, and ends it with its version.
    fn in_node(before: &VecDeque<Line>, line: &Line) -> Option<Report> {
        regex!(r"^Node\.js v\d+\S*$").find(&line.text)?;
        let is_outside = |it: &Line| line.at_ns - it.at_ns > BURST_NS;
        let mut lines = Vec::from_iter(
            before
                .range(before.partition_point(is_outside)..)
                .chain([line])
                .cloned(),
        );
        let mark = lines.iter().position(|it| it.text.trim() == "^");
        lines.drain(..mark.unwrap_or(0));
        Some(Report::new(Runtime::Node, true, lines))
    }

    /// A traceback begins at the frame that has caught the exception.
    fn in_python(before: &VecDeque<Line>, frame: &Line) -> Option<Report> {
        let mut earlier = before.iter().rev();
        let header = earlier.next()?;
        let prefix = header.text.strip_suffix(TRACEBACK)?;
        let found = regex!(", in (<module>|_run_module_as_main|_bootstrap_inner)$")
            .captures(&frame.text)?;
        let is_main_thread = &found[1] != "_bootstrap_inner";
        // A logger prints its message and the traceback in one write.
        let is_logged = header.at_ns == frame.at_ns
            && (!matches!(prefix, "" | "  + Exception Group ")
                || earlier.next().is_some_and(|it| it.at_ns == header.at_ns));
        let lines = vec![header.with_text(TRACEBACK), frame.clone()];
        let context = before.len().saturating_sub(REPORT_LINES_MAX)..before.len() - 1;
        Some(Report {
            is_certain: !is_main_thread,
            is_logged,
            context: before.range(context).cloned().collect(),
            ..Report::new(Runtime::Python, is_main_thread, lines)
        })
    }

    fn last_line(&self) -> &Line {
        &self.lines[self.lines.len() - 1]
    }

    /// Adds the line if it belongs to the report.
    fn extend(&mut self, line: &Line) {
        let last = self.last_line();
        if self.is_complete
            || self.lines.len() >= REPORT_LINES_MAX
            || line.at_ns - last.at_ns > RECENT_NS
        {
            return;
        }
        let is_indented = line.text.starts_with(char::is_whitespace);
        if self.runtime == Runtime::Java {
            if last.text.starts_with('\t') && !is_indented && !line.text.starts_with("Caused by: ")
            {
                self.is_complete = true;
                return;
            }
        } else if is_indented {
            // The `traceback` module writes a frame together with its source line. Up to 3.12,
            // the interpreter has a printer of its own, which does not.
            self.is_certain |= line.at_ns != last.at_ns
                && runtimes::without_margin(&last.text).starts_with("  File ")
                && runtimes::without_margin(&line.text).starts_with("    ");
        } else if regex!(r"^[\w.<>]+(: |$)").is_match(&line.text) {
            self.is_complete = true;
        } else {
            // Another thread has printed it.
            return;
        }
        self.lines.push(line.clone());
    }

    /// Whether the exit confirms a traceback that an `except` block might have printed.
    fn is_confirmed_by(&self, exit: Exit, output: &VecDeque<Line>) -> bool {
        let end_ns = self.last_line().at_ns;
        let limit_ns = if self.is_logged { PROMPT_NS } else { RECENT_NS };
        let later = Vec::from_iter(output.iter().filter(|it| it.at_ns > end_ns));
        exit.code == 1
            && exit.at_ns - end_ns <= limit_ns
            && (self.defect().is_some() || !self.is_logged && candidates(&later).next().is_none())
    }

    /// True if `next` was raised in a block such as `except KeyError`, which had caught this exception.
    fn is_handled_before(&self, next: &Report) -> bool {
        let [.., exception, link] = &next.context[..] else {
            return false;
        };
        link.text
            .starts_with("During handling of the above exception")
            && exception.text == self.last_line().text
            && self.defect() == Some(Defect::Accident)
    }

    fn explains(&self, end: Exit, is_requested: bool) -> bool {
        match self.exit {
            // A wrapper script may hide the exit code, or clean up before it passes it on. If the
            // command runs for longer, it has survived the process.
            Some(exit) if exit.code == end.code => end.at_ns - exit.at_ns <= RECENT_NS,
            Some(exit) => end.at_ns - exit.at_ns <= PROMPT_NS,
            None => !is_requested || end.at_ns - self.last_line().at_ns <= PROMPT_NS,
        }
    }

    fn defect(&self) -> Option<Defect> {
        runtimes::classify(&self.lines)
    }

    fn symptom(&self) -> Option<Symptom> {
        let lines = self.context.iter().chain(&self.lines);
        let lines =
            Vec::from_iter(lines.map(|it| it.with_text(runtimes::without_margin(&it.text))));
        runtimes::last_report_if(&Vec::from_iter(&lines), |start| start >= self.context.len())
    }
}

/// The latest reports since the start of a command.
#[derive(Default)]
pub(super) struct Reports {
    reports: VecDeque<Report>,
    last_exit: Option<Exit>,
}

impl Reports {
    /// Examines a line that follows the output `before`.
    pub(super) fn push(&mut self, before: &VecDeque<Line>, line: &Line) {
        let begun = Report::in_python(before, line)
            .or_else(|| Report::in_java(line))
            .or_else(|| Report::in_node(before, line));
        if let Some(report) = begun {
            if self
                .reports
                .back()
                .is_some_and(|it| it.is_handled_before(&report))
            {
                self.reports.pop_back();
            }
            if self.reports.len() == REPORTS_MAX {
                self.reports.pop_front();
            }
            self.reports.push_back(report);
        } else if let Some(report) = self.reports.back_mut() {
            report.extend(line);
        }
    }

    /// Output may pass through pipes, so its author is unknown. The report of a main thread is
    /// attributed to the next process that fails.
    pub(super) fn note_exit(&mut self, output: &VecDeque<Line>, code: u8, at_ns: u64) {
        let exit = Exit { code, at_ns };
        self.last_exit = Some(exit);
        for report in &mut self.reports {
            if code != 0 && report.is_main_thread && report.exit.is_none() {
                report.is_certain |= report.is_confirmed_by(exit, output);
                report.exit = Some(exit);
            }
        }
    }

    /// Prefers a defect, which nothing excuses, and then the main thread.
    pub(super) fn fatal(&self, now_ns: u64, is_requested: bool) -> Option<Exception> {
        let end = self.last_exit.filter(|it| now_ns - it.at_ns <= PROMPT_NS)?;
        let end = Exit {
            at_ns: now_ns,
            ..end
        };
        let report = self
            .reports
            .iter()
            .filter(|it| it.is_certain && it.explains(end, is_requested))
            .max_by_key(|it| (it.defect(), it.is_main_thread))?;
        Some(Exception {
            defect: report.defect(),
            symptom: report.symptom(),
        })
    }
}
