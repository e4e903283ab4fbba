//! Parses the values in `zoo.cfg`. Errors name the line.

use super::flags::Flags;
use super::kerberos::KerberosCfg;
use super::keys::{Effect, SUPPORTED, effect};
use super::{
    AuditTarget, ClientTls, Commands, ConfigError, Diagnostics, FOUR_LETTER_COMMANDS, HttpPort,
    Result, invalid, jaas, lines, values,
};
use gamekeeper_core::base::ServerId;
use gamekeeper_core::base::limits::{FRAME_BYTES_CEILING, FRAME_BYTES_MAX};
use gamekeeper_core::members::Member;
use gamekeeper_core::service::auth::sasl::Passwords;
use gamekeeper_text::{SETTINGS_BYTES_MAX, java};
use gamekeeper_tokio::properties::Property;
use std::collections::{BTreeMap, BTreeSet};
use std::fmt::Display;
use std::fs;
use std::net::{Ipv6Addr, SocketAddr, ToSocketAddrs};
use std::ops::RangeInclusive;
use std::path::PathBuf;

/// The line number of a setting that comes from a JVM flag.
pub(crate) const FLAG_LINE: usize = 0;

/// A configuration file that is being parsed.
pub(crate) struct File<'a> {
    /// The line number and value of each key that has not been consumed yet.
    lines: BTreeMap<String, (usize, String)>,
    diagnostics: &'a mut Diagnostics,
}

impl File<'_> {
    pub(crate) fn parse<'a>(
        bytes: &[u8],
        flags: Flags,
        diagnostics: &'a mut Diagnostics,
    ) -> Result<File<'a>> {
        File::new(lines::read(bytes)?, flags, diagnostics)
    }

    fn new(
        properties: Vec<Property>,
        flags: Flags,
        diagnostics: &mut Diagnostics,
    ) -> Result<File<'_>> {
        values::check(&properties)?;
        let mut lines = BTreeMap::new();
        for Property { line, key, value } in properties {
            if let Some((earlier, _)) = lines.insert(key.clone(), (line, value)) {
                let warning = format!("line {earlier}: {key} is set again in line {line}");
                diagnostics.warnings.push(warning);
            }
        }
        let mut file = File { lines, diagnostics };
        // As in ZooKeeper, the file takes precedence.
        for (key, value) in flags {
            if file.lines.contains_key(&key) {
                continue;
            }
            if value.is_none() && matches!(effect(&key, ""), Effect::Supported | Effect::Error(_)) {
                return invalid(format!(
                    "the JVM flag for {key} depends on a command or a condition in a script such \
                     as java.env, which is not executed: set {key} in this file"
                ));
            }
            file.lines
                .insert(key, (FLAG_LINE, value.unwrap_or_default()));
        }
        file.classify_settings()?;
        Ok(file)
    }

    pub(crate) fn warn(&mut self, what: String) {
        if !self.diagnostics.warnings.contains(&what) {
            self.diagnostics.warnings.push(what);
        }
    }

    /// Classifies the settings that have no effect. Fails if one of them requests a security
    /// feature.
    fn classify_settings(&mut self) -> Result<()> {
        let admin = self.lines.get("admin.enableServer");
        let no_admin = admin.is_some_and(|(_, value)| value == "false");
        let mut errors = Vec::new();
        for (key, (line, value)) in &self.lines {
            match effect(key, value) {
                _ if no_admin && key.starts_with("admin.") => {}
                Effect::Supported | Effect::Redundant => {}
                Effect::Irrelevant => self.diagnostics.irrelevant.push(key.clone()),
                Effect::Warning(why) => self
                    .diagnostics
                    .warnings
                    .push(format!("line {line}: {why}")),
                Effect::Error(why) => errors.push(format!("line {line}: {why}")),
            }
        }
        if errors.is_empty() {
            Ok(())
        } else {
            invalid(errors.join("\n"))
        }
    }

    pub(crate) fn has(&self, key: &str) -> bool {
        self.lines.contains_key(key)
    }

    pub(crate) fn peek(&self, key: &str) -> Option<(usize, &str)> {
        assert!(
            SUPPORTED.contains(&key),
            "{key} is missing from the supported keys"
        );
        let (line, value) = self.lines.get(key)?;
        (!value.is_empty()).then_some((*line, value))
    }

    pub(crate) fn take(&mut self, key: &str) -> Option<(usize, String)> {
        self.peek(key)?;
        self.lines.remove(key)
    }

    pub(crate) fn take_even_if_empty(&mut self, key: &str) -> Option<(usize, String)> {
        self.lines.remove(key)
    }

    pub(crate) fn text(&mut self, key: &str) -> Option<String> {
        self.take(key).map(|(_, value)| value)
    }

    pub(crate) fn number<T: TryFrom<i64> + PartialOrd + Display>(
        &mut self,
        key: &str,
        default: T,
        range: RangeInclusive<T>,
    ) -> Result<T> {
        let Some((line, value)) = self.take(key) else {
            return Ok(default);
        };
        let number = match value.strip_prefix("0x") {
            Some(digits) => i64::from_str_radix(digits, 16),
            None => value.parse(),
        };
        let number = number.ok().and_then(|number| T::try_from(number).ok());
        match number.filter(|number| range.contains(number)) {
            Some(number) => Ok(number),
            None => invalid(format!(
                "line {line}: {key}={value}: it must be a number from {} to {}",
                range.start(),
                range.end()
            )),
        }
    }

    /// Parses a number for which ZooKeeper tolerates invalid values. An invalid value produces a
    /// warning, and the default is used.
    pub(crate) fn property<T: TryFrom<i64> + PartialOrd + Display + Copy>(
        &mut self,
        key: &str,
        default: T,
        range: RangeInclusive<T>,
    ) -> T {
        self.number(key, default, range).unwrap_or_else(|error| {
            self.warn(format!("{error}; {default} is used"));
            default
        })
    }

    pub(crate) fn frame_bytes_max(&mut self) -> usize {
        let wanted = self.property("jute.maxbuffer", FRAME_BYTES_MAX, 0..=usize::MAX);
        if wanted > FRAME_BYTES_CEILING {
            self.warn(format!(
                "jute.maxbuffer={wanted}: the maximum is {FRAME_BYTES_CEILING}"
            ));
        }
        wanted.clamp(1024, FRAME_BYTES_CEILING)
    }

    /// `clientPortListenBacklog`. As in ZooKeeper, zero or less selects the default.
    pub(crate) fn client_backlog(&mut self) -> Option<u32> {
        let key = "clientPortListenBacklog";
        let wanted = self.property(key, -1, i32::MIN..=i32::MAX);
        let wanted = u32::try_from(wanted).ok().filter(|wanted| *wanted > 0)?;
        let limit = fs::read_to_string("/proc/sys/net/core/somaxconn").unwrap_or_default();
        if let Ok(limit) = limit.trim().parse::<u32>()
            && limit < wanted
        {
            self.warn(format!(
                "{key}={wanted}: the kernel limits the backlog to {limit}: raise net.core.somaxconn"
            ));
        }
        Some(wanted)
    }

    /// Warns if `peerType` contradicts this server's line, which takes precedence, as in ZooKeeper.
    pub(crate) fn check_peer_type(&mut self, this_server: Option<&Member>) {
        let observes = this_server.is_some_and(|line| line.observes);
        let role = if observes { "observer" } else { "participant" };
        if let Some((line, value)) = self.take("peerType")
            && !value.eq_ignore_ascii_case(role)
        {
            self.warn(format!(
                "line {line}: peerType={value} has no effect: this server's role is {role}, and \
                 only its server.N line changes that"
            ));
        }
    }

    pub(crate) fn four_letter_commands(&mut self, read_only_mode: bool) -> BTreeSet<String> {
        let listed = self.lines.remove("4lw.commands.whitelist");
        let (line, list) = listed.unwrap_or_default();
        // As in ZooKeeper's `FourLetterCommands`: health checks need `srvr`, and the clients of a
        // read-only server need `isro` to find a read-write server.
        let always = ["srvr"].into_iter().chain(read_only_mode.then_some("isro"));
        let names: BTreeSet<String> = list
            .split(',')
            .chain(always)
            .map(|word| java::trim(word).to_string())
            .filter(|word| !word.is_empty())
            .collect();
        if names.contains("*") {
            return FOUR_LETTER_COMMANDS.map(str::to_string).into();
        }
        let unknown = |name: &&String| !FOUR_LETTER_COMMANDS.contains(&name.as_str());
        for name in names.iter().filter(unknown) {
            let why = format!("line {line}: unknown four-letter command {name:?}");
            self.warn(why);
        }
        names
    }

    /// The plaintext client address, or `secure` if none is configured.
    pub(crate) fn client_addr(
        &mut self,
        this_server: Option<&Member>,
        secure: Option<SocketAddr>,
    ) -> Result<SocketAddr> {
        let host = self.text("clientPortAddress");
        let port = self.number("clientPort", 0, 0..=u16::MAX)?;
        let (host, port) = match this_server.and_then(|line| line.client.clone()) {
            Some((own, port)) => (own.or(host), port),
            None if port == 0
                && let Some(secure) = secure =>
            {
                return Ok(secure);
            }
            None if port == 0 && host.is_none() => {
                // ZooKeeper opens no client port in this case. The closest equivalent is a random
                // port on the loopback interface.
                let addr = SocketAddr::from(([127, 0, 0, 1], 0));
                self.warn("clientPort is missing: no client can find this server".to_string());
                return Ok(addr);
            }
            None if port == 0 => {
                return invalid("clientPortAddress needs clientPort, usually 2181");
            }
            None => (host, port),
        };
        let Some(host) = host else {
            return Ok(SocketAddr::new(Ipv6Addr::UNSPECIFIED.into(), port));
        };
        resolve("clientPortAddress", &host, port)
    }

    pub(crate) fn flag(&mut self, key: &str) -> Result<bool> {
        self.flag_or(key, false)
    }

    pub(crate) fn flag_or(&mut self, key: &str, default: bool) -> Result<bool> {
        match self.take(key) {
            None => Ok(default),
            Some((line, value)) => value.to_lowercase().parse().map_err(|_| {
                ConfigError(format!(
                    "line {line}: {key}={value}: it must be true or false"
                ))
            }),
        }
    }

    /// Parses a flag that ZooKeeper treats as false unless it is `true`.
    pub(crate) fn switch(&mut self, key: &str) -> bool {
        self.flag(key).unwrap_or_else(|error| {
            self.warn(format!("{error}; false is used"));
            false
        })
    }

    /// True if the value is `word`. ZooKeeper takes every other value for `opposite`.
    pub(crate) fn says(&mut self, key: &str, word: &str, opposite: &str) -> Option<bool> {
        let (line, value) = self.take(key)?;
        if value != word && !value.eq_ignore_ascii_case(opposite) {
            self.warn(format!(
                "line {line}: {key}={value}: it must be {word} or {opposite}; {opposite} is used"
            ));
        }
        Some(value == word)
    }

    pub(crate) fn audit(&mut self) -> Result<Option<AuditTarget>> {
        let file = self.text("gamekeeper.auditFile").map(PathBuf::from);
        Ok(match (self.switch("audit.enable"), file) {
            (false, _) => None,
            (true, None) => Some(AuditTarget::ServerLog),
            (true, Some(file)) => Some(AuditTarget::File(file)),
        })
    }

    pub(crate) fn super_digest(&mut self) -> Option<String> {
        let key = "DigestAuthenticationProvider.superDigest";
        let (line, value) = self.take(key)?;
        // A SHA-1 digest has 20 bytes, which is 28 characters in base64.
        match value.split_once(':') {
            Some((name, hash)) if !name.is_empty() && hash.len() == 28 => Some(value),
            _ => {
                self.warn(format!(
                    "line {line}: {key}: no super user is set: the value must be NAME:HASH, where \
                     HASH is printed by printf NAME:PASSWORD | openssl sha1 -binary | base64"
                ));
                None
            }
        }
    }

    pub(crate) fn skips_acls(&mut self) -> bool {
        let Some((line, _)) = self.peek("skipACL") else {
            return false;
        };
        if self.says("skipACL", "yes", "no") != Some(true) {
            return false;
        }
        self.warn(format!(
            "line {line}: skipACL=yes: ACLs are not checked, so every client has full access"
        ));
        true
    }

    pub(crate) fn computed_passwords(&mut self) -> Result<bool> {
        let key = "gamekeeper.sessionPasswords";
        match self.take(key) {
            None => Ok(false),
            Some((_, value)) if value == "computed" => Ok(true),
            Some((line, value)) => invalid(format!(
                "line {line}: {key}={value}: it must be computed; remove the line to use random \
                 passwords"
            )),
        }
    }

    /// The values of `superUser` and `superUser.SUFFIX`.
    pub(crate) fn sasl_super_users(&mut self) -> BTreeSet<String> {
        let lines = self.lines.extract_if(.., |key, _| {
            key == "superUser" || key.starts_with("superUser.")
        });
        let users = lines.map(|(_, (_, user))| user);
        users.filter(|user| !user.is_empty()).collect()
    }

    /// The settings of the clients' SASL mechanism: the users of DIGEST-MD5, or Kerberos. If
    /// `is_optional` is set, a JAAS file without client users causes no warning, because the file
    /// also holds the passwords for authentication between servers.
    pub(crate) fn sasl(&mut self, is_optional: bool) -> Result<(Passwords, Option<KerberosCfg>)> {
        let section = self.text("sasl.serverconfig");
        let section = section.as_deref().unwrap_or("Server");
        let Some((line, path)) = self.take("java.security.auth.login.config") else {
            let sasl = self
                .lines
                .iter()
                .find(|(_, (_, value))| value.ends_with(".SASLAuthenticationProvider"));
            if let Some((key, (line, _))) = sasl {
                self.warn(format!(
                    "line {line}: {key}: SASL requires java.security.auth.login.config, \
                     which names the file with its users"
                ));
            }
            return Ok((Passwords::new(), None));
        };
        let text =
            jaas::load(&path).map_err(|error| ConfigError(format!("line {line}: {error}")))?;
        let in_file = |error| ConfigError(format!("{path}: {error}"));
        let mut users = jaas::users(&text, section).map_err(in_file)?;
        if let Some(module) = jaas::kerberos(&text, section).map_err(in_file)? {
            if !users.is_empty() {
                self.warn(format!(
                    "line {line}: {path}: section {section} uses Kerberos, so its users are ignored"
                ));
            }
            let kerberos = KerberosCfg::read(self, &path, &module)?;
            return Ok((Passwords::new(), Some(kerberos)));
        }
        if users.is_empty() && !is_optional && !text.trim_ascii().is_empty() {
            self.warn(format!(
                "line {line}: {path} has no user and no Krb5LoginModule, so clients cannot use \
                 SASL: expected {section} {{ \
                 org.apache.zookeeper.server.auth.DigestLoginModule required user_NAME=\"PASSWORD\"; }};"
            ));
        }
        // As in ZooKeeper, this setting replaces a password but does not create the user.
        if let Some((line, password)) = self.take("SASLAuthenticationProvider.superPassword") {
            match users.get_mut("super") {
                Some(listed) => *listed = password,
                None => self.warn(format!(
                    "line {line}: the super password has no effect: add user_super to {path}"
                )),
            }
        }
        Ok((users, None))
    }

    /// The authentication schemes of which a client must use at least one.
    pub(crate) fn required_schemes(
        &mut self,
        has_sasl: bool,
        client_tls: Option<&ClientTls>,
    ) -> Result<Vec<String>> {
        let schemes = self.text("enforce.auth.schemes").unwrap_or_default();
        let enforced = self.flag("enforce.auth.enabled")?;
        let sasl_only = self.flag("sessionRequireClientSASLAuth")?;
        if !sasl_only && !enforced {
            return Ok(Vec::new());
        }
        let schemes = if sasl_only { "sasl" } else { &schemes };
        let schemes: Vec<String> = schemes
            .split(',')
            .map(|scheme| java::trim(scheme).to_string())
            .collect();
        for scheme in &schemes {
            let needed = match scheme.as_str() {
                "sasl" if !has_sasl => {
                    "java.security.auth.login.config, which names its users or its keytab"
                }
                "x509" if client_tls.is_none() => "secureClientPort",
                "digest" | "ip" => {
                    self.warn(format!(
                        "required authentication by {scheme} gives no protection, because any \
                         client can pass it: use sasl or x509"
                    ));
                    continue;
                }
                "sasl" | "x509" => continue,
                _ => {
                    return invalid(format!(
                        "client authentication is required, but enforce.auth.schemes is \
                         {scheme:?}: it must be sasl, x509, digest or ip"
                    ));
                }
            };
            return invalid(format!(
                "required client authentication by {scheme} needs {needed}"
            ));
        }
        Ok(schemes)
    }

    /// The HTTP ports. If the admin server and the metrics share an address, only the admin
    /// server's port is opened.
    pub(crate) fn http(&mut self) -> Result<Vec<HttpPort>> {
        // Setting the port or address enables the admin server. ZooKeeper enables it by default, so
        // a file written for ZooKeeper may set these keys without `admin.enableServer`.
        let keys = ["admin.serverPort", "admin.serverAddress"];
        let is_optional = keys.iter().all(|key| self.peek(key).is_none());
        let is_public = self.flag("gamekeeper.publicAdminServer")?;
        let admin = match self.says("admin.enableServer", "false", "true") {
            Some(is_disabled) => !is_disabled,
            None => is_public || keys.iter().any(|key| self.lines.contains_key(*key)),
        };
        let (host, commands) = match self.text("admin.serverAddress") {
            Some(host) => (host, Commands::All),
            None if is_public => ("0.0.0.0".to_string(), Commands::Public),
            None => ("127.0.0.1".to_string(), Commands::All),
        };
        let port = self.property("admin.serverPort", 8080, 0..=u16::MAX);
        let mut ports = Vec::new();
        if admin {
            ports.push(HttpPort {
                addr: resolve("admin.serverAddress", &host, port)?,
                key: "admin.serverPort",
                commands,
                tls: self.admin_tls()?,
                is_optional,
            });
        }
        let provider = self.take("metricsProvider.className");
        let metrics_host = self.text("metricsProvider.httpHost");
        let https_port = self.number("metricsProvider.httpsPort", 0, 1..=u16::MAX)?;
        let default_port = if https_port == 0 { 7000 } else { 0 };
        let metrics_port = self.number("metricsProvider.httpPort", default_port, 1..=u16::MAX)?;
        let Some((line, class)) = provider else {
            return Ok(ports);
        };
        match class.rsplit('.').next() {
            Some("PrometheusMetricsProvider") => {}
            Some("DefaultMetricsProvider" | "NullMetricsProvider") => return Ok(ports),
            _ => {
                self.warn(format!(
                    "line {line}: metricsProvider.className={class}: the only supported provider is \
                     org.apache.zookeeper.metrics.prometheus.PrometheusMetricsProvider"
                ));
                return Ok(ports);
            }
        }
        if https_port != 0 {
            let host = metrics_host.as_deref().unwrap_or("0.0.0.0");
            ports.push(HttpPort {
                addr: resolve("metricsProvider.httpHost", host, https_port)?,
                key: "metricsProvider.httpsPort",
                commands: Commands::None,
                tls: Some(self.metrics_tls()?),
                is_optional: false,
            });
        }
        let shared = admin && metrics_port == port;
        let metrics_host = match metrics_host {
            None if shared => host,
            None => "0.0.0.0".to_string(),
            Some(host) => host,
        };
        let addr = resolve("metricsProvider.httpHost", &metrics_host, metrics_port)?;
        if let Some(same) = ports.iter_mut().find(|port| port.addr == addr) {
            same.is_optional = false;
        } else if metrics_port != 0 {
            ports.push(HttpPort {
                addr,
                key: "metricsProvider.httpPort",
                commands: Commands::None,
                tls: None,
                is_optional: false,
            });
        }
        Ok(ports)
    }

    /// The membership, from this file or from the one that `dynamicConfigFile` names.
    pub(crate) fn servers(&mut self) -> Result<BTreeMap<ServerId, Member>> {
        let Some((line, path)) = self.take("dynamicConfigFile") else {
            return self.server_lines();
        };
        if let Some((key, (at, _))) = self
            .lines
            .iter()
            .find(|(key, _)| key.starts_with("server."))
        {
            return invalid(format!(
                "line {at}: {key} cannot be combined with dynamicConfigFile; either edit the \
                 server.N lines in {path}, or list all servers here and remove line {line}"
            ));
        }
        let bytes = gamekeeper_text::read_bytes(&path, SETTINGS_BYTES_MAX).map_err(|error| {
            let hint = "put its server.N lines into this file instead";
            ConfigError(format!("line {line}: cannot read {path}: {error}; {hint}"))
        })?;
        let mut diagnostics = Diagnostics::default();
        let servers = lines::read_dynamic(&bytes)
            .and_then(|lines| File::new(lines, Flags::new(), &mut diagnostics))
            .and_then(|mut file| file.server_lines());
        self.diagnostics.warnings.extend(
            diagnostics
                .warnings
                .iter()
                .map(|warning| format!("{path}: {warning}")),
        );
        servers.map_err(|error| ConfigError(format!("{path}: {error}")))
    }

    fn server_lines(&mut self) -> Result<BTreeMap<ServerId, Member>> {
        let mut servers = BTreeMap::new();
        let range = "server.".to_string().."server/".to_string();
        for (key, (line, value)) in self.lines.extract_if(range, |_, _| true) {
            let id = key["server.".len()..].parse().map(ServerId).ok();
            let Some(id) = id.filter(|id| *id <= ServerId::MAX) else {
                let most = ServerId::MAX;
                return invalid(format!(
                    "line {line}: {key}: the server id must be a number from 0 to {most}"
                ));
            };
            if value.contains('|') {
                let why = format!("line {line}: {key}: only the first address is used");
                self.diagnostics.warnings.push(why);
            }
            let Some(server) = Member::parse(&value) else {
                return invalid(format!(
                    "line {line}: {key}={value} is not of the form \
                     host:port:electionPort[:participant|:observer][;[[address:]clientPort]\
                     [;[address:]secureClientPort]]"
                ));
            };
            servers.insert(id, server);
        }
        if !servers.is_empty() && servers.values().all(|line| line.observes) {
            return invalid("every server is an observer: at least one must be a participant");
        }
        Ok(servers)
    }

    /// All settings except those that contain secrets.
    pub(crate) fn settings(&self) -> BTreeMap<String, String> {
        let is_secret = |key: &str| {
            let key = key.to_lowercase();
            ["password", "superdigest", "secret"]
                .iter()
                .any(|word| key.contains(word))
        };
        self.lines
            .iter()
            .filter(|(key, _)| !is_secret(key))
            .map(|(key, (_, value))| (key.clone(), value.clone()))
            .collect()
    }
}

pub(crate) fn resolve(key: &str, host: &str, port: u16) -> Result<SocketAddr> {
    let bare = host.trim_start_matches('[').trim_end_matches(']');
    let found = (bare, port).to_socket_addrs();
    let found = found.ok().and_then(|mut addrs| addrs.next());
    found.ok_or_else(|| {
        ConfigError(format!(
            "{key}={host}: this address cannot be resolved: use an IP address"
        ))
    })
}
