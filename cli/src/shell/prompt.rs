//! Reads commands from a terminal, with history and completion, or from a pipe.

use super::commands::COMMANDS;
use super::pipe::Pipe;
use super::session::Session;
use super::{Failure, Shell};
use crate::console;
use gamekeeper_client::State;
use gamekeeper_text::java;
use rustyline::completion::Completer;
use rustyline::error::ReadlineError;
use rustyline::highlight::Highlighter;
use rustyline::hint::Hinter;
use rustyline::history::MemHistory;
use rustyline::validate::Validator;
use rustyline::{
    Cmd, CompletionType, ConditionalEventHandler, Config, Context, Editor, Event, EventContext,
    EventHandler, ExternalPrinter, Helper, KeyCode, KeyEvent, Modifiers,
};
use std::io::{self, IsTerminal};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex};
use std::time::Duration;
use tokio::runtime::{Handle, Runtime};

/// How long the prompt waits for a server when connecting or completing a path.
const SERVER_WAIT: Duration = Duration::from_secs(1);

/// Runs lines until `quit` or the end of the input. Returns the exit code of the last command.
pub(super) fn run(runtime: &Runtime, shell: &mut Shell) -> u8 {
    let config = Config::builder().auto_add_history(true);
    let config = config.completion_type(CompletionType::List).build();
    let mut editor = match Editor::with_history(config, MemHistory::new()) {
        Ok(editor) => editor,
        Err(error) => return shell.report_error(Failure::Usage(error.to_string())),
    };
    let is_pasting = Arc::new(AtomicBool::new(false));
    for key in [
        KeyCode::BracketedPasteStart,
        KeyCode::BracketedPasteEnd,
        KeyCode::Tab,
    ] {
        let handler = EventHandler::Conditional(Box::new(Paste(is_pasting.clone())));
        editor.bind_sequence(KeyEvent(key, Modifiers::NONE), handler);
    }
    let on = shell.print_watches.clone();
    let output_error = shell.output_error.clone();
    // There is no external printer if standard input is not a terminal.
    let printer = editor.create_external_printer().ok().map(Mutex::new);
    shell.print = Arc::new(move |notice| {
        if !on.load(Ordering::Relaxed) {
            return;
        }
        match &printer {
            Some(printer) => {
                let mut printer = printer.lock().expect("printing does not panic");
                let _ = printer.print(notice);
            }
            None => {
                if let Err(error) = console::print(notice) {
                    output_error.get_or_init(|| error);
                }
            }
        }
    });
    if let Err(error) = runtime.block_on(shell.connect()) {
        return shell.report_error(error);
    }
    let mut pipe = (!io::stdin().is_terminal()).then(|| Pipe::new(io::stdin().lock()));
    let mut code = 0;
    while !shell.has_quit && shell.output_error.get().is_none() {
        let state = match &shell.session {
            Some(session) => {
                let connected = async {
                    // The prompt shows the resulting connection state.
                    let _ = tokio::time::timeout(SERVER_WAIT, session.connected()).await;
                };
                runtime.block_on(connected);
                match session.client.state() {
                    State::Connected { .. } => "CONNECTED",
                    State::Connecting | State::Disconnected => "CONNECTING",
                    State::Expired | State::AuthFailed | State::Closed => "CLOSED",
                }
            }
            None => "CLOSED",
        };
        editor.set_helper(Some(Completion {
            runtime: runtime.handle().clone(),
            session: shell.session.clone(),
        }));
        let number = shell.history.len();
        let prompt = format!("[zk: {}({state}) {number}] ", shell.options.server);
        let line = match &mut pipe {
            Some(pipe) => match pipe.read_line() {
                Ok(line) => line.ok_or(ReadlineError::Eof),
                Err(error) => {
                    return shell.report_error(Failure::Usage(format!("standard input: {error}")));
                }
            },
            None => editor.readline(&prompt),
        };
        match line {
            Ok(line) if line.chars().all(java::is_space) || shell.output_error.get().is_some() => {}
            Ok(line) => {
                let last = runtime.block_on(shell.line(line));
                code = if shell.has_quit { code } else { last };
            }
            // Ctrl-C discards the line and any input typed or pasted after it.
            Err(ReadlineError::Interrupted) => is_pasting.store(false, Ordering::Relaxed),
            Err(ReadlineError::Eof) => break,
            Err(error) => return shell.report_error(Failure::Usage(error.to_string())),
        }
    }
    code
}

/// Handles bracketed paste. Pasted lines run like typed ones, but a pasted tab is inserted
/// literally instead of triggering completion.
struct Paste(Arc<AtomicBool>);

impl ConditionalEventHandler for Paste {
    fn handle(&self, event: &Event, _: u16, _: bool, _: &EventContext) -> Option<Cmd> {
        match event.get(0)?.0 {
            KeyCode::Tab => {
                let is_pasting = self.0.load(Ordering::Relaxed);
                is_pasting.then(|| Cmd::Insert(1, "\t".into()))
            }
            mark => {
                let starts = mark == KeyCode::BracketedPasteStart;
                self.0.store(starts, Ordering::Relaxed);
                Some(Cmd::Noop)
            }
        }
    }
}

/// Completes the names of commands, and paths.
struct Completion {
    runtime: Handle,
    session: Option<Session>,
}

impl Completer for Completion {
    type Candidate = String;

    fn complete(
        &self,
        line: &str,
        cursor: usize,
        _: &Context<'_>,
    ) -> rustyline::Result<(usize, Vec<String>)> {
        let start = line[..cursor].rfind(' ').map_or(0, |space| space + 1);
        let word = &line[start..cursor];
        let mut all: Vec<String> = match (&self.session, word.rfind('/')) {
            _ if start == 0 => COMMANDS.iter().map(|c| format!("{} ", c.name)).collect(),
            (Some(session), Some(slash)) => {
                let parent = if slash == 0 { "/" } else { &word[..slash] };
                let children = async {
                    tokio::time::timeout(SERVER_WAIT, session.children(parent, false)).await
                };
                let children = self.runtime.block_on(children);
                let names = children.ok().and_then(Result::ok).unwrap_or_default();
                let path = |name| format!("{}/{name}", &word[..slash]);
                names.into_iter().map(path).collect()
            }
            (_, _) => Vec::new(),
        };
        all.retain(|candidate| candidate.starts_with(word));
        all.sort();
        Ok((start, all))
    }
}

impl Helper for Completion {}
impl Highlighter for Completion {}
impl Validator for Completion {}
impl Hinter for Completion {
    type Hint = String;
}
