//! The keys of `zoo.cfg`.

/// The supported keys.
pub(crate) const SUPPORTED: &[&str] = &[
    "4lw.commands.whitelist",
    "DigestAuthenticationProvider.superDigest",
    "SASLAuthenticationProvider.superPassword",
    "X509AuthenticationProvider.superUser",
    "admin.enableServer",
    "admin.forceHttps",
    "admin.needClientAuth",
    "admin.portUnification",
    "admin.serverAddress",
    "admin.serverPort",
    "admin.snapshot.enabled",
    "audit.enable",
    "autopurge.purgeInterval",
    "autopurge.snapRetainCount",
    "client.portUnification",
    "clientPort",
    "clientPortAddress",
    "cnxTimeout",
    "dataDir",
    "dataLogDir",
    "datadir.autocreate",
    "dynamicConfigFile",
    "enforce.auth.enabled",
    "enforce.auth.schemes",
    "enforceQuota",
    "gamekeeper.auditFile",
    "gamekeeper.bootstrap",
    "gamekeeper.diskReserveBytes",
    "gamekeeper.memoryBudgetBytes",
    "gamekeeper.publicAdminServer",
    "gamekeeper.sessionPasswords",
    "gamekeeper.slowRequestMs",
    "gamekeeper.takeover",
    "initLimit",
    "java.net.preferIPv4Stack",
    "java.security.auth.login.config",
    "java.security.krb5.conf",
    "java.security.krb5.realm",
    "jute.maxbuffer",
    "kerberos.removeHostFromPrincipal",
    "kerberos.removeRealmFromPrincipal",
    "leaderServes",
    "maxClientCnxns",
    "maxCnxns",
    "maxSessionTimeout",
    "metricsProvider.className",
    "metricsProvider.httpHost",
    "metricsProvider.httpPort",
    "metricsProvider.httpsPort",
    "metricsProvider.ssl.ciphersuites",
    "metricsProvider.ssl.enabledProtocols",
    "metricsProvider.ssl.keyStore.location",
    "metricsProvider.ssl.keyStore.password",
    "metricsProvider.ssl.keyStore.passwordPath",
    "metricsProvider.ssl.need.client.auth",
    "metricsProvider.ssl.trustStore.location",
    "metricsProvider.ssl.trustStore.password",
    "metricsProvider.ssl.trustStore.passwordPath",
    "metricsProvider.ssl.want.client.auth",
    "minSessionTimeout",
    "portUnification",
    "quorum.auth.enableSasl",
    "quorum.auth.learner.loginContext",
    "quorum.auth.learner.saslLoginContext",
    "quorum.auth.learnerRequireSasl",
    "quorum.auth.server.loginContext",
    "quorum.auth.server.saslLoginContext",
    "quorum.auth.serverRequireSasl",
    "quorumListenOnAllIPs",
    "readonlymode.enabled",
    "reconfigEnabled",
    "sasl.serverconfig",
    "secureClientPort",
    "secureClientPortAddress",
    "security.auth_to_local",
    "sessionRequireClientSASLAuth",
    "skipACL",
    "snapCount",
    "snapSizeLimitInKb",
    "ssl.allowReverseDnsLookup",
    "ssl.ciphersuites",
    "ssl.clientAuth",
    "ssl.clientHostnameVerification",
    "ssl.enabledProtocols",
    "ssl.hostnameVerification",
    "ssl.keyStore.location",
    "ssl.keyStore.password",
    "ssl.keyStore.passwordPath",
    "ssl.protocol",
    "ssl.quorum.ciphersuites",
    "ssl.quorum.clientAuth",
    "ssl.quorum.clientHostnameVerification",
    "ssl.quorum.enabledProtocols",
    "ssl.quorum.hostnameVerification",
    "ssl.quorum.keyStore.location",
    "ssl.quorum.keyStore.password",
    "ssl.quorum.keyStore.passwordPath",
    "ssl.quorum.protocol",
    "ssl.quorum.trustStore.location",
    "ssl.quorum.trustStore.password",
    "ssl.quorum.trustStore.passwordPath",
    "ssl.trustStore.location",
    "ssl.trustStore.password",
    "ssl.trustStore.passwordPath",
    "sslQuorum",
    "standaloneEnabled",
    "superUser",
    "syncLimit",
    "tickTime",
    "znode.container.checkIntervalMs",
];

/// An unsupported security setting. A file that requests it prevents the start, because the
/// operator would otherwise rely on a protection that does not exist.
struct SecuritySetting {
    key: &'static str,
    /// Returns true for a value that enables the feature.
    is_requested: fn(&str) -> bool,
    /// What the server does instead.
    reason: &'static str,
}

fn is_true(value: &str) -> bool {
    value.eq_ignore_ascii_case("true")
}

fn is_given(value: &str) -> bool {
    !value.is_empty()
}

const fn unsupported(
    key: &'static str,
    is_requested: fn(&str) -> bool,
    reason: &'static str,
) -> SecuritySetting {
    SecuritySetting {
        key,
        is_requested,
        reason,
    }
}

const NO_REVOCATION: &str = "revoked certificates are accepted";
const OWN_CHECKS: &str = "certificates are checked against the trust store only";

const UNSUPPORTED_SECURITY: &[SecuritySetting] = &[
    unsupported(
        "DigestAuthenticationProvider.digestAlg",
        |value| is_given(value) && value != "SHA1",
        "digests always use SHA1",
    ),
    unsupported(
        "DigestAuthenticationProvider.enabled",
        |value| !is_true(value),
        "clients can always authenticate by digest",
    ),
    unsupported("com.sun.net.ssl.checkRevocation", is_true, NO_REVOCATION),
    unsupported("ssl.authProvider", |value| value != "x509", OWN_CHECKS),
    unsupported("ssl.context.supplier.class", is_given, OWN_CHECKS),
    unsupported("ssl.crl", is_true, NO_REVOCATION),
    unsupported("ssl.ocsp", is_true, NO_REVOCATION),
    unsupported("ssl.quorum.context.supplier.class", is_given, OWN_CHECKS),
    unsupported("ssl.quorum.crl", is_true, NO_REVOCATION),
    unsupported("ssl.quorum.ocsp", is_true, NO_REVOCATION),
];

/// Unsupported keys, each with the value that matches what Gamekeeper does. Any other value
/// produces a warning.
const UNSUPPORTED: &[(&str, &str)] = &[
    ("IPAuthenticationProvider.usexforwardedfor", "false"),
    ("admin.commandURL", "/commands"),
    ("allowSaslFailedClients", "false"),
    ("digest.enabled", "true"),
    ("ensembleAuthName", ""),
    ("forceSync", "yes"),
    ("multiAddress.enabled", "false"),
    ("observerMasterPort", "0"),
    ("oraclePath", ""),
    ("ssl.quorum.allowReverseDnsLookup", "false"),
    ("znode.container.maxNeverUsedIntervalMs", "0"),
];

/// Prefixes of unsupported keys.
const UNSUPPORTED_PREFIXES: &[&str] = &[
    "authProvider.",
    "group.",
    "java.security.properties",
    "javax.net.ssl.",
    "jdk.tls.",
    "ssl.",
    "weight.",
];

/// The `authProvider.` classes whose schemes are built in.
const PROVIDERS: [&str; 4] = [
    ".DigestAuthenticationProvider",
    ".IPAuthenticationProvider",
    ".SASLAuthenticationProvider",
    ".X509AuthenticationProvider",
];

/// Irrelevant keys: they concern the JVM, threads or caches, have no equivalent, or are for
/// clients.
const IRRELEVANT: &str = "
    advancedFlowControlEnabled authProvider.sasl bitHashCacheSize client.certReload client.secure
    clientCnxnSocket clientPortListenBacklog clientTcpKeepAlive closeSessionTxn.enabled commitLogCount
    connectToLearnerMasterLimit connectionDecreaseRatio connectionDropDecrease connectionDropIncrease
    connectionFreezeTime connectionMaxTokens connectionTokenFillCount connectionTokenFillTime
    db.autocreate electionAlg electionPortBindRetry emulate353TTLNodes
    enableEagerACLCheck extendedTypesEnabled fips-mode flushDelay
    forward_learner_requests_to_commit_processor_disabled fsync.warningthresholdms
    globalOutstandingLimit jaasLoginRenew jute.maxbuffer.extrasize largeRequestMaxBytes
    largeRequestThreshold localSessionsEnabled localSessionsUpgradingEnabled maxBatchSize
    maxConcurrentDiffSyncs maxConcurrentSnapSyncs maxGetChildrenResponseCacheSize
    maxInProcessingDeadWatchers maxResponseCacheSize maxTimeToWaitForEpoch maxWriteQueuePollTime
    multiAddress.reachabilityCheckEnabled multiAddress.reachabilityCheckTimeoutMs
    outstandingHandshake.limit peerType preAllocSize quorumCnxnTimeoutMs requestStaleConnectionCheck
    requestStaleLatencyCheck requestThrottleDropStale requestThrottleLimit requestThrottleStallTime
    serializeLastProcessedZxid.enabled serverCnxnFactory snapshot.compression.method
    snapshot.trust.empty snapshotSizeFactor ssl.handshakeDetectionTimeoutMillis
    ssl.keyStore.type ssl.quorum.handshakeDetectionTimeoutMillis ssl.quorum.keyStore.type
    ssl.quorum.reloadCertFiles ssl.quorum.sslProvider ssl.quorum.trustStore.type ssl.sslProvider
    ssl.trustStore.type sslQuorumReloadCertFiles
    syncEnabled tcpKeepAlive throttledOpWaitTime throttled_op_wait_time txnLogSizeLimitInKb version
    watchManagerName watcherCleanIntervalInSeconds watcherCleanThreadsNum watcherCleanThreshold
";

/// Prefixes of irrelevant keys.
const IRRELEVANT_PREFIXES: &[&str] = &[
    "DigestAuthenticationProvider.",
    "admin.",
    "audit.",
    "commitProcessor.",
    "connection_throttle_",
    "fastleader.",
    "follower.",
    "jvm.",
    "kerberos.",
    "leader.",
    "learner.",
    "messageTracker.",
    "metricsProvider.",
    "netty.",
    "nio.",
    "observer.",
    "quorum.auth.kerberos.",
    "quorum.cnxn.",
    "request_",
    "sasl.",
    "znode.container.",
];

/// Supported keys that affect security. A misspelling of one of them prevents the start.
pub(crate) const SECURITY_KEYS: &[&str] = &[
    "admin.forceHttps",
    "admin.needClientAuth",
    "admin.serverAddress",
    "audit.enable",
    "clientPortAddress",
    "enforce.auth.enabled",
    "enforce.auth.schemes",
    "metricsProvider.httpHost",
    "metricsProvider.httpsPort",
    "metricsProvider.ssl.ciphersuites",
    "metricsProvider.ssl.enabledProtocols",
    "quorum.auth.enableSasl",
    "quorum.auth.learnerRequireSasl",
    "quorum.auth.serverRequireSasl",
    "sasl.serverconfig",
    "security.auth_to_local",
    "sessionRequireClientSASLAuth",
    "ssl.ciphersuites",
    "ssl.clientHostnameVerification",
    "ssl.enabledProtocols",
    "ssl.protocol",
    "ssl.quorum.ciphersuites",
    "ssl.quorum.enabledProtocols",
    "ssl.quorum.protocol",
    "sslQuorum",
];

/// The effect of a setting in Gamekeeper.
#[derive(PartialEq, Eq, Debug)]
pub(crate) enum Effect {
    /// The setting has its intended effect.
    Supported,
    /// The setting has no effect, and needs none.
    Irrelevant,
    /// The setting has no effect. The text is the warning.
    Warning(String),
    /// The setting has no effect, and ignoring it would be unsafe. The text is the error.
    Error(String),
}

pub(crate) fn effect(key: &str, value: &str) -> Effect {
    if let Some(setting) = UNSUPPORTED_SECURITY
        .iter()
        .find(|setting| setting.key == key)
    {
        let reason = setting.reason;
        return if !(setting.is_requested)(value) {
            Effect::Supported
        } else {
            Effect::Error(format!(
                "{key}={value} is not supported: {reason}; to start without this protection, remove \
             the line"
            ))
        };
    }
    if SUPPORTED.contains(&key) || key.starts_with("server.") || key.starts_with("superUser.") {
        return Effect::Supported;
    }
    if let Some((_, off)) = UNSUPPORTED.iter().find(|(known, _)| *known == key) {
        return if value.eq_ignore_ascii_case(off) {
            Effect::Supported
        } else {
            Effect::Warning(format!("{key} is not supported"))
        };
    }
    if IRRELEVANT.split_whitespace().any(|known| known == key) {
        return Effect::Irrelevant;
    }
    unlisted(key, value)
}

/// The effect of a key that is in no list.
fn unlisted(key: &str, value: &str) -> Effect {
    let begins = |families: &[&str]| families.iter().any(|family| key.starts_with(family));
    let intended = intended(key);
    let message = match &intended {
        Some(intended) => format!("unknown key {key}; did you mean {intended}?"),
        None => format!("unknown key {key}"),
    };
    let affects_security = |intended: &String| {
        let mut security_keys = UNSUPPORTED_SECURITY
            .iter()
            .map(|setting| setting.key)
            .chain(SECURITY_KEYS.iter().copied());
        intended.starts_with("server.") || security_keys.any(|key| key == intended)
    };
    if intended.as_ref().is_some_and(affects_security) && !value.eq_ignore_ascii_case("false") {
        Effect::Error(message)
    } else if key.starts_with("authProvider.") && PROVIDERS.iter().any(|own| value.ends_with(own)) {
        Effect::Supported
    } else if begins(UNSUPPORTED_PREFIXES) {
        Effect::Warning(format!("{key} is not supported"))
    } else if intended.is_none() && begins(IRRELEVANT_PREFIXES) {
        Effect::Irrelevant
    } else {
        Effect::Warning(message)
    }
}

/// The intended key, if this one looks like a typo.
fn intended(key: &str) -> Option<String> {
    let key = key.to_lowercase();
    let name = key.trim_end_matches(|char: char| char.is_ascii_digit());
    let number = &key[name.len()..];
    if !number.is_empty() && strsim::damerau_levenshtein(name, "server.") <= 2 {
        return Some(format!("server.{number}"));
    }
    let known = SUPPORTED
        .iter()
        .copied()
        .chain(IRRELEVANT.split_whitespace())
        .chain(UNSUPPORTED_SECURITY.iter().map(|setting| setting.key));
    let known = known.chain(UNSUPPORTED.iter().map(|(known, _)| *known));
    let distance = |known: &str| strsim::damerau_levenshtein(&known.to_lowercase(), &key);
    let (distance, nearest) = known.map(|known| (distance(known), known)).min()?;
    (distance <= 2 && distance * 3 < key.len()).then(|| nearest.to_string())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn typo_fails_the_start_only_for_critical_keys() {
        let warning: fn(String) -> Effect = Effect::Warning;
        for (line, severity, intended) in [
            ("tickTim=2000", warning, "tickTime"),
            ("datalogdir=/a", warning, "dataLogDir"),
            ("sslQuorom=false", warning, "sslQuorum"),
            ("sslQuorom=true", Effect::Error, "sslQuorum"),
            ("audit.enabled=true", Effect::Error, "audit.enable"),
            ("ssl.clr=true", Effect::Error, "ssl.crl"),
            ("sever.2=b:1:2", Effect::Error, "server.2"),
            ("server2=b:1:2", Effect::Error, "server.2"),
        ] {
            let (key, value) = line.split_once('=').expect("a pair");
            let message = format!("unknown key {key}; did you mean {intended}?");
            assert_eq!(effect(key, value), severity(message));
        }
    }

    #[test]
    fn other_keys_are_not_mistaken_for_typos() {
        let warning = |text: &str| Effect::Warning(text.to_string());
        for (line, expected) in [
            ("foo=bar", warning("unknown key foo")),
            (
                "requireClientAuthScheme=sasl",
                warning("unknown key requireClientAuthScheme"),
            ),
            (
                "ssl.x509.clientCertIdType=SAN",
                warning("ssl.x509.clientCertIdType is not supported"),
            ),
            ("skipACL=no", Effect::Supported),
            (
                "authProvider.1=org.apache.zookeeper.server.auth.SASLAuthenticationProvider",
                Effect::Supported,
            ),
            (
                "authProvider.own=com.example.Own",
                warning("authProvider.own is not supported"),
            ),
            ("nio.numSelectorThreads=1", Effect::Irrelevant),
            ("preAllocSize=1", Effect::Irrelevant),
        ] {
            let (key, value) = line.split_once('=').expect("a pair");
            assert_eq!(effect(key, value), expected, "{line}");
        }
    }
}
