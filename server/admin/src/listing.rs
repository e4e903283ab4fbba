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
use std::fmt::Display;
use std::io::Write;
use std::mem::replace;
use std::ops::ControlFlow::{self, Break, Continue};
use std::sync::Arc;

/// The size at which a chunk ends, in bytes.
pub const CHUNK_BYTES: usize = 32 << 10;

/// Maximum number of entries that are visited for one chunk, whether or not they are listed.
const VISITS_MAX: usize = 2048;

/// Maximum number of bytes of a path that are escaped at a time.
const PIECE_BYTES: usize = 4096;

/// Writes the next entries. Breaks when the chunk is full, and continues after the last entry.
type Entries = Box<dyn FnMut(&Server, &mut Chunk<'_>) -> ControlFlow<()> + Send>;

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
        let mut chunk = Chunk {
            end: out.len() + CHUNK_BYTES,
            out,
            now,
            visits: 0,
            later: Vec::new(),
        };
        while !chunk.is_full()
            && let Some(part) = self.0.pop_front()
        {
            match part {
                Part::Text(text) => chunk.text(&text),
                Part::Path {
                    path,
                    written,
                    format,
                } => chunk.path(&path, written, format),
                Part::Entries(mut entries) => {
                    if entries(server, &mut chunk).is_break() {
                        self.0.push_front(Part::Entries(entries));
                    }
                }
            }
            for part in chunk.later.drain(..).rev() {
                self.0.push_front(part);
            }
        }
        !self.0.is_empty()
    }
}

pub struct Chunk<'a> {
    out: &'a mut Vec<u8>,
    /// The length of `out` at which the chunk is full.
    end: usize,
    now: Now,
    visits: usize,
    /// The rest of a long path, and everything that was written after it.
    later: Vec<Part>,
}

impl Chunk<'_> {
    fn is_full(&self) -> bool {
        self.out.len() >= self.end || self.visits >= VISITS_MAX || !self.later.is_empty()
    }

    /// Counts a visited entry. Breaks if the next one must wait.
    fn end_entry(&mut self) -> ControlFlow<()> {
        self.visits += 1;
        if self.is_full() {
            Break(())
        } else {
            Continue(())
        }
    }

    fn text(&mut self, text: &str) {
        if self.later.is_empty() {
            self.out.extend_from_slice(text.as_bytes());
        } else {
            self.later.push(text.into());
        }
    }

    fn display(&mut self, value: impl Display) {
        if self.later.is_empty() {
            write!(self.out, "{value}").expect("a vector accepts every write");
        } else {
            self.later.push(value.to_string().into());
        }
    }

    /// Writes one piece of a path, and leaves the rest for later.
    fn path(&mut self, path: &Arc<str>, mut written: usize, format: Format) {
        if self.later.is_empty() {
            let upto = path.floor_char_boundary(written + PIECE_BYTES);
            format.write_escaped(&path[written..upto], self.out);
            written = upto;
        }
        if written < path.len() {
            self.later.push(Part::Path {
                path: path.clone(),
                written,
                format,
            });
        }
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

    /// Writes a row that follows a row of the group `previous`.
    fn write_row(self, row: &Row<'_>, previous: Option<u128>, chunk: &mut Chunk<'_>) {
        let (between, before, after, indent) = match self {
            Format::Lines(suffix) => ("\n", "", suffix, "\n\t"),
            Format::Json => ("\n    ],", "\n    \"", "\" : [", "\n      "),
        };
        if previous != Some(row.group) {
            chunk.text(previous.map_or("", |_| between));
            chunk.text(before);
            self.write_cell(&row.heading, chunk);
            chunk.text(after);
        } else if self == Format::Json {
            chunk.text(",");
        }
        let is_quoted = self == Format::Json && matches!(row.item, Cell::Path(_));
        let quote = if is_quoted { "\"" } else { "" };
        chunk.text(indent);
        chunk.text(quote);
        self.write_cell(&row.item, chunk);
        chunk.text(quote);
    }

    /// The text after the last row.
    fn end(self) -> &'static str {
        match self {
            Format::Lines(_) => "\n",
            Format::Json => "\n    ]\n  ",
        }
    }

    fn write_cell(self, cell: &Cell<'_>, chunk: &mut Chunk<'_>) {
        let now = chunk.now;
        match (cell, self) {
            (Cell::Path(path), format) => chunk.path(path, 0, format),
            (Cell::Session(session), Format::Lines(_)) => chunk.display(session),
            (Cell::Session(session), Format::Json) => chunk.display(session.0),
            (Cell::Expiry { at, sessions }, Format::Lines(_)) => {
                chunk.display(format_args!("{sessions} expire at {}", date(*at, now)));
            }
            (Cell::Expiry { at, .. }, Format::Json) => chunk.display(unix_ms(*at, now)),
        }
    }
}

enum Cell<'a> {
    Session(SessionId),
    Path(&'a Arc<str>),
    Expiry { at: Mono, sessions: usize },
}

struct Row<'a> {
    /// The id of the row's group. Consecutive rows of the same group are listed under one heading.
    group: u128,
    heading: Cell<'a>,
    item: Cell<'a>,
}

impl Row<'_> {
    fn of_session(session: SessionId, path: &Arc<str>) -> Row<'_> {
        Row {
            group: session.0 as u128,
            heading: Cell::Session(session),
            item: Cell::Path(path),
        }
    }
}

/// Takes the row of an entry, or `None` for an entry that is not listed. Breaks when the chunk is full.
type Visit<'a> = dyn FnMut(Option<Row<'_>>) -> ControlFlow<()> + 'a;

/// Lists rows under their headings. `cursor` visits the entries after those of its previous call.
fn grouped(
    format: Format,
    mut cursor: impl FnMut(&Server, &mut Visit<'_>) -> ControlFlow<()> + Send + 'static,
) -> Part {
    let mut group = None;
    Part::Entries(Box::new(move |server, chunk| {
        cursor(server, &mut |row| {
            if let Some(row) = row {
                format.write_row(&row, group.replace(row.group), chunk);
            }
            chunk.end_entry()
        })?;
        chunk.text(group.map_or("", |_| format.end()));
        Continue(())
    }))
}

/// The sessions with data watches, and the paths that each watches.
pub fn watches_by_session(format: Format) -> Part {
    let mut current = None;
    let mut path = None;
    grouped(format, move |server, visit| {
        let clients = server.clients();
        loop {
            if let Some((session, conn)) = current {
                for watch in clients.watches().watches_of(conn, path) {
                    path = Some(watch.number);
                    visit(watch.is_data.then(|| Row::of_session(session, watch.path)))?;
                }
            }
            current = clients.session_after(current.map(|(session, _)| session));
            path = None;
            if current.is_none() {
                return Continue(());
            }
            visit(None)?;
        }
    })
}

/// The paths with data watches, and the sessions that watch each.
pub fn watches_by_path(format: Format) -> Part {
    let mut last = None;
    grouped(format, move |server, visit| {
        let clients = server.clients();
        for watch in clients.watches().watches_after(last) {
            last = Some((watch.number, watch.conn));
            let conn = watch.is_data.then(|| clients.conn(watch.conn)).flatten();
            visit(conn.map(|conn| Row {
                group: watch.id,
                heading: Cell::Path(watch.path),
                item: Cell::Session(conn.session_id()),
            }))?;
        }
        Continue(())
    })
}

/// The sessions with ephemeral nodes, and the paths of those nodes.
pub fn ephemerals(format: Format) -> Part {
    let mut last = None;
    grouped(format, move |server, visit| {
        while let Some(next) = server.database().tree().ephemeral_after(last.as_ref()) {
            let (owner, path) = last.insert(next);
            visit(Some(Row::of_session(*owner, path)))?;
        }
        Continue(())
    })
}

/// On a leader: the times at which sessions expire, and those sessions.
pub fn expiries(format: Format) -> Part {
    let mut last = None;
    grouped(format, move |server, visit| {
        while let Some(proposer) = server.proposer()
            && let Some(((at, session), sessions)) = proposer.sessions().expiry_after(last)
        {
            last = Some((at, session));
            visit(Some(Row {
                group: at.0.into(),
                heading: Cell::Expiry { at, sessions },
                item: Cell::Session(session),
            }))?;
        }
        Continue(())
    })
}

/// One line for each session of the ensemble, with its timeout.
pub fn sessions() -> Part {
    let mut last = None;
    Part::Entries(Box::new(move |server, chunk| {
        while let Some((session, timeout_ms)) = server.database().sessions().session_after(last) {
            last = Some(session);
            chunk.display(format_args!("{session}\t{timeout_ms}ms\n"));
            chunk.end_entry()?;
        }
        Continue(())
    }))
}

/// The connections, with `separator` between them.
pub fn connections(
    separator: &'static str,
    format: impl Fn(&Conn, Now) -> String + Send + 'static,
) -> Part {
    let mut last = None;
    let mut before = "";
    Part::Entries(Box::new(move |server, chunk| {
        while let Some((id, conn)) = server.clients().conn_after(last) {
            last = Some(id);
            chunk.text(replace(&mut before, separator));
            chunk.text(&format(conn, chunk.now));
            chunk.end_entry()?;
        }
        Continue(())
    }))
}
