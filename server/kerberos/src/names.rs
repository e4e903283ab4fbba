//! Principals, and their mapping to the ids in ACLs.
//!
//! In ZooKeeper: `KerberosName` and `SaslServerCallbackHandler`.

use regex_lite::{Captures, Regex};
use std::fmt;

/// Maximum length of a component or a realm. It bounds the cost of evaluating the `auth_to_local`
/// rules.
const PART_BYTES_MAX: usize = 255;

/// A principal `name[/host]@realm`. No part is empty or contains a separator, so different
/// principals never format to the same string.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Principal {
    name: String,
    host: Option<String>,
    realm: String,
}

impl Principal {
    pub(crate) fn new(components: &[&[u8]], realm: &[u8]) -> Option<Principal> {
        let part = |bytes: &[u8]| {
            let text = str::from_utf8(bytes).ok()?;
            let is_special = |c: char| c.is_control() || "/@\\\u{2028}\u{2029}".contains(c);
            let is_plain = (1..=PART_BYTES_MAX).contains(&text.len()) && !text.contains(is_special);
            is_plain.then(|| text.to_string())
        };
        let (name, host) = match components {
            [name] => (part(name)?, None),
            [name, host] => (part(name)?, Some(part(host)?)),
            _ => return None,
        };
        let realm = part(realm)?;
        Some(Principal { name, host, realm })
    }

    /// Parses `name[/host][@realm]`.
    pub fn parse(text: &str, default_realm: &str) -> Option<Principal> {
        let (name, realm) = text.split_once('@').unwrap_or((text, default_realm));
        let components: Vec<_> = name.split('/').map(str::as_bytes).collect();
        Principal::new(&components, realm.as_bytes())
    }

    pub fn realm(&self) -> &str {
        &self.realm
    }

    /// Compares service principals. Case is ignored, as in Active Directory and Java's keytabs.
    pub(crate) fn is_same_service(&self, other: &Principal) -> bool {
        self.to_string().eq_ignore_ascii_case(&other.to_string())
    }

    /// True for the name in a ticket that was issued without credentials (RFC 8062).
    pub(crate) fn is_anonymous(&self) -> bool {
        self.name == "WELLKNOWN" && self.host.as_deref() == Some("ANONYMOUS")
    }
}

impl fmt::Display for Principal {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match &self.host {
            Some(host) => write!(f, "{}/{host}@{}", self.name, self.realm),
            None => write!(f, "{}@{}", self.name, self.realm),
        }
    }
}

/// The settings that map a principal to its id in ACLs.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Mapping {
    pub rules: Rules,
    /// The only realm to which the rule `DEFAULT` applies.
    pub default_realm: String,
    pub removes_host: bool,
    pub removes_realm: bool,
}

impl Mapping {
    /// The id of a principal. If no rule applies, neither the host nor the realm is removed, which
    /// keeps a foreign realm's `hbase` distinct from the local one.
    pub fn id(&self, principal: &Principal) -> String {
        let short = self
            .rules
            .0
            .iter()
            .find_map(|rule| rule.apply(principal, &self.default_realm));
        // If the first matching rule yields a name with a separator, later rules are not tried.
        let Some(mut id) = short.filter(|short| !short.contains(['/', '@'])) else {
            return principal.to_string();
        };
        if let Some(host) = &principal.host
            && !self.removes_host
        {
            id = format!("{id}/{host}");
        }
        if !self.removes_realm {
            id = format!("{id}@{}", principal.realm);
        }
        id
    }
}

/// Why the rules cannot be used.
#[derive(Debug, thiserror::Error)]
#[error("invalid rule at {rest:?}: {why}")]
pub struct RuleError {
    rest: String,
    why: String,
}

/// The rules of `security.auth_to_local`.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Rules(Vec<Rule>);

impl Default for Rules {
    fn default() -> Rules {
        Rules(vec![Rule::Default])
    }
}

impl Rules {
    /// Parses a sequence of `DEFAULT` and `RULE:[n:format](regex)s/from/to/g`.
    pub fn parse(text: &str) -> Result<Rules, RuleError> {
        let mut rules = Vec::new();
        let mut rest = text.trim_ascii();
        while !rest.is_empty() {
            let start = rest;
            rules.push(Rule::parse(&mut rest).map_err(|why| RuleError {
                rest: start.to_string(),
                why,
            })?);
            rest = rest.trim_ascii_start();
        }
        Ok(Rules(rules))
    }
}

#[derive(Clone, PartialEq, Eq, Debug)]
enum Rule {
    Default,
    Custom {
        components: usize,
        format: Template,
        filter: Option<Pattern>,
        substitution: Option<Substitution>,
    },
}

const SYNTAX: &str = "expected DEFAULT or RULE:[n:format](regex)s/from/to/g";

impl Rule {
    fn parse(rest: &mut &str) -> Result<Rule, String> {
        if skip(rest, "DEFAULT") {
            return Ok(Rule::Default);
        }
        if !skip(rest, "RULE:[") {
            return Err(SYNTAX.to_string());
        }
        let components = take_until(rest, ':')?.parse().map_err(|_| SYNTAX)?;
        let format = Template::format(take_until(rest, ']')?, components)?;
        let mut filter = None;
        if skip(rest, "(") {
            filter = Some(compile(&format!("^(?:{})$", take_until(rest, ')')?))?);
        }
        let mut substitution = None;
        if skip(rest, "s/") {
            let from = compile(take_until(rest, '/')?)?;
            substitution = Some(Substitution {
                to: Template::replacement(take_until(rest, '/')?, &from.0)?,
                from,
                is_global: skip(rest, "g"),
            });
        }
        Ok(Rule::Custom {
            components,
            format,
            filter,
            substitution,
        })
    }

    fn apply(&self, principal: &Principal, default_realm: &str) -> Option<String> {
        let Principal { name, host, realm } = principal;
        let Rule::Custom {
            components,
            format,
            filter,
            substitution,
        } = self
        else {
            return (realm == default_realm).then(|| name.clone());
        };
        let parts: Vec<&String> = [realm, name].into_iter().chain(host).collect();
        if parts.len() - 1 != *components {
            return None;
        }
        let text = format.expand(|index| parts[index]);
        if filter
            .as_ref()
            .is_some_and(|pattern| !pattern.0.is_match(&text))
        {
            return None;
        }
        Some(match substitution {
            Some(substitution) => substitution.apply(&text),
            None => text,
        })
    }
}

fn skip(rest: &mut &str, prefix: &str) -> bool {
    rest.strip_prefix(prefix)
        .map(|after| *rest = after)
        .is_some()
}

fn take_until<'a>(rest: &mut &'a str, end: char) -> Result<&'a str, &'static str> {
    let (taken, after) = rest.split_once(end).ok_or(SYNTAX)?;
    *rest = after;
    Ok(taken)
}

/// A regular expression. Two are equal if their source strings are equal.
#[derive(Clone, Debug)]
struct Pattern(Regex);

impl PartialEq for Pattern {
    fn eq(&self, other: &Pattern) -> bool {
        self.0.as_str() == other.0.as_str()
    }
}

impl Eq for Pattern {}

/// Compiles a Java regular expression. Syntax that `regex_lite` would accept with another meaning
/// is rejected, because a rule that matches more than it does in Java would grant identities.
fn compile(pattern: &str) -> Result<Pattern, String> {
    let unsupported = |what: &str| format!("{what} is not supported: simplify the expression");
    let mut chars = pattern.chars();
    let mut in_class = false;
    let mut previous = ' ';
    while let Some(mut next) = chars.next() {
        match next {
            '\\' => match chars.next() {
                Some(escaped @ ('<' | '>' | 'v')) => {
                    return Err(unsupported(&format!("\\{escaped}")));
                }
                _ => next = ' ',
            },
            '[' if in_class => return Err(unsupported("a nested character class")),
            '[' => in_class = true,
            ']' => in_class = false,
            '+' if !in_class && "*+?}".contains(previous) => {
                return Err(unsupported("a possessive quantifier"));
            }
            _ => {}
        }
        previous = next;
    }
    Regex::new(pattern)
        .map(Pattern)
        .map_err(|error| error.to_string())
}

#[derive(Clone, PartialEq, Eq, Debug)]
struct Substitution {
    from: Pattern,
    to: Template,
    is_global: bool,
}

impl Substitution {
    /// Replaces matches as Java does. Unlike in `Regex::replace_all`, an empty match may directly
    /// follow another match.
    fn apply(&self, text: &str) -> String {
        let mut result = String::new();
        let mut copied = 0;
        let mut start = 0;
        while let Some(groups) = self.from.0.captures_at(text, start) {
            let found = groups.get(0).expect("group 0 is the whole match");
            result += &text[copied..found.start()];
            result += &self.to.expand(|index| group(&groups, index));
            copied = found.end();
            start = match text[copied..].chars().next() {
                _ if !self.is_global => break,
                _ if !found.is_empty() => copied,
                Some(next) => copied + next.len_utf8(),
                None => break,
            };
        }
        result + &text[copied..]
    }
}

fn group<'a>(groups: &Captures<'a>, index: usize) -> &'a str {
    groups.get(index).map_or("", |group| group.as_str())
}

/// A template: literal text with numbered references such as `$1`.
#[derive(Clone, PartialEq, Eq, Debug)]
struct Template(Vec<Piece>);

#[derive(Clone, PartialEq, Eq, Debug)]
enum Piece {
    Literal(char),
    Reference(usize),
}

impl Template {
    /// Parses a rule's format, in which `$0` is the realm and `$n` is a component.
    fn format(mut text: &str, components: usize) -> Result<Template, String> {
        let mut pieces = Vec::new();
        while let Some(next) = take_char(&mut text) {
            pieces.push(if next == '$' {
                let index = take_number(&mut text, usize::MAX).filter(|index| *index <= components);
                let expected = || format!("expected $0 to ${components} in the format");
                Piece::Reference(index.ok_or_else(expected)?)
            } else {
                Piece::Literal(next)
            });
        }
        Ok(Template(pieces))
    }

    /// Parses a replacement, in which `$n` and `${name}` are groups and a backslash escapes.
    fn replacement(mut text: &str, from: &Regex) -> Result<Template, String> {
        let mut pieces = Vec::new();
        let last = from.captures_len() - 1;
        let expected = || format!("expected $0 to ${last} or a group's name in the replacement");
        while let Some(next) = take_char(&mut text) {
            pieces.push(match next {
                '\\' => Piece::Literal(take_char(&mut text).ok_or(SYNTAX)?),
                '$' if skip(&mut text, "{") => {
                    let name = take_until(&mut text, '}')?;
                    let index = from.capture_names().position(|group| group == Some(name));
                    Piece::Reference(index.ok_or_else(expected)?)
                }
                '$' => Piece::Reference(take_number(&mut text, last).ok_or_else(expected)?),
                _ => Piece::Literal(next),
            });
        }
        Ok(Template(pieces))
    }

    fn expand<'a>(&self, resolve: impl Fn(usize) -> &'a str) -> String {
        let mut text = String::new();
        for piece in &self.0 {
            match *piece {
                Piece::Literal(literal) => text.push(literal),
                Piece::Reference(index) => text += resolve(index),
            }
        }
        text
    }
}

fn take_char(rest: &mut &str) -> Option<char> {
    let next = rest.chars().next()?;
    *rest = &rest[next.len_utf8()..];
    Some(next)
}

/// Takes the longest run of digits whose value is at most `max`.
fn take_number(rest: &mut &str, max: usize) -> Option<usize> {
    let digits = rest.bytes().take_while(u8::is_ascii_digit).count();
    let (number, length) = (1..=digits).rev().find_map(|length| {
        let number: usize = rest[..length].parse().ok()?;
        (number <= max).then_some((number, length))
    })?;
    *rest = &rest[length..];
    Some(number)
}

#[cfg(test)]
mod tests {
    use super::*;

    /// `ci/e2e/test_kerberos.py` compares mappings like these with Apache ZooKeeper's.
    #[test]
    fn principals_map_as_in_zookeeper() {
        let store = "RULE:[2:$1@$0](hbase@.*)s/.*/store/";
        for (rules, removed, principal, expected) in [
            ("DEFAULT", "", "hbase/n1@A", "hbase/n1@A"),
            ("DEFAULT", "host", "hbase/n1@A", "hbase@A"),
            ("DEFAULT", "realm", "hbase/n1@A", "hbase/n1"),
            ("DEFAULT", "host realm", "hbase/n1@A", "hbase"),
            ("DEFAULT", "host realm", "hbase/n1@B", "hbase/n1@B"),
            ("DEFAULT", "host realm", "hbase@a", "hbase@a"),
            ("", "host realm", "hbase@A", "hbase@A"),
            (store, "", "hbase/n1@A", "store/n1@A"),
            (store, "host realm", "alice@A", "alice@A"),
            (store, "host realm", "xhbase/n1@A", "xhbase/n1@A"),
            ("RULE:[1:$1](a|b)s/.+/x/", "realm", "ab@A", "ab@A"),
            ("RULE:[1:$1@$0] DEFAULT", "realm", "alice@A", "alice@A"),
            ("RULE:[1:$1]RULE:[2:$2-$1]", "host realm", "a/b@B", "b-a"),
            ("RULE:[1:$1](b)\n DEFAULT", "realm", "a@A", "a"),
            ("RULE:[1:$1]s/a/x/", "realm", "banana@A", "bxnana"),
            ("RULE:[1:$1]s/a/x/g", "realm", "banana@A", "bxnxnx"),
            ("RULE:[1:$1]s/.*/x/g", "realm", "bob@A", "xx"),
            ("RULE:[1:$1]s/x*/-/g", "realm", "éx@A", "-é--"),
            (r"RULE:[1:$1]s/(b)(x)?/$2$11a\$/", "realm", "b@A", "b1a$"),
            ("RULE:[1:$1]s/(?<n>.)o/${n}/", "realm", "bob@A", "bb"),
        ] {
            let mapping = Mapping {
                rules: Rules::parse(rules).expect(rules),
                default_realm: "A".to_string(),
                removes_host: removed.contains("host"),
                removes_realm: removed.contains("realm"),
            };
            let id = mapping.id(&Principal::parse(principal, "").unwrap());
            assert_eq!(id, expected, "{principal} with {rules} without {removed}");
        }
    }

    #[test]
    fn rules_that_would_not_behave_as_in_java_are_rejected() {
        for (rules, expected) in [
            ("DEFAULT default", "at \"default\": expected DEFAULT"),
            ("RULE:[1:$1]s/a/b//L", "at \"/L\""),
            ("RULE:[1:$2]", "$0 to $1 in the format"),
            ("RULE:[1:$1]s/a/$1/", "$0 to $0"),
            ("RULE:[1:$1](a", "expected DEFAULT"),
            ("RULE:[1:$1](a*+a)", "possessive"),
            ("RULE:[1:$1]([[:alpha:]])", "nested"),
            (r"RULE:[1:$1](\<a)", r"\< is not supported"),
            ("RULE:[1:$1]s/(?!a)/b/", "look-around"),
        ] {
            let error = Rules::parse(rules).expect_err(rules).to_string();
            assert!(error.contains(expected), "{rules}: {error}");
        }
    }
}
