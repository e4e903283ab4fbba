//! Merges the `x-sim` sections of several files.
//!
//! Some versions of Compose merge extensions, and others, such as 2.26, keep only the last one. So
//! each section gets a key of its own in a copy of its file, Compose resolves the variables and
//! anchors of the copies, and this module merges the results by Compose's usual rules.

use libyaml_safer::{Error, Event, EventData, Parser};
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
    ///
    /// # Errors
    ///
    /// If the text is not YAML.
    pub(super) fn separate(&mut self, text: &str) -> Result<String, Error> {
        // The parser's positions do not count a byte order mark.
        let mut text = text.trim_start_matches('\u{feff}').to_string();
        if !text.ends_with('\n') {
            text.push('\n');
        }
        let first = self.0.len();
        let mut parser = Parser::new();
        parser.set_input(text.as_bytes());
        loop {
            let event = parser.parse()?;
            if event.data == EventData::StreamEnd {
                break;
            }
            self.read_node(&mut parser, &event, &[])?;
        }
        // Going backwards keeps the remaining positions valid.
        for (index, section) in self.0.iter().enumerate().skip(first).rev() {
            let rest = text.split_off(section.offset);
            text += &rest.replacen(KEY, &unique_key(index), 1);
        }
        Ok(text)
    }

    /// Reads the rest of the node at `path`, whose first event is `start`.
    fn read_node(
        &mut self,
        parser: &mut Parser<&[u8]>,
        start: &Event,
        path: &[String],
    ) -> Result<(), Error> {
        let (tag, end) = match &start.data {
            EventData::Scalar { tag, .. } => (tag, None),
            EventData::SequenceStart { tag, .. } => (tag, Some(EventData::SequenceEnd)),
            EventData::MappingStart { tag, .. } => (tag, Some(EventData::MappingEnd)),
            _ => return Ok(()),
        };
        if tag
            .as_deref()
            .is_some_and(|it| DISCARDING_TAGS.contains(&it))
            && path.first().is_some_and(|it| it == KEY)
        {
            let section = self.0.last_mut().expect("a key precedes its value");
            section.discarded.push(path.into());
        }
        let Some(end) = end else {
            return Ok(());
        };
        loop {
            let mut event = parser.parse()?;
            if event.data == end {
                return Ok(());
            }
            // An item of a list has no name, so it discards nothing.
            let mut name = String::new();
            if end == EventData::MappingEnd {
                if let EventData::Scalar { value, .. } = &event.data {
                    name = value.clone();
                }
                if path.is_empty() && name == KEY {
                    self.0.push(Section {
                        offset: event.start_mark.index as usize,
                        discarded: Vec::new(),
                    });
                }
                event = parser.parse()?;
            }
            self.read_node(parser, &event, &[path, &[name]].concat())?;
        }
    }

    pub(super) fn are_several(&self) -> bool {
        self.0.len() > 1
    }

    /// Returns the merged section, from Compose's output for the texts of [`Self::separate`].
    pub(super) fn merge(&self, mut config: Value) -> Value {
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
