//! Prints a history of 100,000 list-append transactions, for benchmarks:
//!
//! ```sh
//! cargo run --release --example transactions > history.edn
//! time histcheck --isolation strict-serializable history.edn
//! ```
//!
//! The argument `stale`, `interleaved` or `corrupt` gives the database a defect.

#[path = "../tests/generate/database.rs"]
mod database;
#[allow(dead_code, reason = "the tests use the rest")]
#[path = "../tests/generate/rng.rs"]
mod rng;

use database::{Database, Defect, to_edn};

fn main() -> Result<(), String> {
    let defect = match std::env::args().nth(1).as_deref() {
        None => Defect::None,
        Some("stale") => Defect::Stale,
        Some("interleaved") => Defect::Interleaved,
        Some("corrupt") => Defect::Corrupt,
        Some(other) => return Err(format!("`{other}` is not stale, interleaved or corrupt")),
    };
    let database = Database {
        transactions: 100_000,
        clients: 20,
        keys: 10,
        appends_per_key: 100,
        ops_max: 5,
        defect,
    };
    print!("{}", to_edn(&database.run(&mut rng::Rng(1))));
    Ok(())
}
