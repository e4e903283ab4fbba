//! Tests of the data directory: on the real runtime, and in the search of the store.

mod runtime;
mod search;

use gamekeeper_testing::imports::Crate;

#[test]
fn modules_import_only_those_above_them_in_the_table() {
    let table: Vec<&str> = include_str!("../../src/lib.rs")
        .lines()
        .filter_map(|line| line.strip_prefix("//! | `")?.split('`').next())
        .collect();
    Crate::read("server/directory")
        .imports_in(&[])
        .assert_layers(&table);
}
