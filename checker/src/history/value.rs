//! The data of a znode.
//!
//! In JSON it is a string if it is UTF-8 without control characters, and `{"base64": "…"}`
//! otherwise. Null data is represented by the absence of a value.

use base64::Engine;
use base64::prelude::BASE64_STANDARD;
use serde::{Deserialize, Deserializer, Serialize, Serializer, de};
use std::borrow::Cow;
use std::sync::Arc;

/// Reference-counted bytes.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Value(Arc<[u8]>);

impl Value {
    pub fn bytes(&self) -> &[u8] {
        &self.0
    }

    /// Returns the value as a string, if it can be serialized as one.
    fn text(&self) -> Option<&str> {
        let text = std::str::from_utf8(&self.0).ok()?;
        (!text.chars().any(char::is_control)).then_some(text)
    }
}

impl From<&[u8]> for Value {
    fn from(bytes: &[u8]) -> Self {
        Value(bytes.into())
    }
}

impl From<&str> for Value {
    fn from(text: &str) -> Self {
        Value(text.as_bytes().into())
    }
}

impl From<Vec<u8>> for Value {
    fn from(bytes: Vec<u8>) -> Self {
        Value(bytes.into())
    }
}

/// Maximum number of bytes of a value that a report shows.
const SHOWN_BYTES_MAX: usize = 40;

impl std::fmt::Debug for Value {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        match self.text() {
            Some(text) if text.len() <= SHOWN_BYTES_MAX => write!(f, "{text:?}"),
            Some(_) | None => {
                let shown = &self.0[..self.0.len().min(SHOWN_BYTES_MAX)];
                write!(f, "{} bytes \"{}…\"", self.0.len(), shown.escape_ascii())
            }
        }
    }
}

#[derive(Serialize, Deserialize)]
#[serde(untagged, expecting = "expected a string or {\"base64\": …}")]
enum Json<'a> {
    Text(#[serde(borrow)] Cow<'a, str>),
    Bytes { base64: String },
}

impl Serialize for Value {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        let json = match self.text() {
            Some(text) => Json::Text(text.into()),
            None => Json::Bytes {
                base64: BASE64_STANDARD.encode(&self.0),
            },
        };
        json.serialize(serializer)
    }
}

impl<'de> Deserialize<'de> for Value {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        match Json::deserialize(deserializer)? {
            Json::Text(text) => Ok((*text).into()),
            Json::Bytes { base64 } => match BASE64_STANDARD.decode(base64) {
                Ok(bytes) => Ok(bytes.into()),
                Err(error) => Err(de::Error::custom(format_args!("not base64: {error}"))),
            },
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_byte_string_survives_json() {
        for bytes in [
            &b""[..],
            b"x",
            b"\x00\xff",
            "grün".as_bytes(),
            b"a\nb",
            &[0x80; 100],
        ] {
            let value = Value::from(bytes);
            let text = serde_json::to_string(&value).unwrap();
            let read: Value = serde_json::from_str(&text).unwrap();
            assert_eq!(read, value, "{text}");
        }
    }
}
