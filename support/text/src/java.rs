//! Text as Java treats it. Rust's `trim` and `is_whitespace` also know the spaces of Unicode, which
//! are letters in ZooKeeper's formats.

use super::HAS_NUL;
use encoding_rs::{Encoding, UTF_8, mem};

/// Removes spaces and ASCII's control characters from both ends. In Java: `String.trim`.
pub fn trim(text: &str) -> &str {
    text.trim_matches(|char| char <= ' ')
}

/// True for the characters that `\s` matches in Java.
pub fn is_space(char: char) -> bool {
    matches!(char, ' ' | '\t'..='\r')
}

/// Turns the bytes of a properties file, which is in ISO 8859-1, into text.
///
/// The byte order mark of UTF-8 is dropped, and does not change the encoding. Otherwise an editor
/// that adds it would change which directory a `dataDir` outside ASCII names.
///
/// # Errors
/// The file is in UTF-16.
pub fn decode_properties(bytes: &[u8]) -> Result<String, String> {
    let reject = |cause: String| Err(format!("{cause}: save it in ASCII or ISO 8859-1"));
    let (encoding, mark_bytes) = Encoding::for_bom(bytes).unwrap_or((UTF_8, 0));
    if encoding != UTF_8 {
        return reject(format!("the file is in {}", encoding.name()));
    }
    let text = mem::decode_latin1(&bytes[mark_bytes..]);
    match text.lines().position(|line| line.contains('\0')) {
        Some(index) => reject(format!("line {} {HAS_NUL}", index + 1)),
        None => Ok(text.into_owned()),
    }
}
