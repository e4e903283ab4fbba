//! Standard output, for the commands whose errors are strings.

pub fn print(text: &str) -> Result<(), String> {
    gamekeeper_reports::cli::print(text).map_err(|error| format!("{error:#}"))
}
