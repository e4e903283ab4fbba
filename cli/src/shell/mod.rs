//! The client shell, with the commands and the output of ZooKeeper's `zkCli.sh`.
//!
//! | module | content |
//! |---|---|
//! | [`commands`] | the table of commands, and how their lines are parsed |
//! | `output` | formats responses and errors as text or JSON |
//! | `session` | the connection to the servers |
//! | `endpoint` | chooses the address of each connection attempt |
//! | `usage` | `du`: the largest subtrees |
//! | `quota` | the quota commands |
//! | `prompt` | reads commands from a terminal or a pipe |
//! | `pipe` | splits the bytes of a pipe or a file into lines |

pub mod commands;
mod endpoint;
mod output;
mod pipe;
mod prompt;
mod quota;
mod read_ahead;
pub(crate) mod session;
mod usage;

pub use output::Failure;

use crate::arguments::ShellOptions;
use crate::console;
use base64::prelude::{BASE64_STANDARD, Engine};
use commands::Line;
use gamekeeper_protocol::path::CONFIG;
use gamekeeper_protocol::{Request, Response};
use output::Reply;
use serde_json::json;
use session::{Print, Session};
use std::process::ExitCode;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, OnceLock};
use tokio::runtime::Runtime;

struct Shell {
    options: ShellOptions,
    /// `None` after `close`.
    session: Option<Session>,
    print: Print,
    print_watches: Arc<AtomicBool>,
    history: Vec<String>,
    has_quit: bool,
    /// The first failure to write a result or a notice. After such a failure the shell runs no
    /// further command, because a script could otherwise delete data that the shell has failed to
    /// print.
    output_error: Arc<OnceLock<String>>,
}

/// Runs one command or, without one, the commands on standard input. Returns the exit code of the
/// last command: 0 for success, 1 if the command or the connection failed, 2 for a usage error. If
/// the output cannot be written, the exit code is 2.
pub fn run(runtime: &Runtime, options: ShellOptions, command: &[String]) -> ExitCode {
    let mut shell = Shell {
        options,
        session: None,
        print: Arc::new(|_| ()),
        print_watches: Arc::new(AtomicBool::new(true)),
        history: Vec::new(),
        has_quit: false,
        output_error: Arc::default(),
    };
    let code = match command {
        [] => prompt::run(runtime, &mut shell),
        command => runtime.block_on(async {
            match shell.connect().await {
                Ok(()) => shell.run(command).await,
                Err(error) => shell.report_error(error),
            }
        }),
    };
    runtime.block_on(shell.close());
    match shell.output_error.get() {
        Some(error) => ExitCode::from(shell.report_error(Failure::Usage(error.clone()))),
        None => ExitCode::from(code),
    }
}

impl Shell {
    async fn connect(&mut self) -> Result<(), Failure> {
        self.close().await;
        self.session = Some(Session::open(&self.options, self.print.clone())?);
        Ok(())
    }

    async fn close(&mut self) {
        if let Some(session) = self.session.take() {
            // If the close fails, the session expires after its timeout.
            let _ = session.client.close().await;
        }
    }

    fn session(&self) -> Result<&Session, Failure> {
        let closed = || Failure::Rejected("Not connected".into());
        self.session.as_ref().ok_or_else(closed)
    }

    /// Runs a command line, or for `redo` the history entry that it names. Returns the exit code.
    async fn line(&mut self, line: String) -> u8 {
        let words = commands::split(&line);
        let old = match &words[..] {
            [redo, number] if redo == "redo" => number.parse().ok(),
            _ => None,
        };
        let line = old
            .and_then(|number: usize| self.history.get(number).cloned())
            .unwrap_or(line);
        let words = commands::split(&line);
        self.history.push(line);
        self.run(&words).await
    }

    /// Runs a command and prints its result. Returns the exit code.
    async fn run(&mut self, words: &[String]) -> u8 {
        let reply = match Line::parse(words) {
            Ok(line) => self.reply(&line).await,
            Err(error) => Err(error),
        };
        let reply = match reply {
            Ok(reply) => reply,
            Err(error) => return self.report_error(error),
        };
        let text = if self.options.json && !reply.json.is_null() {
            format!("{}\n", reply.json).into_bytes()
        } else {
            reply.text
        };
        if let Err(error) = console::print(text) {
            self.output_error.get_or_init(|| error);
        }
        reply.failure.map_or(0, |error| self.report_error(error))
    }

    async fn reply(&mut self, line: &Line) -> Result<Reply, Failure> {
        let first = line.args.first().map_or("", |arg| arg);
        let done = Ok(Reply::default());
        match line.command.name {
            "ls" if line.has('R') => {
                let paths = self.session()?.subtree(first, line.has('w')).await?;
                Ok(Reply::paths(&paths))
            }
            "setAcl" if line.has('R') => {
                let session = self.session()?;
                for path in session.subtree(first, false).await? {
                    let request = line.set_acl(path.as_str().into())?;
                    session.ask(&path, request).await?;
                }
                done
            }
            "deleteall" => {
                self.session()?.delete_subtree(first).await?;
                done
            }
            "du" => usage::run(line, self.session()?, first).await,
            "setquota" | "listquota" | "delquota" => {
                let (session, path) = self.session()?.at_root(first);
                quota::run(line, &session, &path).await
            }
            "config" => {
                let (session, _) = self.session()?.at_root("");
                let request = Request::get_data(CONFIG, line.has('w'));
                let mut response = session.ask(CONFIG, request).await?;
                if let Response::GetData { data, .. } = &mut response
                    && line.has('c')
                {
                    let config = data.take().unwrap_or_default();
                    *data = Some(output::client_addresses(&config).into());
                }
                Ok(Reply::of(response, line.has('s')))
            }
            "reconfig" => {
                let (session, _) = self.session()?.at_root("");
                let mut response = session.ask("", line.reconfig()?).await?;
                if let Response::GetData { data, .. } = &mut response {
                    let config = data.take().unwrap_or_default();
                    let text = String::from_utf8_lossy(&config);
                    *data = Some(format!("Committed new configuration:\n{text}").into());
                }
                Ok(Reply::of(response, line.has('s')))
            }
            "addauth" => {
                let session = self.session()?;
                let added = session.add_auth(first, line.args[1].clone()).await;
                added.map_err(|error| session.explain(error, first))?;
                done
            }
            "printwatches" => {
                let on = self.print_watches.load(Ordering::Relaxed);
                if first.is_empty() {
                    let text = format!("printwatches is {}", if on { "on" } else { "off" });
                    return Ok(Reply::new(text, json!({ "printwatches": on })));
                }
                self.print_watches.store(first == "on", Ordering::Relaxed);
                done
            }
            "history" => {
                let last: Vec<String> = self
                    .history
                    .iter()
                    .enumerate()
                    .skip(self.history.len().saturating_sub(11))
                    .map(|(i, line)| format!("{i} - {line}"))
                    .collect();
                Ok(Reply::new(last.join("\n"), json!({ "history": last })))
            }
            "connect" => {
                self.options.server = first.to_owned();
                self.connect().await?;
                done
            }
            "close" => {
                self.close().await;
                done
            }
            "version" => {
                let version = env!("CARGO_PKG_VERSION");
                let text = format!("Gamekeeper CLI version: {version}");
                Ok(Reply::new(text, json!({ "version": version })))
            }
            "help" => Ok(Reply::new(commands::help().trim_end(), json!(null))),
            // A `redo` with a valid index was already replaced by its history entry.
            "redo" => Err(Failure::Usage("Command index out of range".into())),
            "quit" | "exit" => {
                self.has_quit = true;
                done
            }
            name => {
                let request = line.command.request.expect(name)(line)?;
                let mut response = self.session()?.ask(first, request).await?;
                if let Response::GetData { data, .. } = &mut response
                    && (line.has('b') || line.has('x'))
                {
                    // Like zkCli.sh, encode null data as the string "null".
                    let bytes = data.take().unwrap_or("null".into());
                    let text = if line.has('x') {
                        output::hex_dump(&bytes)
                    } else {
                        BASE64_STANDARD.encode(&bytes)
                    };
                    *data = Some(text.into());
                }
                Ok(Reply::of(response, line.has('s')))
            }
        }
    }

    /// Prints an error and returns its exit code.
    fn report_error(&self, error: Failure) -> u8 {
        let (line, code) = match error {
            Failure::Rejected(line) => (line, 1),
            Failure::Usage(line) => (line, 2),
        };
        if self.options.json {
            console::print_error(&json!({ "error": line }).to_string())
        } else {
            console::print_error(&line)
        }
        code
    }
}
