//! The evidence for a violation. A check says as data which event it cites, so that reports can mark
//! the event, and sweeps can group failures, whatever the wording.

use super::identity::normalize_with_paths;
use crate::system::ClientRecord;
use crate::timeline::seconds;
use serde::{Deserialize, Deserializer, Serialize, Serializer};
use std::fmt;

/// One statement of a verdict. A string converts to a statement that cites nothing.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Evidence {
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub cites: Option<Citation>,
    /// The name of the cited machine, if it has one.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub machine: Option<String>,
    /// What happened, without the time and the actor of the citation.
    pub text: String,
    /// What all occurrences of this failure have in common, such as the binary and the signal of a
    /// crash.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub cause: Option<String>,
    /// For a member of a cycle, the name of the dependency by which it precedes the next member.
    /// The last member precedes the first.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub dependency: Option<String>,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Citation {
    /// Nanoseconds since the start of the run.
    pub time: u64,
    #[serde(flatten)]
    pub source: Source,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[serde(tag = "source", rename_all = "kebab-case")]
pub enum Source {
    /// A server and, if known, the number of its process.
    Server { id: u16, process: Option<u32> },
    /// The machine of a client.
    Machine { number: u32 },
    /// A client and, if known, the index of its record in the history.
    Client { process: u32, record: Option<usize> },
    /// The moment at which progress stopped.
    Stall,
}

impl Source {
    /// Returns the source for a host name such as `s1` or `c2`.
    pub fn of_host(name: &str) -> Option<Source> {
        match name.split_at_checked(1)? {
            ("s", id) => Some(Source::Server {
                id: id.parse().ok()?,
                process: None,
            }),
            ("c", number) => Some(Source::Machine {
                number: number.parse().ok()?,
            }),
            _ => None,
        }
    }
}

impl Evidence {
    /// Cites what `source` did at `time`.
    pub fn at(time: u64, source: Source, what: impl Into<Evidence>) -> Evidence {
        Evidence {
            cites: Some(Citation { time, source }),
            ..what.into()
        }
    }

    /// Cites the history record with this index.
    pub fn record(index: usize, record: &ClientRecord) -> Evidence {
        let source = Source::Client {
            process: record.process,
            record: Some(index),
        };
        Evidence::at(record.time, source, &record.text)
    }

    /// Cites the beginning of a liveness failure.
    pub fn stall(time: u64) -> Evidence {
        Evidence::at(time, Source::Stall, "the stall began")
    }

    pub fn with_cause(self, cause: impl Into<String>) -> Evidence {
        Evidence {
            cause: Some(cause.into()),
            ..self
        }
    }

    /// Appends to the text and to the cause.
    pub fn followed_by(&self, more: &str) -> Evidence {
        Evidence {
            text: format!("{}{more}", self.text),
            cause: self.cause.clone().map(|cause| cause + more),
            ..self.clone()
        }
    }

    /// Returns the cause, or else the normalised text.
    pub fn signature(&self) -> String {
        self.cause
            .clone()
            .unwrap_or_else(|| normalize_with_paths(&self.text))
    }
}

impl<T: Into<String>> From<T> for Evidence {
    fn from(text: T) -> Evidence {
        Evidence {
            cites: None,
            machine: None,
            text: text.into(),
            cause: None,
            dependency: None,
        }
    }
}

impl fmt::Display for Evidence {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Some(Citation { time, source }) = self.cites else {
            return f.write_str(&self.text);
        };
        let time = seconds(time);
        let text = &self.text;
        if let Some(machine) = &self.machine {
            return write!(f, "at {time} s {machine}: {text}");
        }
        match source {
            Source::Server { id, process } => match process {
                Some(process) => write!(f, "at {time} s server {id} (start {process}) {text}"),
                None => write!(f, "at {time} s server {id}: {text}"),
            },
            Source::Machine { number } => write!(f, "at {time} s client c{number}: {text}"),
            Source::Client { process, .. } => write!(f, "process {process} at {time} s: {text}"),
            Source::Stall => write!(f, "{text} at {time} s"),
        }
    }
}

/// The keys of `outcome.json`: sentences for people, and data for reports.
#[derive(Default, Serialize, Deserialize)]
#[serde(default)]
struct Stored {
    records: Vec<String>,
    evidence: Vec<Evidence>,
}

pub(super) fn serialize<S: Serializer>(evidence: &[Evidence], to: S) -> Result<S::Ok, S::Error> {
    let records = evidence.iter().map(Evidence::to_string).collect();
    let evidence = evidence.to_vec();
    Stored { records, evidence }.serialize(to)
}

pub(super) fn deserialize<'de, D: Deserializer<'de>>(from: D) -> Result<Vec<Evidence>, D::Error> {
    Ok(Stored::deserialize(from)?.evidence)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::rundir::Verdict;

    fn crash(time: u64, host: &str, what: Evidence) -> Verdict {
        let source = Source::of_host(host).unwrap();
        Verdict::invalid("crash", vec![Evidence::at(time, source, what)])
    }

    #[test]
    fn verdict_is_stored_as_sentences_and_as_data() {
        let verdict = crash(1_000_002_003, "s3", "aborts".into());
        let json = serde_json::to_value(&verdict).unwrap();
        let sentence = "at 1.000002 s server 3: aborts";
        assert_eq!(json["records"], serde_json::json!([sentence]));
        assert_eq!(Verdict::deserialize(&json).unwrap(), verdict);
    }

    #[test]
    fn signature_has_the_cause_but_neither_time_nor_actor() {
        assert_eq!(crash(1, "s1", "aborts".into()).signature(), "crash: aborts");
        let what = Evidence::from("python3 (pid 7) aborts").with_cause("python3 aborts");
        assert_eq!(crash(2, "c2", what).signature(), "crash: python3 aborts");
    }
}
