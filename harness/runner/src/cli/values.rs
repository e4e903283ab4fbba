//! Parses the values of options.

use crate::scenario::INTENSITY_PERMILLE_MAX;
use gamekeeper_reports::results::{SHARDS_MAX, Seeds};
use std::ops::RangeInclusive;
use std::thread;
use std::time::Duration;

pub(super) fn default_jobs() -> usize {
    thread::available_parallelism().map_or(1, |n| n.get())
}

/// Returns a parser of the whole numbers in `range`.
pub(super) fn number_in(
    range: RangeInclusive<u64>,
) -> impl Fn(&str) -> Result<u64, String> + Clone {
    move |text| {
        let number = text.parse().ok().filter(|number| range.contains(number));
        number.ok_or_else(|| {
            format!(
                "use a whole number from {} to {}",
                range.start(),
                range.end()
            )
        })
    }
}

/// Parses a decimal number to thousandths without floating point, which could differ between
/// machines.
pub(super) fn parse_intensity(text: &str) -> Result<u32, String> {
    let (whole, fraction) = text.split_once('.').unwrap_or((text, ""));
    let digits = format!("{whole}{fraction:0<3}");
    let is_decimal = digits.bytes().all(|b| b.is_ascii_digit()) && !matches!(text, "" | ".");
    let max = INTENSITY_PERMILLE_MAX;
    match digits.parse::<u32>() {
        Ok(permille) if is_decimal && fraction.len() <= 3 && permille <= max => Ok(permille),
        _ => Err(format!("`{text}` is not a number from 0 to {}", max / 1000)),
    }
}

/// Parses a range of seeds, such as `0..100` or `0..`.
pub fn parse_seeds(text: &str) -> Result<Seeds, String> {
    let parse = |(first, end): (&str, &str)| {
        let end = (!end.is_empty()).then(|| end.parse()).transpose().ok()?;
        let first = first.parse().ok()?;
        Some(Seeds { first, end })
    };
    let seeds = text.split_once("..").and_then(parse);
    seeds
        .filter(|seeds| !seeds.range().is_empty())
        .ok_or_else(|| {
            format!(
                "`{text}` is not a range of seeds; use A..B with A below B, or A.. with a limit"
            )
        })
}

pub(super) fn parse_budget(text: &str) -> Result<Duration, String> {
    let parse = |(unit, seconds): (char, u64)| {
        let count: u32 = text.strip_suffix(unit)?.parse().ok()?;
        (count > 0).then(|| Duration::from_secs(seconds * u64::from(count)))
    };
    let budget = [('s', 1), ('m', 60), ('h', 3600)]
        .into_iter()
        .find_map(parse);
    budget.ok_or_else(|| "use a positive whole number with a unit, such as 90s, 10m or 2h".into())
}

pub(super) fn parse_shard(text: &str) -> Result<(u64, u64), String> {
    let numbers = text.split_once('/').map(|(a, b)| (a.parse(), b.parse()));
    match numbers {
        Some((Ok(shard), Ok(shards))) if shard < shards && shards <= SHARDS_MAX => {
            Ok((shard, shards))
        }
        _ => Err(format!(
            "`{text}` is not a shard; use I/N with I below N, such as 0/4 to 3/4"
        )),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn intensity_is_read_without_floating_point() {
        for (text, permille) in [
            ("1", 1000),
            ("3", 3000),
            ("0.5", 500),
            (".25", 250),
            ("2.", 2000),
            ("0", 0),
        ] {
            assert_eq!(parse_intensity(text), Ok(permille), "{text}");
        }
        for text in ["", ".", "-1", "1e3", "1.2345", "101", "x", "99999999999"] {
            assert!(parse_intensity(text).is_err(), "{text}");
        }
    }

    #[test]
    fn seeds_are_a_range_that_is_not_empty() {
        assert_eq!(parse_seeds("3..7"), Ok((3, 7).into()));
        assert_eq!(parse_seeds("3.."), Ok((3, None).into()));
        for text in [
            "", "3", "..", "..3", "3..x", "7..3", "3..3", "-1..3", "a..b",
        ] {
            assert!(parse_seeds(text).is_err(), "{text}");
        }
    }
}
