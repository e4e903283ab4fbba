//! Recognises the format of a history, reads it, and chooses the model.

use super::edn::{self, Form};
use super::events::{self, Call, Kind};
use super::report::Report;
use super::start::Inferable;
use super::{FormatError, ModelHistory, decode, jepsen, list_append, log, quoted, start, tsv};
use crate::models::{Counter, Keyed, Lock, Mutex, Queue, Register, Set, Text};
use crate::{Budget, transactions};
use strum::{Display, EnumIter, EnumString, IntoStaticStr, VariantNames};

/// The syntax of a history file.
#[derive(
    Debug,
    Clone,
    Copy,
    PartialEq,
    Eq,
    PartialOrd,
    Ord,
    Display,
    EnumIter,
    EnumString,
    IntoStaticStr,
    VariantNames,
)]
#[strum(serialize_all = "kebab-case")]
pub enum Format {
    /// Tab-separated fields, with one operation per line.
    Tsv,
    /// Jepsen's events as EDN maps, as in `history.edn`.
    Edn,
    /// Jepsen's events as JSON objects.
    Json,
    /// Knossos' text log, which holds only register operations.
    Log,
}

/// A built-in model.
#[derive(
    Debug,
    Clone,
    Copy,
    PartialEq,
    Eq,
    PartialOrd,
    Ord,
    Display,
    EnumIter,
    EnumString,
    IntoStaticStr,
    VariantNames,
)]
#[strum(serialize_all = "kebab-case")]
pub enum ModelName {
    /// Reads, writes and compare-and-set: [`Register`].
    Register,
    /// Strings with get, put and append: [`Text`].
    #[strum(serialize = "kv")]
    KeyValue,
    /// Additions, removals and membership tests: [`Set`].
    Set,
    /// First in, first out: [`Queue`].
    Queue,
    /// A lock that any client may release: [`Mutex`].
    Mutex,
    /// A lock that has a holder, whose session may end: [`Lock`].
    Lock,
    /// A number that clients add to and read: [`Counter`].
    Counter,
    /// Elle's transactions over lists, which [`transactions`] checks for isolation.
    ListAppend,
    /// A replicated log, which [`log`](crate::log) checks for anomalies.
    Log,
}

impl Format {
    /// Detects the format from the first few kilobytes of a file. Returns `None` if it is none of
    /// these formats, as is the case for a ZooKeeper history.
    pub fn recognise(beginning: &[u8]) -> Option<Format> {
        let (decoded, ..) = encoding_rs::UTF_8.decode(beginning);
        let text = decoded.trim_ascii_start().as_bytes();
        let after = |from: usize| text.get(from..)?.trim_ascii_start().first();
        let first_line = text.split(|byte| *byte == b'\n').next()?;
        match text.first()? {
            b'#' if is_tagged(first_line) => Some(Format::Edn),
            b'#' => Some(Format::Tsv),
            b'[' if after(1) == Some(&b'{') => {
                let brace = text.iter().position(|byte| *byte == b'{')?;
                match after(brace + 1) {
                    Some(b'"') => Some(Format::Json),
                    _ => Some(Format::Edn),
                }
            }
            b'[' | b'(' | b';' | b'^' => Some(Format::Edn),
            b'{' if after(1) == Some(&b':') => Some(Format::Edn),
            b'{' => is_json_event(decoded.trim_ascii_start()).then_some(Format::Json),
            _ => events::after_logger(&decoded).map(|_| Format::Log),
        }
    }
}

/// Returns whether a line starts with an EDN set, tagged map or discard (`#_`), as opposed to the
/// header of a tab-separated file.
fn is_tagged(line: &[u8]) -> bool {
    let ends = |byte: &&u8| byte.is_ascii_whitespace() || **byte == b'{';
    line.starts_with(b"#_") || line.iter().find(ends) == Some(&b'{')
}

/// Returns whether a text begins with a JSON event of Jepsen. ZooKeeper histories start with a header,
/// and their requests have an `xid`.
fn is_json_event(text: &str) -> bool {
    let Some(object) = edn::read_first(text) else {
        return false;
    };
    let has = |key: &str| object.get(key).is_some();
    object
        .get("type")
        .and_then(Form::name)
        .and_then(|kind| Kind::of_name(kind.trim_start_matches(':')))
        .is_some()
        && (has("f") || has("value"))
        && !has("xid")
}

/// How to read and check a file.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct Settings {
    /// The format, or `None` to detect it.
    pub format: Option<Format>,
    /// The model, or `None` to infer it from the format and the operations.
    pub model: Option<ModelName>,
    /// The initial state of every object, as EDN, or as a literal field for tab-separated files.
    /// With `None`, objects start empty, but a history that is valid only with a different initial
    /// state is reported as unknown instead of invalid.
    pub start: Option<String>,
    /// Whether to accept any initial state if `start` is not set. The state may differ between
    /// objects.
    pub any_start: bool,
    /// Accept a tab-separated file that has zxids, and ignore them.
    pub ignore_zxid: bool,
    /// The limits beyond which the verdict is unknown.
    pub budget: Budget,
}

/// The contents of a history file.
#[derive(Debug, Clone)]
pub enum Parsed {
    /// Operations on single objects, which are checked for linearizability.
    Objects(File),
    /// Transactions, which are checked against an isolation level.
    Transactions(transactions::History),
    /// Operations on a replicated log, which are checked for anomalies such as lost values.
    Log(crate::log::History),
}

/// A parsed history, as operations of the model that it is checked against.
#[derive(Debug, Clone)]
pub enum Operations {
    /// A history read as [`ModelName::Register`].
    Register(ModelHistory<Keyed<Register>>),
    /// A history read as [`ModelName::KeyValue`].
    KeyValue(ModelHistory<Keyed<Text>>),
    /// A history read as [`ModelName::Set`].
    Set(ModelHistory<Keyed<Set>>),
    /// A history read as [`ModelName::Queue`].
    Queue(ModelHistory<Keyed<Queue>>),
    /// A history read as [`ModelName::Mutex`].
    Mutex(ModelHistory<Keyed<Mutex>>),
    /// A history read as [`ModelName::Lock`].
    Lock(ModelHistory<Keyed<Lock>>),
    /// A history read as [`ModelName::Counter`].
    Counter(ModelHistory<Keyed<Counter>>),
}

/// A parsed file of operations on single objects.
#[derive(Debug, Clone)]
pub struct File {
    /// The history, with the model that was specified or detected.
    pub operations: Operations,
    /// The calls that the operations were built from. Empty for tab-separated files.
    pub(super) calls: Vec<Call>,
}

/// Reads a history and checks it for linearizability.
///
/// # Errors
/// As [`read`], or the history is one of transactions or of a log.
pub fn check(bytes: &[u8], settings: &Settings) -> Result<Report, FormatError> {
    match read(bytes, settings)? {
        Parsed::Objects(file) => Ok(file.check(settings)),
        Parsed::Log(_) => {
            let reason = "a log is not checked for linearizability; use `read`";
            Err(FormatError::new(1, ":f", reason))
        }
        Parsed::Transactions(_) => {
            let reason = "transactions are checked against an isolation level; use `read`";
            Err(FormatError::new(1, ":f", reason))
        }
    }
}

/// Parses a history and selects its model.
///
/// # Errors
/// The format is unknown, the bytes are not a valid history in that format, or the model does not
/// support the operations.
pub fn read(bytes: &[u8], settings: &Settings) -> Result<Parsed, FormatError> {
    let text = &*decode(bytes)?;
    let format = settings
        .format
        .or_else(|| Format::recognise(text.as_bytes()))
        .ok_or_else(|| {
            let reason = format!(
                "cannot detect the format from {}; specify it with --format",
                quoted(text)
            );
            FormatError::new(1, "beginning", reason)
        })?;
    match format {
        Format::Tsv => of_registers(text, settings).map(Parsed::Objects),
        Format::Edn | Format::Json => of_calls(events::of_edn(text)?, settings),
        Format::Log => of_calls(events::of_log(text)?, settings),
    }
}

fn of_registers(text: &str, settings: &Settings) -> Result<File, FormatError> {
    if let Some(other) = settings.model.filter(|model| *model != ModelName::Register) {
        let reason = format!("the tab-separated format supports only registers, not a {other}");
        return Err(FormatError::new(1, "--model", reason));
    }
    let ignore_zxid = settings.ignore_zxid || settings.model.is_some();
    let registers = tsv::read(text, settings.start.as_deref(), ignore_zxid)?;
    Ok(File {
        operations: Operations::Register(registers),
        calls: Vec::new(),
    })
}

fn of_calls(calls: Vec<Call>, settings: &Settings) -> Result<Parsed, FormatError> {
    // Some of Jepsen's tests call a read-only transaction `:read`, which `normalise` would misread.
    // It would also take a log's `[position value]` for a key and a value.
    let apparent_model = settings.model.or_else(|| jepsen::model_of(&calls).ok());
    let mut calls = if matches!(apparent_model, Some(ModelName::ListAppend | ModelName::Log)) {
        calls
    } else {
        jepsen::normalise(calls)?
    };
    let model = settings
        .model
        .map_or_else(|| jepsen::model_of(&calls), Ok)?;
    if let Some(start) = &settings.start {
        calls.extend(jepsen::at_start(model, start)?);
    }
    let operations = match model {
        ModelName::Register => Operations::Register(jepsen::registers(&calls)?),
        ModelName::KeyValue => Operations::KeyValue(jepsen::texts(&calls)?),
        ModelName::Set => Operations::Set(jepsen::sets(&calls)?),
        ModelName::Queue => Operations::Queue(jepsen::queues(&calls)?),
        ModelName::Mutex => Operations::Mutex(jepsen::mutexes(&calls)?),
        ModelName::Lock => Operations::Lock(jepsen::locks(&calls)?),
        ModelName::Counter => Operations::Counter(jepsen::counters(&calls)?),
        ModelName::ListAppend | ModelName::Log
            if settings.any_start || calls.iter().any(|call| call.line == 0) =>
        {
            let reason =
                "does not apply to transactions and logs, whose lists start empty; omit it";
            let flag = if settings.any_start {
                "--any-start"
            } else {
                "--start"
            };
            return Err(FormatError::new(1, flag, reason));
        }
        ModelName::ListAppend => return list_append::read(calls).map(Parsed::Transactions),
        ModelName::Log => return log::read(calls).map(Parsed::Log),
    };
    Ok(Parsed::Objects(File { operations, calls }))
}

impl File {
    /// Checks the history. The verdict is `Unknown` if it depends on an unspecified initial state.
    pub fn check(&self, settings: &Settings) -> Report {
        match &self.operations {
            Operations::Register(case) => self.report(case, settings),
            Operations::KeyValue(case) => self.report(case, settings),
            Operations::Set(case) => self.report(case, settings),
            Operations::Queue(case) => self.report(case, settings),
            Operations::Mutex(case) => self.report(case, settings),
            Operations::Lock(case) => self.report(case, settings),
            Operations::Counter(case) => self.report(case, settings),
        }
    }

    fn report<M: Inferable>(&self, case: &ModelHistory<Keyed<M>>, settings: &Settings) -> Report {
        Report::new(case, start::check(case, &self.calls, settings))
    }

    /// Serializes the operations with the given indices as a separate file: registers as
    /// tab-separated lines, and other models as EDN events.
    pub fn part(&self, kept: &[u32]) -> Vec<u8> {
        match &self.operations {
            Operations::Register(input) => tsv::part(input, kept),
            _ => {
                let calls: Vec<&Call> = events::effective(&self.calls).collect();
                events::to_edn(kept.iter().map(|index| calls[*index as usize]))
            }
        }
    }
}
