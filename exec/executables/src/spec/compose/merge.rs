//! Merges the `x-sim` sections of several files.
//!
//! Some versions of Compose merge extensions, and others, such as 2.26, keep only the last one. So
//! each section gets a key of its own in a copy of its file, Compose resolves the variables and
//! anchors of the copies, and this module merges the results by Compose's usual rules.

use super::yaml::{File, Node};
use serde_json::Value;

pub(super) const KEY: &str = "x-sim";
/// The tags with which a file discards the value of earlier files.
const DISCARDING_TAGS: [&str; 2] = ["!reset", "!override"];

/// The `x-sim` sections of a project, in the order of their files.
#[derive(Default)]
pub(super) struct Sections(Vec<Section>);

struct Section {
    /// The position of the key in its file, in bytes.
    offset: usize,
    /// The paths of the values with one of [`DISCARDING_TAGS`]. Each starts with [`KEY`].
    discarded: Vec<Vec<String>>,
}

impl Sections {
    /// Adds the sections of a file, and returns its text with a unique key for each of them.
    pub(super) fn separate(&mut self, file: File) -> String {
        let mut text = file.text;
        let first = self.0.len();
        // The key may be within an anchor that the top level inherits through `<<`.
        for (key, value) in file.documents.iter().filter_map(|it| it.entry(KEY)) {
            if self.0[first..].iter().all(|it| it.offset != key.offset) {
                self.0.push(Section {
                    offset: key.offset,
                    discarded: discarded_paths(value, &[KEY.into()]),
                });
            }
        }
        self.0[first..].sort_by_key(|it| it.offset);
        // Going backwards keeps the remaining positions valid.
        for (index, section) in self.0.iter().enumerate().skip(first).rev() {
            let rest = text.split_off(section.offset);
            text += &rest.replacen(KEY, &unique_key(index), 1);
        }
        text
    }

    pub(super) fn are_several(&self) -> bool {
        self.0.len() > 1
    }

    /// Returns the merged section, from Compose's output for the texts of [`Self::separate`].
    pub(super) fn merge(&self, mut config: Value) -> Value {
        // Renaming a key uncovers any inherited section that it has shadowed.
        config[KEY] = Value::Null;
        for (index, section) in self.0.iter().enumerate() {
            for path in &section.discarded {
                let (name, above) = path.split_last().expect("a path starts with the key");
                let parent = above
                    .iter()
                    .try_fold(&mut config, |it, key| it.get_mut(key));
                if let Some(Value::Object(parent)) = parent {
                    parent.remove(name);
                }
            }
            let later = config[unique_key(index)].take();
            merge_value(&mut config[KEY], later);
        }
        config[KEY].take()
    }
}

/// Returns the paths of the values with one of [`DISCARDING_TAGS`] in the node at `path`.
fn discarded_paths(node: &Node, path: &[String]) -> Vec<Vec<String>> {
    if node
        .tag
        .as_deref()
        .is_some_and(|it| DISCARDING_TAGS.contains(&it))
    {
        return vec![path.into()];
    }
    let mut paths = Vec::new();
    for (key, value) in &node.entries {
        let mut below = path.to_vec();
        below.push(key.text.clone());
        paths.extend(discarded_paths(value, &below));
    }
    paths
}

fn unique_key(index: usize) -> String {
    format!("{KEY}-section-{index}")
}

/// Merges mappings by key, appends the new items of a list, and replaces any other value.
fn merge_value(earlier: &mut Value, later: Value) {
    match (earlier, later) {
        (_, Value::Null) => {}
        (Value::Object(earlier), Value::Object(later)) => {
            for (key, value) in later {
                merge_value(earlier.entry(key).or_insert(Value::Null), value);
            }
        }
        (Value::Array(earlier), Value::Array(mut later)) => {
            later.retain(|it| !earlier.contains(it));
            earlier.append(&mut later);
        }
        (earlier, later) => *earlier = later,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_section_that_takes_effect_is_renamed() {
        for text in [
            "x-a: &a {KEY: 1}\n<<: *a\n",
            "x-a: &a {KEY: 1}\nx-b: &b {<<: *a}\n<<: [*b, {x-sim: 2}]\n",
            "x-a: &a {x-sim: 1}\n<<: *a\nKEY: 2\n",
            "x-a: &a {x-sim: 1}\n",
        ] {
            let file = File::parse(&text.replace("KEY", KEY)).unwrap();
            assert_eq!(
                Sections::default().separate(file),
                text.replace("KEY", &unique_key(0))
            );
        }
    }
}
