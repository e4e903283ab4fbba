//! The date at which the clocks of a run start.

use gamekeeper_runner::scenario::WALL_OFFSET_MS_MAX;
use serde::de::Error;
use serde::{Deserialize, Deserializer};
use serde_json::Value;

/// A Unix time in seconds, and where it comes from.
#[derive(Clone, Copy)]
pub enum StartTime {
    /// A number in the description of the system.
    Fixed(u32),
    /// What `today` stands for.
    Today(u32),
    CommandLine(u32),
}

impl StartTime {
    pub fn seconds(self) -> u32 {
        let (Self::Fixed(seconds) | Self::Today(seconds) | Self::CommandLine(seconds)) = self;
        seconds
    }

    /// Returns the time if the description does not determine it, so that results must record it.
    pub fn to_record(self) -> Option<u32> {
        (!matches!(self, Self::Fixed(_))).then_some(self.seconds())
    }
}

impl<'de> Deserialize<'de> for StartTime {
    fn deserialize<D: Deserializer<'de>>(from: D) -> Result<StartTime, D::Error> {
        // A variable in a Compose file is a string even if it holds a number.
        let text = match Value::deserialize(from)? {
            Value::String(text) => text,
            other => other.to_string(),
        };
        if text == "today" {
            // Even the clock that lags most must be past all that has been issued today.
            let skew_s = (WALL_OFFSET_MS_MAX / 1000) as u32;
            return Ok(StartTime::Today(coming_midnight() + skew_s));
        }
        text.parse().map(StartTime::Fixed).map_err(|_| {
            D::Error::custom("`start_time` must be \"today\" or a Unix time in seconds")
        })
    }
}

/// A time after the last change of every real file, because tools such as make compare such times.
#[allow(
    clippy::disallowed_methods,
    clippy::disallowed_types,
    reason = "the system file or the scenario records the result"
)]
pub fn coming_midnight() -> u32 {
    const DAY_S: u32 = 86_400;
    let now = std::time::SystemTime::now().duration_since(std::time::UNIX_EPOCH);
    (now.unwrap_or_default().as_secs() as u32 + 1).next_multiple_of(DAY_S)
}
