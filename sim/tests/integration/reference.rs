//! The lists in the reference of scenario files are complete.

use gamekeeper_runner::System;
use gamekeeper_runner::plan::FaultKind;
use gamekeeper_sim::Gamekeeper;
use gamekeeper_sim::scenario::{Action, Feature, ScenarioFile};
use gamekeeper_workload::WorkloadKind;
use strum::{IntoEnumIterator, VariantArray, VariantNames};

const REFERENCE: &str = include_str!("../../../docs/sim/scenario-keys.md");

/// Returns the table row that has `name` in its first column, in the section with this heading.
fn find_row(heading: &str, name: &str) -> &'static str {
    let (_, rest) = REFERENCE.split_once(&format!("\n## {heading}\n")).unwrap();
    let section = rest.split("\n## ").next().unwrap();
    let has_name = |row: &&str| {
        let first_column = row.split('|').nth(1).unwrap_or_default();
        first_column.contains(&format!("`{name}`"))
    };
    let row = section.lines().find(has_name);
    row.unwrap_or_else(|| panic!("scenario-keys.md needs a row for `{name}` under \"{heading}\""))
}

/// Returns the fields of a fault or an action, which the error for an unknown field lists.
fn list_fields(text: &str) -> Vec<String> {
    let file = ScenarioFile::parse(text).unwrap();
    let error = file.resolve(&Gamekeeper::default(), Some(0), None);
    let error = error.unwrap_err().to_string();
    if error.contains("there are no fields") {
        return Vec::new();
    }
    let (_, expected) = error.split_once("unknown key, expected").expect(&error);
    let expected = expected.lines().next().unwrap();
    let quoted = expected.split('`').skip(1).step_by(2);
    quoted.map(String::from).collect()
}

#[test]
fn every_workload_and_feature_has_a_row() {
    for kind in WorkloadKind::VARIANTS {
        find_row("Workloads", kind.name());
    }
    for feature in Feature::VARIANTS {
        find_row("Features", &feature.to_string());
    }
}

#[test]
fn every_action_has_a_row_with_its_fields() {
    for kind in Action::VARIANTS {
        let row = find_row("The operator", kind);
        let action = format!("{{ kind = '{kind}', unheard_of = 1 }}");
        for field in list_fields(&format!(
            "operator.plan = [{{ at_ms = 0, action = {action} }}]"
        )) {
            assert!(row.contains(&format!("`{field}`")), "{field}: {row}");
        }
    }
}

#[test]
fn every_fault_has_a_row_and_every_field_a_type() {
    for kind in FaultKind::iter().filter(|kind| Gamekeeper::default().supports(*kind)) {
        let row = find_row("Faults", &kind.to_string());
        let fault = format!("{{ kind = '{kind}', unheard_of = 1 }}");
        for field in list_fields(&format!("plan = [{{ at_ms = 0, fault = {fault} }}]")) {
            assert!(row.contains(&format!("`{field}`")), "{field}: {row}");
            find_row("Fields of faults and actions", &field);
        }
    }
}

#[test]
fn the_reference_names_no_source_file() {
    assert!(!REFERENCE.contains(".rs`"));
}
