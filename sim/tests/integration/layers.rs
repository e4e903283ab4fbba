//! Checks the dependencies between the crates of the workspace against
//! `docs/internals/architecture.md`, and those between the modules of this crate and of `server`.

use gamekeeper_testing::imports::Crate;
use serde::Deserialize;
use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};
use std::process::Command;

/// The top-level directories, from the bottom layer to the top layer.
const LAYERS: [&str; 13] = [
    "support", "runtime", "protocol", "core", "client", "server", "reports", "harness", "checker",
    "sim", "cli", "bench", "exec",
];

/// The layers of `sim/src`, from the bottom. Its other modules are above all of them.
const SIM_LAYERS: [&str; 6] = ["scenario", "setup", "model", "record", "checks", "run"];

/// The direct dependencies of each crate, including those of its tests. A crate is identified by
/// its directory.
struct Workspace(BTreeMap<String, BTreeSet<String>>);

#[derive(Deserialize)]
struct Metadata {
    workspace_root: PathBuf,
    packages: Vec<Package>,
}

#[derive(Deserialize)]
struct Package {
    manifest_path: PathBuf,
    dependencies: Vec<Dependency>,
}

#[derive(Deserialize)]
struct Dependency {
    /// `None` for a crate from a registry.
    path: Option<PathBuf>,
}

impl Workspace {
    fn read() -> Workspace {
        let output = Command::new(env!("CARGO"))
            .args(["metadata", "--format-version=1", "--no-deps", "--offline"])
            .current_dir(env!("CARGO_MANIFEST_DIR"))
            .output()
            .unwrap();
        assert!(output.status.success(), "{output:?}");
        let metadata: Metadata = serde_json::from_slice(&output.stdout).unwrap();
        let directory = |path: &Path| {
            let relative = path.strip_prefix(&metadata.workspace_root).unwrap();
            relative.display().to_string()
        };
        let crates = metadata.packages.iter().map(|package| {
            let paths = package
                .dependencies
                .iter()
                .filter_map(|d| d.path.as_deref());
            let name = directory(package.manifest_path.parent().unwrap());
            (name, paths.map(directory).collect())
        });
        Workspace(crates.collect())
    }

    /// Asserts that `user` depends, directly or indirectly, on no crate outside `allowed` and
    /// `support`, which only helps to build and test.
    fn assert_uses_only(&self, user: &str, allowed: &[&str]) {
        for used in &self.0[user] {
            assert!(
                allowed.contains(&used.as_str()) || used.starts_with("support/"),
                "{user} depends on {used}, which is not in {allowed:?}"
            );
            self.assert_uses_only(used, allowed);
        }
    }
}

fn layer(directory: &str) -> usize {
    let top = directory.split('/').next();
    let layer = LAYERS.iter().position(|layer| Some(*layer) == top);
    layer.unwrap_or_else(|| panic!("{directory} is in no layer"))
}

#[test]
fn no_dependency_points_upward() {
    for (user, dependencies) in &Workspace::read().0 {
        for used in dependencies {
            assert!(layer(used) <= layer(user), "{user} depends on {used}");
        }
    }
}

#[test]
fn layers_of_the_simulator_import_only_earlier_layers() {
    let imports = Crate::read("sim").imports_in(&[]);
    for top in imports
        .modules()
        .filter(|module| !SIM_LAYERS.contains(module))
    {
        imports.assert_layers(&[&SIM_LAYERS[..], &[top]].concat());
    }
}

#[test]
fn modules_of_a_layer_of_the_simulator_form_no_cycle() {
    let sim = Crate::read("sim");
    let cycles = SIM_LAYERS
        .map(|layer| sim.imports_in(&[layer]).cycles())
        .concat();
    assert!(cycles.is_empty(), "{cycles:#?}");
}

#[test]
fn clients_and_peers_of_the_server_are_separate_and_form_no_cycle() {
    let server = Crate::read("server");
    let imports = server.imports_in(&[]);
    // Both orders must hold, so that neither side imports the other.
    imports.assert_layers(&["outbound", "clients", "peers", "driver"]);
    imports.assert_layers(&["outbound", "peers", "clients", "driver"]);
    let cycles = ["clients", "peers"]
        .map(|side| server.imports_in(&[side]).cycles())
        .concat();
    assert!(cycles.is_empty(), "{cycles:#?}");
}

#[test]
fn general_simulator_depends_on_no_zookeeper_crate() {
    let general = ["runtime/io", "runtime", "reports", "harness/world"];
    Workspace::read().assert_uses_only("harness/runner", &general);
}

#[test]
fn simulator_of_executables_depends_on_no_zookeeper_crate() {
    let general = [
        "runtime/io",
        "runtime",
        "harness/linearizability",
        "reports",
        "harness/world",
        "harness/runner",
        "exec/tracee",
        "exec/linux",
    ];
    Workspace::read().assert_uses_only("exec/executables", &general);
}

#[test]
fn model_of_linux_does_not_depend_on_the_runner() {
    let below = [
        "runtime/io",
        "runtime",
        "reports",
        "harness/world",
        "exec/tracee",
    ];
    Workspace::read().assert_uses_only("exec/linux", &below);
}

#[test]
fn only_the_simulator_of_executables_compiles_ptrace_code() {
    for (user, dependencies) in &Workspace::read().0 {
        assert!(!dependencies.contains("exec/executables"), "{user}");
        let is_used = dependencies.contains("exec/tracee");
        let users = ["exec/linux", "exec/executables"];
        assert_eq!(is_used, users.contains(&user.as_str()), "{user}");
    }
}

#[test]
fn examples_depend_on_no_crate_of_the_workspace() {
    Workspace::read().assert_uses_only("exec/examples", &[]);
}

#[test]
fn client_and_tokio_runtime_do_not_depend_on_the_server() {
    let workspace = Workspace::read();
    workspace.assert_uses_only(
        "client",
        &["runtime/io", "runtime", "runtime/tokio", "protocol"],
    );
    workspace.assert_uses_only("runtime/tokio", &["runtime/io", "runtime"]);
}

#[test]
fn load_generator_depends_only_on_the_protocol() {
    Workspace::read().assert_uses_only("bench", &["protocol"]);
}

#[test]
fn only_the_server_binary_depends_on_kerberos() {
    for (user, dependencies) in &Workspace::read().0 {
        let is_used = dependencies.contains("server/kerberos");
        let users = ["server/config", "server/gamekeeper"];
        assert_eq!(is_used, users.contains(&user.as_str()), "{user}");
    }
}

#[test]
fn checker_shares_no_code_with_the_server() {
    let workspace = Workspace::read();
    workspace.assert_uses_only("checker", &["harness/linearizability"]);
    workspace.assert_uses_only("harness/linearizability", &[]);
}
