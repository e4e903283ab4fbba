//! Values that the command line gives to a key of a scenario.

use std::fmt;
use std::str::FromStr;
use toml::{Table, Value};

/// One value of one key, written as `timing.tick_ms=200` or `plan[0].for_ms=5000`.
#[derive(Clone, PartialEq, Debug)]
pub struct Setting {
    pub key: String,
    pub value: Value,
}

/// Several values of one key, written as `timing.tick_ms=200,2000`.
#[derive(Clone, PartialEq, Debug)]
pub struct Variation(pub Vec<Setting>);

impl Setting {
    /// Writes the value into the table of a scenario file, and adds the tables that lead to it.
    pub(super) fn apply(&self, file: &mut Table) -> Result<(), String> {
        let mut root = Value::Table(file.clone());
        let mut place = &mut root;
        let mut path = String::new();
        for step in self.key.split('.') {
            let (name, indices) = step.split_at(step.find('[').unwrap_or(step.len()));
            let table = place.as_table_mut().ok_or_else(|| {
                format!("`{path}` is not a table; name an element of a list as in `plan[0]`")
            })?;
            place = table.entry(name).or_insert(Table::new().into());
            path += if path.is_empty() { "" } else { "." };
            path += name;
            for index in indices.split_inclusive(']') {
                path += index;
                let element = parse_index(index).and_then(|index| place.get_mut(index));
                place = element.ok_or_else(|| {
                    format!("the scenario file has no `{path}`; the first element of a list is [0]")
                })?;
            }
        }
        *place = self.value.clone();
        *file = root
            .try_into()
            .expect("a key has a name, so the root remains a table");
        Ok(())
    }

    /// Returns a short form of the value for a file name. Different values get different forms.
    pub(crate) fn slug(&self) -> String {
        const CHARS_MAX: usize = 24;
        let text = self.value.to_string();
        let word = self.value.as_str().unwrap_or(&text);
        if word.len() <= CHARS_MAX && word.chars().all(is_word_char) {
            word.into()
        } else {
            format!("{:08x}", crc32fast::hash(text.as_bytes()))
        }
    }
}

fn is_word_char(c: char) -> bool {
    c.is_ascii_alphanumeric() || matches!(c, '-' | '_')
}

/// Parses `[2]`. Another spelling of the number would not match the keys that a file has.
fn parse_index(text: &str) -> Option<usize> {
    let index = text.strip_prefix('[')?.strip_suffix(']')?.parse().ok()?;
    (format!("[{index}]") == text).then_some(index)
}

/// Parses TOML values between commas. A word needs no quotes, which a shell would remove.
fn parse_values(text: &str) -> Option<Vec<Value>> {
    if let Ok(Value::Array(values)) = format!("[{text}]").parse() {
        return Some(values);
    }
    let parse = |word: &str| {
        let is_word = !word.is_empty() && word.chars().all(|c| is_word_char(c) || c == ' ');
        word.parse().ok().or(is_word.then(|| word.into()))
    };
    text.split(',').map(str::trim).map(parse).collect()
}

impl FromStr for Variation {
    type Err = String;

    fn from_str(text: &str) -> Result<Variation, String> {
        let malformed = || "use a key and its values, as in timing.tick_ms=200".to_string();
        let (key, values) = text.split_once('=').ok_or_else(malformed)?;
        let key = key.trim();
        let values = parse_values(values).ok_or_else(malformed)?;
        if values.is_empty() || key.split('.').any(|step| !step.starts_with(is_word_char)) {
            return Err(malformed());
        }
        if key == "seed" {
            return Err("use --seed or --seeds to choose seeds".into());
        }
        let mut settings = Vec::new();
        for value in values {
            let key = key.into();
            let setting = Setting { key, value };
            if settings.contains(&setting) {
                return Err(format!("{} is listed twice", setting.value));
            }
            settings.push(setting);
        }
        Ok(Variation(settings))
    }
}

impl FromStr for Setting {
    type Err = String;

    fn from_str(text: &str) -> Result<Setting, String> {
        let Variation(settings) = text.parse()?;
        let [setting] = settings
            .try_into()
            .map_err(|_| "use one value, or `sweep --vary` for several")?;
        Ok(setting)
    }
}

impl fmt::Display for Setting {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}={}", self.key, self.value)
    }
}

impl fmt::Display for Variation {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        for (index, setting) in self.0.iter().enumerate() {
            match index {
                0 => write!(f, "{setting}")?,
                _ => write!(f, ",{}", setting.value)?,
            }
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn values_are_toml_or_words_and_read_back_as_printed() {
        for (text, printed) in [
            ("a.b=4_000, 6000", "a.b=4000,6000"),
            ("a[1].b=kill-at,server 1", r#"a[1].b="kill-at","server 1""#),
            ("a=[1,2],[3]", "a=[1, 2],[3]"),
            ("a='x,y=z',true", r#"a="x,y=z",true"#),
            ("a={b=1,c=-2}", "a={ b = 1, c = -2 }"),
        ] {
            let variation: Variation = text.parse().unwrap();
            assert_eq!(variation.to_string(), printed);
            assert_eq!(printed.parse(), Ok(variation));
        }
        for text in [
            "", "a", "a=", "=1", "a..b=1", "[0]=1", "a=1,,2", "a=[1", "a=10,1_0", "seed=1",
        ] {
            assert!(text.parse::<Variation>().is_err(), "{text}");
        }
        assert!("a=1,2".parse::<Setting>().is_err());
    }

    #[test]
    fn value_replaces_only_its_key() {
        let apply = |setting: &str| {
            let mut file = toml::toml! { a = [{ b = 1, c = 2 }] };
            setting.parse::<Setting>()?.apply(&mut file)?;
            Ok::<_, String>(Value::Table(file).to_string())
        };
        assert_eq!(apply("a[0].b=5").unwrap(), "{ a = [{ b = 5, c = 2 }] }");
        assert_eq!(
            apply("d.e=5").unwrap(),
            "{ a = [{ b = 1, c = 2 }], d = { e = 5 } }"
        );
        for setting in [
            "a[1].b=5",
            "a.b=5",
            "a[00].b=5",
            "a[0=5",
            "a[0]x=5",
            "d[0]=5",
            "a[0].b.c=5",
        ] {
            assert!(apply(setting).is_err(), "{setting}");
        }
    }
}
