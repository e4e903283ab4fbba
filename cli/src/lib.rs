//! The library behind two binaries: `zkcli`, a client shell that also records the histories of live
//! clusters, and `zkcheck`, which checks histories.
//!
//! | module | content |
//! |---|---|
//! | [`arguments`] | the command line |
//! | [`shell`] | the commands of ZooKeeper's `zkCli.sh` |
//! | `console` | writes to standard output and standard error |
//! | [`hosts`] | parses connect strings and resolves their names |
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

pub use gamekeeper_linearizability::cli::console;
