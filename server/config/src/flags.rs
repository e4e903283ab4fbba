//! Settings that ZooKeeper receives as JVM flags (`-Dkey=value`).
//!
//! Deployment tools put them into environment variables, or into the shell scripts that ZooKeeper's
//! `zkEnv.sh` or Debian's init script sources. The scripts are parsed and never executed, because
//! `gamekeeper check` may run with more privileges than their owner.
//!
//! An overlooked flag could leave a server without authentication, so any construct that could hide
//! a flag from the parser is an error.

use super::script::{self, OPAQUE, UNKNOWN, Variables};
use super::{ConfigError, Result, invalid, is_same_dir};
use gamekeeper_text::SETTINGS_BYTES_MAX;
use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::{env, io};

/// The variables with JVM flags, in the order in which the JVM applies them.
const VARIABLES: [&str; 8] = [
    "JAVA_TOOL_OPTIONS",
    "JDK_JAVA_OPTIONS",
    "JAVA_OPTS",
    "SERVER_JVMFLAGS",
    "JVMFLAGS",
    "EXTRA_ARGS",
    "KAFKA_OPTS",
    "_JAVA_OPTIONS",
];

/// Prefixes of the flags that name a file with more flags.
const FLAG_FILES: [&str; 3] = ["@", "-XX:Flags=", "-XX:VMOptionsFile="];

/// The scripts beside `zoo.cfg`, in the order in which ZooKeeper sources them.
const SCRIPTS: [&str; 2] = ["zookeeper-env.sh", "java.env"];

/// Debian's script beside `zoo.cfg`, and the one that its init script sources afterwards.
const DEBIAN_SCRIPTS: [&str; 2] = ["environment", "/etc/default/zookeeper"];

/// Prefixes of the settings whose properties do not begin with `zookeeper.`.
const UNPREFIXED: [&str; 11] = [
    "com.sun.net.ssl.checkRevocation",
    "java.net.preferIPv4Stack",
    "java.security.auth.login.config",
    "java.security.krb5.conf",
    "java.security.krb5.realm",
    "java.security.properties",
    "javax.net.ssl.",
    "jdk.tls.",
    "jute.",
    "readonlymode.",
    "znode.",
];

/// Prefixes of the `zookeeper.` properties that configure only the JVM's logging or a client.
const UNRELATED: [&str; 5] = ["console.", "jmx.", "log.", "root.logger", "server."];

/// Settings by key. The value is `None` if it depends on a command or a condition in a script.
pub(crate) type Flags = BTreeMap<String, Option<String>>;

/// Reads the flags that apply to the configuration file at `path`.
pub(crate) fn read(path: &Path) -> Result<Flags> {
    flags(&evaluate(path, environment())?)
}

/// One line for each variable from which [`read`] takes settings, with their keys.
pub(crate) fn describe_sources(path: &Path) -> Vec<String> {
    let variables = evaluate(path, environment()).unwrap_or_default();
    let line = |(name, value): (String, String)| {
        let keys = flags(&[(name.clone(), value)].into()).ok()?.into_keys();
        let keys = Vec::from_iter(keys).join(", ");
        (!keys.is_empty()).then(|| format!("note: {name} sets {keys}"))
    };
    variables.into_iter().filter_map(line).collect()
}

fn environment() -> Variables {
    env::vars_os()
        .filter_map(|(name, value)| {
            Some((name.into_string().ok()?, value.to_string_lossy().into()))
        })
        .collect()
}

/// The scripts that apply to a configuration directory, in the order in which they are sourced.
fn scripts(dir: &Path) -> impl Iterator<Item = PathBuf> {
    let is_debian = dir.join(DEBIAN_SCRIPTS[0]).is_file();
    let debian_scripts: &[&str] = if is_debian { &DEBIAN_SCRIPTS } else { &[] };
    debian_scripts
        .iter()
        .chain(&SCRIPTS)
        .map(|name| dir.join(name))
}

/// Applies the assignments in the scripts of the configuration file at `path`.
pub(crate) fn evaluate(path: &Path, mut variables: Variables) -> Result<Variables> {
    let beside = path.with_file_name(".");
    let named = variables.entry("ZOOCFGDIR".to_string());
    let named = PathBuf::from(&named.or_insert(beside.display().to_string()));
    let mut dirs = vec![named, beside];
    dirs.retain(|dir| !dir.as_os_str().is_empty());
    dirs.dedup_by(|a, b| is_same_dir(a, b));
    for script in dirs
        .iter()
        .flat_map(|dir| scripts(dir.components().as_path()))
    {
        match gamekeeper_text::read(&script, SETTINGS_BYTES_MAX) {
            Ok(text) => {
                script::assign(&text.replace("\r\n", "\n"), &mut variables).map_err(|line| {
                    ConfigError(format!(
                        "{}: line {line}: this statement may set JVM flags, but the script is not \
                     executed: replace the statement with plain assignments, or move its settings \
                     to zoo.cfg and remove it",
                        script.display()
                    ))
                })?
            }
            Err(error) if error.kind() == io::ErrorKind::NotFound => {}
            Err(error) => {
                let script = script.display();
                return Err(ConfigError(format!("cannot read {script}: {error}")));
            }
        }
    }
    Ok(variables)
}

pub(crate) fn flags(variables: &Variables) -> Result<Flags> {
    let mut flags = Flags::new();
    for name in VARIABLES {
        let value = variables.get(name).map_or("", String::as_str);
        if value.contains(OPAQUE) {
            return invalid(format!(
                "{name} depends on a command, function, loop or expansion in a script such as \
                 java.env, which is not executed: assign it literal flags, or move its \
                 settings to zoo.cfg and remove the statement"
            ));
        }
        // The JVM reads the `_OPTIONS` variables itself, and honors quotes in them.
        for word in split(value, name.ends_with("_OPTIONS")) {
            let word = word.trim_start_matches(UNKNOWN);
            if may_hide_a_flag(word) {
                let shown = word.split('=').next().unwrap_or_default();
                return invalid(format!(
                    "{name}: cannot tell which settings {} contains: write each one as a literal \
                     -Dkey=value, or move them to zoo.cfg and remove this flag",
                    shown.replace(UNKNOWN, "")
                ));
            }
            flags.extend(setting(word));
        }
    }
    Ok(flags)
}

/// Splits at whitespace. If `has_quotes` is set, quotes protect whitespace and are removed.
fn split(value: &str, has_quotes: bool) -> Vec<String> {
    let mut words = Vec::new();
    let mut word = String::new();
    let mut quote = None;
    for char in value.chars() {
        match quote {
            Some(open) if open == char => quote = None,
            None if has_quotes && matches!(char, '"' | '\'') => quote = Some(char),
            None if char.is_ascii_whitespace() => words.push(std::mem::take(&mut word)),
            _ => word.push(char),
        }
    }
    words.push(word);
    words
}

fn may_hide_a_flag(word: &str) -> bool {
    let name = word.split('=').next().unwrap_or_default();
    // A flag that is set under a condition ends with `UNKNOWN`. If the flag has no value, that
    // marker directly follows the name. Remove the marker, because the name itself is known.
    let name = if name == word {
        name.trim_end_matches(UNKNOWN)
    } else {
        name
    };
    name.starts_with("-D") && name.contains(UNKNOWN)
        || has_prefix(word, &FLAG_FILES)
        || word.get(1..).is_some_and(script::mentions_a_setting)
        || !word.starts_with('-') && word.contains("-D")
}

fn has_prefix(text: &str, prefixes: &[&str]) -> bool {
    prefixes.iter().any(|prefix| text.starts_with(prefix))
}

/// The setting in a flag, if it has one.
pub(crate) fn setting(word: &str) -> Option<(String, Option<String>)> {
    let property = word.strip_prefix("-D")?;
    let (name, value) = property.split_once('=').unwrap_or((property, ""));
    let name = name.trim_end_matches(UNKNOWN);
    let key = match name.strip_prefix("zookeeper.") {
        Some(key) => Some(key).filter(|key| !has_prefix(key, &UNRELATED)),
        None => Some(name).filter(|key| has_prefix(key, &UNPREFIXED)),
    }?;
    // Java's own properties accept `-Dkey==FILE`, which means that the file replaces the default
    // files. The second `=` is not part of the path.
    let value = match value.strip_prefix('=') {
        Some(path) if key.starts_with("java.") => path,
        _ => value,
    };
    if word.contains(UNKNOWN) {
        return Some((key.to_string(), None));
    }
    Some((key.to_string(), Some(value.to_string())))
}

#[cfg(test)]
mod tests {
    use super::super::{Diagnostics, ZooCfg};
    use super::*;

    #[test]
    fn file_overrides_jvm_flags_and_a_needed_flag_of_unknown_value_is_an_error() {
        let parse = |line: &str, key: &str, value: Option<&str>| {
            let flags = Flags::from([(key.to_string(), value.map(str::to_string))]);
            let text = format!("dataDir=/nothing\n{line}");
            let cfg = ZooCfg::with_flags(text.as_bytes(), flags, &mut Diagnostics::default());
            cfg.map(|cfg| cfg.accounts.skips_acls)
                .map_err(|error| error.0)
        };
        assert_eq!(parse("", "skipACL", Some("yes")), Ok(true));
        assert_eq!(parse("skipACL=no", "skipACL", Some("yes")), Ok(false));
        assert_eq!(parse("skipACL=no", "skipACL", None), Ok(false));
        assert!(
            parse("", "skipACL", None)
                .unwrap_err()
                .contains("set skipACL in this file")
        );
        assert!(parse("zookeeper.skipACL=yes", "nonsense", None).is_err());
        assert!(parse("", "ssl.crl", None).is_err());
        assert_eq!(parse("", "nonsense", None), Ok(false));
    }

    #[test]
    fn flags_are_read_from_assignments() {
        for (script, expected) in [
            ("", "a=0"),
            (
                "# JVMFLAGS=-Dzookeeper.a=1\necho JVMFLAGS=-Dzookeeper.a=1",
                "a=0",
            ),
            (
                "export JVMFLAGS=\"$JVMFLAGS -Xmx1g \\\n -Dzookeeper.b=x=y\" # c",
                "a=0 b=x=y",
            ),
            (
                "D=/d; JVMFLAGS='-Dzookeeper.b=$D '-Djute.c=${D}/e",
                "b=$D jute.c=/d/e",
            ),
            ("JVMFLAGS+=\" -Dzookeeper.a=${NO:-1}\"", "a=1"),
            (
                "SERVER_JVMFLAGS=\"-Dzookeeper.a=1 -Dzookeeper.b=2\"",
                "a=0 b=2",
            ),
            (
                "KAFKA_OPTS=-Djava.security.auth.login.config==/j",
                "a=0 java.security.auth.login.config=/j",
            ),
            (
                "JVMFLAGS=\"-Dzookeeper.log.dir=/l -Dzookeeper.server.principal=p -Dx=y\"",
                "",
            ),
            (
                "JVMFLAGS=\"-Dzookeeper.a=$(hostname -f) -Dzookeeper.b=`date +%s` -Dzookeeper.c=3\"",
                "a=? b=? c=3",
            ),
            (
                "if [ -f x ]; then\n JVMFLAGS=\"$JVMFLAGS -Dzookeeper.b=1\"\nfi\nKAFKA_OPTS=-Djute.c=2",
                "a=0 b=? jute.c=2",
            ),
            ("[ -f x ] && export JVMFLAGS=-Dzookeeper.a=1", "a=?"),
            ("if x; then D=/d; fi; JVMFLAGS=-Dzookeeper.a=$D/e", "a=?"),
            (
                "D=/c; if x; then D=/d; fi; JVMFLAGS=-Dzookeeper.a=$D/e",
                "a=?",
            ),
            ("declare -x JVMFLAGS=-Dzookeeper.a=1", "a=1"),
            ("typeset JVMFLAGS=-Dzookeeper.a=1; export JVMFLAGS", "a=1"),
            ("[ -n \"$JVMFLAGS\" ] &&\n\n JVMFLAGS=", "a=?"),
            ("JVMFLAGS= true", "a=?"),
            ("JVMFLAGS= | true", "a=?"),
            ("[ -f x ] && return\nJVMFLAGS=", "a=?"),
            (
                "case $X in\n a) JVMFLAGS=;;\nesac; KAFKA_OPTS=-Djute.c=2",
                "a=? jute.c=2",
            ),
            ("E=; JVMFLAGS=-Dzookeeper.a=${E-1}", "a="),
            ("JAVA_TOOL_OPTIONS='\"-Dzookeeper.b=x y\"'", "a=0 b=x y"),
            (
                "JDK_JAVA_OPTIONS='-Dzookeeper.a=1 -Dzookeeper.b=1'",
                "a=0 b=1",
            ),
            ("_JAVA_OPTIONS=-Dzookeeper.a=1", "a=1"),
            (
                "H=$(dirname $(which java)); ulimit -n 9 2>&1\nfor j in *; do C=$C:$j; done",
                "a=0",
            ),
        ] {
            assert_eq!(found(script).as_deref(), Some(expected), "{script}");
        }
    }

    #[test]
    fn shell_syntax_that_may_hide_a_jvm_flag_is_an_error() {
        for script in [
            "export JVMFLAGS=\"$(cat f)\"",
            "F=`cat f`; JVMFLAGS=-Xmx1g$F",
            "JVMFLAGS=$(date; cat f)",
            "JVMFLAGS=${JVMFLAGS:=x}",
            ": ${KAFKA_OPTS:=x}",
            ": ${F:=x}; JVMFLAGS=$F",
            "JVMFLAGS=$1",
            "JVMFLAGS=(a b)",
            "JVMFLAGS[0]=a",
            "JVMFLAGS=\"a",
            ". f",
            "[ -f f ] && source f",
            "eval \"$X\"",
            "export $(cat f)",
            "$(cat f)",
            "read -r F < f; JVMFLAGS=$F",
            "printf -v JVMFLAGS x",
            "unset JVMFLAGS",
            "declare -n R=JVMFLAGS",
            "add_flag -Dzookeeper.b=1",
            "cat <<E\nJVMFLAGS=\nE",
            "(JVMFLAGS=)",
            "f() {\n JVMFLAGS=x\n}\nJVMFLAGS=; f",
            "function f { JVMFLAGS=x; }",
            "for F in a; do :; done; JVMFLAGS=$F",
            "readonly JVMFLAGS; JVMFLAGS=",
            "x && K=b; JVMFLAGS=-Dzookeeper.$K=1",
            "x && K=b; JVMFLAGS=${K:--Dzookeeper.b=1}",
            "JVMFLAGS='\"-Dzookeeper.b=1\"'",
            "JDK_JAVA_OPTIONS=@f",
            "JVMFLAGS=-XX:VMOptionsFile=f",
        ] {
            assert_eq!(found(script), None, "{script}");
        }
    }

    /// Evaluates a script and returns the resulting settings, or `None` if the script is rejected.
    fn found(script: &str) -> Option<String> {
        let mut variables = Variables::from([("JVMFLAGS".into(), "-Dzookeeper.a=0".into())]);
        script::assign(script, &mut variables).ok()?;
        let found = flags(&variables)
            .ok()?
            .into_iter()
            .map(|(key, value)| format!("{key}={}", value.as_deref().unwrap_or("?")));
        Some(found.collect::<Vec<_>>().join(" "))
    }
}
