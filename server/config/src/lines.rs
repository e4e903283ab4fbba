//! The lines of `zoo.cfg` and of the dynamic configuration file, before their values are parsed.

use super::keys::{Effect, effect};
use super::{ConfigError, Result, flags, invalid};
use gamekeeper_text::{SETTINGS_BYTES_MAX, java};
use gamekeeper_tokio::properties::{self, Property};
use std::collections::BTreeMap;
use std::io::Read;
use std::path::Path;

/// Returns the value of each key in a configuration file. With the `path` of a server's `zoo.cfg`,
/// the result includes that server's JVM flags.
///
/// The values are not validated, and flags that cannot be evaluated are omitted, because the server
/// reports both when it starts.
///
/// # Errors
/// The text is not a properties file.
pub fn list_settings(text: impl Read, path: Option<&Path>) -> Result<BTreeMap<String, String>> {
    let bytes = gamekeeper_text::read_to_end(text, SETTINGS_BYTES_MAX)
        .map_err(|error| ConfigError(error.to_string()))?;
    let flags = path
        .and_then(|path| flags::read(path).ok())
        .unwrap_or_default();
    let flags = flags
        .into_iter()
        .filter_map(|(key, value)| Some((key, value?)));
    let lines = read(&bytes)?.into_iter().map(|line| (line.key, line.value));
    Ok(flags.chain(lines).collect())
}

/// Parses `zoo.cfg` into trimmed properties, whose keys lack the prefix `zookeeper.`.
pub(crate) fn read(bytes: &[u8]) -> Result<Vec<Property>> {
    let mut all = Vec::new();
    for written in properties::read(bytes).or_else(invalid)? {
        check_directory(&written)?;
        let mut property = written.trimmed();
        let Property { line, key, .. } = &property;
        if key.starts_with("zookeeper.") && (key.ends_with(".skipACL") || key.contains(".super")) {
            return invalid(format!(
                "line {line}: ZooKeeper ignores {key} in this file: remove the line, or remove the \
                 prefix `zookeeper.` to grant this privilege"
            ));
        }
        property
            .check_visible(|key| {
                matches!(
                    effect(without_prefix(key), ""),
                    Effect::Supported | Effect::Error(_)
                )
            })
            .or_else(invalid)?;
        property.key = without_prefix(key).to_string();
        all.push(property);
    }
    properties::check_servers_are_unique(&all).or_else(invalid)?;
    Ok(all)
}

/// Parses the dynamic configuration file.
pub(crate) fn read_dynamic(bytes: &[u8]) -> Result<Vec<Property>> {
    let all = properties::read_members(bytes).or_else(invalid)?;
    match all.iter().find(|property| property.key == "version") {
        Some(Property { line, .. }) => invalid(format!(
            "line {line}: a dynamic configuration file has no version: remove the line"
        )),
        None => Ok(all),
    }
}

fn without_prefix(key: &str) -> &str {
    key.strip_prefix("zookeeper.").unwrap_or(key)
}

/// Rejects the line of a directory if Java and Unicode disagree on the spaces around its key or its
/// value. The data may be under either name, and the server would start empty under the other.
fn check_directory(Property { line, key, value }: &Property) -> Result<()> {
    let name = without_prefix(java::trim(key));
    let is_plain = |text: &str| java::trim(text) == text.trim();
    if !["dataDir", "dataLogDir"].contains(&name) || is_plain(key) && is_plain(value) {
        return Ok(());
    }
    invalid(format!(
        "line {line}: {}={} has a control character or a space outside ASCII at one end, so the \
         directory is ambiguous: find the one that contains the data, and write its name with a / \
         at the end. The file is read as ISO 8859-1",
        properties::escape(key),
        properties::escape(value)
    ))
}
