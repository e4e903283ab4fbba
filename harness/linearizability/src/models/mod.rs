//! Models of commonly tested objects.
//!
//! | model | operations |
//! |---|---|
//! | [`Register`] | read, write, compare-and-set |
//! | [`Text`] | get, put, append |
//! | [`Set`] | add, remove, contains, read all |
//! | [`Queue`] | enqueue, dequeue |
//! | [`Mutex`] | acquire, release |
//! | [`Lock`] | acquire, release, end of the holder's session |
//! | [`Counter`] | add, read |
//!
//! Each model describes one object. [`Keyed`] turns any of them into a map of independent objects.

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
