//! Checks the imports between the modules of this crate.

use gamekeeper_testing::imports::Crate;

#[test]
fn replication_and_service_are_separate_and_no_layer_imports_a_later_one() {
    let imports = Crate::read("core").imports_in(&[]);
    // Both orders must hold, so that neither state machine imports the other.
    for [first, second] in [["replication", "service"], ["service", "replication"]] {
        imports.assert_layers(&["base", "txn", "committed_log", first, second, "server"]);
    }
}

#[test]
fn modules_of_the_log_import_only_those_above_them_in_its_table() {
    let table: Vec<&str> = include_str!("../../src/replication/log/mod.rs")
        .lines()
        .filter_map(|line| line.strip_prefix("//! | `")?.split('`').next())
        .collect();
    let imports = Crate::read("core").imports_in(&["replication", "log"]);
    imports.assert_layers(&table);
    let unlisted: Vec<&str> = imports
        .modules()
        .filter(|module| !table.contains(module))
        .collect();
    assert_eq!(unlisted, ["(parent)", "tests"]);
}

/// In particular, `liveness` cannot reach `epochs` or `history`.
#[test]
fn modules_of_zab_import_only_those_before_them_in_its_table() {
    let table: Vec<&str> = include_str!("../../src/replication/zab/mod.rs")
        .lines()
        .filter_map(|line| line.strip_prefix("//! | `")?.split("` |").next())
        .flat_map(|row| row.split("`, `"))
        .collect();
    let imports = Crate::read("core").imports_in(&["replication", "zab"]);
    imports.assert_layers(&table);
    imports.assert_layers(&["liveness", "history", "epochs"]);
    let unlisted: Vec<&str> = imports
        .modules()
        .filter(|module| !table.contains(module))
        .collect();
    assert_eq!(unlisted, ["(parent)", "tests"]);
}
