//! `zkcheck properties`: lists the properties.

use gamekeeper_checker::Property;
use gamekeeper_cli::console;
use std::io::{self, Write};

/// Prints one line per property, and returns the exit code.
///
/// # Errors
/// Standard output cannot be written.
pub fn run() -> Result<(), String> {
    let mut output = io::stdout().lock();
    let lines = Property::ALL.iter().try_for_each(|property| {
        let code = property.code();
        let name = property.name();
        writeln!(output, "{code:<4}{name:<28} {}", property.definition())
    });
    console::check_output(lines)
}
