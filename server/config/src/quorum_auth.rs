//! The settings for password authentication between servers: `quorum.auth.*` and two JAAS sections.
//!
//! In ZooKeeper: `QuorumPeerConfig` and `QuorumAuth`.

use super::file::File;
use super::{ConfigError, Result, invalid, jaas};
use gamekeeper_server::credentials::{Login, PeerAuth};
use sha2::Sha256;
use std::collections::BTreeMap;

/// The PBKDF2 rounds that turn a password into a key. All servers must use the same number.
const ROUNDS: u32 = 16_384;

/// A shorter password gets a warning.
const PASSWORD_CHARS_MIN: usize = 16;

const MODULE: &str = "org.apache.zookeeper.server.auth.DigestLoginModule required";

/// A JAAS file.
struct Jaas {
    path: String,
    text: String,
}

impl Jaas {
    fn options(&self, section: &str) -> Result<Option<BTreeMap<String, String>>> {
        let options = jaas::options(&self.text, section);
        options.map_err(|error| ConfigError(format!("{}: {error}", self.path)))
    }
}

impl File<'_> {
    /// Reads the settings. Call this before `sasl`, which consumes the JAAS file's key.
    pub(crate) fn peer_auth(&mut self) -> Result<Option<PeerAuth>> {
        let is_enabled = self.flag("quorum.auth.enableSasl")?;
        let authenticates = self.flag("quorum.auth.learnerRequireSasl")?;
        let is_required = self.flag("quorum.auth.serverRequireSasl")?;
        if is_required && !authenticates {
            return invalid(
                "quorum.auth.serverRequireSasl=true needs quorum.auth.learnerRequireSasl=true",
            );
        }
        if authenticates && !is_enabled {
            return invalid(
                "quorum.auth.learnerRequireSasl=true needs quorum.auth.enableSasl=true",
            );
        }
        if !is_enabled {
            return Ok(None);
        }
        let Some((_, path)) = self.peek("java.security.auth.login.config") else {
            return invalid(
                "quorum.auth.enableSasl=true needs java.security.auth.login.config, which names \
                 the file with the sections QuorumServer and QuorumLearner",
            );
        };
        let text = jaas::load(path)?;
        let path = path.to_string();
        let jaas = Jaas { path, text };
        let mut auth = PeerAuth::new(self.accepted_logins(&jaas)?, rand::random());
        let login = self.own_login(&jaas)?;
        auth.login = if authenticates { Some(login) } else { None };
        auth.is_required = is_required;
        if !is_required {
            self.warn(
                "quorum.auth.enableSasl gives no protection until every server has \
                 quorum.auth.serverRequireSasl=true"
                    .into(),
            );
        }
        Ok(Some(auth))
    }

    /// The name and the options of the section for `side`, which is `server` or `learner`.
    fn quorum_section(
        &mut self,
        jaas: &Jaas,
        side: &str,
        default: &str,
    ) -> Result<(String, BTreeMap<String, String>)> {
        // Many guides and tools write `loginContext` instead of `saslLoginContext`. ZooKeeper
        // ignores that key, so it is honoured here only if the section that it names exists.
        let alias = self.text(&format!("quorum.auth.{side}.loginContext"));
        let alias = alias.filter(|name| matches!(jaas.options(name), Ok(Some(_))));
        let name = self.text(&format!("quorum.auth.{side}.saslLoginContext"));
        let name = name.or(alias).unwrap_or_else(|| default.to_string());
        if matches!(jaas::kerberos(&jaas.text, &name), Ok(Some(_))) {
            return invalid(format!(
                "{}: section {name} uses Kerberos, which is not supported between servers: remove \
                 the quorum.auth lines and use certificates (sslQuorum=true), or use passwords \
                 (DigestLoginModule)",
                jaas.path
            ));
        }
        let options = jaas.options(&name)?.unwrap_or_default();
        Ok((name, options))
    }

    fn accepted_logins(&mut self, jaas: &Jaas) -> Result<Vec<Login>> {
        let (section, options) = self.quorum_section(jaas, "server", "QuorumServer")?;
        let clients = self.peek("sasl.serverconfig");
        let clients = jaas::users(&jaas.text, clients.map_or("Server", |(_, name)| name));
        let clients = clients.unwrap_or_default();
        let mut logins = Vec::new();
        for (key, password) in &options {
            let Some(user) = key.strip_prefix("user_") else {
                continue;
            };
            let what = format!("{}: the password of {user} in section {section}", jaas.path);
            if password.is_empty() {
                return invalid(format!("{what} is empty: set a long random password"));
            } else if clients.values().any(|other| other == password) {
                self.warn(format!(
                    "{what} is also a client's password, so that client can join the ensemble"
                ));
            } else if password.chars().count() < PASSWORD_CHARS_MIN {
                self.warn(format!(
                    "{what} can be guessed: use at least {PASSWORD_CHARS_MIN} random characters"
                ));
            }
            logins.push(derive_login(user, password));
        }
        if logins.is_empty() {
            return invalid(format!(
                "{}: quorum.auth.enableSasl=true needs {section} {{ {MODULE} \
                 user_NAME=\"PASSWORD\"; }};",
                jaas.path
            ));
        }
        Ok(logins)
    }

    fn own_login(&mut self, jaas: &Jaas) -> Result<Login> {
        let (section, options) = self.quorum_section(jaas, "learner", "QuorumLearner")?;
        match (options.get("username"), options.get("password")) {
            (Some(user), Some(password)) if !password.is_empty() => {
                Ok(derive_login(user, password))
            }
            _ => invalid(format!(
                "{}: quorum.auth.enableSasl=true needs {section} {{ {MODULE} username=\"NAME\" \
                 password=\"PASSWORD\"; }};",
                jaas.path
            )),
        }
    }
}

/// Derives the key with PBKDF2, which slows down password guessing against a recorded handshake.
fn derive_login(user: &str, password: &str) -> Login {
    let salt = format!("gamekeeper quorum {user}");
    Login {
        user: user.to_string(),
        key: pbkdf2::pbkdf2_hmac_array::<Sha256, 32>(password.as_bytes(), salt.as_bytes(), ROUNDS),
    }
}

#[cfg(test)]
mod tests {
    use super::super::{Diagnostics, ZooCfg};
    use super::*;
    use std::fs;

    const SERVER: &str = "QuorumServer { M required user_zk=\"0123456789abcdef\"; };";
    const LEARNER: &str =
        "QuorumLearner { M required username=\"zk\" password=\"0123456789abcdef\"; };";
    const ALL: &str = "quorum.auth.enableSasl=true\nquorum.auth.learnerRequireSasl=true\n\
                       quorum.auth.serverRequireSasl=true\n";

    /// Returns the settings and the warnings.
    fn parse(lines: &str, jaas: &str) -> Result<(Option<PeerAuth>, String)> {
        let file = tempfile::NamedTempFile::new().unwrap();
        fs::write(&file, jaas).unwrap();
        let path = file.path().display();
        let text =
            format!("dataDir=d\nclientPort=1\njava.security.auth.login.config={path}\n{lines}");
        let mut diagnostics = Diagnostics::default();
        let cfg = ZooCfg::parse(text, &mut diagnostics)?;
        Ok((cfg.peer_auth, diagnostics.warnings.concat()))
    }

    #[test]
    fn sections_are_found_by_their_default_or_configured_names() {
        let named = "quorum.auth.server.KEY=AServer\nquorum.auth.learner.KEY=ALearner";
        let default = format!("{SERVER}{LEARNER}");
        let renamed = default.replace("Quorum", "A");
        for (lines, jaas) in [
            (named.replace("KEY", "saslLoginContext"), &renamed),
            (named.replace("KEY", "loginContext"), &renamed),
            (named.replace("KEY", "loginContext"), &default),
        ] {
            let (auth, warnings) = parse(&format!("{ALL}{lines}"), jaas).unwrap();
            let auth = auth.unwrap();
            assert!(auth.is_required && auth.login.unwrap().user == "zk");
            assert_eq!(warnings, "");
        }
    }

    #[test]
    fn unusable_settings_fail_the_start() {
        let both = format!("{SERVER}{LEARNER}");
        let without = |key| ALL.replace(&format!("{key}=true"), &format!("{key}=false"));
        let kerberos = "QuorumServer { com.sun.security.auth.module.Krb5LoginModule required useKeyTab=true; };";
        let empty = both.replace("0123456789abcdef", "");
        for (lines, jaas, expected) in [
            (
                without("enableSasl"),
                &*both,
                "needs quorum.auth.enableSasl",
            ),
            (
                without("learnerRequireSasl"),
                &both,
                "needs quorum.auth.learner",
            ),
            (
                ALL.replace("serverRequire", "serverRequired"),
                &both,
                "did you mean",
            ),
            (ALL.into(), LEARNER, "needs QuorumServer"),
            (ALL.into(), SERVER, "needs QuorumLearner"),
            (ALL.into(), kerberos, "sslQuorum=true"),
            (ALL.into(), &empty, "is empty"),
        ] {
            let error = parse(&lines, jaas).unwrap_err().to_string();
            assert!(error.contains(expected), "{error}");
        }
    }

    #[test]
    fn weak_settings_get_a_warning() {
        let both = format!("{SERVER}{LEARNER}");
        let shared = format!("{both}{}", SERVER.replace("Quorum", ""));
        for (lines, jaas, expected) in [
            ("quorum.auth.enableSasl=true", &both, "no protection"),
            (ALL, &both.replace("abcdef", ""), "can be guessed"),
            (ALL, &shared, "also a client's password"),
        ] {
            let (_, warnings) = parse(lines, jaas).unwrap();
            assert!(warnings.contains(expected), "{warnings}");
        }
    }
}
