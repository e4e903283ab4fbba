//! Parses the crash reports of C, Rust, Go, Python, Java and Node. Each parser receives the output
//! from one line on, and returns `None` unless a report of its kind begins there.

use super::Line;
use super::message::{BURST_NS, candidates};
use crate::run::output::defects::Defect;
use gamekeeper_reports::rundir::{Symptom, Wording, normalize};

/// An assertion is often raised in a helper function, so its caller identifies it.
const ASSERTION_FRAMES: usize = 2;

/// Removes the margin that Python draws beside an exception group.
pub(super) fn without_margin(text: &str) -> &str {
    &text[regex!(r"^ +\| ").find(text).map_or(0, |it| it.end())..]
}

/// Returns the defect among the exceptions of a report, which include causes and the members of a group.
pub(super) fn classify(report: &[Line]) -> Option<Defect> {
    let texts = Vec::from_iter(report.iter().map(|line| without_margin(&line.text)));
    let exceptions = (0..texts.len()).filter_map(|start| {
        let rest = &texts[start..];
        let Symptom::Frames { what, .. } =
            python_traceback(rest).or_else(|| java_or_node_exception(rest))?
        else {
            return None;
        };
        Some(what)
    });
    let exceptions = Vec::from_iter(exceptions);
    if exceptions
        .iter()
        .any(|it| Defect::Assertion.is_reported_by(it))
    {
        return Some(Defect::Assertion);
    }
    // Only the root cause counts, because Node's `fetch` wraps every error in a `TypeError`.
    Defect::Accident
        .is_reported_by(exceptions.last()?)
        .then_some(Defect::Accident)
}

/// Returns the symptom of the latest report, unless the program has survived it.
pub(super) fn last_report(lines: &[&Line]) -> Option<Symptom> {
    last_report_if(lines, |start| !is_survived(&lines[start..]))
}

/// Returns the symptom of the latest report, if `accepts` holds for the index of its first line.
pub(super) fn last_report_if(lines: &[&Line], accepts: impl Fn(usize) -> bool) -> Option<Symptom> {
    let texts = Vec::from_iter(lines.iter().map(|line| line.text.as_str()));
    let parsers = [
        c_assertion,
        rust_panic,
        go_panic,
        python_traceback,
        java_or_node_exception,
    ];
    let mut reports = (0..texts.len()).rev().filter_map(|start| {
        Some((
            start,
            parsers.iter().find_map(|parse| parse(&texts[start..]))?,
        ))
    });
    let (mut start, mut symptom) = reports.next()?;
    if !accepts(start) {
        return None;
    }
    for (earlier_start, earlier) in reports {
        let is_chained = texts[start - 1].starts_with("The above exception was the direct cause");
        // The panic of one thread spreads to the others through channels and locks.
        let is_panic = |it: &Symptom| matches!(it, Symptom::Panic { .. });
        if !(is_chained || is_panic(&earlier) && is_panic(&symptom)) {
            break;
        }
        start = earlier_start;
        symptom = earlier;
    }
    // This exception says only that a child process has failed, which has printed the reason.
    if let Symptom::Frames { what, .. } = &mut symptom
        && what.contains("CalledProcessError")
        && let Some(line) = candidates(&lines[..start]).next()
    {
        *what = format!("{}; {what}", line.message());
    }
    Some(symptom)
}

/// Returns whether the program has continued after the report with which `lines` begin.
fn is_survived(lines: &[&Line]) -> bool {
    let mut later = candidates(&lines[1..]);
    if lines[0].text.starts_with("Traceback") {
        // The exception is the only line of a traceback that is not indented.
        return later.filter(|line| !line.text.starts_with(' ')).count() > 1;
    }
    later
        .next()
        .is_some_and(|line| line.at_ns - lines[0].at_ns > 10 * BURST_NS)
}

/// The messages of glibc and musl.
fn c_assertion(lines: &[&str]) -> Option<Symptom> {
    let pattern = regex!(r"[\w.-]+:\d+: .*Assertion `.*' failed|^Assertion failed: .*: \d+\)$");
    let text = pattern.find(lines[0])?.as_str().into();
    Some(Symptom::Assertion { text })
}

fn rust_panic(lines: &[&str]) -> Option<Symptom> {
    let found = regex!(r"^thread '.* panicked at \S*?((?:[^/\s]+/){0,3}[^/\s]+:\d+):\d+")
        .captures(lines[0])?;
    let message = lines.get(1).unwrap_or(&"");
    // One `unwrap` or `expect` can fail with many different errors.
    let wraps_error = message.contains(": ") && !message.starts_with("assertion ");
    Some(Symptom::Panic {
        location: found[1].into(),
        error: wraps_error.then(|| normalize(message)),
        wording: if wraps_error {
            Wording::default()
        } else {
            Wording::of_message(message)
        },
    })
}

fn go_panic(lines: &[&str]) -> Option<Symptom> {
    regex!("^(panic|fatal error|SIGSEGV|SIGABRT): ").find(lines[0])?;
    let stack = lines
        .iter()
        .position(|line| line.starts_with("goroutine "))?;
    let mut own = lines[stack..]
        .iter()
        .filter_map(|line| regex!(r"^(\S+)\(.*\)$").captures(line))
        .filter(|it| !regex!(r"^(panic$|runtime\.|log\.|go\.uber\.org/zap)").is_match(&it[1]));
    Some(Symptom::Frames {
        what: normalize(lines[0]),
        frames: Vec::from_iter(own.next().map(|it| it[1].into())),
        wording: Wording::default(),
    })
}

fn python_traceback(lines: &[&str]) -> Option<Symptom> {
    lines[0].strip_prefix("Traceback (most recent call last):")?;
    let end = 1 + lines[1..].iter().position(|line| !line.starts_with(' '))?;
    let frames = lines[..=end].windows(2).rev().filter_map(|pair| {
        let line = pair[0];
        let found = regex!(r#"^  File "(?:.*/)?(.*)", line (\d+), in (.*)"#).captures(line)?;
        let is_library =
            regex!(r"/lib/python[\d.]+/").is_match(line) && !line.contains("-packages/");
        let source = pair[1].strip_prefix("    ");
        (!is_library).then(|| Frame {
            place: format!("{} ({}:{})", &found[3], &found[1], &found[2]),
            source: source.map(|it| regex!(r#" #[^'"]*$|  # .*"#).replace(it, "").into()),
        })
    });
    Some(exception(lines[end], frames))
}

/// The last report of a chain is the root cause.
fn java_or_node_exception(lines: &[&str]) -> Option<Symptom> {
    /// Node prints the operands of a failed comparison before the stack.
    const MESSAGE_LINES_MAX: usize = 40;
    let head =
        regex!(r#"^(?:Exception in thread ".*?" |Caused by: | *\[?cause\]?: )?([\w.$]*(?:Error|Exception)\b.*)"#)
            .captures(lines[0])?;
    let frame = regex!(r"^\s+at (.*(?:\)|:\d+))");
    let first = lines
        .iter()
        .take(MESSAGE_LINES_MAX)
        .position(|line| frame.is_match(line))?;
    let frames = lines[first..]
        .iter()
        .map_while(|line| frame.captures(line))
        .filter(|it| !regex!(r"^(java|jdk|sun|org\.junit)\.|\bnode:").is_match(&it[1]))
        .map(|it| Frame {
            place: regex!(r"[^\s(]*/").replace(&it[1], "").into(),
            source: None,
        });
    Some(exception(&head[1], frames))
}

/// A frame in the report of an exception.
struct Frame {
    /// The function, the file and the line.
    place: String,
    /// The text of that line without its comment, if the runtime prints it.
    source: Option<String>,
}

/// `head` is the type and the message of an exception. `frames` begin with the innermost.
fn exception(head: &str, frames: impl Iterator<Item = Frame>) -> Symptom {
    let (class, message) = head.split_once(": ").unwrap_or((head, ""));
    let is_assertion = class.contains("AssertionError");
    let frames = Vec::from_iter(frames.take(if is_assertion { ASSERTION_FRAMES } else { 1 }));
    let sources = Vec::from_iter(frames.iter().filter_map(|it| it.source.as_deref()));
    let wording = if is_assertion && sources.is_empty() {
        Wording::of_message(message)
    } else {
        Wording::of_source(&sources.join(" < "))
    };
    let what = match normalize(message) {
        // The message of an assertion has the values of one run.
        message if is_assertion || message.is_empty() => class.into(),
        message => format!("{class}: {message}"),
    };
    Symptom::Frames {
        what,
        frames: frames.into_iter().map(|it| it.place).collect(),
        wording,
    }
}
