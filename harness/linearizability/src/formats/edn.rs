//! Parses the subset of EDN that histories need. JSON is parsed as EDN with colons and `null`.
//!
//! Histories can contain printed Java objects, `##NaN` and stack traces in irrelevant fields, which
//! make a strict parser reject the whole file. This parser treats an invalid token as a symbol.
//! Nesting depth is limited, so that no input overflows the stack.
//!
//! Spec: the EDN specification (github.com/edn-format/edn).

use super::{FormatError, literals, quoted};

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
    /// `#tag form`. The tag is a part of the value: records of two types are never equal.
    Tagged(Box<str>, Box<Form>),
}

impl Form {
    /// Returns the form without its tags, for a caller that takes it apart instead of comparing it.
    pub(super) fn untagged(&self) -> &Form {
        match self {
            Form::Tagged(_, form) => form.untagged(),
            form => form,
        }
    }

    /// Like [`Form::untagged`], but consumes the form.
    pub(super) fn into_untagged(self) -> Form {
        match self {
            Form::Tagged(_, form) => form.into_untagged(),
            form => form,
        }
    }

    /// Returns whether two forms are equal, in whichever order they list map entries and set elements.
    pub(super) fn is_equivalent(&self, other: &Form) -> bool {
        self == other || self.show() == other.show()
    }

    /// Returns the first escape in a string that neither JSON nor EDN has.
    pub(super) fn find_unknown_escape(&self) -> Option<String> {
        match self {
            Form::Nil | Form::Atom(_) => None,
            Form::Text(text) => literals::find_unknown_escape(text),
            Form::Seq(forms) | Form::Set(forms) => forms.iter().find_map(Form::find_unknown_escape),
            Form::Map(entries) => entries
                .iter()
                .flat_map(|(key, value)| [key, value])
                .find_map(Form::find_unknown_escape),
            Form::Tagged(_, form) => form.find_unknown_escape(),
        }
    }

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
            Form::Tagged(_, form) => form.name(),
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
            Form::Text(text) => literals::quote(text),
            Form::Tagged(tag, form) => format!("{tag} {}", form.show()),
            Form::Seq(forms) => format!("[{}]", all(forms).join(" ")),
            Form::Set(forms) => format!("#{{{}}}", sorted(all(forms))),
            Form::Map(entries) => {
                let pair = |(key, value): &(Form, Form)| format!("{} {}", key.show(), value.show());
                format!("{{{}}}", sorted(entries.iter().map(pair).collect()))
            }
        }
    }
}

/// Returns whether a byte terminates a token.
fn ends_token(byte: &u8) -> bool {
    byte.is_ascii_whitespace() || b",;\"()[]{}".contains(byte)
}

fn token_length(bytes: &[u8]) -> usize {
    bytes.iter().position(ends_token).unwrap_or(bytes.len())
}

/// Returns whether `bytes` begin with a number, `null`, `true` or `false`.
fn is_json_token(bytes: &[u8]) -> bool {
    matches!(
        &bytes[..token_length(bytes)],
        [b'0'..=b'9' | b'-', ..] | b"null" | b"true" | b"false"
    )
}

/// Reads the form that `text` begins with.
pub(super) fn read_first(text: &str) -> Option<Form> {
    Reader::new(text, 1).top_level_form().ok()
}

/// Reads consecutive forms, or the elements of one top-level sequence, and passes each to `take`
/// with its line number. `line` is the number of the first line.
pub(super) fn read(
    text: &str,
    line: usize,
    mut take: impl FnMut(usize, Form) -> Result<(), FormatError>,
) -> Result<(), FormatError> {
    let mut reader = Reader::new(text, line);
    reader.skip(0)?;
    let inside = matches!(reader.first(), Some(b'[' | b'('));
    reader.at += usize::from(inside);
    loop {
        reader.skip(0)?;
        let line = reader.line;
        match reader.first() {
            Some(b']' | b')') if inside => break,
            Some(_) => take(line, reader.top_level_form()?)?,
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
    text: &'a str,
    at: usize,
    line: usize,
    /// The line on which the current top-level form begins.
    form_line: Option<usize>,
    /// Whether the current top-level form is a JSON object.
    is_json: bool,
}

impl<'a> Reader<'a> {
    fn new(text: &'a str, line: usize) -> Self {
        Reader {
            text,
            at: 0,
            line,
            form_line: None,
            is_json: false,
        }
    }

    fn rest(&self) -> &'a [u8] {
        self.text.as_bytes().get(self.at..).unwrap_or_default()
    }

    fn first(&self) -> Option<u8> {
        self.rest().first().copied()
    }

    fn top_level_form(&mut self) -> Result<Form, FormatError> {
        let inside = self.rest().strip_prefix(b"{").unwrap_or_default();
        self.is_json = inside.trim_ascii_start().starts_with(b"\"");
        self.form_line = Some(self.line);
        let form = self.form(0)?;
        self.form_line = None;
        Ok(form)
    }

    fn form(&mut self, depth: usize) -> Result<Form, FormatError> {
        if depth > DEPTH_MAX {
            return Err(self.unclosed(&format!("forms nested deeper than {DEPTH_MAX}")));
        }
        self.skip(depth)?;
        let Some(first) = self.first() else {
            return Err(self.unclosed("the input ends inside a form"));
        };
        match (first, self.rest().get(1)) {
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
            (b'\\', _) | (b'#', Some(b'#' | b'\'')) => Ok(self.atom(2)),
            (b'#', _) => self.tagged(depth),
            (b']' | b')' | b'}', _) => Err(self.error(&format!("unmatched {}", quoted([first])))),
            _ => Ok(self.atom(0)),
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
        self.at += 1;
        let begin = self.at;
        loop {
            match self.first() {
                Some(b'"') => break,
                Some(b'\\') => self.at += 2,
                Some(_) => self.at += 1,
                None => return Err(self.unclosed("the input ends inside a string")),
            }
        }
        let spelt = &self.text[begin..self.at];
        self.line += spelt.matches('\n').count();
        self.at += 1;
        // The colon of a JSON object.
        self.at += usize::from(self.first() == Some(b':'));
        Ok(Form::Text(literals::unescape(spelt)))
    }

    fn tagged(&mut self, depth: usize) -> Result<Form, FormatError> {
        let tag = self.token(1).to_owned();
        Ok(match (tag.strip_prefix("#:"), self.form(depth + 1)?) {
            // Clojure abbreviates `{:a/b 1}` as `#:a{:b 1}`.
            (Some(namespace), Form::Map(mut entries)) => {
                for (key, _) in &mut entries {
                    if let Form::Atom(token) = key
                        && let Some(name) = token.strip_prefix(':')
                        && !name.contains('/')
                    {
                        *token = format!(":{namespace}/{name}");
                    }
                }
                Form::Map(entries)
            }
            (_, Form::Text(text)) => {
                let text = literals::normalise_tagged(&tag, text);
                Form::Tagged(tag.into(), Box::new(Form::Text(text)))
            }
            (_, form) => Form::Tagged(tag.into(), Box::new(form)),
        })
    }

    fn atom(&mut self, first: usize) -> Form {
        match self.token(first) {
            "nil" | "null" => Form::Nil,
            token => Form::Atom(literals::normalise_token(token)),
        }
    }

    /// Reads a token. Its first `first` bytes are consumed even if they are delimiters.
    fn token(&mut self, first: usize) -> &str {
        let begin = self.at;
        self.at = (self.at + first).min(self.text.len());
        self.at += token_length(self.rest());
        let token = &self.text[begin..self.at];
        self.line += usize::from(token.contains('\n'));
        token
    }

    /// Skips whitespace, comments and discarded forms.
    fn skip(&mut self, depth: usize) -> Result<(), FormatError> {
        while let Some(first) = self.first() {
            let next = self.rest().get(1);
            match first {
                b'\n' => self.line += 1,
                b',' => {}
                // Skip the colon of a JSON object if it follows whitespace.
                b':' if next.is_none_or(ends_token) => {}
                b':' if self.is_json && is_json_token(&self.rest()[1..]) => {}
                b';' => {
                    let rest = self.rest();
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
