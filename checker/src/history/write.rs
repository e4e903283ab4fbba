//! Writes records as JSON lines.

use super::{
    Body, FORMAT_VERSION, Header, History, Op, Path, Record, Reply, SubReply, Txn, WatchMode,
    is_default,
};
use serde::{Serialize, Serializer};
use std::borrow::Cow;
use std::io::{self, Write};

/// Writes a history line by line, as it is observed.
pub struct Writer<W: Write> {
    output: W,
}

impl<W: Write> Writer<W> {
    /// Writes the header line.
    ///
    /// # Errors
    /// When writing fails.
    pub fn new(output: W, header: &Header) -> io::Result<Self> {
        #[derive(Serialize)]
        #[serde(tag = "type", rename = "header")]
        struct HeaderLine<'h> {
            version: u32,
            #[serde(flatten)]
            header: &'h Header,
        }
        let mut writer = Writer { output };
        writer.line(&HeaderLine {
            version: FORMAT_VERSION,
            header,
        })?;
        Ok(writer)
    }

    /// Writes one record.
    ///
    /// # Errors
    /// When writing fails.
    pub fn record(&mut self, record: &Record) -> io::Result<()> {
        self.line(record)
    }

    /// Writes one transaction of the servers' log. Transactions may appear anywhere after the
    /// header.
    ///
    /// # Errors
    /// When writing fails.
    pub fn txn(&mut self, txn: &Txn) -> io::Result<()> {
        self.line(txn)
    }

    fn line(&mut self, line: &impl Serialize) -> io::Result<()> {
        serde_json::to_writer(&mut self.output, line)?;
        self.output.write_all(b"\n")
    }

    /// Returns the underlying writer, so that the caller can flush it.
    pub fn into_inner(self) -> W {
        self.output
    }
}

/// Writes a whole history. Each transaction of the servers' log is written before the first record
/// that shows the same zxid or a greater one.
///
/// # Errors
/// When writing fails.
pub fn write(output: impl Write, history: &History) -> io::Result<()> {
    let mut writer = Writer::new(output, &history.header)?;
    let mut txns = history.txns.iter().peekable();
    for record in &history.records {
        if let Body::Return { zxid, .. } | Body::Notify { zxid, .. } = record.body {
            while let Some(txn) = txns.next_if(|txn| txn.zxid <= zxid) {
                writer.txn(txn)?;
            }
        }
        writer.record(record)?;
    }
    txns.try_for_each(|txn| writer.txn(txn))?;
    writer.into_inner().flush()
}

impl Serialize for Record {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        #[derive(Serialize)]
        struct Line<'r> {
            r#type: &'static str,
            process: u32,
            time: u64,
            #[serde(skip_serializing_if = "is_default")]
            server: Option<u32>,
            #[serde(flatten)]
            body: &'r Body,
        }
        let line = Line {
            r#type: match &self.body {
                Body::Invoke { .. } => "invoke",
                Body::Return { result: Ok(_), .. } => "ok",
                Body::Return { result: Err(_), .. } => "fail",
                Body::Indeterminate { .. } => "info",
                Body::Notify { .. } => "notify",
                Body::Session(_) => "session",
                Body::Ping { .. } => "ping",
                Body::Final => "final",
            },
            process: self.process,
            time: self.time,
            server: self.server,
            body: &self.body,
        };
        line.serialize(serializer)
    }
}

#[expect(
    clippy::trivially_copy_pass_by_ref,
    reason = "serde passes a reference"
)]
pub fn hex<S: Serializer>(session: &i64, serializer: S) -> Result<S::Ok, S::Error> {
    serializer.collect_str(&format_args!("{session:#x}"))
}

#[derive(Serialize)]
struct Named<'o> {
    f: &'static str,
    #[serde(flatten)]
    op: &'o Op,
}

pub fn op<S: Serializer>(op: &Op, serializer: S) -> Result<S::Ok, S::Error> {
    Named { f: op.name(), op }.serialize(serializer)
}

pub fn ops<S: Serializer>(ops: &[Op], serializer: S) -> Result<S::Ok, S::Error> {
    serializer.collect_seq(ops.iter().map(|op| Named { f: op.name(), op }))
}

#[derive(Serialize)]
#[serde(untagged)]
enum Outcome<'r> {
    Ok {
        reply: &'static str,
        #[serde(flatten)]
        fields: &'r Reply,
    },
    Err {
        error: Cow<'static, str>,
    },
}

impl<'r> From<&'r SubReply> for Outcome<'r> {
    fn from(result: &'r SubReply) -> Self {
        match result {
            Ok(fields) => Outcome::Ok {
                reply: fields.name(),
                fields,
            },
            Err(code) => Outcome::Err {
                error: code
                    .name()
                    .map_or_else(|| code.0.to_string().into(), Into::into),
            },
        }
    }
}

pub fn result<S: Serializer>(result: &SubReply, serializer: S) -> Result<S::Ok, S::Error> {
    Outcome::from(result).serialize(serializer)
}

pub fn results<S: Serializer>(results: &[SubReply], serializer: S) -> Result<S::Ok, S::Error> {
    serializer.collect_seq(results.iter().map(Outcome::from))
}

/// Serializes persistent watches as one list for each mode.
pub fn persistent<S: Serializer>(
    persistent: &[(Path, WatchMode)],
    serializer: S,
) -> Result<S::Ok, S::Error> {
    let lists = [WatchMode::Persistent, WatchMode::Recursive]
        .into_iter()
        .map(|mode| (mode.name(), mode.among(persistent).collect::<Vec<_>>()));
    serializer.collect_map(lists.filter(|(_, paths)| !paths.is_empty()))
}
