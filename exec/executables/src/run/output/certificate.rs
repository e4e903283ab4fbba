//! Recognises the errors that a certificate causes if it was issued after the simulated date.

pub const ADVICE: &str = "a program has reported a certificate error, and the simulated date is 2024-01-01; \
    for a newer certificate, set `start_time: today` in `x-sim`, or `start_time = \"today\"` in a system file";

/// In lower case, like [`COMPLAINTS`].
const SUBJECTS: [&str; 3] = ["cert", "x509", "pkix"];
const COMPLAINTS: [&str; 11] = [
    // OpenSSL, Go and Node
    "not yet valid",
    "not_yet_valid",
    // Programs that omit OpenSSL's reason, and their peers
    "verify failed",
    "bad certificate",
    // The JVM
    "notyetvalid",
    "validity check failed",
    // rustls
    "not valid yet",
    "notvalidyet",
    // GnuTLS
    "not yet activated",
    // Mbed TLS
    "starts in the future",
    // .NET
    "nottimevalid",
];

pub fn is_error(line: &str) -> bool {
    let line = line.to_ascii_lowercase();
    let has = |text: &&str| line.contains(text);
    SUBJECTS.iter().any(has) && COMPLAINTS.iter().any(has)
}
