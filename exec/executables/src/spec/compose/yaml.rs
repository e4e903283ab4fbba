//! Reads the structure of a Compose file, for what the output of Compose omits.

use libyaml_safer::{Error, EventData, Parser};
use std::collections::BTreeMap;
use std::rc::Rc;

const MERGE_KEY: &str = "<<";

/// A scalar, a sequence or a mapping. An alias shares the node of its anchor.
#[derive(Default)]
pub(super) struct Node {
    /// The position in the file, in bytes.
    pub(super) offset: usize,
    pub(super) tag: Option<String>,
    /// The value of a scalar.
    pub(super) text: String,
    /// The items of a sequence.
    items: Option<Vec<Rc<Node>>>,
    /// The keys and values of a mapping, followed by those that it inherits through `<<`.
    pub(super) entries: Vec<(Rc<Node>, Rc<Node>)>,
}

impl Node {
    /// Returns the key and the value of an entry.
    pub(super) fn entry(&self, name: &str) -> Option<&(Rc<Node>, Rc<Node>)> {
        self.entries.iter().find(|(key, _)| key.text == name)
    }

    pub(super) fn get(&self, name: &str) -> Option<&Rc<Node>> {
        self.entry(name).map(|(_, value)| value)
    }

    /// Returns the items of a sequence, or any other node as the only item.
    pub(super) fn as_list(self: &Rc<Node>) -> &[Rc<Node>] {
        self.items.as_deref().unwrap_or(std::slice::from_ref(self))
    }

    fn resolve_merge_keys(&mut self) {
        let merged = Vec::from_iter(
            self.entries
                .extract_if(.., |(key, _)| key.text == MERGE_KEY),
        );
        let parents = merged.iter().flat_map(|(_, value)| value.as_list());
        for (key, value) in parents.flat_map(|it| &it.entries) {
            if self.entry(&key.text).is_none() {
                self.entries.push((key.clone(), value.clone()));
            }
        }
    }
}

/// A parsed file.
pub(super) struct File {
    pub(super) text: String,
    pub(super) documents: Vec<Rc<Node>>,
}

impl File {
    /// # Errors
    ///
    /// If the text is not YAML.
    pub(super) fn parse(text: &str) -> Result<File, Error> {
        // The parser's positions do not count a byte order mark.
        let mut text = text.trim_start_matches('\u{feff}').to_string();
        if !text.ends_with('\n') {
            text.push('\n');
        }
        let mut parser = Parser::new();
        parser.set_input(text.as_bytes());
        let documents = read_nodes(&mut parser, &mut BTreeMap::new())?;
        Ok(File { text, documents })
    }
}

/// Reads up to the end of the current sequence, mapping or file.
fn read_nodes(
    parser: &mut Parser<&[u8]>,
    anchors: &mut BTreeMap<String, Rc<Node>>,
) -> Result<Vec<Rc<Node>>, Error> {
    let mut nodes = Vec::new();
    loop {
        let event = parser.parse()?;
        let mut node = Node {
            offset: event.start_mark.index as usize,
            ..Node::default()
        };
        let anchor = match event.data {
            EventData::StreamStart { .. }
            | EventData::DocumentStart { .. }
            | EventData::DocumentEnd { .. } => continue,
            EventData::StreamEnd | EventData::SequenceEnd | EventData::MappingEnd => {
                return Ok(nodes);
            }
            EventData::Alias { anchor } => {
                // Compose rejects an undefined alias.
                nodes.push(anchors.get(&anchor).cloned().unwrap_or_default());
                continue;
            }
            EventData::Scalar {
                anchor, tag, value, ..
            } => {
                node.tag = tag;
                node.text = value;
                anchor
            }
            EventData::SequenceStart { anchor, tag, .. } => {
                node.tag = tag;
                node.items = Some(read_nodes(parser, anchors)?);
                anchor
            }
            EventData::MappingStart { anchor, tag, .. } => {
                node.tag = tag;
                let children = read_nodes(parser, anchors)?;
                node.entries = children
                    .chunks(2)
                    .map(|it| (it[0].clone(), it[1].clone()))
                    .collect();
                node.resolve_merge_keys();
                anchor
            }
        };
        let node = Rc::new(node);
        anchors.extend(anchor.map(|name| (name, node.clone())));
        nodes.push(node);
    }
}
