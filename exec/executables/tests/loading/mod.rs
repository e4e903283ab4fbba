//! The simulator's loader, and what a program sees of the real kernel and processor.

use super::{IDLE, run, system};
use std::arch::x86_64::__cpuid;
use std::fs;
use std::process::Command;

/// Builds `probe.c` with `flag`, runs `script`, and looks for each expected text in the trace.
fn check(name: &str, keys: &str, flag: &str, script: &str, expected: &[&str]) {
    let text = format!("{keys}\n{IDLE}[check]\ncommand = '''{script}'''");
    let Some((system, dir)) = system(name, &text) else {
        return;
    };
    let source = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/loading/probe.c");
    let built = Command::new("cc")
        .args([source, flag, "-o"])
        .arg(dir.join("probe"))
        .status();
    assert!(built.unwrap().success());
    let trace = run(&system, "").trace;
    for text in expected {
        assert!(trace.contains(text), "no `{text}` in {trace}");
    }
}

#[test]
fn addresses_and_the_processor_are_fixed() {
    let expected = [
        "model=106a5 core=0 avx2=0",
        "rdpid=0 table=a2",
        "vdso=560000000000 minsigstksz=3408",
        "distances=400000,800000",
        "frame=3328",
        "sse4_2",
        " /tmp/copy\n",
    ];
    let script =
        "{dir}/probe && cp /bin/grep /tmp/copy && /tmp/copy . /proc/cpuinfo /proc/self/maps";
    for flag in ["-O2", "-no-pie", "-Wl,-z,max-page-size=0x200000"] {
        check("fixed", "", flag, script, &expected);
    }
}

#[test]
fn other_profiles_have_avx2_or_the_real_model() {
    let model = format!("model={:x} ", __cpuid(1).eax);
    check("host", "cpu = 'host'", "-O2", "{dir}/probe", &[&model]);
    if is_x86_feature_detected!("avx2") {
        let expected = ["model=306d4 core=0 avx2=1", "components=7\n", "frame=3328"];
        check("avx2", "cpu = 'x86-64-v3'", "-O2", "{dir}/probe", &expected);
    }
}

#[test]
fn interpreter_comes_from_the_simulated_file_system() {
    let script = "{dir}/probe; echo missing=$?
        echo text > /tmp/ld; chmod +x /tmp/ld; {dir}/probe
        cp /lib64/ld-linux-x86-64.so.2 /tmp/ld; {dir}/probe; echo present=$?
        head -c 2000 {dir}/probe > cut; chmod +x cut; ./cut || echo truncated=rejected";
    let expected = [
        "missing=127",
        "corrupted shared library",
        "present=0",
        "truncated=rejected",
    ];
    check(
        "interpreter",
        "",
        "-Wl,--dynamic-linker=/tmp/ld",
        script,
        &expected,
    );
}

#[test]
fn mismatch_names_what_differs_between_the_hosts() {
    let Some((_, dir)) = system("hosts", IDLE) else {
        return;
    };
    let execute = |args: &str| {
        let mut command = Command::new(env!("CARGO_BIN_EXE_sim-exec"));
        let output = command.current_dir(&dir).args(args.split(' ')).output();
        String::from_utf8(output.unwrap().stdout).unwrap()
    };
    execute("--system system.toml --seed 1 --intensity 0 --out run");
    let path = dir.join("run/outcome.json");
    let mut outcome: serde_json::Value = serde_json::from_slice(&fs::read(&path).unwrap()).unwrap();
    outcome["fingerprint"] = "0".into();
    outcome["system"]["host"]["kernel"] = "Linux 2.6".into();
    fs::write(path, outcome.to_string()).unwrap();
    let printed = execute("replay run");
    assert!(
        printed.contains("kernel     recorded on Linux 2.6, replayed on Linux "),
        "{printed}"
    );
    assert_eq!(printed.matches("replayed on").count(), 1, "{printed}");
}
