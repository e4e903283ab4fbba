//! The format of Java's properties files, in which `zoo.cfg` and the settings of a client are
//! written. In Java: `Properties.load`.

use gamekeeper_text::{SETTINGS_BYTES_MAX, java};
use std::collections::BTreeMap;
use std::path::Path;

const BLANKS: [char; 3] = [' ', '\t', '\x0c'];

#[derive(Debug)]
pub struct Property {
    /// The number of the line on which the property starts.
    pub line: usize,
    pub key: String,
    pub value: String,
}

impl Property {
    /// The property as ZooKeeper uses it, without the spaces around its key and its value.
    pub fn trimmed(&self) -> Property {
        Property {
            line: self.line,
            key: java::trim(&self.key).to_string(),
            value: java::trim(&self.value).to_string(),
        }
    }

    /// The error for a value that is not what `expected` describes.
    pub fn reject(&self, expected: &str) -> String {
        let Property { line, key, value } = self;
        let hint = if value.contains('#') {
            "; a comment needs a line of its own"
        } else {
            ""
        };
        format!("line {line}: {key}={value}: it must be {expected}{hint}")
    }

    /// Fails if the key is one that `is_known` only without the characters that an editor may not
    /// show, such as a no-break space or the byte order mark of an appended file.
    pub fn check_visible(&self, is_known: impl Fn(&str) -> bool) -> Result<(), String> {
        let Property { line, key, .. } = self;
        let visible: String = key.chars().filter(char::is_ascii_graphic).collect();
        if visible == *key || is_known(key) || !is_known(&visible) {
            return Ok(());
        }
        Err(format!(
            "line {line}: unknown key {}: remove the characters that hide {visible}",
            escape(key)
        ))
    }
}

/// Reads the bytes of a properties file.
///
/// # Errors
/// A message that names the file.
pub fn load(path: &Path) -> Result<Vec<u8>, String> {
    gamekeeper_text::read_bytes(path, SETTINGS_BYTES_MAX)
        .map_err(|error| format!("cannot read {}: {error}", path.display()))
}

/// Parses a file in ISO 8859-1 into its properties, in file order. A line that ends with a backslash
/// continues on the next one.
///
/// # Errors
/// The file is in UTF-16, or a line has a malformed escape.
pub fn read(bytes: &[u8]) -> Result<Vec<Property>, String> {
    let text = decode(bytes)?;
    let mut lines = (1..).zip(text.split('\n'));
    let mut properties = Vec::new();
    while let Some((number, line)) = lines.next() {
        let mut line = line.trim_start_matches(BLANKS).to_string();
        if line.is_empty() || line.starts_with(['#', '!']) {
            continue;
        }
        while is_continued(&line) {
            line.pop();
            let next = lines.next().map_or("", |(_, next)| next);
            line += next.trim_start_matches(BLANKS);
        }
        let (key, value) = split(&line);
        let (Some(key), Some(value)) = (unescape(key), unescape(value)) else {
            return Err(format!(
                "line {number}: \\u must be followed by four hexadecimal digits; a backslash itself \
                 is written \\\\"
            ));
        };
        properties.push(Property {
            line: number,
            key,
            value,
        });
    }
    Ok(properties)
}

/// Parses a file that lists members, as the dynamic configuration file does, into trimmed
/// properties. In ZooKeeper: `QuorumPeerConfig.parseDynamicConfig`.
///
/// # Errors
/// A line is not understood. Ignoring it could lose a member, and leave a server to run alone.
pub fn read_members(bytes: &[u8]) -> Result<Vec<Property>, String> {
    let all: Vec<Property> = read(bytes)?.iter().map(Property::trimmed).collect();
    for property @ Property { line, key, value } in &all {
        let prefixes = ["server.", "group.", "weight."];
        if key != "version" && !prefixes.iter().any(|prefix| key.starts_with(prefix)) {
            return Err(format!(
                "line {line}: unknown key {}: this file may contain only server.N lines",
                escape(key)
            ));
        }
        if value.contains('#') {
            return Err(property.reject("free of #"));
        }
    }
    check_servers_are_unique(&all)?;
    Ok(all)
}

/// Fails if a `server.N` key has two values, because the later one would replace a member.
pub fn check_servers_are_unique(all: &[Property]) -> Result<(), String> {
    let mut servers = BTreeMap::new();
    for property @ Property { line, key, value } in all {
        if key.starts_with("server.")
            && let Some(earlier) = servers.insert(key, property)
            && earlier.value != *value
        {
            let earlier = earlier.line;
            return Err(format!(
                "line {line}: {key} is already defined in line {earlier}"
            ));
        }
    }
    Ok(())
}

/// The file without the properties whose keys are `unwanted`. Every other line stays as it is.
pub fn without(bytes: &[u8], unwanted: impl Fn(&str) -> bool) -> Result<Vec<u8>, String> {
    let starts: Vec<usize> = read(bytes)?
        .into_iter()
        .filter_map(|property| unwanted(java::trim(&property.key)).then_some(property.line))
        .collect();
    let mut kept = Vec::new();
    let mut is_dropping = false;
    for (number, line) in (1..).zip(decode(bytes)?.lines()) {
        is_dropping |= starts.contains(&number);
        if !is_dropping {
            kept.extend(line.chars().map(|latin1| latin1 as u8).chain(*b"\n"));
        }
        is_dropping &= is_continued(line);
    }
    Ok(kept)
}

/// Escapes a value for a properties file.
pub fn escape(value: &str) -> String {
    let escape = |unit: u16| match u8::try_from(unit) {
        Ok(byte @ b' '..=b'~') if byte != b'\\' => char::from(byte).to_string(),
        Ok(_) | Err(_) => format!("\\u{unit:04x}"),
    };
    value.encode_utf16().map(escape).collect()
}

/// The text of a file, with Unix line ends.
fn decode(bytes: &[u8]) -> Result<String, String> {
    let text = java::decode_properties(bytes)?;
    Ok(text.replace("\r\n", "\n").replace('\r', "\n"))
}

fn is_continued(line: &str) -> bool {
    line.bytes().rev().take_while(|byte| *byte == b'\\').count() % 2 == 1
}

/// Splits at the first `=`, `:` or blank without a backslash before it.
fn split(line: &str) -> (&str, &str) {
    let mut escaped = false;
    let end = line.find(|char| {
        let ends = !escaped && (BLANKS.contains(&char) || matches!(char, '=' | ':'));
        escaped = !escaped && char == '\\';
        ends
    });
    let (key, rest) = line.split_at(end.unwrap_or(line.len()));
    let rest = rest.trim_start_matches(BLANKS);
    let value = rest.strip_prefix(['=', ':']).unwrap_or(rest);
    (key, value.trim_start_matches(BLANKS))
}

/// `None` for a malformed `\uXXXX`.
fn unescape(text: &str) -> Option<String> {
    // Collect UTF-16 code units, because a character beyond U+FFFF is written as two escapes.
    let mut units: Vec<u16> = Vec::new();
    let mut chars = text.chars();
    while let Some(char) = chars.next() {
        let char = match char {
            '\\' => match chars.next()? {
                't' => '\t',
                'n' => '\n',
                'r' => '\r',
                'f' => '\x0c',
                'u' => {
                    let (digits, rest) = chars.as_str().split_at_checked(4)?;
                    units.push(u16::from_str_radix(digits, 16).ok()?);
                    chars = rest.chars();
                    continue;
                }
                other => other,
            },
            plain => plain,
        };
        units.push(char as u16);
    }
    Some(String::from_utf16_lossy(&units))
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The expected values are what Java 17 parses from the same bytes.
    #[test]
    fn properties_are_parsed_as_in_java() {
        let text = b"\xef\xbb\xbf# Gr\xf6\xdfe \\u\n  ! no \\\na=1\r\nb : 2 \rc 3\n\nd\\:e\\ f\\==4=\n\
            g=5,\\\n   #6\nh\nserver.1=a\\:1\\:2\ni = \\u00e4\xe4\\ud83d\\ude00\\q\\t.\\\\\nj==\nk=\\";
        let read = read(text).unwrap();
        let read: Vec<String> = read
            .iter()
            .map(|Property { line, key, value }| format!("{line} {key:?} {value:?}"))
            .collect();
        let expected = [
            r#"3 "a" "1""#,
            r#"4 "b" "2 ""#,
            r#"5 "c" "3""#,
            r#"7 "d:e f=" "4=""#,
            r#"8 "g" "5,#6""#,
            r#"10 "h" """#,
            r#"11 "server.1" "a:1:2""#,
            r#"12 "i" "ää😀q\t.\\""#,
            r#"13 "j" "=""#,
            r#"14 "k" """#,
        ];
        assert_eq!(read, expected);
    }

    #[test]
    fn malformed_unicode_escape_is_reported_with_its_line() {
        for value in [r"C:\users", r"\u12", r"\u00gg"] {
            let error = read(format!("a=1\ndataDir={value}").as_bytes()).expect_err(value);
            assert!(error.starts_with("line 2: \\u must"), "{error}");
        }
    }
}
