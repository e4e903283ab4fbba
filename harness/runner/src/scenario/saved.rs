//! Completes the scenarios that earlier versions have saved.
//!
//! A saved scenario sets every key that its version had. A key that it lacks must not be generated
//! from the seed, because the scenario would then describe another run.

use toml::{Table, Value};

/// Gives `saved` every value of the TOML text `defaults` that it lacks. A list with one table
/// applies to each element of the saved list. Returns the paths of the keys that were added.
///
/// # Panics
///
/// If `defaults` is not TOML.
pub fn add_defaults(saved: &mut Table, defaults: &str) -> Vec<String> {
    let defaults = toml::from_str(defaults).expect("the defaults are valid TOML");
    let mut added = Vec::new();
    add_within("", saved, &defaults, &mut added);
    added
}

fn add_within(prefix: &str, saved: &mut Table, defaults: &Table, added: &mut Vec<String>) {
    for (key, default) in defaults {
        let path = format!("{prefix}{key}");
        match (default, element_defaults(default)) {
            (Value::Table(defaults), _) => {
                let inner = saved.entry(key).or_insert_with(|| {
                    added.push(path.clone());
                    Table::new().into()
                });
                if let Value::Table(inner) = inner {
                    add_within(&format!("{path}."), inner, defaults, added);
                }
            }
            (_, Some(defaults)) => {
                let elements = saved.get_mut(key).and_then(Value::as_array_mut);
                for (index, element) in elements.into_iter().flatten().enumerate() {
                    if let Value::Table(element) = element {
                        add_within(&format!("{path}[{index}]."), element, defaults, added);
                    }
                }
            }
            _ if saved.contains_key(key) => {}
            _ => {
                saved.insert(key.clone(), default.clone());
                added.push(path);
            }
        }
    }
}

fn element_defaults(default: &Value) -> Option<&Table> {
    default.as_array()?.first()?.as_table()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_missing_values_are_added() {
        let parse = |text| toml::from_str::<Table>(text).unwrap();
        let mut saved = parse("a = 1\nsizes.b = 2\nlist = [{ c = 3 }, {}]");
        let defaults =
            "a = 0\nnew.d = []\nsizes = { b = 0, e = 0 }\nlist = [{ c = 0 }]\nabsent = [{ f = 0 }]";
        let mut added = add_defaults(&mut saved, defaults);
        let expected = "a = 1\nnew.d = []\nsizes = { b = 2, e = 0 }\nlist = [{ c = 3 }, { c = 0 }]";
        assert_eq!(saved, parse(expected));
        added.sort();
        assert_eq!(added, ["list[1].c", "new", "new.d", "sizes.e"]);
    }
}
