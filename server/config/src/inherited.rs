//! Checks that a takeover keeps the settings that Apache ZooKeeper gets from its service definition.
//! A copy of `zoo.cfg` lacks them, and they may be the ones that require authentication.

use super::file::File;
use super::flags::{self, Flags};
use super::keys::{Effect, SECURITY_KEYS, effect};
use super::script::Variables;
use super::{Diagnostics, Result, ZooCfg, invalid, is_same_dir, properties};
use std::fs;
use std::path::Path;

/// The configuration file of Debian's `zookeeper` package.
pub const DEBIAN_CFG: &str = "/etc/zookeeper/conf/zoo.cfg";

/// Compares `cfg` with the scripts and the security settings of the configuration file `other`, if
/// that has the same `dataDir`.
///
/// # Errors
/// Names the settings that `cfg` lacks, or a script that cannot be understood.
pub fn check_scripts(cfg: &ZooCfg, other: &Path) -> Result<()> {
    let variables = flags::evaluate(other, Variables::new());
    let named = variables.as_ref().ok().and_then(|all| all.get("ZOOCFG"));
    let other = named.map_or(other.to_path_buf(), |name| other.with_file_name(name));
    let bytes = properties::load(&other).unwrap_or_default();
    let lines = properties::read(&bytes).unwrap_or_default();
    let dir = lines.iter().rfind(|line| line.key == "dataDir");
    if !dir.is_some_and(|dir| is_same_dir(dir.trimmed().value.as_ref(), &cfg.data_dir)) {
        return Ok(());
    }
    let mut theirs = flags::flags(&variables?)?;
    let security = lines
        .into_iter()
        .filter(|line| SECURITY_KEYS.contains(&line.key.as_str()));
    theirs.extend(security.map(|line| (line.key, Some(line.value))));
    check(
        cfg,
        theirs,
        &format!("{} and its JAVA_OPTS or JVMFLAGS", other.display()),
    )
}

/// Compares `cfg` with the command line of a running ZooKeeper server.
///
/// # Errors
/// Names the settings that `cfg` lacks.
pub fn check_process(cfg: &ZooCfg, pid: &str) -> Result<()> {
    let words = fs::read(format!("/proc/{pid}/cmdline")).unwrap_or_default();
    let words = String::from_utf8_lossy(&words);
    let flags = words.split('\0').filter_map(flags::setting).collect();
    check(cfg, flags, &format!("the command line of process {pid}"))
}

fn check(cfg: &ZooCfg, mut theirs: Flags, source: &str) -> Result<()> {
    let Some(path) = &cfg.path else {
        return Ok(());
    };
    let shown = path.display();
    let mut diagnostics = Diagnostics::default();
    let text = properties::load(path).or_else(invalid)?;
    let ours = File::parse(&text, flags::read(path)?, &mut diagnostics)?;
    theirs.retain(|key, value| {
        let effect = effect(key, value.as_deref().unwrap_or_default());
        matches!(effect, Effect::Supported | Effect::Error(_)) && !ours.has(key)
    });
    if theirs.is_empty() {
        return Ok(());
    }
    let keys = Vec::from_iter(theirs.into_keys()).join(", ");
    invalid(format!(
        "the takeover would drop settings that Apache ZooKeeper gets from {source}: set {keys} in {shown}. \
         If Gamekeeper rejects one of them as unknown, correct or remove it in ZooKeeper's settings"
    ))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn debian_flags_apply_beside_the_file_and_are_missed_in_a_copy_of_it() {
        let dirs = [(); 2].map(|()| tempfile::tempdir().unwrap());
        let [debian, copy] = dirs.each_ref().map(|dir| dir.path().join("zoo.cfg"));
        let read = |path: &Path, text: &str| {
            fs::write(path, text).unwrap();
            ZooCfg::read(path, &mut Diagnostics::default()).unwrap()
        };
        let script = "JAVA_OPTS='-Xmx1g -Dzookeeper.nio.x=1 -Dzookeeper.audit.enable=true'";
        fs::write(debian.with_file_name("environment"), script).unwrap();
        let cfg = read(&debian, "dataDir=/a");
        assert!(cfg.audit.is_some() && check_scripts(&cfg, &debian).is_ok());
        let error = check_scripts(&read(&copy, "dataDir=/a"), &debian).unwrap_err();
        assert!(error.0.contains("set audit.enable in"), "{error}");
        for text in ["dataDir=/a\naudit.enable=false", "dataDir=/b"] {
            check_scripts(&read(&copy, text), &debian).unwrap();
        }
        fs::write(debian.with_file_name("environment"), "ZOOCFG=other").unwrap();
        fs::write(debian.with_file_name("other"), "dataDir=/b\nsslQuorum=true").unwrap();
        let error = check_scripts(&read(&copy, "dataDir=/b"), &debian).unwrap_err();
        assert!(error.0.contains("set sslQuorum in"), "{error}");
    }
}
