//! Listings of real directories, names of machines, exempt servers and large systems.

use super::identity::expect;
use super::{IDLE, run, system};
use gamekeeper_reports::output;
use gamekeeper_reports::rundir::{RunDir, TraceDetail, TraceKind, Verdict};
use gamekeeper_runner::scenario::{INTENSITY_NORMAL, ScenarioFile};
use gamekeeper_runner::{Keep, System, rundir};
use gamekeeper_testing::size;
use std::collections::BTreeSet;
use std::{fs, thread};

/// This many consecutive seeds have every theme.
const THEME_SEEDS: u64 = 12;

#[test]
#[ignore = "slow: cargo test --workspace -- --ignored listings_omit_only_our_output"]
fn listings_omit_only_our_output() {
    let text =
        format!("{IDLE}setup = 'mkdir empty runs'\n[check]\ncommand = 'ls -AR {{dir}}; false'");
    let Some((listing, dir)) = system("listing", &text) else {
        return;
    };
    let before = run(&listing, "").outcome.fingerprint;
    fs::create_dir(dir.join("prepared")).unwrap();
    let seed = "--system system.toml --seed 0 --intensity 0";
    let sweep = "--system system.toml sweep --seeds 0..1 --intensity 0 --out a/b --html c/d";
    for args in [
        &format!("{seed} --out prepared"),
        seed,
        sweep,
        &format!("{sweep} --resume"),
    ] {
        expect(&dir, args, 1, "check failed");
    }
    expect(&dir, "export prepared --out e/bug", 0, "check failed");
    expect(
        &dir,
        "shrink prepared --runs 1 --out f/small.toml",
        0,
        "shrunk to",
    );
    assert_eq!(run(&listing, "").outcome.fingerprint, before);
    expect(&dir, &format!("{seed} --out ../listing"), 1, "check failed");
    assert!(!dir.join(output::MARKER).exists());

    let text =
        format!("copy = ['../listing/e/bug/01-s1-end/files']\n{IDLE}setup = 'echo $(find files/)'");
    let (copying, _) = system("listing-copy", &text).unwrap();
    let trace = run(&copying, "").trace;
    assert!(
        trace.contains("| files/ files/data files/data/empty files/data/runs\n"),
        "{trace}"
    );
}

#[test]
fn concurrent_shards_never_see_unmarked_output() {
    let Some((_, dir)) = system("marking", IDLE) else {
        return;
    };
    let create =
        || (0..200).for_each(|n| output::create_dir(&dir.join(format!("{n}/out"))).unwrap());
    thread::scope(|scope| {
        let shards = [scope.spawn(create), scope.spawn(create)];
        while !shards.iter().all(|shard| shard.is_finished()) {
            let entries = fs::read_dir(&dir).unwrap().flatten();
            assert_eq!(entries.filter(|it| !output::is_output(it)).count(), 1);
        }
    });
    assert_eq!(fs::read_dir(&dir).unwrap().count(), 201);
}

#[test]
fn localhost_resolves_to_ipv4_and_then_to_ipv6() {
    let command = "getent --no-addrconfig ahosts localhost | grep STREAM | xargs";
    let text = format!("{IDLE}[check]\ncommand = '{command}'");
    let Some((system, _)) = system("localhost", &text) else {
        return;
    };
    let trace = super::run(&system, "").trace;
    assert!(
        trace.contains("| 127.0.0.1 STREAM localhost ::1 STREAM"),
        "{trace}"
    );
}

#[test]
#[ignore = "slow: cargo test --workspace -- --ignored reports_and_flags_use_names"]
fn reports_and_flags_use_names() {
    let text = format!(
        "{IDLE}name = 'proxy'\n{IDLE}name = 'db'\ncount = 2\nsetup = 'echo $SIM_NAME > me'\n[check]\ncommand = 'getent hosts db-2; false'"
    );
    let Some((_, dir)) = system("names", &text) else {
        return;
    };
    let plan =
        "plan = [{ at_ms = 0, for_ms = 9, fault = { kind = 'clog', a = 'db-2', b = 'proxy' } },
        { at_ms = 9, for_ms = 9, fault = { kind = 'partition-halves', side = ['db-1'] } }]";
    fs::write(dir.join("plan.toml"), plan).unwrap();
    for (args, code, text) in [
        (
            "--system system.toml --scenario plan.toml --out run",
            1,
            "s check: the command",
        ),
        ("report run --out page --verbose", 0, "10.0.0.3"),
        (
            "report run",
            0,
            "db-2   fault: traffic from and to proxy is held",
        ),
        ("report run --server db-1", 0, "servers [db-1]"),
        ("report run --server db", 2, "proxy, db-1, db-2"),
        ("replay run --strace check", 1, " check 1000/"),
        ("replay run --strace *", 1, " check 1000/"),
        ("replay run --strace check", 1, ") = 0 [crc "),
        ("replay run --strace db", 2, "proxy, db-1, db-2, check"),
        ("export run --at 0.4 --out out", 0, "03-db-2-snapshot"),
    ] {
        expect(&dir, args, code, text);
    }
    let read = |name| fs::read_to_string(dir.join(name)).unwrap();
    assert_eq!(read("out/03-db-2-snapshot/files/data/me"), "db-2\n");
    let page = read("page");
    assert!(page.contains(r#""name":"db-2""#) && page.contains(r#""name":"check""#));
}

#[test]
fn servers_of_a_group_fail_with_one_identity() {
    let text = "[[server]]\nname = 'store'\ncount = 10\ncommand = '[ -e up ] && echo $SIM_NAME is corrupt && exit 1; >up; exec sleep 999'";
    let Some((system, _)) = system("group", text) else {
        return;
    };
    let [first, last] = ["store-1", "store-10"].map(|name| {
        let kill =
            format!("{{ at_ms = 0, for_ms = 1, fault = {{ kind = 'kill', target = '{name}' }} }}");
        let outcome = run(&system, &kill).outcome;
        assert!(outcome.records()[0].contains(name));
        outcome.identity()
    });
    assert_eq!(first, last);
}

#[test]
fn invalid_names_and_exemptions_are_rejected() {
    let Some((_, dir)) = system("bad-names", IDLE) else {
        return;
    };
    for (keys, error) in [
        ("name = 'My db'", "lower-case"),
        ("name = 's2'", "reserved"),
        ("name = 'leader'", "reserved"),
        (
            "name = 'db'\ncount = 2\n[[client]]\ncommand = ':'\nname = 'db-2'",
            "two machines",
        ),
        ("faults = false", "--intensity 0"),
        ("[check]\ncommand = ':'\nfaults = false", "only to servers"),
    ] {
        fs::write(dir.join("system.toml"), format!("{IDLE}{keys}")).unwrap();
        expect(&dir, "--system system.toml --seed 0", 2, error);
    }
}

#[test]
fn exempt_servers_get_no_faults() {
    let text = format!(
        "extra_faults = ['replace-disk', 'corrupt-bytes', 'fsync-error']
        [[server]]\nname = 'store'\nfaults = false\nleader = 'leads'\ncommand = 'echo leads; exec sleep 999'
        {IDLE}count = 2\n{IDLE}faults = false
        [[client]]\ncommand = 'exec sleep 999'
        [[action]]\nname = 'visit'\nsteps = [{{ run = ':', on = 'all' }}]"
    );
    let Some((system, dir)) = system("exempt", &text) else {
        return;
    };
    let faults = [
        "'kill-all'",
        "'partition-ring'",
        "'partition-halves', side = [2]",
        "'partition-bridge', centre = 'leader'",
        "'depose', target = 'leader', keeps = 2",
    ];
    let planned = faults.map(|it| {
        super::planned(
            &system,
            &format!("{{ at_ms = 0, for_ms = 9, fault = {{ kind = {it} }} }}"),
        )
    });
    let generated =
        (0..size(2, 2 * THEME_SEEDS)).map(|seed| system.generate(seed, INTENSITY_NORMAL));
    let mut hit = BTreeSet::new();
    for scenario in generated.chain(planned) {
        rundir::write(
            &system,
            &dir,
            &scenario,
            &system.run(&scenario, Keep::Everything),
        )
        .unwrap();
        // This rejects a plan that names an exempt server.
        rundir::read(&system, &dir).unwrap();
        for event in RunDir::open(&dir).unwrap().trace().unwrap() {
            use TraceKind::{Clock, DiskFault, Fault, Kill, Pause, PowerLoss};
            match (event.kind, &event.detail) {
                (_, TraceDetail::Link { to: 2 | 3, .. }) => {}
                (_, TraceDetail::Link { .. }) => {
                    assert!(matches!(event.server(), Some(2 | 3)), "{event}")
                }
                (_, TraceDetail::Text(text)) if text.starts_with("step") => {}
                (Clock | DiskFault | Fault | Kill | Pause | PowerLoss, _) => {
                    hit.extend(event.server())
                }
                _ => {}
            }
        }
    }
    assert_eq!(hit, [2, 3].into());
    let plan = "plan = [{ at_ms = 0, for_ms = 1, fault = { kind = 'kill', target = 'server 1' } }]";
    let error = ScenarioFile::parse(plan)
        .unwrap()
        .resolve(&system, None, None)
        .unwrap_err();
    assert!(error.to_string().contains("store has `faults = false`"));
}

#[test]
fn fifty_servers_run_under_every_theme() {
    let text = "phases.faults_ms = 3000\n[[server]]\ncount = 50\ncommand = 'exec sleep 999'";
    let Some((system, dir)) = system("fifty", text) else {
        return;
    };
    for seed in 0..size(1, THEME_SEEDS) {
        let scenario = system.generate(seed, INTENSITY_NORMAL);
        let run = system.run(&scenario, Keep::Everything);
        assert_eq!(run.outcome.verdict, Verdict::Valid);
        rundir::write(&system, &dir, &scenario, &run).unwrap();
        rundir::read(&system, &dir).unwrap();
    }
    expect(&dir, "report .", 0, "s50  |");
}
