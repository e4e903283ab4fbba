//! The `zkcli` binary: a client shell, and recorders that capture histories from live clusters for
//! `zkcheck`.
//!
//! | module | content |
//! |---|---|
//! | [`arguments`] | the command line |
//! | [`shell`] | the commands of ZooKeeper's `zkCli.sh` |
//! | [`hosts`] | resolves the servers' names |
//! | [`history_file`] | writes the history |
//! | [`record`] | runs workloads against a cluster |
//! | [`proxy`] | records the connections of existing clients |

pub mod arguments;
pub mod history_file;
pub mod hosts;
pub mod proxy;
pub mod record;
pub mod shell;
mod stop;
mod usage_error;

pub use usage_error::UsageError;
