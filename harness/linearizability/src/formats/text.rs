//! Turns the bytes of a history into text.

use super::FormatError;
use encoding_rs::{Encoding, UTF_8};
use std::borrow::Cow;

/// Decodes a file as UTF-8, unless a byte order mark says that it is UTF-16. The mark is dropped.
///
/// # Errors
/// The bytes are malformed.
pub fn decode(bytes: &[u8]) -> Result<Cow<'_, str>, FormatError> {
    let (encoding, mark_bytes) = Encoding::for_bom(bytes).unwrap_or((UTF_8, 0));
    let bytes = &bytes[mark_bytes..];
    let reject = |line, cause: &str| {
        let reason = format!("{cause}; save the file as UTF-8");
        Err(FormatError::new(line, "encoding", reason))
    };
    match encoding.decode_without_bom_handling_and_without_replacement(bytes) {
        // Later ones are legal, because Clojure prints a NUL character in a string as it is.
        Some(text) if text.chars().take(2).any(|letter| letter == '\0') => reject(
            1,
            "has a NUL character, as in UTF-16 without a byte order mark",
        ),
        Some(text) => Ok(text),
        None => {
            let valid = &bytes[..Encoding::utf8_valid_up_to(bytes)];
            match encoding.name() {
                "UTF-8" => reject(
                    valid.split(|byte| *byte == b'\n').count(),
                    "is not valid UTF-8",
                ),
                name => reject(1, &format!("announces {name}, but the rest is malformed")),
            }
        }
    }
}
