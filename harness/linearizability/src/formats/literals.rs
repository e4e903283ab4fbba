//! Gives each string, number, character and built-in tag of EDN and JSON one spelling, so that values
//! are compared by their meaning.
//!
//! Spec: RFC 8259, sections 7 and 8.3, and the EDN specification (github.com/edn-format/edn).

/// In a decoded string, the backslash of an escape that denotes no character: half of a surrogate
/// pair, or an escape that neither format has. This character itself stays the escape `\uffff`, so
/// different strings are never decoded alike.
const UNDECODED: char = '\u{ffff}';

/// Decodes the text between the quotes of a string.
pub(super) fn unescape(mut rest: &str) -> String {
    let mut text = String::with_capacity(rest.len());
    while let Some(at) = rest.find(['\\', '\r', UNDECODED]) {
        text += &rest[..at];
        let (unit, length) = read_escape(&rest[at..]);
        match unit.map(|unit| (unit, char::from_u32(unit))) {
            None => text.push(UNDECODED),
            Some((unit, None | Some(UNDECODED))) => text += &format!("{UNDECODED}u{unit:04x}"),
            Some((_, Some(letter))) => text.push(letter),
        }
        rest = &rest[at + length..];
    }
    text + rest
}

/// Returns the code point that `text` begins with, unless its escape is unknown, and its length in
/// bytes.
fn read_escape(text: &str) -> (Option<u32>, usize) {
    let (letter, length) = match text.as_bytes() {
        // A line break in a string is a line feed, however the file was saved.
        [b'\r', b'\n', ..] | [b'\\', b'n', ..] => ('\n', 2),
        [b'\r', ..] => ('\r', 1),
        [b'\\', b'r', ..] => ('\r', 2),
        [b'\\', b't', ..] => ('\t', 2),
        [b'\\', b'b', ..] => ('\u{8}', 2),
        [b'\\', b'f', ..] => ('\u{c}', 2),
        [b'\\', byte @ (b'"' | b'\\' | b'/'), ..] => (char::from(*byte), 2),
        // Clojure reads up to three octal digits.
        [b'\\', digits @ ..] if matches!(digits.first(), Some(b'0'..=b'7')) => {
            let is_octal = |digit: &&u8| matches!(digit, b'0'..=b'7');
            let end = 1 + digits.iter().take(3).take_while(is_octal).count();
            return (u32::from_str_radix(&text[1..end], 8).ok(), end);
        }
        [b'\\', ..] => {
            let Some(unit) = read_code_unit(text) else {
                return (None, 1);
            };
            let units = [unit].into_iter().chain(read_code_unit(&text[6..]));
            match char::decode_utf16(units).next() {
                Some(Ok(letter)) => (letter, 6 * letter.len_utf16()),
                _ => return (Some(unit.into()), 6),
            }
        }
        _ => (UNDECODED, UNDECODED.len_utf8()),
    };
    (Some(letter.into()), length)
}

/// Reads the `\uXXXX` that `text` begins with.
fn read_code_unit(text: &str) -> Option<u16> {
    let digits = text.strip_prefix("\\u")?.get(..4)?;
    let unit = u16::from_str_radix(digits, 16).ok()?;
    (!digits.starts_with('+')).then_some(unit)
}

/// Returns the first escape of a decoded string that neither JSON nor EDN has.
pub(super) fn find_unknown_escape(text: &str) -> Option<String> {
    let mut escapes = text
        .split(UNDECODED)
        .skip(1)
        .map(|rest| format!("\\{rest}"));
    // Stored reduced histories spell a control character as `\u{1b}`.
    let unknown =
        escapes.find(|escape| read_code_unit(escape).is_none() && !escape.starts_with("\\u{"))?;
    Some(unknown.chars().take(2).collect())
}

/// Formats a decoded string on one line, with its quotes.
pub(super) fn quote(text: &str) -> String {
    let mut quoted = String::with_capacity(text.len() + 2);
    quoted.push('"');
    for letter in text.chars() {
        match letter {
            UNDECODED => quoted.push('\\'),
            '"' | '\\' | '\n' | '\r' | '\t' => quoted.extend(letter.escape_default()),
            _ if letter.is_control() => quoted += &format!("\\u{:04x}", u32::from(letter)),
            _ => quoted.push(letter),
        }
    }
    quoted + "\""
}

/// Normalises a token: `12N` becomes `12`, `1.50` becomes `1.5`, and `\u0061` becomes `\a`.
pub(super) fn normalise_token(token: &str) -> String {
    let unsigned = token.strip_prefix(['+', '-']).unwrap_or(token);
    if !unsigned.starts_with(|first: char| first.is_ascii_digit()) {
        return normalise_character(token).unwrap_or_else(|| token.to_owned());
    }
    // An integer stays a string of digits, so that it is exact at any size.
    let digits = unsigned.strip_suffix('N').unwrap_or(unsigned);
    if digits.bytes().all(|byte| byte.is_ascii_digit()) {
        return match digits.trim_start_matches('0') {
            "" => "0".to_owned(),
            digits if token.starts_with('-') => format!("-{digits}"),
            digits => digits.to_owned(),
        };
    }
    match token.parse::<f64>() {
        Ok(number) if number.is_finite() => format!("{number:?}"),
        _ => token.to_owned(),
    }
}

/// Returns the usual spelling of a character that is written as `\uXXXX`.
fn normalise_character(token: &str) -> Option<String> {
    let unit = read_code_unit(token).filter(|_| token.len() == 6)?;
    Some(match char::from_u32(unit.into()) {
        Some('\n') => "\\newline".to_owned(),
        Some('\r') => "\\return".to_owned(),
        Some('\t') => "\\tab".to_owned(),
        Some(' ') => "\\space".to_owned(),
        Some(letter) if !letter.is_control() => format!("\\{letter}"),
        _ => format!("\\u{unit:04x}"),
    })
}

/// Normalises the string of a built-in tag: an instant is in UTC, and a UUID in lower case.
pub(super) fn normalise_tagged(tag: &str, text: String) -> String {
    match tag {
        "#uuid" => text.to_ascii_lowercase(),
        "#inst" if let Ok(instant) = text.parse::<jiff::Timestamp>() => instant.to_string(),
        _ => text,
    }
}
