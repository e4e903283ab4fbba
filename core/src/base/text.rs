//! Escapes untrusted, client-supplied text in output that operators and their tools read.

use std::borrow::Cow;
use std::fmt::Write;

/// True for the characters that can start a line, control a terminal, or reorder or hide text.
pub fn is_unprintable(c: char) -> bool {
    c.is_control()
        || matches!(
            c,
            '\u{61c}' | '\u{200b}' | '\u{200e}' | '\u{200f}' | '\u{2028}'..='\u{202e}' | '\u{2060}'..='\u{206f}' | '\u{feff}'
        )
}

/// Replaces unprintable characters with `\uXXXX`. Applied to a JSON string or to compact JSON, this
/// preserves the value.
pub fn escape(text: &str) -> Cow<'_, str> {
    if !text.contains(is_unprintable) {
        return text.into();
    }
    let mut escaped = String::with_capacity(text.len());
    for c in text.chars() {
        if is_unprintable(c) {
            write!(escaped, "\\u{:04x}", u32::from(c)).expect("writing to a string succeeds");
        } else {
            escaped.push(c);
        }
    }
    escaped.into()
}
