//! Recognises the reports of the sanitizers of LLVM and GCC, and of Go's race detector.

use super::symptom::FRAMES_MAX;
use crate::run::history::shortened;
use gamekeeper_reports::rundir::{Symptom, Wording};
use regex_lite::Regex;
use std::sync::LazyLock;

const QUOTED_LINES: usize = 12;
/// The time that a process gets to print the rest of a report.
const PRINT_NS: u64 = 100_000_000;
/// A sanitizer prints the first line of a report with a short write of its own.
const WRITE_BYTES_MAX: usize = 1024;

/// If `text` has the first line of a report, returns the kind of error, such as
/// `AddressSanitizer: heap-use-after-free`.
pub(super) fn finding(text: &str) -> Option<&str> {
    static FIRST_LINE: LazyLock<Regex> = LazyLock::new(|| {
        let pattern = r"(?:ERROR|WARNING): (\w+Sanitizer: [\w-]+(?: race)?|DATA RACE)|\.(?i:[ch](?:pp|xx|\+\+)?|cc|hh|in[cl]|[it]pp|tcc|rs):\d+:\d+: (runtime error: [a-z -]*[a-z])";
        Regex::new(pattern).expect("the pattern is well-formed")
    });
    // Searching for a substring is much faster than the pattern.
    if !["Sanitizer: ", "DATA RACE", ": runtime error: "]
        .iter()
        .any(|part| text.contains(part))
    {
        return None;
    }
    let groups = FIRST_LINE.captures(text)?;
    Some(groups.get(1).or(groups.get(2))?.as_str())
}

/// If a write to a file begins a report, returns its lines.
pub fn lines_in_write(data: &[u8]) -> Option<Vec<String>> {
    if data.len() > WRITE_BYTES_MAX {
        return None;
    }
    let text = str::from_utf8(data).ok()?;
    finding(text).map(|_| text.lines().map(String::from).collect())
}

/// A report that a machine has begun to print.
pub struct Report {
    /// The index of the machine.
    pub machine: usize,
    pub finding: String,
    pub began_ns: u64,
    pub lines: Vec<String>,
}

impl Report {
    pub fn new(machine: usize, finding: String, began_ns: u64) -> Report {
        Report {
            machine,
            finding,
            began_ns,
            lines: Vec::new(),
        }
    }

    pub fn push(&mut self, machine: usize, line: &str) {
        if machine == self.machine && self.lines.len() < QUOTED_LINES {
            self.lines.push(format!("output: {}", shortened(line)));
        }
    }

    /// The kind of error, with the application's frames in the first stack of the report.
    pub fn symptom(&self) -> Symptom {
        // A function or an offset after a frame's number, UBSan's location, or a function of Go.
        static FRAME: LazyLock<Regex> = LazyLock::new(|| {
            let pattern = r"#\d+ +(?:0x\w+ +)?(?:in |\(.*/)?([^\s()]+)|([\w.-]+:\d+):\d+: runtime|   (\S+)\(\)$";
            Regex::new(pattern).expect("the pattern is well-formed")
        });
        let own = self
            .lines
            .iter()
            .map(|line| Some(FRAME.captures(line)?.iter().flatten().last()?.as_str()))
            .skip_while(Option::is_none)
            .map_while(|frame| frame)
            .filter(|frame| !frame.starts_with("__") && !frame.starts_with("runtime."));
        Symptom::Frames {
            what: self.finding.clone(),
            wording: Wording::default(),
            frames: own.take(FRAMES_MAX).map(String::from).collect(),
        }
    }

    /// The time at which the report ends the run, even if the process continues.
    pub fn due_ns(&self) -> u64 {
        self.began_ns + PRINT_NS
    }
}

#[cfg(test)]
mod tests {
    #[test]
    fn reports_are_distinguished_from_other_messages() {
        for (line, expected) in [
            (
                "==7==ERROR: AddressSanitizer: SEGV on 0x8",
                Some("AddressSanitizer: SEGV"),
            ),
            (
                "WARNING: ThreadSanitizer: data race (pid=7)",
                Some("ThreadSanitizer: data race"),
            ),
            (
                "a.c:3:9: runtime error: division by zero",
                Some("runtime error: division by zero"),
            ),
            ("rules.lua:3:9: runtime error: division by zero", None),
            ("WARNING: DATA RACE", Some("DATA RACE")),
            ("==7==WARNING: AddressSanitizer failed to allocate", None),
            (
                "http: panic serving 10.0.1.1:4000: runtime error: index out of range",
                None,
            ),
        ] {
            assert_eq!(super::finding(line), expected);
        }
    }
}
