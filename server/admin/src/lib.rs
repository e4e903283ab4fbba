//! What a server reports to its operator: the admin server, metrics and four-letter commands, and
//! `gamekeeper status`, which queries them.

mod admin_commands;
pub mod certificates;
pub mod environment;
pub mod four_letter_commands;
pub mod http;
mod listing;
pub mod log_level;
mod metrics;
mod process;
mod server_stats;
pub mod status;
