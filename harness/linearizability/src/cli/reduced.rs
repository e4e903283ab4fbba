//! The file that `--reduce` writes.
//!
//! A reduced history has the format of a recording, which must never be replaced. The file therefore
//! begins with a mark, which the readers of its format ignore.

use std::io;
use std::path::{Path, PathBuf};

const TSV_MARK: &str = "# Reduced history:";
const EDN_MARK: &str = "; Reduced history\n";
const ZOOKEEPER_MARK: &str = r#"{"reduced":true,"#;

/// Checks that `path` is writable, and that writing would destroy neither one of `inputs` nor
/// another history.
pub(super) fn check(path: &Path, inputs: &[PathBuf]) -> Result<(), String> {
    let inputs = Vec::from_iter(inputs.iter().map(|input| match input.to_str() {
        Some("-") => Path::new("/dev/stdin"),
        _ => input,
    }));
    let is_reduced = || {
        [TSV_MARK, EDN_MARK, ZOOKEEPER_MARK]
            .iter()
            .any(|mark| gamekeeper_output::starts_with(path, mark))
    };
    gamekeeper_output::check(path, &inputs, "a reduced history", is_reduced)
        .map_err(|error| describe(path, &error))
}

/// Writes a private file, because the history has the data of the original.
pub(super) fn write(path: &Path, history: &[u8]) -> Result<(), String> {
    let (mark, rest) = match history {
        [b'#', columns @ ..] => (TSV_MARK, columns),
        [b'{', b'"', ..] => (ZOOKEEPER_MARK, &history[1..]),
        _ => (EDN_MARK, history),
    };
    gamekeeper_output::write_private(path, &[mark.as_bytes(), rest].concat())
        .map_err(|error| describe(path, &error))
}

fn describe(path: &Path, error: &io::Error) -> String {
    let path = path.display();
    format!("cannot write {path}: {error}; choose another file for --reduce")
}
