//! The forms in which editors and shells save a text file.

/// A text as it was saved.
pub struct Form {
    pub name: &'static str,
    pub bytes: Vec<u8>,
}

/// The plain form of `text`, followed by the others that a reader must accept or explain.
pub fn all(text: &str) -> Vec<Form> {
    let crlf = text.replace('\n', "\r\n");
    let marked = format!("\u{feff}{crlf}");
    let utf16 = |text: &str, to_bytes: fn(u16) -> [u8; 2]| -> Vec<u8> {
        text.encode_utf16().flat_map(to_bytes).collect()
    };
    [
        ("plain", text.into()),
        ("byte order mark", format!("\u{feff}{text}").into()),
        ("UTF-16LE", utf16(&marked, u16::to_le_bytes)),
        ("UTF-16BE", utf16(&marked, u16::to_be_bytes)),
        ("UTF-16 without a mark", utf16(text, u16::to_le_bytes)),
        ("CRLF", crlf.into()),
        ("trailing blanks", text.replace('\n', " \t\n").into()),
    ]
    .map(|(name, bytes)| Form { name, bytes })
    .into()
}

/// Asserts that `read` returns `expected` for each form of `text`. Only a form in UTF-16 may be
/// rejected instead, with a message that names that encoding.
#[track_caller]
pub fn assert_read_as(text: &str, expected: &str, read: impl Fn(&[u8]) -> Result<String, String>) {
    for Form { name, bytes } in all(text) {
        match read(&bytes) {
            Ok(found) => assert_eq!(found, expected, "{name}"),
            Err(error) => assert!(
                name.starts_with("UTF-16") && error.contains("UTF-16"),
                "{name}: {error}"
            ),
        }
    }
}
