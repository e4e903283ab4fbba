//! The CPU time of a simulated system call, relative to a bare ptrace round trip. The two are
//! measured alternately, because the speed of a shared machine varies.

#[cfg(not(all(target_os = "linux", target_arch = "x86_64")))]
fn main() {}

#[cfg(all(target_os = "linux", target_arch = "x86_64"))]
fn main() {
    use gamekeeper_executables::Executables;
    use gamekeeper_runner::{Keep, System};
    use std::path::Path;
    use std::process::Command;

    const CALLS: u64 = 100_000;
    const ROUNDS: u64 = 5;

    let program = Path::new(env!("CARGO_TARGET_TMPDIR")).join("syscall");
    let source = concat!(env!("CARGO_MANIFEST_DIR"), "/benches/syscall.c");
    let built = Command::new("cc")
        .args([source, "-O1", "-o"])
        .arg(&program)
        .status();
    assert!(built.expect("cc can be started").success());
    let file = program.with_extension("toml");
    let text = format!(
        "[[server]]\ncommand = 'sleep 1000'\n[check]\ncommand = '{{dir}}/syscall calls {CALLS}'"
    );
    std::fs::write(&file, text).expect("the directory is writable");
    let system = Executables::open(&file).expect("this machine allows ptrace");

    let mut bare_ns = 0;
    let mut simulated_ns = 0;
    for seed in 0..ROUNDS {
        let bare = Command::new(&program)
            .args(["bare", &CALLS.to_string()])
            .output();
        let printed = String::from_utf8(bare.expect("it was built").stdout).unwrap_or_default();
        bare_ns += printed.parse::<u64>().expect("it prints a number");
        let outcome = system.run(&system.generate(seed, 0), Keep::Outcome).outcome;
        assert!(outcome.events > CALLS, "{outcome:?}");
        simulated_ns += outcome.cpu_ns;
    }
    let [bare, simulated] = [bare_ns, simulated_ns].map(|ns| ns / (CALLS * ROUNDS));
    let ratio = simulated as f64 / bare as f64;
    println!("bare round trip {bare} ns, simulated call {simulated} ns, ratio {ratio:.2}");
}
