//! Parses the subset of EDN that histories need. JSON is parsed as EDN with colons and `null`.
//!
//! Histories can contain printed Java objects, `##NaN` and stack traces in irrelevant fields, which
//! make a strict parser reject the whole file. This parser treats an invalid token as a symbol.
//! Nesting depth is limited, so that no input overflows the stack.
//!
//! Spec: the EDN specification (github.com/edn-format/edn).

use super::{FormatError, quoted};

const DEPTH_MAX: usize = 64;

#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum Form {
    Nil,
    /// Any other token: a keyword, number or symbol. Equal numbers are normalised to the same text.
    Atom(String),
    /// `"text"`, with its escape sequences decoded.
    Text(String),
    /// `(...)` and `[...]`
    Seq(Vec<Form>),
    /// `#{...}`
    Set(Vec<Form>),
    /// `{...}`
    Map(Vec<(Form, Form)>),
}

impl Form {
    /// Returns the value for the keyword or string `key`, if this is a map.
    pub(super) fn get(&self, key: &str) -> Option<&Form> {
        let Form::Map(entries) = self else {
            return None;
        };
        let entry = entries.iter().find(|(name, _)| name.name() == Some(key));
        entry.map(|(_, value)| value)
    }

    /// Like [`Form::get`], but consumes the map.
    pub(super) fn into_value(self, key: &str) -> Option<Form> {
        let Form::Map(entries) = self else {
            return None;
        };
        let entry = entries
            .into_iter()
            .find(|(name, _)| name.name() == Some(key));
        entry.map(|(_, value)| value)
    }

    /// Returns the name of a keyword or the contents of a string.
    pub(super) fn name(&self) -> Option<&str> {
        match self {
            Form::Atom(token) => token.strip_prefix(':'),
            Form::Text(text) => Some(text),
            Form::Nil | Form::Seq(_) | Form::Set(_) | Form::Map(_) => None,
        }
    }

    /// Formats the form as EDN on one line. Map entries and set elements are sorted, so that equal
    /// forms give equal strings.
    pub(super) fn show(&self) -> String {
        let all = |forms: &[Form]| forms.iter().map(Form::show).collect::<Vec<_>>();
        let sorted = |mut parts: Vec<String>| {
            parts.sort_unstable();
            parts.join(" ")
        };
        match self {
            Form::Nil => "nil".to_owned(),
            Form::Atom(token) => token.clone(),
            Form::Text(text) => {
                let escaped = text.chars().flat_map(|letter| match letter {
                    '"' | '\\' => vec!['\\', letter],
                    letter if letter.is_control() => letter.escape_debug().collect(),
                    letter => vec![letter],
                });
                format!("\"{}\"", escaped.collect::<String>())
            }
            Form::Seq(forms) => format!("[{}]", all(forms).join(" ")),
            Form::Set(forms) => format!("#{{{}}}", sorted(all(forms))),
            Form::Map(entries) => {
                let pair = |(key, value): &(Form, Form)| format!("{} {}", key.show(), value.show());
                format!("{{{}}}", sorted(entries.iter().map(pair).collect()))
            }
        }
    }
}

/// Normalises a token so that equal numbers are identical: `12N` becomes `12`, `1.50` becomes
/// `1.5`.
fn plain(token: &str) -> String {
    // Most tokens are integers in their normal form.
    if !token.starts_with('0') && token.bytes().all(|byte| byte.is_ascii_digit()) {
        return token.to_owned();
    }
    let whole = token.strip_suffix('N').unwrap_or(token);
    if let Ok(number) = whole.parse::<i64>() {
        return number.to_string();
    }
    // `inf` is a symbol, and an integer that overflows `i64` is kept as written to stay exact.
    let unsigned = token.trim_start_matches(['+', '-']);
    let is_float = unsigned.starts_with(|first: char| first.is_ascii_digit())
        && unsigned.contains(['.', 'e', 'E']);
    match token.parse::<f64>() {
        Ok(number) if is_float && number.is_finite() => format!("{number:?}"),
        _ => token.to_owned(),
    }
}

/// Returns whether a byte terminates a token.
fn ends_token(byte: &u8) -> bool {
    byte.is_ascii_whitespace() || b",;\"()[]{}".contains(byte)
}

/// Reads consecutive forms, or the elements of one top-level sequence, and passes each to `take`
/// with its line number. `line` is the number of the first line.
pub(super) fn read(
    bytes: &[u8],
    line: usize,
    mut take: impl FnMut(usize, Form) -> Result<(), FormatError>,
) -> Result<(), FormatError> {
    let mut reader = Reader {
        bytes,
        at: 0,
        line,
        form_line: None,
    };
    reader.skip(0)?;
    let inside = matches!(reader.first(), Some(b'[' | b'('));
    reader.at += usize::from(inside);
    loop {
        reader.skip(0)?;
        let line = reader.line;
        match reader.first() {
            Some(b']' | b')') if inside => break,
            Some(_) => {
                reader.form_line = Some(line);
                take(line, reader.form(0)?)?;
                reader.form_line = None;
            }
            None if inside => return Err(reader.error("the input ends inside a sequence")),
            None => return Ok(()),
        }
    }
    reader.at += 1;
    reader.skip(0)?;
    match reader.first() {
        Some(_) => Err(reader.error("unexpected data after the history")),
        None => Ok(()),
    }
}

struct Reader<'a> {
    bytes: &'a [u8],
    at: usize,
    line: usize,
    /// The line on which the current top-level form begins.
    form_line: Option<usize>,
}

impl Reader<'_> {
    fn first(&self) -> Option<u8> {
        self.bytes.get(self.at).copied()
    }

    fn form(&mut self, depth: usize) -> Result<Form, FormatError> {
        if depth > DEPTH_MAX {
            return Err(self.unclosed(&format!("forms nested deeper than {DEPTH_MAX}")));
        }
        self.skip(depth)?;
        let Some(first) = self.first() else {
            return Err(self.unclosed("the input ends inside a form"));
        };
        match (first, self.bytes.get(self.at + 1)) {
            (b'[', _) => Ok(Form::Seq(self.until(b']', depth)?)),
            (b'(', _) => Ok(Form::Seq(self.until(b')', depth)?)),
            (b'{', _) => self.map(depth),
            (b'"', _) => self.text(),
            // Metadata is skipped.
            (b'^', _) => {
                self.at += 1;
                self.form(depth + 1)?;
                self.form(depth + 1)
            }
            (b'#', Some(b'{')) => {
                self.at += 1;
                Ok(Form::Set(self.until(b'}', depth)?))
            }
            // `\(`, `##NaN` and `#'a/var` are single tokens.
            (b'\\', _) | (b'#', Some(b'#' | b'\'')) => self.atom(2),
            // Tags are irrelevant to histories and are skipped.
            (b'#', _) => {
                self.atom(1)?;
                self.form(depth + 1)
            }
            (b']' | b')' | b'}', _) => Err(self.error(&format!("unmatched {}", quoted([first])))),
            _ => self.atom(0),
        }
    }

    fn map(&mut self, depth: usize) -> Result<Form, FormatError> {
        let mut forms = self.until(b'}', depth)?.into_iter();
        let mut entries = Vec::with_capacity(forms.len() / 2);
        while let Some(key) = forms.next() {
            match forms.next() {
                Some(value) => entries.push((key, value)),
                None => return Err(self.error(&format!("map key {} has no value", key.show()))),
            }
        }
        Ok(Form::Map(entries))
    }

    fn until(&mut self, close: u8, depth: usize) -> Result<Vec<Form>, FormatError> {
        self.at += 1;
        let mut forms = Vec::new();
        loop {
            self.skip(depth)?;
            if self.first() == Some(close) {
                self.at += 1;
                return Ok(forms);
            }
            forms.push(self.form(depth + 1)?);
        }
    }

    fn text(&mut self) -> Result<Form, FormatError> {
        let mut bytes = Vec::new();
        loop {
            self.at += 1;
            match (self.first(), self.bytes.get(self.at + 1)) {
                (Some(b'"'), _) => break,
                (Some(b'\\'), Some(escaped)) => {
                    self.at += 1;
                    self.line += usize::from(*escaped == b'\n');
                    match escaped {
                        b'n' => bytes.push(b'\n'),
                        b't' => bytes.push(b'\t'),
                        b'r' => bytes.push(b'\r'),
                        b'"' | b'\\' => bytes.push(*escaped),
                        // Other escapes are kept verbatim, so strings are equal if they are written
                        // identically.
                        _ => bytes.extend([b'\\', *escaped]),
                    }
                }
                (Some(other), _) => {
                    self.line += usize::from(other == b'\n');
                    bytes.push(other);
                }
                (None, _) => return Err(self.unclosed("the input ends inside a string")),
            }
        }
        self.at += 1;
        // The colon of a JSON object.
        self.at += usize::from(self.first() == Some(b':'));
        let text = String::from_utf8(bytes).map_err(|_| self.error("invalid UTF-8 in a string"))?;
        Ok(Form::Text(text))
    }

    /// Reads a token. Its first `first` bytes are consumed even if they are delimiters.
    fn atom(&mut self, first: usize) -> Result<Form, FormatError> {
        let begin = self.at;
        self.at = (self.at + first).min(self.bytes.len());
        let rest = &self.bytes[self.at..];
        self.at += rest.iter().position(ends_token).unwrap_or(rest.len());
        let token = &self.bytes[begin..self.at];
        self.line += usize::from(token.contains(&b'\n'));
        match std::str::from_utf8(token) {
            Ok("nil" | "null") => Ok(Form::Nil),
            Ok(token) => Ok(Form::Atom(plain(token))),
            Err(_) => Err(self.error(&format!("{} is not valid UTF-8", quoted(token)))),
        }
    }

    /// Skips whitespace, comments and discarded forms.
    fn skip(&mut self, depth: usize) -> Result<(), FormatError> {
        while let Some(first) = self.first() {
            let next = self.bytes.get(self.at + 1);
            match first {
                b'\n' => self.line += 1,
                b',' => {}
                // Skip the colon of a JSON object if it follows whitespace.
                b':' if next.is_none_or(ends_token) => {}
                b';' => {
                    let rest = &self.bytes[self.at..];
                    let end = rest.iter().position(|byte| *byte == b'\n');
                    self.at += end.unwrap_or(rest.len());
                    continue;
                }
                b'#' if next == Some(&b'_') => {
                    self.at += 2;
                    self.form(depth + 1)?;
                    continue;
                }
                _ if first.is_ascii_whitespace() => {}
                _ => break,
            }
            self.at += 1;
        }
        Ok(())
    }

    fn error(&self, reason: &str) -> FormatError {
        let begins = self
            .form_line
            .filter(|line| *line != self.line)
            .map(|line| format!(", in the event that begins on line {line}"));
        let reason = format!("{reason}{}", begins.unwrap_or_default());
        FormatError::new(self.line, "form", reason)
    }

    /// Returns the error for a missing closing delimiter. Such an error is noticed far from the
    /// mistake, so the message names the line on which the form begins.
    fn unclosed(&self, reason: &str) -> FormatError {
        FormatError::new(self.form_line.unwrap_or(self.line), "form", reason)
    }
}
