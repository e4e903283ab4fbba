//! The setting `stops_after`, with which a system declares the exits that it intends.

use serde::de::Error;
use serde::{Deserialize, Deserializer};

/// A reason for which a server may stop without a request.
#[derive(Clone, Copy, PartialEq, Eq, Deserialize, strum::Display)]
#[serde(rename_all = "kebab-case")]
#[strum(serialize_all = "kebab-case")]
pub enum StopCause {
    DiskError,
    ConnectionFailure,
    Anything,
}

/// Rejects the former key `allow_panics` with its replacement.
pub(super) fn reject_allow_panics<'de, D: Deserializer<'de>>(_: D) -> Result<(), D::Error> {
    Err(D::Error::custom(
        "`allow_panics` no longer exists; remove it, and if it was true, set `stops_after` to [\"anything\"]",
    ))
}
