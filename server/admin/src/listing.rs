//! Responses that grow with client activity: lists of connections, sessions, watches and ephemeral
//! nodes.
//!
//! A [`Listing`] is produced in chunks, between the steps of the state machine, and holds cursors
//! instead of a copy of the state. It is therefore not a snapshot: an entry that changes meanwhile
//! may be missing or may appear twice. Paths are escaped, because clients choose them.

use crate::four_letter_commands::date;
use crate::server_stats::unix_ms;
use gamekeeper_core::base::text::escape;
use gamekeeper_core::base::{Mono, Now, SessionId};
use gamekeeper_core::server::Server;
use gamekeeper_core::service::clients::conn::Conn;
use gamekeeper_server::Report;
use std::collections::VecDeque;
use std::mem::{replace, take};
use std::sync::Arc;

/// The size at which a chunk ends, in bytes.
pub const CHUNK_BYTES: usize = 32 << 10;

/// Maximum number of entries that are visited for one chunk, whether or not they are listed.
const VISITS_MAX: usize = 512;

/// Maximum number of bytes of a path that are escaped at a time.
const PIECE_BYTES: usize = 4096;

/// Returns the parts for the next entry, which may be none, or `None` after the last entry.
type Entries = Box<dyn FnMut(&Server, Now) -> Option<Vec<Part>> + Send>;

pub enum Part {
    Text(String),
    Path {
        path: Arc<str>,
        /// The number of bytes already written.
        written: usize,
        format: Format,
    },
    Entries(Entries),
}

impl<T: Into<String>> From<T> for Part {
    fn from(text: T) -> Part {
        Part::Text(text.into())
    }
}

pub struct Listing(VecDeque<Part>);

impl Listing {
    pub fn new(parts: Vec<Part>) -> Listing {
        Listing(parts.into())
    }
}

impl Report for Listing {
    fn write_chunk(&mut self, server: &Server, now: Now, out: &mut Vec<u8>) -> bool {
        let end = out.len() + CHUNK_BYTES;
        let mut visits = 0;
        while out.len() < end
            && visits < VISITS_MAX
            && let Some(part) = self.0.pop_front()
        {
            match part {
                Part::Text(text) => out.extend_from_slice(text.as_bytes()),
                Part::Path {
                    path,
                    written,
                    format,
                } => {
                    let upto = path.floor_char_boundary(written + PIECE_BYTES);
                    format.write_escaped(&path[written..upto], out);
                    if upto < path.len() {
                        self.0.push_front(Part::Path {
                            path,
                            written: upto,
                            format,
                        });
                    }
                }
                Part::Entries(mut entries) => {
                    visits += 1;
                    if let Some(parts) = entries(server, now) {
                        self.0.push_front(Part::Entries(entries));
                        for part in parts.into_iter().rev() {
                            self.0.push_front(part);
                        }
                    }
                }
            }
        }
        !self.0.is_empty()
    }
}

#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Format {
    /// Plain text, one line per row. The string is appended to the heading of each group.
    Lines(&'static str),
    /// The members of a JSON object, whose values are arrays.
    Json,
}

impl Format {
    fn write_escaped(self, text: &str, out: &mut Vec<u8>) {
        if self == Format::Json {
            let quoted = serde_json::to_string(text).expect("a string is valid JSON");
            out.extend_from_slice(escape(&quoted[1..quoted.len() - 1]).as_bytes());
        } else {
            out.extend_from_slice(escape(text).as_bytes());
        }
    }

    /// Formats a row that follows a row of the group `previous`.
    fn row(self, row: Row, previous: Option<u128>, now: Now) -> Vec<Part> {
        let (between, before, after, indent) = match self {
            Format::Lines(suffix) => ("\n", "", suffix, "\n\t"),
            Format::Json => ("\n    ],", "\n    \"", "\" : [", "\n      "),
        };
        let mut parts: Vec<Part> = Vec::new();
        if previous != Some(row.group) {
            parts.extend(previous.map(|_| between.into()));
            parts.extend([before.into(), self.cell(row.heading, now), after.into()]);
        } else if self == Format::Json {
            parts.push(",".into());
        }
        let is_quoted = self == Format::Json && matches!(row.item, Cell::Path(_));
        let quote = if is_quoted { "\"" } else { "" };
        parts.extend([
            indent.into(),
            quote.into(),
            self.cell(row.item, now),
            quote.into(),
        ]);
        parts
    }

    /// The text after the last row.
    fn end(self) -> &'static str {
        match self {
            Format::Lines(_) => "\n",
            Format::Json => "\n    ]\n  ",
        }
    }

    fn cell(self, cell: Cell, now: Now) -> Part {
        match (cell, self) {
            (Cell::Path(path), format) => Part::Path {
                path,
                written: 0,
                format,
            },
            (Cell::Session(session), Format::Lines(_)) => session.to_string().into(),
            (Cell::Session(session), Format::Json) => session.0.to_string().into(),
            (Cell::Expiry { at, sessions }, Format::Lines(_)) => {
                format!("{sessions} expire at {}", date(at, now)).into()
            }
            (Cell::Expiry { at, .. }, Format::Json) => unix_ms(at, now).to_string().into(),
        }
    }
}

enum Cell {
    Session(SessionId),
    Path(Arc<str>),
    Expiry { at: Mono, sessions: usize },
}

struct Row {
    /// The id of the row's group. Consecutive rows of the same group are listed under one heading.
    group: u128,
    heading: Cell,
    item: Cell,
}

impl Row {
    fn of_session(session: SessionId, path: Arc<str>) -> Row {
        Row {
            group: session.0 as u128,
            heading: Cell::Session(session),
            item: Cell::Path(path),
        }
    }
}

/// Visits one entry per call. Returns `Some(None)` for an entry that is not listed, and `None` after
/// the last entry.
trait Cursor: FnMut(&Server) -> Option<Option<Row>> + Send + 'static {}

impl<T: FnMut(&Server) -> Option<Option<Row>> + Send + 'static> Cursor for T {}

/// Lists rows under their headings.
fn grouped(format: Format, mut cursor: impl Cursor) -> Part {
    let mut group = None;
    let mut has_ended = false;
    Part::Entries(Box::new(move |server, now| {
        if has_ended {
            return None;
        }
        let Some(row) = cursor(server) else {
            has_ended = true;
            return group.map(|_| vec![format.end().into()]);
        };
        Some(row.map_or_else(Vec::new, |row| {
            let previous = group.replace(row.group);
            format.row(row, previous, now)
        }))
    }))
}

/// Visits the watches by session. With `is_first_only`, returns one row per session.
fn session_watches(is_first_only: bool) -> impl Cursor {
    let mut session = None;
    let mut conn = None;
    let mut path = None;
    move |server: &Server| {
        let clients = server.clients();
        let Some(watch) = conn.and_then(|conn| clients.watches().watch_of(conn, path)) else {
            let (next, its_conn) = clients.session_after(session)?;
            session = Some(next);
            conn = Some(its_conn);
            path = None;
            return Some(None);
        };
        path = Some(watch.id);
        conn.take_if(|_| is_first_only && watch.is_data);
        if !watch.is_data {
            return Some(None);
        }
        Some(session.map(|session| Row::of_session(session, watch.path.clone())))
    }
}

fn path_watches() -> impl Cursor {
    let mut last = None;
    move |server: &Server| {
        let watch = server.clients().watches().watch_after(last)?;
        last = Some((watch.id, watch.conn));
        if !watch.is_data {
            return Some(None);
        }
        let conn = server.clients().conn(watch.conn);
        Some(conn.map(|conn| Row {
            group: watch.id,
            heading: Cell::Path(watch.path.clone()),
            item: Cell::Session(conn.session_id()),
        }))
    }
}

/// The sessions with data watches, and the paths that each watches.
pub fn watches_by_session(format: Format) -> Part {
    grouped(format, session_watches(false))
}

/// The paths with data watches, and the sessions that watch each.
pub fn watches_by_path(format: Format) -> Part {
    grouped(format, path_watches())
}

/// The number of data watches, and the numbers of connections and paths that have one.
#[derive(Default)]
pub struct WatchCounts {
    pub connections: usize,
    pub paths: usize,
    pub watches: usize,
}

pub fn watch_counts(format: fn(WatchCounts) -> String) -> Part {
    let mut by_session = Some(session_watches(true));
    let mut by_path = Some(path_watches());
    let mut counts = WatchCounts::default();
    let mut path = None;
    Part::Entries(Box::new(move |server, _| {
        if let Some(cursor) = &mut by_session {
            match cursor(server) {
                Some(row) => counts.connections += usize::from(row.is_some()),
                None => by_session = None,
            }
            return Some(Vec::new());
        }
        let Some(row) = by_path.as_mut()?(server) else {
            by_path = None;
            return Some(vec![format(take(&mut counts)).into()]);
        };
        if let Some(row) = row {
            counts.paths += usize::from(path.replace(row.group) != Some(row.group));
            counts.watches += 1;
        }
        Some(Vec::new())
    }))
}

/// The sessions with ephemeral nodes, and the paths of those nodes.
pub fn ephemerals(format: Format) -> Part {
    let mut last = None;
    grouped(format, move |server: &Server| {
        last = server.database().tree().ephemeral_after(last.as_ref());
        let (owner, path) = last.clone()?;
        Some(Some(Row::of_session(owner, path)))
    })
}

/// On a leader: the times at which sessions expire, and those sessions.
pub fn expiries(format: Format) -> Part {
    let mut last = None;
    grouped(format, move |server: &Server| {
        let ((at, session), sessions) = server.proposer()?.sessions().expiry_after(last)?;
        last = Some((at, session));
        Some(Some(Row {
            group: at.0.into(),
            heading: Cell::Expiry { at, sessions },
            item: Cell::Session(session),
        }))
    })
}

/// One line for each session of the ensemble, with its timeout.
pub fn sessions() -> Part {
    let mut last = None;
    Part::Entries(Box::new(move |server, _| {
        let (session, timeout_ms) = server.database().sessions().session_after(last)?;
        last = Some(session);
        Some(vec![format!("{session}\t{timeout_ms}ms\n").into()])
    }))
}

/// The connections, with `separator` between them.
pub fn connections(
    separator: &'static str,
    format: impl Fn(&Conn, Now) -> String + Send + 'static,
) -> Part {
    let mut last = None;
    let mut before = "";
    Part::Entries(Box::new(move |server, now| {
        let (id, conn) = server.clients().conn_after(last)?;
        last = Some(id);
        Some(vec![
            replace(&mut before, separator).into(),
            format(conn, now).into(),
        ])
    }))
}
