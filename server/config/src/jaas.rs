//! Parses SASL users and Kerberos options from a Java login configuration (JAAS) file.
//!
//! The parser follows Java's, with two differences: an unterminated string is an error, and
//! `${NAME}` in a value expands to an environment variable, because there are no JVM system
//! properties.
//!
//! In Java: `ConfigFile`, `StreamTokenizer`, `PropertyExpander`.

use super::{Result, invalid};
use gamekeeper_core::service::auth::sasl::Passwords;
use gamekeeper_text::CREDENTIALS_BYTES_MAX;
use std::collections::BTreeMap;
use std::env;

const FLAGS: [&str; 4] = ["required", "requisite", "sufficient", "optional"];

/// Reads the text of the file.
pub(crate) fn load(path: &str) -> Result<String> {
    gamekeeper_text::read(path, CREDENTIALS_BYTES_MAX)
        .or_else(|error| invalid(format!("cannot read {path}: {error}")))
}

/// The options `user_NAME="PASSWORD"` of all login modules in this section.
pub(crate) fn users(text: &str, section: &str) -> Result<Passwords> {
    let mut sections = read(text)?;
    let options = sections.remove(section).unwrap_or_default();
    let users = options.into_iter().filter_map(|(key, (line, password))| {
        let user = key.strip_prefix("user_")?.to_string();
        Some(expand(line, &password).map(|password| (user, password)))
    });
    users.collect()
}

/// The suffix of a Kerberos login module's class name. The parser also adds it as a key to the
/// options of a section that has such a module.
const KERBEROS: &str = ".Krb5LoginModule";

/// The options of this section that concern a Kerberos acceptor, if it has a Kerberos login module.
pub(crate) fn kerberos(text: &str, section: &str) -> Result<Option<BTreeMap<String, String>>> {
    let mut options = read(text)?.remove(section).unwrap_or_default();
    if !options.contains_key(KERBEROS) {
        return Ok(None);
    }
    options.retain(|key, _| ["principal", "keyTab", "useKeytab"].contains(&key.as_str()));
    options
        .into_iter()
        .map(|(key, (line, value))| Ok((key, expand(line, &value)?)))
        .collect::<Result<_>>()
        .map(Some)
}

/// The options of all login modules in this section, or `None` if there is no such section.
pub(crate) fn options(text: &str, section: &str) -> Result<Option<BTreeMap<String, String>>> {
    let expanded = |(key, (line, value)): (_, (_, String))| Ok((key, expand(line, &value)?));
    let options = read(text)?.remove(section);
    options
        .map(|options| options.into_iter().map(expanded).collect())
        .transpose()
}

/// Options by key, each with its line.
type Options = BTreeMap<String, (usize, String)>;

/// The options by section.
fn read(text: &str) -> Result<BTreeMap<String, Options>> {
    let mut tokens = Tokens {
        text,
        rest: text,
        at: 0,
        line: 1,
    };
    let mut sections = BTreeMap::new();
    loop {
        let name = match tokens.next()? {
            Token::Text(name) => name,
            Token::End => return Ok(sections),
            Token::Symbol(_) => return tokens.expected("the name of a section"),
        };
        let line = tokens.line;
        tokens.symbol('{')?;
        let mut options = Options::new();
        while tokens.module(&mut options)? {}
        tokens.symbol(';')?;
        if sections.insert(name.clone(), options).is_some() {
            return invalid(format!(
                "line {line}: duplicate section {name}: put all users into one section"
            ));
        }
    }
}

enum Token {
    Text(String),
    Symbol(char),
    End,
}

struct Tokens<'a> {
    text: &'a str,
    rest: &'a str,
    /// Where the last token begins.
    at: usize,
    /// The line of the last token.
    line: usize,
}

impl Tokens<'_> {
    fn expected<T>(&self, what: &str) -> Result<T> {
        // Show only one character, because the token may be a password.
        let found = match self.text[self.at..].chars().next() {
            None => "the end of the file".to_string(),
            Some(first) => format!("{first:?}"),
        };
        invalid(format!("line {}: expected {what}, not {found}", self.line))
    }

    fn next(&mut self) -> Result<Token> {
        self.skip();
        let at = self.text.len() - self.rest.len();
        self.line += self.text[self.at..at].matches('\n').count();
        self.at = at;
        let mut chars = self.rest.chars();
        let Some(first) = chars.next() else {
            return Ok(Token::End);
        };
        if first == '"' {
            return self.string();
        }
        let is_letter =
            |c: char| c.is_ascii_alphabetic() || matches!(c, '$' | '_' | '*') || c >= '\u{a0}';
        if !is_letter(first) {
            self.rest = chars.as_str();
            return Ok(Token::Symbol(first));
        }
        let is_end = |c: char| !is_letter(c) && !matches!(c, '0'..='9' | '.' | '-');
        let (word, rest) = self
            .rest
            .split_at(self.rest.find(is_end).unwrap_or(self.rest.len()));
        self.rest = rest;
        Ok(Token::Text(word.to_string()))
    }

    /// Skips white space and comments: `/* … */`, and from `/` to the end of the line.
    fn skip(&mut self) {
        loop {
            self.rest = self.rest.trim_start_matches(|c| c <= ' ');
            let Some(comment) = self.rest.strip_prefix('/') else {
                return;
            };
            self.rest = match comment.strip_prefix('*') {
                Some(comment) => comment.split_once("*/").map_or("", |(_, rest)| rest),
                None => comment.find(['\n', '\r']).map_or("", |end| &comment[end..]),
            };
        }
    }

    fn string(&mut self) -> Result<Token> {
        let mut string = String::new();
        let mut chars = self.rest[1..].chars();
        loop {
            match chars.next() {
                Some('"') => break,
                None | Some('\n' | '\r') => {
                    let line = self.line;
                    return invalid(format!("line {line}: a string has no closing \""));
                }
                Some('\\') => {
                    let (escaped, rest) = escaped(chars.as_str());
                    string.extend(escaped);
                    chars = rest.chars();
                }
                Some(plain) => string.push(plain),
            }
        }
        self.rest = chars.as_str();
        Ok(Token::Text(string))
    }

    fn symbol(&mut self, wanted: char) -> Result<()> {
        match self.next()? {
            Token::Symbol(symbol) if symbol == wanted => Ok(()),
            Token::Symbol(_) | Token::Text(_) | Token::End => self.expected(&format!("{wanted:?}")),
        }
    }

    fn text(&mut self, what: &str) -> Result<String> {
        match self.next()? {
            Token::Text(text) => Ok(text),
            Token::Symbol(_) | Token::End => self.expected(what),
        }
    }

    /// Reads `CLASS FLAG KEY=VALUE … ;`. False if the section ends instead.
    fn module(&mut self, options: &mut Options) -> Result<bool> {
        match self.next()? {
            Token::Text(class) if class.ends_with(KERBEROS) => {
                options.insert(KERBEROS.to_string(), (self.line, class));
            }
            Token::Text(_class) => {}
            Token::Symbol('}') => return Ok(false),
            Token::Symbol(_) | Token::End => return self.expected("a login module or '}'"),
        }
        let flag = self.text("required")?;
        if !FLAGS.contains(&&*flag.to_lowercase()) {
            return self.expected("required, requisite, sufficient or optional");
        }
        loop {
            let key = match self.next()? {
                Token::Text(key) => key,
                Token::Symbol(';') => return Ok(true),
                Token::Symbol(_) | Token::End => return self.expected("KEY=\"VALUE\" or ';'"),
            };
            self.symbol('=')?;
            let value = self.text("a value in quotes")?;
            options.insert(key, (self.line, value));
        }
    }
}

/// Decodes the escape sequence after a backslash. Returns the character and the remaining text.
fn escaped(text: &str) -> (Option<char>, &str) {
    let most = if text.starts_with(['0', '1', '2', '3']) {
        3
    } else {
        2
    };
    let octal = text
        .bytes()
        .take(most)
        .take_while(|c| (b'0'..=b'7').contains(c));
    let digits = octal.count();
    if digits > 0 {
        let (octal, rest) = text.split_at(digits);
        let code = u8::from_str_radix(octal, 8).expect("at most 377");
        return (Some(code.into()), rest);
    }
    let mut chars = text.chars();
    let char = chars.next().map(|char| match char {
        'a' => '\x07',
        'b' => '\x08',
        'f' => '\x0c',
        'n' => '\n',
        'r' => '\r',
        't' => '\t',
        'v' => '\x0b',
        other => other,
    });
    (char, chars.as_str())
}

/// Replaces `${NAME}`, and `${/}` by a slash. `${{…}}` stays as it is.
fn expand(line: usize, value: &str) -> Result<String> {
    let mut expanded = String::new();
    let mut rest = value;
    while let Some((before, named)) = rest.split_once("${")
        && let Some((name, after)) = named.split_once('}')
    {
        expanded += before;
        match env::var(name) {
            _ if name == "/" => expanded += name,
            _ if name.starts_with('{') => expanded += &format!("${{{name}}}"),
            // An empty password would let any client authenticate.
            Ok(value) if !value.is_empty() => expanded += &value,
            Ok(_) | Err(_) => {
                return invalid(format!(
                    "line {line}: environment variable {name} for ${{{name}}} is unset or empty: set it, \
                     or write the value itself"
                ));
            }
        }
        rest = after;
    }
    Ok(expanded + rest)
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The expected values are what Java 17 parses from the same text.
    #[test]
    fn users_are_parsed_as_in_java() {
        let module = "org.apache.zookeeper.server.auth.DigestLoginModule required";
        for (options, expected) in [
            (r#"user_a="1";"#, "a:1"),
            ("// user_left=\"x\"\nuser_app_user_1=\"a\";", "app_user_1:a"),
            (r#"/* user_left="x" */ user_a="1";"#, "a:1"),
            ("/ user_left=\"x\"\nuser_a=\"1\";", "a:1"),
            (
                r#"user_a="b}c" user_b="d;{" user_c="//e";"#,
                "a:b}c b:d;{ c://e",
            ),
            (r#"user_a="q\"\\\x\101\0071";"#, "a:q\"\\xA\u{7}1"),
            (r#"user_a="\477";"#, "a:'7"),
            (
                r#"user_a=word-1.$x* "user_b@c" = "ö";"#,
                "a:word-1.$x* b@c:ö",
            ),
            (r#"debug=true user_a="1" refreshKrb5Config="x";"#, "a:1"),
            (
                r#"user_a="1" user_a="2"; other OPTIONAL user_b="3";"#,
                "a:2 b:3",
            ),
            (r#"user_a="${/}$ ${{b}} ${x";"#, "a:/$ ${{b}} ${x"),
            ("", ""),
        ] {
            let module = if options.is_empty() { "" } else { module };
            let text = format!(
                "Client {{ x required user_c=\"c\"; }};\nServer {{\n{module}\n{options}\n}};"
            );
            let users = users(&text, "Server").expect(options);
            let users: Vec<String> = users.iter().map(|(u, p)| format!("{u}:{p}")).collect();
            assert_eq!(users.join(" "), expected, "{options}");
        }
    }

    #[test]
    fn commented_out_section_is_ignored() {
        let text =
            "/* Server { m required user_old=\"1\"; }; */ Server { m required user_new=\"2\"; };";
        let users = users(text, "Server").unwrap();
        assert_eq!(users.keys().collect::<Vec<_>>(), ["new"]);
    }

    #[test]
    fn errors_name_the_line_and_what_is_expected() {
        for (text, expected) in [
            (
                "Server {\nm required\nuser_a=\"1\"\n};",
                "line 4: expected KEY=\"VALUE\" or ';', not '}'",
            ),
            (
                "Server {\nm required\nuser_a=\"1;\n};",
                "line 3: a string has no closing \"",
            ),
            (
                "Server { m required user_a=1; };",
                "line 1: expected a value in quotes, not '1'",
            ),
            (
                "Server { m required user_a@b=\"1\"; };",
                "expected '=', not '@'",
            ),
            (
                "Server { m user_a=\"1\"; };",
                "expected required, requisite",
            ),
            (
                "Server { m required user_a=\"1\"; }",
                "expected ';', not the end of the file",
            ),
            ("Server { m required; /* };\n", "not the end of the file"),
            (
                "Server { };\nServer { };",
                "line 2: duplicate section Server",
            ),
            (
                "# Server\nServer { };",
                "expected the name of a section, not '#'",
            ),
            (
                "Server { m required user_a=\"${NO_SUCH}\"; };",
                "environment variable NO_SUCH",
            ),
        ] {
            let error = users(text, "Server").expect_err(text);
            assert!(error.0.contains(expected), "{text}: {error}");
        }
        let open_comment = users("Server { m required; }; /* \n", "Server");
        assert!(open_comment.unwrap().is_empty());
    }
}
