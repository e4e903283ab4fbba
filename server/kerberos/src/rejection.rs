//! The reasons for which a client's token is rejected.

/// The class of a [`Rejection`].
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Reason {
    Malformed,
    WrongService,
    UnsupportedEncryptionType,
    UnknownKeyVersion,
    Integrity,
    UnsupportedPrincipal,
    InvalidTicket,
    Expired,
    ClockSkew,
    Replay,
    /// The authenticator is too old for the replay cache to tell whether it is a replay. The client
    /// can retry with a later one.
    PossibleReplay,
}

impl Reason {
    /// A phrase for the log.
    pub fn as_str(self) -> &'static str {
        match self {
            Reason::Malformed => "malformed Kerberos token",
            Reason::WrongService => "Kerberos ticket for another service",
            Reason::UnsupportedEncryptionType => "unsupported Kerberos encryption type",
            Reason::UnknownKeyVersion => "unknown Kerberos key version",
            Reason::Integrity => "Kerberos integrity check failed",
            Reason::UnsupportedPrincipal => "unsupported Kerberos principal",
            Reason::InvalidTicket => "invalid Kerberos ticket",
            Reason::Expired => "expired Kerberos ticket",
            Reason::ClockSkew => "Kerberos clock skew too great",
            Reason::Replay => "replayed Kerberos authenticator",
            Reason::PossibleReplay => "Kerberos authenticator older than the replay cache",
        }
    }

    pub(crate) fn because(self, detail: impl Into<String>) -> Rejection {
        Rejection {
            reason: self,
            detail: detail.into(),
        }
    }
}

/// Why a token was rejected. The reason is not sent to the client.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Rejection {
    pub reason: Reason,
    /// The details and the remedy, as one line of bounded length without key material.
    pub detail: String,
}

impl From<der::Error> for Rejection {
    fn from(error: der::Error) -> Rejection {
        Reason::Malformed.because(error.to_string())
    }
}
