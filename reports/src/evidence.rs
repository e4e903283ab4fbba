//! Finds the history records and times that a verdict's messages refer to, so that reports can
//! highlight them. Messages in an unknown format are ignored.

use crate::rundir::{millionths, parse_stall_record};
use crate::system::ClientRecord;
use std::collections::BTreeSet;

#[derive(Debug, Default)]
pub struct Evidence {
    /// Indices of history records.
    pub records: BTreeSet<usize>,
    /// The server events that are mentioned, as server id and time in nanoseconds.
    pub server_times: BTreeSet<(u16, u64)>,
    /// The earliest and latest time mentioned, in nanoseconds.
    pub times: Option<(u64, u64)>,
    /// For a liveness failure, when the stall began, in nanoseconds.
    pub stall_ns: Option<u64>,
}

impl Evidence {
    /// Parses the formats of client records (`process 1 at 2.500000 s: …`) and of simulator events
    /// (`at 2.500000 s server 1 …`).
    pub fn of(sentences: &[String], records: &[ClientRecord]) -> Evidence {
        let mut found = Evidence::default();
        let mut times = Vec::new();
        for sentence in sentences {
            if let Some((process, micros, text)) = parse_client_event(sentence) {
                let is_then =
                    |i: &usize| records[*i].process == process && records[*i].time / 1000 == micros;
                let mut matches: Vec<usize> = (0..records.len()).filter(is_then).collect();
                // Several records can have the same time. Prefer those with the cited text.
                if matches.iter().any(|i| records[*i].text == text) {
                    matches.retain(|i| records[*i].text == text);
                }
                found.records.extend(matches);
                times.push(micros.saturating_mul(1000));
            } else if let Some((server, micros)) = parse_server_event(sentence) {
                found
                    .server_times
                    .insert((server, micros.saturating_mul(1000)));
                times.push(micros.saturating_mul(1000));
            } else if let Some(stall_ns) = parse_stall_record(sentence) {
                found.stall_ns = Some(stall_ns);
            }
        }
        found.times = times.iter().min().copied().zip(times.iter().max().copied());
        found
    }
}

fn parse_client_event(sentence: &str) -> Option<(u32, u64, &str)> {
    let (process, rest) = sentence.strip_prefix("process ")?.split_once(" at ")?;
    let (seconds, text) = rest.split_once(" s")?;
    let text = text.strip_prefix(": ").unwrap_or(text);
    Some((process.parse().ok()?, millionths(seconds)?, text))
}

fn parse_server_event(sentence: &str) -> Option<(u16, u64)> {
    let (seconds, rest) = sentence.strip_prefix("at ")?.split_once(" s server ")?;
    let id: String = rest.chars().take_while(char::is_ascii_digit).collect();
    Some((id.parse().ok()?, millionths(seconds)?))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::testing::Directory;

    #[test]
    fn evidence_is_found_by_its_text() {
        let run = Directory::new().read().unwrap();
        let evidence = Evidence::of(run.outcome.records(), &run.history);
        assert_eq!(evidence.records, BTreeSet::from([7]));
        assert_eq!(evidence.times, Some((2_500_000_000, 2_500_000_000)));
        let text = "at 1.000002 s server 3 (start 2) delivered 0x1".to_string();
        let evidence = Evidence::of(&[text], &[]);
        assert_eq!(evidence.server_times, BTreeSet::from([(3, 1_000_002_000)]));
    }
}
