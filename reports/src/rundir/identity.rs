//! The identity of a failure: what all of its occurrences have in common. A sweep groups runs by
//! it, and shrinking preserves it.
//!
//! Within one build, a line or an address tells failures apart best, but any edit can move it. The
//! *signature* is the identity as text without such positions. Whatever outlives a build uses the
//! signature: lists of known failures, the history of nightly runs, and comparisons of sweeps.

use regex_lite::{Captures, Regex};
use serde::{Deserialize, Serialize};
use std::cmp::Ordering;
use std::fmt;
use std::sync::LazyLock;

/// Longer messages are truncated, because they usually end in a dump of some state.
const MESSAGE_WORDS_MAX: usize = 40;

/// Two runs of one build fail in the same way if their identities are equal.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub struct Identity {
    pub check: Check,
    pub symptom: Symptom,
    /// The name of the known finding whose pattern matches the run.
    pub known: Option<String>,
}

/// The kind of check that a run has not passed.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub enum Check {
    /// The property or invariant with this name is violated.
    Property(String),
    Unknown,
    Vacuous,
}

/// What distinguishes a failure from the other failures of the same check.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Debug, Serialize, Deserialize)]
#[serde(tag = "kind", rename_all = "kebab-case")]
pub enum Symptom {
    /// A failed assertion, as its author wrote it.
    Assertion { text: String },
    /// The class of an invalid history, such as `G2-item`.
    Anomaly { name: String },
    /// The source location of a panic, and the normalised error that it wraps, if any.
    Panic {
        location: String,
        error: Option<String>,
        #[serde(default)]
        wording: Wording,
    },
    /// A signal or an exception, with the application's innermost frames.
    Frames {
        what: String,
        frames: Vec<String>,
        #[serde(default)]
        wording: Wording,
    },
    /// A message without the details of one run; see [`normalize`].
    Message { text: String },
}

/// The message or the source text of a failed statement, which replaces its line in a signature.
///
/// All wordings are equal, because a message may have words of one run, which must neither split a
/// group nor stop shrinking.
#[derive(Clone, Default, Debug, Serialize, Deserialize)]
pub struct Wording(Box<str>);

impl Wording {
    /// Source text is the same in every run, so its names and numbers are kept.
    pub fn of_source(text: &str) -> Wording {
        let words = text.split_whitespace().take(MESSAGE_WORDS_MAX);
        Wording(Vec::from_iter(words).join(" ").into())
    }

    /// Normalises the first line of a message, and ends it before a dump of a structure or a list.
    pub fn of_message(message: &str) -> Wording {
        static DUMP: LazyLock<Regex> = LazyLock::new(|| regex(r"[ (=][\[{].*"));
        // Rust's `assert!` quotes its condition.
        if message.starts_with("assertion failed: ") {
            return Wording::of_source(message);
        }
        let line = message.lines().next().unwrap_or_default();
        Wording(normalize_with_paths(&DUMP.replace(line, "")).into())
    }
}

impl Ord for Wording {
    fn cmp(&self, _: &Wording) -> Ordering {
        Ordering::Equal
    }
}

impl PartialOrd for Wording {
    fn partial_cmp(&self, other: &Wording) -> Option<Ordering> {
        Some(self.cmp(other))
    }
}

impl PartialEq for Wording {
    fn eq(&self, _: &Wording) -> bool {
        true
    }
}

impl Eq for Wording {}

/// A line in the text of an assertion: `a.c:4` or `a.rs:4:9`, or musl's `(a.c: put: 4)`.
static LINE_IN_TEXT: LazyLock<Regex> =
    LazyLock::new(|| regex(r"([\w.-]+\.[a-zA-Z][\w+]*)(?::\d+)+|(\(\S+: \S+): \d+(\))$"));

/// Removes the lines and columns from the text of an assertion.
fn without_lines(text: &str) -> String {
    LINE_IN_TEXT.replace_all(text, "$1$2$3").into()
}

/// Removes what an unrelated edit can change from a frame or a source location.
fn without_position(frame: &str) -> String {
    static POSITION: LazyLock<Regex> = LazyLock::new(|| {
        regex(concat!(
            r"(?::\d+)+\b|\+0x[0-9a-f]+",
            // The copies that an optimiser makes of a function.
            r"|(?: \[clone )?\.(?:(?:isra|part|constprop|cold|lto_priv|llvm)\.\d+|cold\b)\]?",
            // Closures and anonymous classes are numbered in the order of the source.
            r"|(\.func|\.gowrap|\$_?|#)\d+",
        ))
    });
    POSITION.replace_all(frame, "$1").into()
}

impl Symptom {
    /// Returns where the failure is in this build, if the signature omits that.
    pub fn position(&self) -> Option<String> {
        match self {
            Symptom::Assertion { text } => Some(LINE_IN_TEXT.find(text)?.as_str().into()),
            Symptom::Panic { location, .. } => {
                Some(location.clone()).filter(|location| !location.is_empty())
            }
            Symptom::Frames { frames, .. } => {
                Some(frames.join(" < ")).filter(|stack| without_position(stack) != *stack)
            }
            Symptom::Anomaly { .. } | Symptom::Message { .. } => None,
        }
    }

    /// Formats the symptom with its wording instead of its position.
    fn signature(&self) -> String {
        let mut stable = self.clone();
        let wording = match &mut stable {
            Symptom::Assertion { text } => return without_lines(text),
            Symptom::Anomaly { .. } | Symptom::Message { .. } => return self.to_string(),
            Symptom::Panic {
                location, wording, ..
            } => {
                *location = without_position(location);
                wording.0.clone()
            }
            Symptom::Frames {
                frames, wording, ..
            } => {
                *frames = frames.iter().map(|frame| without_position(frame)).collect();
                frames.dedup();
                wording.0.clone()
            }
        };
        if wording.is_empty() {
            stable.to_string()
        } else {
            format!("{stable}: {wording}")
        }
    }
}

impl fmt::Display for Symptom {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Symptom::Assertion { text } | Symptom::Message { text } => f.write_str(text),
            Symptom::Anomaly { name } => f.write_str(name),
            Symptom::Panic {
                location, error, ..
            } => {
                write!(f, "panicked at {location}")?;
                error.iter().try_for_each(|error| write!(f, ": {error}"))
            }
            Symptom::Frames { what, frames, .. } if frames.is_empty() => f.write_str(what),
            Symptom::Frames { what, frames, .. } => write!(f, "{what}, in {}", frames.join(" < ")),
        }
    }
}

/// Formats the identity as one line, its *signature*.
impl fmt::Display for Identity {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if let Some(name) = &self.known {
            write!(f, "{name}: ")?;
        }
        let check = match &self.check {
            Check::Property(name) => name,
            Check::Unknown => "unknown",
            Check::Vacuous => "vacuous",
        };
        match &self.symptom {
            // A named assertion is a property of its own.
            Symptom::Assertion { text } if check.contains(text) => {
                f.write_str(&without_lines(check))
            }
            symptom => write!(f, "{check}: {}", symptom.signature()),
        }
    }
}

/// Patterns for the parts of a message that vary between runs, with their replacements. They apply
/// in this order.
const VARIABLE_PARTS: [(&str, &str); 14] = [
    // Terminal colours.
    (r"\x1b\[[0-9;]*m", ""),
    // The error of a logfmt line is not a key, although it is quoted.
    (r#"\b(err|error|msg|reason|constraint)[= ]"(\w+)""#, "$1 $2"),
    (r"[\w.]+@[\w.]+", "#"),
    // Python's byte strings, and quoted words other than file names.
    (r#"\bb'(\\.|[^'])*'|\bb"(\\.|[^"])*""#, "#"),
    (r#"\B'[^'\s.]*'\B|\B"[^"\s.]*"\B"#, "#"),
    // The directories of a path, and the names of temporary files.
    (r"\B/([\w.+-]+/)+", "/"),
    (r"\b(tmp|temp)[._-]?\w{6,8}\b", "#"),
    (
        r"(?i)\b(key|id|user|account|host|path)(=|: )[^\s,;)]+",
        "$1 #",
    ),
    (r"(?i)\b(key) [^\s,;:)]+", "$1 #"),
    // Numbers, and words such as `s2`, `0x7f` and `beef`.
    (r"-?[a-zA-Z]*\d[a-zA-Z0-9µ]*|\b([a-f]{4,}|[A-F]{4,})\b", "#"),
    (
        r"\b(Mon|Tue|Wed|Thu|Fri|Sat|Sun|Jan|Feb|Mar|Apr|May|Jun|Jul|Aug|Sep|Oct|Nov|Dec|AM|PM|UTC|None|null|nil)\b",
        "#",
    ),
    // Keys such as `x`.
    (r"(^|\s)([b-z]([\s:,=]|$)|a([:,=]|$))", " # "),
    // Lists, addresses and times have varying numbers of parts.
    (r"[\[{][^a-zA-Z]*[\]}]|Some\(#\)", "#"),
    (r"#([^a-zA-Z()]*#)*[:,]?", "#"),
];

/// Replaces the addresses, keys, times, servers and other numbers in a message with `#`. A name in
/// backticks, such as `` `wait4` ``, is kept.
pub fn normalize(message: &str) -> String {
    static PATTERNS: LazyLock<[(Regex, &str); VARIABLE_PARTS.len()]> =
        LazyLock::new(|| VARIABLE_PARTS.map(|(pattern, mask)| (regex(pattern), mask)));
    static UP_TO_NAME: LazyLock<Regex> = LazyLock::new(|| regex(r"(?s)(.*?)(`[a-z_]{4,}\d?`|$)"));
    let masked = UP_TO_NAME.replace_all(message, |parts: &Captures<'_>| {
        let mut text = parts[1].to_string();
        for (pattern, mask) in PATTERNS.iter() {
            text = pattern.replace_all(&text, *mask).into_owned();
        }
        text + &parts[2]
    });
    // A log line begins with a timestamp.
    let words = masked.split_whitespace().skip_while(|word| *word == "#");
    Vec::from_iter(words.take(MESSAGE_WORDS_MAX)).join(" ")
}

/// Like [`normalize`], for the message of a check, in which a path is a key and not a file.
pub(super) fn normalize_with_paths(message: &str) -> String {
    static PATH: LazyLock<Regex> = LazyLock::new(|| regex(r"\B/\S*"));
    normalize(&PATH.replace_all(message, "#"))
}

fn regex(pattern: &str) -> Regex {
    Regex::new(pattern).expect("the pattern is well-formed")
}

#[cfg(test)]
mod tests {
    use super::normalize;

    #[test]
    fn details_of_one_run_do_not_distinguish_messages() {
        for [one, other] in [
            ["s1 lost 0x7f3a at 1.5s", "s22 lost 0xc0 at 900µs"],
            [
                "Sun Dec 31 23:59:59 bad page",
                "Mon Jan  1 00:00:07 bad page",
            ],
            ["dial 10.0.0.1:80 failed", "dial s3:2380 failed"],
            [
                "can't find 'apple' or b'\\x00 a'",
                "can't find 'pear' or b''",
            ],
            ["key apple is 3, not -4", "key pear is None, not 5"],
            ["lost x: read [1, 2, 3]", "lost y: read []"],
            ["bad /data/s1/00012.sst", "bad /data/s2/old/9.sst"],
            ["no /tmp/tmpab_cdxyz", "no /tmp/tmpqrstuvwx"],
            ["txn 1b2c-beef-77 failed", "txn 9-0a1f-caca failed"],
        ] {
            assert_eq!(normalize(one), normalize(other));
        }
    }

    #[test]
    fn words_distinguish_messages() {
        for [one, other] in [
            ["Corrupted(\"bad magic\")", "Corrupted(\"bad checksum\")"],
            ["cannot open /data/wal", "cannot open /data/manifest"],
            ["\"a.pid\" is empty", "\"a.conf\" is empty"],
            ["call `wait4` failed", "call `clone3` failed"],
            ["err=\"bad_magic\"", "err=\"bad_checksum\""],
            ["an `Err` value: Torn", "an `Err` value: Empty"],
            ["7 was charged twice", "7 was not charged"],
        ] {
            assert_ne!(normalize(one), normalize(other));
        }
    }
}
