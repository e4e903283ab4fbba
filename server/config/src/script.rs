//! Evaluates the variable assignments of a shell script without executing it.
//!
//! The evaluation is conservative. A variable that occurs in a statement other than an assignment or
//! a test becomes [`OPAQUE`], and a statement that could assign any variable is an error.

use std::collections::{BTreeMap, BTreeSet};
use std::iter::{Peekable, from_fn};
use std::str::Chars;

/// Marks a word that the script may not have set at all, or that is only partly known.
pub(crate) const UNKNOWN: char = '\0';

/// Stands for text that only a shell could evaluate, and that may contain any words.
pub(crate) const OPAQUE: char = '\u{1}';

/// Commands that scripts often substitute into a JVM flag, as in `$(hostname)`. Their output
/// contains no further flag.
const HARMLESS_OUTPUT: [&str; 3] = ["date", "hostname", "nproc"];

pub(crate) type Variables = BTreeMap<String, String>;

/// Applies the assignments of a script.
///
/// # Errors
/// Returns the line number of a statement that could change the JVM flags in an unknown way.
pub(crate) fn assign(text: &str, variables: &mut Variables) -> Result<(), usize> {
    let mut script = Script {
        chars: text.chars().peekable(),
        variables,
        blocks: Vec::new(),
        pinned: BTreeSet::new(),
        is_chained: false,
        may_have_ended: false,
    };
    while script.chars.peek().is_some() {
        let rest = script.chars.clone();
        if script.statement().is_none() {
            let newlines = rest.filter(|char| *char == '\n').count();
            return Err(text.matches('\n').count() - newlines + 1);
        }
    }
    Ok(())
}

pub(crate) fn mentions_a_setting(text: &str) -> bool {
    text.contains("-Dzookeeper.") || text.contains("-Djava.security.auth.")
}

/// A compound command.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Block {
    /// `if` or `case`, which runs a statement at most once.
    Branch,
    /// A loop, or braces, which may be the body of a function.
    Repeated,
    Parentheses,
}

/// The state of the evaluation. The methods return `None` if a statement is an error.
struct Script<'a> {
    chars: Peekable<Chars<'a>>,
    variables: &'a mut Variables,
    /// The open compound commands.
    blocks: Vec<Block>,
    /// Variables whose value stays unknown even after an assignment, because they are read-only or
    /// a function may change them.
    pinned: BTreeSet<String>,
    /// The statement follows `&&`, `||` or `|`.
    is_chained: bool,
    /// The statement follows a `return` or an `exit`.
    may_have_ended: bool,
}

impl Script<'_> {
    /// Evaluates one simple command, and the separator after it.
    fn statement(&mut self) -> Option<()> {
        let mut words = Vec::new();
        let end = loop {
            match self.chars.peek().copied() {
                Some('#') => while self.chars.next_if(|char| *char != '\n').is_some() {},
                Some(' ' | '\t' | '\r') => _ = self.chars.next(),
                Some(char) if !is_separator(char) => words.push(self.word(is_separator)?),
                _ => break self.chars.next(),
            }
        };
        words.retain(|word| !word.is_empty());
        let is_operator = matches!(end, Some('&' | '|'));
        let is_subshell = is_operator && self.chars.next_if(|char| Some(*char) == end).is_none();
        self.is_chained |= is_subshell;
        let command = self.keywords(&words);
        // Open the block first, because `NAME=(` begins an array and is not a plain assignment.
        if end == Some('(') {
            self.blocks.push(Block::Parentheses);
        }
        self.command(command)?;
        if end == Some(')') {
            // The patterns of `case` have no opening parenthesis.
            self.blocks.pop_if(|block| *block == Block::Parentheses);
        }
        self.is_chained = is_operator || self.is_chained && words.is_empty();
        Some(())
    }

    /// Opens and closes blocks, and returns the words after the keywords.
    fn keywords<'w>(&mut self, mut words: &'w [String]) -> &'w [String] {
        while let [first, rest @ ..] = words {
            match first.as_str() {
                "if" | "case" => self.blocks.push(Block::Branch),
                "for" | "select" | "while" | "until" | "{" => self.blocks.push(Block::Repeated),
                "fi" | "esac" | "done" | "}" => _ = self.blocks.pop(),
                "then" | "elif" | "else" | "do" | "!" | "time" | "command" | "builtin" => {}
                "function" => return self.keywords(rest.get(1..).unwrap_or_default()),
                _ => break,
            }
            // The word after `case` is a value and not a command.
            words = if first == "case" {
                rest.get(2..).unwrap_or_default()
            } else {
                rest
            };
        }
        words
    }

    fn command(&mut self, words: &[String]) -> Option<()> {
        let assignments: Vec<_> = words.iter().map_while(|word| assignment(word)).collect();
        let words = &words[assignments.len()..];
        // Assignments before a command may apply only to that command.
        self.is_chained |= !assignments.is_empty() && !words.is_empty();
        for (name, value) in assignments {
            self.set(name, value);
        }
        let [name, arguments @ ..] = words else {
            return Some(());
        };
        match name.as_str() {
            "[" | "[[" | "test" | "echo" => {}
            "." | "source" | "eval" => return None,
            "return" | "exit" => self.may_have_ended = true,
            "export" | "readonly" | "declare" | "typeset" | "local" => {
                for argument in arguments {
                    let declared = match assignment(argument) {
                        Some((name, value)) => {
                            self.set(name, value);
                            name
                        }
                        None if argument == "-x" || is_name(argument) => argument,
                        None => return None,
                    };
                    if name == "readonly" {
                        self.pinned.insert(declared.to_string());
                    }
                }
            }
            _ if name.contains([OPAQUE, UNKNOWN]) => return None,
            _ if words.iter().any(|word| mentions_a_setting(word)) => return None,
            _ => {
                words
                    .iter()
                    .flat_map(|word| word.split(|char| !is_letter(char)))
                    .for_each(|name| self.forget(name));
            }
        }
        Some(())
    }

    fn forget(&mut self, name: &str) {
        self.variables.insert(name.to_string(), OPAQUE.to_string());
        self.pinned.insert(name.to_string());
    }

    /// Assigns a variable, or appends to it if `name` ends with `+`. After a conditional assignment,
    /// a word is known only if it occurs in both the old and the new value.
    fn set(&mut self, name: &str, value: &str) {
        let appends = name.ends_with('+');
        let name = name.trim_end_matches('+');
        if self.pinned.contains(name) || self.blocks.iter().any(|block| *block != Block::Branch) {
            return self.forget(name);
        }
        let old = self.variables.entry(name.to_string()).or_default();
        let new = format!("{}{value}", if appends { old.as_str() } else { "" });
        if self.blocks.is_empty() && !self.is_chained && !self.may_have_ended {
            *old = new;
            return;
        }
        let has = |value: &str, word| value.split_ascii_whitespace().any(|other| other == word);
        let words = old
            .split_ascii_whitespace()
            .chain(new.split_ascii_whitespace())
            .map(|word| {
                if has(old, word) && has(&new, word) {
                    word.to_string()
                } else {
                    format!("{word}{UNKNOWN}")
                }
            });
        let mut seen = BTreeSet::new();
        let words: Vec<String> = words.filter(|word| seen.insert(word.clone())).collect();
        // Whitespace at either end separates the value from adjacent text.
        let lead = if new.starts_with(|char: char| char.is_ascii_whitespace()) {
            " "
        } else {
            ""
        };
        let trail = if new.ends_with(|char: char| char.is_ascii_whitespace()) {
            " "
        } else {
            ""
        };
        *old = format!("{lead}{}{trail}", words.join(" "));
    }

    /// Reads up to an unquoted character that `ends` the word. Removes quotes and expands variables.
    fn word(&mut self, ends: fn(char) -> bool) -> Option<String> {
        let mut word = String::new();
        let mut is_quoted = false;
        while let Some(char) = self.chars.next_if(|char| is_quoted || !ends(*char)) {
            match char {
                '"' => is_quoted = !is_quoted,
                '\'' if !is_quoted => word += &self.until(|char| char == '\'')?,
                // Reject a here-document, because the parser would mistake its text for statements.
                '<' if !is_quoted && self.chars.peek() == Some(&'<') => return None,
                '\\' => match self.chars.next() {
                    None | Some('\n') => {}
                    Some(next) if is_quoted && !"\"\\$`".contains(next) => {
                        word.extend([char, next])
                    }
                    Some(next) => word.push(next),
                },
                '`' => word.push(output(&self.until(|char| char == '`')?)),
                '$' => word += &self.expansion()?,
                _ => word.push(char),
            }
        }
        (!is_quoted).then_some(word)
    }

    /// Consumes the text up to a closing character, and returns it without that character.
    fn until(&mut self, mut closes: impl FnMut(char) -> bool) -> Option<String> {
        let mut text = String::new();
        loop {
            match self.chars.next()? {
                char if closes(char) => return Some(text),
                char => text.push(char),
            }
        }
    }

    /// Expands what follows a `$`. Only `NAME`, `{NAME}` and `{NAME:-DEFAULT}` are understood.
    fn expansion(&mut self) -> Option<String> {
        if self.chars.next_if_eq(&'(').is_some() {
            let mut depth = 1;
            let command = self.until(|char| {
                depth += i32::from(char == '(') - i32::from(char == ')');
                depth == 0
            })?;
            return Some(output(&command).to_string());
        }
        let has_braces = self.chars.next_if_eq(&'{').is_some();
        let name: String = from_fn(|| self.chars.next_if(|char| is_letter(*char))).collect();
        let mut operation = String::new();
        if has_braces {
            operation = self.word(|char| char == '}')?;
            self.chars.next()?;
        }
        if operation.trim_start_matches(':').starts_with('=') {
            self.forget(&name);
        }
        let value = self.variables.get(&name).map(String::as_str);
        let is_known = value.is_none_or(|value| !value.contains(UNKNOWN));
        let expanded = match (operation.strip_prefix(":-"), operation.strip_prefix('-')) {
            _ if !is_name(&name) => None,
            _ if operation.is_empty() => value.or(Some("")),
            (Some(default), _) if is_known => {
                value.filter(|value| !value.is_empty()).or(Some(default))
            }
            (_, Some(default)) if is_known => value.or(Some(default)),
            _ => None,
        };
        Some(expanded.map_or(OPAQUE.to_string(), str::to_string))
    }
}

/// Returns the marker that replaces the output of a command: [`UNKNOWN`] or [`OPAQUE`].
fn output(command: &str) -> char {
    let name = command.split(' ').next().unwrap_or_default();
    let is_simple = !command.contains([';', '&', '|', '$', '`', '\n']) && !command.contains("-D");
    if is_simple && HARMLESS_OUTPUT.contains(&name) {
        UNKNOWN
    } else {
        OPAQUE
    }
}

/// Splits `NAME=VALUE` or `NAME+=VALUE` at the equals sign.
fn assignment(word: &str) -> Option<(&str, &str)> {
    let parts = word.split_once('=');
    parts.filter(|(name, _)| is_name(name.trim_end_matches('+')))
}

fn is_name(text: &str) -> bool {
    text.chars().all(is_letter) && text.starts_with(|char: char| !char.is_ascii_digit())
}

fn is_letter(char: char) -> bool {
    char.is_ascii_alphanumeric() || char == '_'
}

fn is_separator(char: char) -> bool {
    char.is_ascii_whitespace() || ";&|()".contains(char)
}
