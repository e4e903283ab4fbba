//! Generates `open.sh`, which starts a server natively on a copy of an exported disk.
//!
//! The script rewrites paths instead of mounting the copy, because many distributions and containers
//! allow no user namespaces.

use crate::run::recorder::Launch;
use crate::spec::image::{ASSERTIONS, SDK_OUTPUT, text_mode};
use crate::spec::system::SystemSpec;
use gamekeeper_linux::disk::below;
use gamekeeper_linux::inputs::CHECKOUT_MOUNT;
use gamekeeper_runner::scenario::quoted;
use std::path::Path;

const HEADER: &str = "#!/bin/sh
# open.sh              Start the server on a temporary copy of files/
# open.sh -OPTION...   The same, with these arguments appended to the server's command
# open.sh COMMAND...   Run another command in the copy
# Set SYSTEM_DIR to use another version of the files in ../system.
set -eu

";

/// The environment and the arguments follow.
const START: &str = r#"
case ${1-} in
'') set -- /bin/sh -c "$(relocated "$command")" ;;
-*) set -- /bin/sh -c "$(relocated "$command") \"\$@\"" sh "$@" ;;
esac
exec env -i \
"#;

pub(super) fn generate(spec: &SystemSpec, launch: &Launch) -> String {
    let node = &launch.node;
    let absolute = |path: &String| {
        let path = Path::new(&node.data[0]).join(path);
        below(Path::new("/"), &path).display().to_string()
    };
    let data = Vec::from_iter(node.data.iter().map(absolute));
    let mut patterns = Vec::from_iter(data.iter().map(|path| pattern(path)));
    let mut files = String::new();
    for (path, text) in &node.files {
        let path = absolute(path);
        if data.iter().any(|data| Path::new(&path).starts_with(data)) {
            files += &format!("adapt_file {}\n", quoted(&path));
        } else {
            let mode = text_mode(text.as_bytes());
            files += &format!("create_file {} {mode:o} {}\n", quoted(&path), quoted(text));
            patterns.push(pattern(&path));
        }
    }
    let mut command = node.main_command().to_script();
    if let Some(directory) = &node.directory {
        command = format!("cd {} || exit; {command}", quoted(directory));
    }
    let mut script = HEADER.to_string();
    for (name, value) in [
        ("command", &command),
        ("directory", &data[0]),
        ("path_pattern", &patterns.join("|")),
        ("system_pattern", &pattern(&spec.mounted_directory())),
        ("checkout_pattern", &pattern(CHECKOUT_MOUNT)),
        ("checkout", &spec.inputs.checkout.display().to_string()),
        ("address_pattern", &pattern(&launch.ip.to_string())),
    ] {
        script += &format!("{name}={}\n", quoted(value));
    }
    script += include_str!("open.sh");
    script += &files;
    script += START;
    for variable in &launch.env {
        let variable = variable
            .replace(ASSERTIONS, "/dev/stdout")
            .replace(SDK_OUTPUT, ".");
        script += &format!("    \"$(relocated {})\" \\\n", quoted(&variable));
    }
    script + "    \"$@\"\n"
}

/// Escapes a text for an extended regular expression of `sed`, with `#` as the delimiter.
fn pattern(text: &str) -> String {
    let escape = |c: char| {
        r"\.[()*+?{|^$#"
            .contains(c)
            .then_some('\\')
            .into_iter()
            .chain([c])
    };
    text.chars().flat_map(escape).collect()
}
