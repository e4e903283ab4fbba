//! Models of commonly tested objects.
//!
//! | model | operations | partitioned by |
//! |---|---|---|
//! | [`Register`] | read, write, compare-and-set | nothing: one register |
//! | [`Keyed`] of any model | `(key, request)` | the key |
//! | [`Text`] | get, put, append | nothing: one text; `Keyed<Text>` is Porcupine's key-value test |
//! | [`Set`] | add, remove, contains, read all | nothing |
//! | [`Queue`] | enqueue, dequeue, in order of arrival | nothing |
//! | [`Mutex`] | acquire, release | nothing |
//! | [`Lock`] | acquire, release, end of the holder's session | nothing |
//! | [`Counter`] | add, read | nothing |

mod counter;
mod keyed;
mod lock;
mod mutex;
mod queue;
mod register;
mod set;
mod symbol;
mod text;

pub use counter::Counter;
pub use keyed::Keyed;
pub use lock::{Lock, LockOp};
pub use mutex::{Mutex, MutexOp};
pub use queue::{Queue, QueueOp, QueueOutcome};
pub use register::{Register, RegisterOp, RegisterOutcome};
pub use set::{Set, SetOp, SetOutcome};
pub use symbol::{NIL, Symbol, Symbols};
pub use text::{Text, TextOp, TextOutcome};
