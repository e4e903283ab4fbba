//! What the tests of several crates share.

pub mod forms;
pub mod imports;

use std::env;

/// Selects the size of a slow test: `small` in `cargo test`, which is unoptimised, and `full` with
/// `FULL_TESTS=1`, as in CI.
pub fn size<T>(small: T, full: T) -> T {
    match env::var_os("FULL_TESTS") {
        None => small,
        Some(value) if value == "1" => full,
        Some(value) => panic!("FULL_TESTS is {value:?}; set it to 1, or unset it"),
    }
}

/// Selects the size of a benchmark: `full` in `cargo bench`, and `small` in `cargo test --all-targets`,
/// which runs it once without optimisation.
pub fn bench_size<T>(small: T, full: T) -> T {
    if env::args_os().any(|argument| argument == "--bench") {
        full
    } else {
        small
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::hint::black_box;
    use std::panic::catch_unwind;

    #[test]
    #[ignore = "checks the settings of ci/steps/tests.sh, which runs it"]
    fn ci_has_full_sizes_and_all_checks() {
        assert_eq!(size("small", "full"), "full");
        let assertion = catch_unwind(|| debug_assert!(black_box(false)));
        assert!(assertion.is_err(), "debug assertions are disabled");
        let overflow = catch_unwind(|| black_box(u8::MAX) + 1);
        assert!(overflow.is_err(), "overflow checks are disabled");
    }
}
