//! Captures panics on simulation threads. The first panic is stored as a value, and nothing is
//! printed.

use gamekeeper_reports::rundir::Citation;
use std::cell::{Cell, RefCell};
use std::fmt;
use std::panic;
use std::sync::Once;

#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Panic {
    pub message: String,
    /// File, line and column; empty if unknown.
    pub location: String,
    /// Host and task; empty if unknown.
    pub task: String,
    /// The time and the host, if a server or a client panicked.
    pub origin: Option<Citation>,
}

impl fmt::Display for Panic {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} at {}", self.message, self.location)?;
        if self.task.is_empty() {
            Ok(())
        } else {
            write!(f, " in {}", self.task)
        }
    }
}

impl std::error::Error for Panic {}

thread_local! {
    /// True on threads that run a simulation.
    pub(super) static IN_RUN: Cell<bool> = const { Cell::new(false) };
    /// The first panic on this thread that has not been taken yet.
    pub(super) static FIRST_PANIC: RefCell<Option<Panic>> = const { RefCell::new(None) };
}

pub(super) fn unknown_panic() -> Panic {
    Panic {
        message: "a panic without a message".into(),
        location: String::new(),
        task: String::new(),
        origin: None,
    }
}

pub(super) fn take_panic(task: &str) -> Panic {
    let panic = FIRST_PANIC.take().unwrap_or_else(unknown_panic);
    Panic {
        task: task.to_string(),
        ..panic
    }
}

/// Installs a panic hook that stores the first panic of a simulation thread and prints nothing.
/// Other threads are not affected.
pub(super) fn install_hook() {
    static HOOK: Once = Once::new();
    HOOK.call_once(|| {
        let usual = panic::take_hook();
        panic::set_hook(Box::new(move |info| {
            if !IN_RUN.get() {
                return usual(info);
            }
            let place = info.location();
            let location = place.map_or_else(String::new, ToString::to_string);
            let message = info.payload_as_str().unwrap_or("without a message");
            FIRST_PANIC.with_borrow_mut(|first| {
                first.get_or_insert(Panic {
                    message: message.to_string(),
                    location,
                    task: String::new(),
                    origin: None,
                });
            });
        }));
    });
}
