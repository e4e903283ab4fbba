//! Formats a sweep summary for CI systems, as JUnit XML or GitHub Actions annotations.

use crate::html::escape;
use crate::sweep::{Failure, SweepSummary};

/// Returns JUnit XML with one test case per failure, and one that fails if runs are missing. Known
/// failures are marked as skipped.
pub fn junit(summary: &SweepSummary) -> String {
    let known = summary.failures.iter().filter(|f| f.known).count();
    let missing = !summary.is_complete();
    let failed = summary.failures.len() - known + usize::from(missing);
    let mut out = format!(
        "<?xml version=\"1.0\" encoding=\"UTF-8\"?>\n<testsuites>\n\
         <testsuite name=\"sim sweep\" tests=\"{}\" failures=\"{failed}\" errors=\"0\" skipped=\"{known}\">\n",
        summary.failures.len() + 1
    );
    let mut test = |name: &str, result: &str| {
        let name = escape(name);
        out.push_str(&format!(
            "<testcase classname=\"sim sweep\" name=\"{name}\">{result}</testcase>\n"
        ));
    };
    let result = if missing {
        format!("<failure>{}</failure>", escape(&missing_runs(summary)))
    } else {
        String::new()
    };
    test("all runs completed", &result);
    for failure in &summary.failures {
        let text = escape(&describe(summary, failure));
        let result = if failure.known {
            format!("<skipped>{text}</skipped>")
        } else {
            format!("<failure>{text}</failure>")
        };
        test(&failure.signature, &result);
    }
    out.push_str("</testsuite>\n</testsuites>\n");
    out
}

/// Returns GitHub Actions annotations: an error for each failure and for missing runs, and a notice
/// for each known failure.
pub fn annotations(summary: &SweepSummary) -> String {
    let line = |level: &str, title: &str, text: &str| {
        let text = text
            .replace('%', "%25")
            .replace('\r', "%0D")
            .replace('\n', "%0A");
        let title = title.replace('%', "%25").replace(['\r', '\n'], " ");
        let title = title.replace(':', "%3A").replace(',', "%2C");
        format!("::{level} title={title}::{text}\n")
    };
    let of_failure = |failure: &Failure| {
        let level = if failure.known { "notice" } else { "error" };
        line(level, &failure.heading, &describe(summary, failure))
    };
    let mut lines = String::new();
    if !summary.is_complete() {
        lines += &line("error", "runs are missing", &missing_runs(summary));
    }
    lines.extend(summary.failures.iter().map(of_failure));
    for absent in summary.describe_absent() {
        lines += &line("notice", "not seen", &absent);
    }
    lines
}

fn describe(summary: &SweepSummary, failure: &Failure) -> String {
    format!(
        "{failure}\n           simulator at commit {}",
        summary.commit
    )
}

fn missing_runs(summary: &SweepSummary) -> String {
    let lines: Vec<String> = summary
        .not_run
        .iter()
        .map(|(command, n)| match n {
            Some(n) => format!("{n} runs are missing; to continue: {command}"),
            None => format!("a shard is missing or has ended early; to continue: {command}"),
        })
        .map(|line| summary.with_commit(&line))
        .chain(summary.other_gaps())
        .collect();
    lines.join("\n")
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::testing::HOSTILE;

    fn failure(signature: &str, known: bool) -> Failure {
        Failure {
            first_run: 1,
            records: Vec::new(),
            signature: signature.into(),
            position: None,
            verdict: "invalid".into(),
            service_level: None,
            count: 1,
            seeds: vec![1],
            is_trial: false,
            kept_by_fault: Default::default(),
            replay: "100%".into(),
            kept_replays: Vec::new(),
            kept: Vec::new(),
            heading: signature.into(),
            advice: None,
            known,
        }
    }

    #[test]
    fn failures_are_errors_and_known_ones_are_not() {
        let summary = SweepSummary {
            runs: 2,
            failures: vec![failure(HOSTILE, false), failure("P5: a, b", true)],
            ..SweepSummary::default()
        };
        let xml = junit(&summary);
        assert!(xml.contains("tests=\"3\" failures=\"1\" errors=\"0\" skipped=\"1\""));
        assert!(
            xml.contains(&escape(HOSTILE)) && !xml.contains(HOSTILE),
            "{xml}"
        );
        let lines = annotations(&summary);
        let [new, known] = lines.lines().collect::<Vec<_>>()[..] else {
            panic!("expected two lines: {lines}");
        };
        assert!(
            new.starts_with("::error title=") && new.contains("100%25%0A"),
            "{new}"
        );
        assert!(
            known.starts_with("::notice title=P5%3A a%2C b::"),
            "{known}"
        );
    }
}
