//! Prints a random register history as tab-separated lines, for benchmarks:
//!
//! ```sh
//! cargo run --release --example generate -- operations=100000 values=distinct indeterminate=20
//! ```
//!
//! Further settings are `clients=5`, `seed=1`, `cas=10` (percent), `broken` (insert one illegal
//! read) and `stale` (serve reads from a lagging replica).

#[path = "../tests/generate/mod.rs"]
mod generate;

use generate::{Settings, Values, generate};
use std::process::ExitCode;

fn main() -> ExitCode {
    let mut settings = Settings::default();
    for word in std::env::args().skip(1) {
        let (name, value) = word.split_once('=').unwrap_or((&word, ""));
        let number = value.parse::<u32>();
        match (name, value, number) {
            ("clients", _, Ok(number)) => settings.clients = number.max(1),
            ("operations", _, Ok(number)) => settings.operations = number,
            ("seed", _, Ok(number)) => settings.seed = number.into(),
            ("indeterminate", _, Ok(number)) => settings.indeterminate = number,
            ("cas", _, Ok(number)) => settings.cas_percent = number.min(50),
            ("values", "few", _) => settings.values = Values::Few,
            ("values", "distinct", _) => settings.values = Values::Distinct,
            ("broken", "", _) => settings.broken = true,
            ("stale", "", _) => settings.stale = true,
            _ => {
                eprintln!("generate: unknown setting {word}");
                return ExitCode::from(2);
            }
        }
    }
    print!("{}", generate::tsv(&generate(&settings)));
    ExitCode::SUCCESS
}
