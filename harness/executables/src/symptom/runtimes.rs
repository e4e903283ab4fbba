//! Parses the crash reports of C, Rust, Go, Python, Java and Node. Each parser receives the output
//! from one line on, and returns `None` unless a report of its kind begins there.

use super::{Line, message};
use gamekeeper_reports::rundir::{Symptom, normalize};

/// An assertion is often raised in a helper function, so its caller identifies it.
const ASSERTION_FRAMES: usize = 2;

/// Returns the symptom of the latest report, unless the program has survived it.
pub(super) fn last_report(lines: &[&Line]) -> Option<Symptom> {
    let texts = Vec::from_iter(lines.iter().map(|line| line.text.as_str()));
    let parsers = [
        c_assertion,
        rust_panic,
        go_panic,
        python_traceback,
        java_or_node_exception,
    ];
    let (start, symptom) = (0..texts.len()).rev().find_map(|start| {
        Some((
            start,
            parsers.iter().find_map(|parse| parse(&texts[start..]))?,
        ))
    })?;
    (!message::has_error_after(lines, lines[start].at_ns)).then_some(symptom)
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
    // These only pass on the panic of another thread.
    if regex!(
        r"PoisonError|Any \{ \.\. \}|JoinError::Panic|^a scoped thread panicked|cannot unwind"
    )
    .is_match(message)
    {
        return None;
    }
    // One `unwrap` or `expect` can fail with many different errors.
    let wraps_error = message.contains(": ") && !message.starts_with("assertion ");
    Some(Symptom::Panic {
        location: found[1].into(),
        error: wraps_error.then(|| normalize(message)),
    })
}

fn go_panic(lines: &[&str]) -> Option<Symptom> {
    regex!("^(panic|fatal error|SIGSEGV|SIGABRT): ").find(lines[0])?;
    let stack = lines
        .iter()
        .position(|line| line.starts_with("goroutine "))?;
    let functions = lines[stack..]
        .iter()
        .filter_map(|line| regex!(r"^(\S+)\(.*\)$").captures(line));
    let mut own = functions
        .filter(|it| !regex!(r"^(panic$|runtime\.|log\.|go\.uber\.org/zap)").is_match(&it[1]));
    Some(Symptom::Frames {
        what: normalize(lines[0]),
        frames: Vec::from_iter(own.next().map(|it| it[1].into())),
    })
}

fn python_traceback(lines: &[&str]) -> Option<Symptom> {
    lines[0].strip_prefix("Traceback (most recent call last):")?;
    let end = 1 + lines[1..].iter().position(|line| !line.starts_with(' '))?;
    let frames = lines[..end].iter().rev().filter_map(|line| {
        let found = regex!(r#"^  File "(?:.*/)?(.*)", line (\d+), in (.*)"#).captures(line)?;
        let is_library =
            regex!(r"/lib/python[\d.]+/").is_match(line) && !line.contains("-packages/");
        (!is_library).then(|| format!("{} ({}:{})", &found[3], &found[1], &found[2]))
    });
    Some(exception(lines[end], frames))
}

/// In Java, the last report of a chain is the root cause.
fn java_or_node_exception(lines: &[&str]) -> Option<Symptom> {
    /// Node prints the operands of a failed comparison before the stack.
    const MESSAGE_LINES_MAX: usize = 40;
    let head =
        regex!(r#"^(?:Exception in thread ".*?" |Caused by: )?([\w.$]*(?:Error|Exception)\b.*)"#)
            .captures(lines[0])?;
    let frame = regex!(r"^\s+at (.*(?:\)|:\d+))");
    let first = lines
        .iter()
        .take(MESSAGE_LINES_MAX)
        .position(|line| frame.is_match(line))?;
    let stack = lines[first..].iter().map_while(|line| frame.captures(line));
    let own = stack.filter(|it| !regex!(r"^(java|jdk|sun|org\.junit)\.|\bnode:").is_match(&it[1]));
    let frames = own.map(|it| regex!(r"[^\s(]*/").replace(&it[1], "").into_owned());
    Some(exception(&head[1], frames))
}

/// `head` is the type and the message of an exception. `frames` begin with the innermost.
fn exception(head: &str, frames: impl Iterator<Item = String>) -> Symptom {
    let (class, message) = head.split_once(": ").unwrap_or((head, ""));
    // The message of an assertion has the values of one run.
    if class.contains("AssertionError") {
        return Symptom::Frames {
            what: class.into(),
            frames: frames.take(ASSERTION_FRAMES).collect(),
        };
    }
    let what = match normalize(message) {
        message if message.is_empty() => class.into(),
        message => format!("{class}: {message}"),
    };
    Symptom::Frames {
        what,
        frames: frames.take(1).collect(),
    }
}
