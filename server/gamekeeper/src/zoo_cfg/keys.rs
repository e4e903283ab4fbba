//! The keys of `zoo.cfg`.

/// The supported keys.
pub(super) const USED: &[&str] = &[
    "4lw.commands.whitelist",
    "DigestAuthenticationProvider.superDigest",
    "X509AuthenticationProvider.superUser",
    "admin.enableServer",
    "admin.serverAddress",
    "admin.serverPort",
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
    "gamekeeper.sessionPasswords",
    "gamekeeper.watchBytes",
    "gamekeeper.watchBytesPerClient",
    "initLimit",
    "java.security.auth.login.config",
    "jute.maxbuffer",
    "leaderServes",
    "maxClientCnxns",
    "maxCnxns",
    "maxSessionTimeout",
    "metricsProvider.className",
    "metricsProvider.httpHost",
    "metricsProvider.httpPort",
    "minSessionTimeout",
    "portUnification",
    "quorumListenOnAllIPs",
    "readonlymode.enabled",
    "reconfigEnabled",
    "sasl.serverconfig",
    "secureClientPort",
    "secureClientPortAddress",
    "sessionRequireClientSASLAuth",
    "skipACL",
    "snapCount",
    "snapSizeLimitInKb",
    "ssl.clientAuth",
    "ssl.keyStore.location",
    "ssl.quorum.clientAuth",
    "ssl.quorum.hostnameVerification",
    "ssl.quorum.keyStore.location",
    "ssl.quorum.trustStore.location",
    "ssl.trustStore.location",
    "sslQuorum",
    "standaloneEnabled",
    "syncLimit",
    "tickTime",
    "znode.container.checkIntervalMs",
];

/// An unsupported security setting. Requesting it fails the start, because the operator relies on
/// it.
struct Protection {
    key: &'static str,
    /// Returns true for a value that requests the protection.
    asks: fn(&str) -> bool,
    /// What the server does instead.
    reason: &'static str,
}

fn is_true(value: &str) -> bool {
    value.eq_ignore_ascii_case("true")
}

fn is_given(value: &str) -> bool {
    !value.is_empty()
}

/// Whether a protocol list excludes TLS 1.2. The server always offers TLS 1.2 and 1.3.
fn excludes_tls_1_2(value: &str) -> bool {
    is_given(value) && value != "TLS" && !value.contains("TLSv1.2")
}

const fn protects(key: &'static str, asks: fn(&str) -> bool, reason: &'static str) -> Protection {
    Protection { key, asks, reason }
}

const NO_ADMIN_TLS: &str = "the admin server has no TLS (admin.enableServer=false disables it)";
const NO_REVOCATION: &str = "revoked certificates are accepted";
const NO_SASL: &str = "servers authenticate each other by certificates only (sslQuorum=true)";
const OWN_CHECKS: &str = "certificates are checked against the trust store only";
const OWN_SUITES: &str = "the cipher suites are fixed, all with forward secrecy";
const OWN_VERSIONS: &str = "TLSv1.2 and TLSv1.3 are always accepted";

const PROTECTIONS: &[Protection] = &[
    protects(
        "DigestAuthenticationProvider.digestAlg",
        |value| is_given(value) && value != "SHA1",
        "digests always use SHA1",
    ),
    protects(
        "DigestAuthenticationProvider.enabled",
        |value| !is_true(value),
        "clients can always authenticate by digest",
    ),
    protects("admin.forceHttps", is_true, NO_ADMIN_TLS),
    protects("admin.needClientAuth", is_true, NO_ADMIN_TLS),
    protects(
        "metricsProvider.httpsPort",
        is_given,
        "metrics have no TLS (metricsProvider.httpHost=127.0.0.1 restricts them to this host)",
    ),
    protects("quorum.auth.enableSasl", is_true, NO_SASL),
    protects("quorum.auth.learnerRequireSasl", is_true, NO_SASL),
    protects("quorum.auth.serverRequireSasl", is_true, NO_SASL),
    protects("ssl.authProvider", |value| value != "x509", OWN_CHECKS),
    protects("ssl.ciphersuites", is_given, OWN_SUITES),
    protects(
        "ssl.clientHostnameVerification",
        is_true,
        "host names in client certificates are not verified against client addresses",
    ),
    protects("ssl.context.supplier.class", is_given, OWN_CHECKS),
    protects("ssl.crl", is_true, NO_REVOCATION),
    protects("ssl.enabledProtocols", excludes_tls_1_2, OWN_VERSIONS),
    protects("ssl.ocsp", is_true, NO_REVOCATION),
    protects("ssl.quorum.ciphersuites", is_given, OWN_SUITES),
    protects("ssl.quorum.context.supplier.class", is_given, OWN_CHECKS),
    protects("ssl.quorum.crl", is_true, NO_REVOCATION),
    protects(
        "ssl.quorum.enabledProtocols",
        excludes_tls_1_2,
        OWN_VERSIONS,
    ),
    protects("ssl.protocol", excludes_tls_1_2, OWN_VERSIONS),
    protects("ssl.quorum.ocsp", is_true, NO_REVOCATION),
    protects("ssl.quorum.protocol", excludes_tls_1_2, OWN_VERSIONS),
];

/// Keys that are not supported yet, and the value that switches the feature off.
const NOT_YET: &[(&str, &str)] = &[
    ("IPAuthenticationProvider.usexforwardedfor", "false"),
    ("SASLAuthenticationProvider.superPassword", ""),
    ("admin.commandURL", "/commands"),
    ("admin.portUnification", "false"),
    ("admin.snapshot.enabled", "true"),
    ("allowSaslFailedClients", "false"),
    ("ensembleAuthName", ""),
    ("forceSync", "yes"),
    ("multiAddress.enabled", "false"),
    ("observerMasterPort", "0"),
    ("oraclePath", ""),
    ("ssl.allowReverseDnsLookup", "false"),
    ("ssl.keyStore.type", "PEM"),
    ("ssl.quorum.allowReverseDnsLookup", "false"),
    ("ssl.quorum.clientHostnameVerification", "true"),
    ("ssl.quorum.keyStore.type", "PEM"),
    ("ssl.quorum.trustStore.type", "PEM"),
    ("ssl.trustStore.type", "PEM"),
    ("superUser", ""),
];

/// Prefixes of such keys.
const NOT_YET_PREFIXES: &[&str] = &["authProvider.", "group.", "ssl.", "superUser.", "weight."];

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
    db.autocreate digest.enabled electionAlg electionPortBindRetry emulate353TTLNodes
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
    ssl.hostnameVerification ssl.keyStore.password ssl.keyStore.passwordPath
    ssl.quorum.handshakeDetectionTimeoutMillis ssl.quorum.keyStore.password
    ssl.quorum.keyStore.passwordPath ssl.quorum.reloadCertFiles
    ssl.quorum.trustStore.password ssl.quorum.trustStore.passwordPath ssl.sslProvider
    ssl.trustStore.password ssl.trustStore.passwordPath sslQuorumReloadCertFiles
    syncEnabled tcpKeepAlive throttledOpWaitTime throttled_op_wait_time txnLogSizeLimitInKb version
    watchManagerName watcherCleanIntervalInSeconds watcherCleanThreadsNum watcherCleanThreshold
";

/// Prefixes of such keys.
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
    "quorum.auth.",
    "quorum.cnxn.",
    "request_",
    "sasl.",
    "znode.container.",
];

/// Supported keys that affect security. A misspelling of one of these also fails the start.
const RELIED_ON: &[&str] = &[
    "audit.enable",
    "clientPortAddress",
    "enforce.auth.enabled",
    "enforce.auth.schemes",
    "metricsProvider.httpHost",
    "sasl.serverconfig",
    "sessionRequireClientSASLAuth",
    "sslQuorum",
];

/// The effect of a setting in Gamekeeper.
#[derive(PartialEq, Eq, Debug)]
pub(super) enum Effect {
    /// The setting has its intended effect.
    Full,
    /// The setting has no effect, and needs none.
    Irrelevant,
    /// The setting has no effect. The text is the warning.
    Missing(String),
    /// The setting has no effect, but the operator relies on it. The text is the error.
    Relied(String),
}

pub(super) fn effect(key: &str, value: &str) -> Effect {
    if let Some(protection) = PROTECTIONS.iter().find(|protection| protection.key == key) {
        let reason = protection.reason;
        return if !(protection.asks)(value) {
            Effect::Full
        } else {
            Effect::Relied(format!(
                "{key}={value} is not supported: {reason}; to start without this protection, remove \
             the line"
            ))
        };
    }
    if USED.contains(&key) || key.starts_with("server.") {
        return Effect::Full;
    }
    if let Some((_, nothing)) = NOT_YET.iter().find(|(known, _)| *known == key) {
        return if value.eq_ignore_ascii_case(nothing) {
            Effect::Full
        } else {
            Effect::Missing(format!("{key} is not supported"))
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
    let meant = meant(key);
    let question = match &meant {
        Some(meant) => format!("unknown key {key}; did you mean {meant}?"),
        None => format!("unknown key {key}"),
    };
    let is_relied_on = |meant: &String| {
        let protections = PROTECTIONS.iter().map(|protection| protection.key);
        let mut relied_on = protections.chain(RELIED_ON.iter().copied());
        meant.starts_with("server.") || relied_on.any(|key| key == meant)
    };
    if meant.as_ref().is_some_and(is_relied_on) && !value.eq_ignore_ascii_case("false") {
        Effect::Relied(question)
    } else if key.starts_with("authProvider.") && PROVIDERS.iter().any(|own| value.ends_with(own)) {
        Effect::Full
    } else if begins(NOT_YET_PREFIXES) {
        Effect::Missing(format!("{key} is not supported"))
    } else if meant.is_none() && begins(IRRELEVANT_PREFIXES) {
        Effect::Irrelevant
    } else {
        Effect::Missing(question)
    }
}

/// The intended key, if this one looks like a typo.
fn meant(key: &str) -> Option<String> {
    let key = key.to_lowercase();
    let name = key.trim_end_matches(|char: char| char.is_ascii_digit());
    let number = &key[name.len()..];
    if !number.is_empty() && strsim::damerau_levenshtein(name, "server.") <= 2 {
        return Some(format!("server.{number}"));
    }
    let known = USED.iter().copied().chain(IRRELEVANT.split_whitespace());
    let known = known.chain(PROTECTIONS.iter().map(|protection| protection.key));
    let known = known.chain(NOT_YET.iter().map(|(known, _)| *known));
    let distances = known.map(|known| {
        (
            strsim::damerau_levenshtein(&known.to_lowercase(), &key),
            known,
        )
    });
    let (distance, nearest) = distances.min()?;
    (distance <= 2 && distance * 3 < key.len()).then(|| nearest.to_string())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn typo_fails_the_start_only_for_critical_keys() {
        let missing = |text: &str| Effect::Missing(text.to_string());
        let relied = |text: &str| Effect::Relied(text.to_string());
        for (line, expected) in [
            (
                "audit.enabled=true",
                relied("unknown key audit.enabled; did you mean audit.enable?"),
            ),
            (
                "tickTim=2000",
                missing("unknown key tickTim; did you mean tickTime?"),
            ),
            (
                "datalogdir=/a",
                missing("unknown key datalogdir; did you mean dataLogDir?"),
            ),
            ("foo=bar", missing("unknown key foo")),
            (
                "requireClientAuthScheme=sasl",
                missing("unknown key requireClientAuthScheme"),
            ),
            (
                "sslQuorom=true",
                relied("unknown key sslQuorom; did you mean sslQuorum?"),
            ),
            (
                "sslQuorom=false",
                missing("unknown key sslQuorom; did you mean sslQuorum?"),
            ),
            (
                "ssl.clr=true",
                relied("unknown key ssl.clr; did you mean ssl.crl?"),
            ),
            (
                "sever.2=b:1:2",
                relied("unknown key sever.2; did you mean server.2?"),
            ),
            (
                "server2=b:1:2",
                relied("unknown key server2; did you mean server.2?"),
            ),
            (
                "ssl.x509.clientCertIdType=SAN",
                missing("ssl.x509.clientCertIdType is not supported"),
            ),
            ("skipACL=no", Effect::Full),
            (
                "authProvider.1=org.apache.zookeeper.server.auth.SASLAuthenticationProvider",
                Effect::Full,
            ),
            (
                "authProvider.own=com.example.Own",
                missing("authProvider.own is not supported"),
            ),
            ("nio.numSelectorThreads=1", Effect::Irrelevant),
            ("preAllocSize=1", Effect::Irrelevant),
        ] {
            let (key, value) = line.split_once('=').expect("a pair");
            assert_eq!(effect(key, value), expected, "{line}");
        }
    }
}
