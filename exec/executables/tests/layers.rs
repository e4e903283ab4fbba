//! Checks the imports between the modules of this crate and of `exec/linux`.

use gamekeeper_testing::imports::Crate;

#[test]
fn layers_import_only_earlier_layers() {
    Crate::read("exec/executables")
        .imports_in(&[])
        .assert_layers(&["spec", "run", "commands"]);
}

#[test]
fn modules_of_a_layer_form_no_cycle() {
    let executables = Crate::read("exec/executables");
    let cycles = ["spec", "run", "commands"]
        .map(|layer| executables.imports_in(&[layer]).cycles())
        .concat();
    assert!(cycles.is_empty(), "{cycles:#?}");
}

#[test]
fn disk_and_vfs_do_not_import_the_kernel() {
    Crate::read("exec/linux")
        .imports_in(&[])
        .assert_layers(&["disk", "source", "vfs", "tcp", "kernel"]);
}
