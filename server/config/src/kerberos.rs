//! The Kerberos settings, from the JAAS file's login module, `zoo.cfg` and `krb5.conf`.

use super::file::File;
use super::{ConfigError, Result, invalid};
use gamekeeper_kerberos::{Mapping, Principal, Rules, Settings};
use gamekeeper_text::{SETTINGS_BYTES_MAX, java};
use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::{env, fs, io};

/// Maximum nesting of `include` and `includedir` in `krb5.conf`.
const INCLUDE_DEPTH_MAX: usize = 8;

type Options = BTreeMap<String, String>;

#[derive(Clone, PartialEq, Eq, Debug)]
pub struct KerberosCfg {
    /// The server's principal.
    pub principal: Principal,
    pub keytab: PathBuf,
    pub settings: Settings,
}

impl KerberosCfg {
    /// Reads the settings, given the options of the `Krb5LoginModule` in the JAAS file `jaas`.
    pub(crate) fn read(file: &mut File<'_>, jaas: &str, module: &Options) -> Result<KerberosCfg> {
        let defaults = libdefaults(file.text("java.security.krb5.conf"))?;
        let default_realm = file.text("java.security.krb5.realm");
        let default_realm = default_realm.or_else(|| defaults.get("default_realm").cloned());
        let name = module.get("principal").map_or("", String::as_str);
        let Some(principal) = Principal::parse(name, default_realm.as_deref().unwrap_or("")) else {
            return invalid(format!(
                "{jaas}: principal=\"{name}\": it must be the server's principal, such as \
                 zookeeper/zk1.example.com@EXAMPLE.COM"
            ));
        };
        // `useKeytab` is the name of the option in IBM's login module.
        let keytab = module.get("keyTab").or(module.get("useKeytab"));
        let Some(keytab) = keytab.or(defaults.get("default_keytab_name")) else {
            return invalid(format!(
                "{jaas}: Krb5LoginModule has no keytab: add keyTab=\"PATH\""
            ));
        };
        let keytab = keytab
            .strip_prefix("FILE:")
            .or(keytab.strip_prefix("file:"))
            .unwrap_or(keytab);
        // An empty value means that there are no rules, not that the default applies.
        let key = "security.auth_to_local";
        let rules = match file.take_even_if_empty(key) {
            Some((line, rules)) => Rules::parse(&rules)
                .map_err(|error| ConfigError(format!("line {line}: {key}: {error}")))?,
            None => Rules::default(),
        };
        let mapping = Mapping {
            rules,
            default_realm: default_realm.unwrap_or_else(|| principal.realm().to_string()),
            removes_host: removes(file, "kerberos.removeHostFromPrincipal"),
            removes_realm: removes(file, "kerberos.removeRealmFromPrincipal"),
        };
        // Java ignores a value that is not a number of seconds.
        let clock_skew_s = defaults
            .get("clockskew")
            .and_then(|seconds| seconds.parse().ok());
        Ok(KerberosCfg {
            principal,
            keytab: keytab.into(),
            settings: Settings {
                mapping,
                clock_skew_s: clock_skew_s.unwrap_or(300),
            },
        })
    }
}

/// Reads a setting that ZooKeeper enables only for `true` in lower case.
fn removes(file: &mut File<'_>, key: &str) -> bool {
    let Some((line, value)) = file.take(key) else {
        return false;
    };
    if value != "true" && !value.eq_ignore_ascii_case("false") {
        file.warn(format!(
            "line {line}: {key}={value}: false is used, as in ZooKeeper; only true in lower case \
             enables it"
        ));
    }
    value == "true"
}

/// Reads the section `[libdefaults]` of `krb5.conf`. A missing file is an error only if its path
/// was `configured`.
fn libdefaults(configured: Option<String>) -> Result<Options> {
    let mut options = Options::new();
    if let Some(path) = configured {
        include(Path::new(&path), 0, &mut options)?;
    } else {
        let paths = env::var_os("KRB5_CONFIG").unwrap_or_else(|| "/etc/krb5.conf".into());
        for path in env::split_paths(&paths).filter(|path| path.exists()) {
            include(&path, 0, &mut options)?;
        }
    }
    Ok(options)
}

/// Adds the `[libdefaults]` of one file. If a key is repeated, its first value takes precedence.
fn include(path: &Path, depth: usize, options: &mut Options) -> Result<()> {
    let unreadable = |path: &Path, error: io::Error| {
        let path = path.display();
        ConfigError(format!(
            "cannot read the Kerberos configuration {path}: {error}"
        ))
    };
    if depth > INCLUDE_DEPTH_MAX {
        return invalid(format!(
            "{} includes itself: remove the cycle",
            path.display()
        ));
    }
    let text =
        gamekeeper_text::read(path, SETTINGS_BYTES_MAX).map_err(|error| unreadable(path, error))?;
    let mut is_in_section = false;
    let mut braces = 0usize;
    for line in text.lines().map(java::trim) {
        if line.starts_with(['#', ';']) {
            continue;
        } else if let Some(other) = line.strip_prefix("include ") {
            include(Path::new(java::trim(other)), depth + 1, options)?;
        } else if let Some(dir) = line.strip_prefix("includedir ") {
            let dir = Path::new(java::trim(dir));
            for other in included_files(dir).map_err(|error| unreadable(dir, error))? {
                include(&other, depth + 1, options)?;
            }
        } else if line.starts_with('[') {
            is_in_section = line.starts_with("[libdefaults]");
            braces = 0;
        } else if line.ends_with('{') {
            braces += 1;
        } else if line.starts_with('}') {
            braces = braces.saturating_sub(1);
        } else if let Some((key, value)) = line.split_once('=')
            && is_in_section
            && braces == 0
        {
            let value = java::trim(value).trim_matches(['"', '\'']).to_string();
            options.entry(java::trim(key).to_string()).or_insert(value);
        }
    }
    Ok(())
}

/// The files that `includedir` reads, which exclude the backup files of editors and packages.
fn included_files(dir: &Path) -> io::Result<Vec<PathBuf>> {
    let mut files = Vec::new();
    for entry in fs::read_dir(dir)? {
        let path = entry?.path();
        let name = path.file_name().unwrap_or_default().to_string_lossy();
        let is_plain = |c: char| c.is_ascii_alphanumeric() || c == '-' || c == '_';
        let is_included =
            name.chars().all(is_plain) || name.ends_with(".conf") && !name.starts_with('.');
        if is_included && path.is_file() {
            files.push(path);
        }
    }
    files.sort();
    Ok(files)
}

#[cfg(test)]
mod tests {
    use super::super::{Diagnostics, ZooCfg};
    use super::*;

    const KEYTAB: &str = r#"useKeyTab=true storeKey=true useTicketCache=false keyTab="/k""#;

    /// Reads a configuration with these login module options and `zoo.cfg` lines. Returns it with
    /// its warnings.
    fn read(options: &str, lines: &str) -> Result<(ZooCfg, String)> {
        let dir = tempfile::tempdir().unwrap();
        let d = dir.path().display();
        fs::create_dir(dir.path().join("d")).unwrap();
        let module = "com.sun.security.auth.module.Krb5LoginModule required";
        for (name, text) in [
            ("jaas", format!("Server {{ {module} {options}; }};")),
            ("d/a.conf~", "[libdefaults]\ndefault_realm=OLD".to_string()),
            ("d/b.conf", "[libdefaults]\n clockskew = 60".to_string()),
            (
                "krb5.conf",
                format!(
                    "includedir {d}/d\n[other]\ndefault_realm=X\n[libdefaults]\n#default_realm=X\n\
                     X = {{\ndefault_realm=X\n}}\n default_realm = A\nclockskew=1"
                ),
            ),
            (
                "zoo.cfg",
                format!(
                    "dataDir={d}\nclientPort=1\njava.security.auth.login.config={d}/jaas\n\
                     java.security.krb5.conf={d}/krb5.conf\n{lines}"
                ),
            ),
        ] {
            fs::write(dir.path().join(name), text).unwrap();
        }
        let mut diagnostics = Diagnostics::default();
        let cfg = ZooCfg::read(&dir.path().join("zoo.cfg"), &mut diagnostics)?;
        Ok((cfg, diagnostics.warnings.join("\n")))
    }

    #[test]
    fn the_mapping_follows_zoo_cfg_and_krb5_conf() {
        let both = "kerberos.removeHostFromPrincipal=true\nkerberos.removeRealmFromPrincipal=true";
        for (line, expected, warning) in [
            ("sessionRequireClientSASLAuth=true", "hbase", ""),
            ("java.security.krb5.realm=B", "hbase/n@A", ""),
            ("security.auth_to_local=", "hbase/n@A", ""),
            ("security.auth_to_local=RULE:[2:$2] DEFAULT", "n", ""),
            (
                "kerberos.removeHostFromPrincipal=True",
                "hbase/n",
                "lower case",
            ),
        ] {
            let options = format!("{KEYTAB} principal=\"zookeeper/zk1@B\"");
            let (cfg, warnings) = read(&options, &format!("{both}\n{line}")).expect(line);
            let settings = cfg.kerberos.expect("Kerberos is enabled").settings;
            let id = settings
                .mapping
                .id(&Principal::parse("hbase/n", "A").unwrap());
            assert_eq!((&*id, settings.clock_skew_s), (expected, 60), "{line}");
            assert!(warnings.contains(warning), "{line}: {warnings}");
            assert_eq!(warnings.is_empty(), warning.is_empty(), "{warnings}");
        }
    }

    #[test]
    fn kerberos_disables_the_passwords_in_its_section() {
        let options = r#"keyTab="FILE:/k" principal="zookeeper/zk1"; other optional user_a="1""#;
        let (cfg, warnings) = read(options, "").unwrap();
        let kerberos = cfg.kerberos.expect("Kerberos is enabled");
        assert_eq!(kerberos.principal.to_string(), "zookeeper/zk1@A");
        assert_eq!(kerberos.keytab, Path::new("/k"));
        assert!(cfg.accounts.passwords.is_empty());
        assert!(warnings.contains("users are ignored"), "{warnings}");
    }

    #[test]
    fn errors_name_the_setting() {
        let complete = format!("{KEYTAB} principal=\"zk\"");
        for (options, line, expected) in [
            (KEYTAB, "", "it must be the server's principal"),
            ("principal=\"zk\"", "", "add keyTab"),
            (
                &complete,
                "security.auth_to_local=RULE",
                "line 5: security.auth_to_local",
            ),
            (
                &complete,
                "java.security.krb5.conf=/none",
                "Kerberos configuration /none",
            ),
        ] {
            let error = read(options, line).expect_err(expected).0;
            assert!(error.contains(expected), "{error}");
        }
    }
}
