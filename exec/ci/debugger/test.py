"""Tests of `sim-exec debug` with a real gdb; run them with exec/ci/debugger.sh."""

import json
import os
import re
import signal
import subprocess
import tempfile
import unittest
from pathlib import Path

SOURCES = Path(__file__).resolve().parent
COMPILERS = {
    "c": ["cc", "-g", "-pthread"],
    "rs": ["rustc", "-g", "--edition=2021", "-Cdebug-assertions=off"],
    "go": ["go", "build", "-gcflags=-N -l"],
}
STALLS = """{ at_ms = 0, for_ms = 9000, fault = { kind = "stall", target = "server 1", \
at = "memory", stall_ms = 3, every_ms = 20 } }"""
CAPTURE = {"stdout": subprocess.PIPE, "stderr": subprocess.STDOUT, "text": True}


def batch(commands):
    return ["-nx", "-batch", *(f"--eval-command={command}" for command in commands)]


class Debugger(unittest.TestCase):
    def setUp(self):
        directory = tempfile.TemporaryDirectory()
        self.addCleanup(directory.cleanup)
        os.chdir(directory.name)

    def sim_exec(self, code, *args):
        result = subprocess.run(["sim-exec", *args], **CAPTURE)
        self.assertEqual(result.returncode, code, result.stdout)
        return result.stdout

    def compile(self, language):
        subprocess.run([*COMPILERS[language], "-o", "crash", SOURCES / f"crash.{language}"], check=True)

    def record(self, command, plan="", settings="", code=1):
        Path("scenario.toml").write_text(f"plan = [{plan}]")
        Path("system.toml").write_text(f"""
            copy = ["crash"]
            phases = {{ warmup_ms = 1, faults_ms = 9000, recovery_ms = 100 }}
            {settings}
            [[server]]
            command = '{command}'
        """)
        self.sim_exec(code, "--system=system.toml", "--scenario=scenario.toml", "--seed=0", "--out=run")

    def assert_in_order(self, output, patterns):
        """Requires the patterns, followed by the recorded fingerprint."""
        fingerprint = json.loads(Path("run/outcome.json").read_text())["fingerprint"]
        position = 0
        for pattern in [*patterns, f"{fingerprint} matches"]:
            found = re.compile(pattern).search(output, position)
            self.assertTrue(found, f"no `{pattern}` after the mark:\n{output[:position]}<<<{output[position:]}")
            position = found.end()

    def debug(self, dialogue, *options, run="run"):
        """Runs gdb on pairs of a command and a pattern for its output."""
        output = self.sim_exec(0, "debug", run, *options, "--", *batch(command for command, _ in dialogue))
        self.assert_in_order(output, [pattern for _, pattern in dialogue])
        return output

    def check_language(self, language, symbol):
        self.compile(language)
        tick, ticks, target = map(symbol.format, ["tick", "ticks", "target"])
        for plan in ["", STALLS]:
            with self.subTest(stalls=bool(plan)):
                self.record("./crash; exit $?", plan)
                self.assertEqual("stalls for" in self.sim_exec(0, "report", "run", "--from=0", "--to=9"), bool(plan))
                self.debug(
                    [
                        ("monitor time", r"debugging  crash .* just before it"),
                        ("thread apply all -c backtrace -full", r"limit = 20"),
                        (f"watch {target}", "Hardware watchpoint"),
                        ("reverse-continue", r"Old value = .*0x0\nNew value = .*ticks.*\n.*clear"),
                        ("delete", ""),
                        (f"break {tick}", ""),
                        ("reverse-continue", r"round=19\)"),
                        ("reverse-continue", r"round=18\)"),
                        ("continue", r"round=19\)"),
                        ("delete", ""),
                        ("continue", "No more reverse-execution history|end of recorded history"),
                    ]
                )
                self.debug(
                    [
                        ("monitor time", r"\n0\.050000 s"),
                        (f"tbreak {tick} if round == 3", ""),
                        ("continue", r"round=3\)"),
                        *([("next", "")] if language == "go" else []),
                        ("next", r"\*target \+="),
                        ("print doubled", r"= 6\n"),
                        (f"set var {ticks} = 19", "Cannot access memory"),
                        (f"watch {ticks}", ""),
                        ("continue", "Old value = 3\nNew value = 4"),
                        ("delete", ""),
                        ("finish", r"main \(.*\) at"),
                        (f"break {tick}", ""),
                        ("ignore $bpnum 99", ""),
                        ("continue", ""),
                        ("info breakpoints", "already hit 17 times"),
                    ],
                    "--at=0.05",
                )

    def test_c(self):
        self.check_language("c", "{}")

    def test_rust(self):
        self.check_language("rs", "crash::{}")

    def test_go(self):
        self.check_language("go", "'main.{}'")

    def test_both_ends_of_a_process(self):
        self.compile("c")
        self.record("./crash")
        self.debug(
            [
                ("rwatch target", ""),
                ("reverse-continue", r"Value = .*0x0\n.*tick"),
                ("delete", ""),
                ("reverse-finish", r"tick\(round\);"),
                ("step", r"doubled = 2"),
                ("next", r"\*target \+="),
                ("reverse-next", r"doubled = 2"),
                ("reverse-continue", r"history[\s\S]*ld-linux|_start"),
                ("break main", ""),
                ("continue", r"main \(argc=1"),
            ]
        )
        self.debug([("break main", ""), ("continue", r"main \(argc=1")], "--process=crash", "--at=0")

    def test_iterations_with_equal_registers_are_distinct(self):
        self.compile("c")
        self.record("./crash repeat")
        self.debug(
            [
                ("break *&repeating", ""),
                ("reverse-continue", ""),
                ("print ticks", "= 19\n"),
                ("reverse-continue", ""),
                ("print ticks", "= 18\n"),
                ("delete", ""),
                ("watch ticks", ""),
                ("reverse-continue", "Old value = 18\nNew value = 17"),
                ("reverse-continue", "Old value = 17\nNew value = 16"),
                ("continue", "Old value = 16\nNew value = 17"),
                ("reverse-continue", "Old value = 17\nNew value = 16"),
            ]
        )

    def test_going_back_after_a_long_computation(self):
        self.compile("c")
        self.record("./crash compute")
        self.debug(
            [
                ("reverse-finish", r"tick\(0\);"),
                ("watch target", ""),
                ("reverse-continue", "target = NULL"),
            ]
        )

    def test_traps_count_against_no_limit(self):
        self.compile("c")
        self.record("./crash count", settings="cpu_limit_s = 1\ncompute_limit_s = 1")
        self.debug([("watch ticks", ""), ("reverse-continue", "Old value = 20000\nNew value = 19999")])

    def test_breakpoint_in_a_polling_loop_lets_other_threads_run(self):
        self.compile("c")
        self.record("./crash poll")
        dialogue = [("break *&polling if ticks == 0", ""), ("break tick", ""), ("continue", r"round=0\)")]
        self.debug(dialogue, "--process=crash", "--at=0")

    def test_ambiguous_choice_lists_the_processes(self):
        self.compile("c")
        self.record("./crash hang & ./crash; exit $?")
        listing = self.sim_exec(2, "debug", "run", "--process=missing")
        options = re.search(r"(--machine s1 --process \d+) .* s +\./crash hang\n", listing)[1].split()
        self.debug([("thread apply all backtrace", r"main \(argc=2")], *options, "--at=1")
        self.record("./crash hang & ./crash hang & sleep 1; ./crash")
        self.assertIn("several processes", self.sim_exec(2, "debug", "run", "--at=0.5"))

    def test_history_violation_opens_at_the_cited_operation(self):
        lines = [{"type": "invoke", "f": "read"}, {"type": "ok", "f": "read", "value": 7}]
        Path("crash").write_text("".join(json.dumps(line) + "\n" for line in lines))
        self.record("sleep 99 & sleep 1; head crash; wait", settings='model = "register"')
        self.debug([("backtrace 1", r"debugging  head .* at 1\.[\s\S]*#0 .*write")])

    def test_ide_connects_to_a_private_socket(self):
        self.compile("c")
        self.record("./crash")
        with subprocess.Popen(["sim-exec", "debug", "run", "--listen"], **CAPTURE) as server:
            path = next(line for line in server.stdout if line.startswith("connect")).split()[-1]
            mode = Path(path).parent.stat().st_mode
            gdb = subprocess.run(["gdb", *batch([f"target remote {path}", "call tick(1)", "kill"])], **CAPTURE)
            self.assert_in_order(gdb.stdout + server.stdout.read(), [r"round=20\)", "Cannot access|Could not write"])
        self.assertEqual(mode & 0o077, 0)
        self.assertFalse(Path(path).exists())

    def test_ctrl_c_interrupts_the_run(self):
        # The run is long, and the signal follows its first tick.
        self.compile("c")
        self.record("./crash & while :; do : >/dev/null; done & wait %1")
        commands = ['dprintf tick,"ticking\\n"', "continue", "print ticks < 20"]
        args = ["sim-exec", "debug", "run", "--at=0.05", "--", *batch(commands)]
        with subprocess.Popen(args, start_new_session=True, **CAPTURE) as debug:
            next(line for line in debug.stdout if line == "ticking\n")
            os.killpg(debug.pid, signal.SIGINT)
            self.assert_in_order(debug.stdout.read(), ["received signal SIGINT", "= 1\n"])

    def test_archive_needs_no_original_file(self):
        self.compile("c")
        self.record("./crash")
        self.sim_exec(0, "pack", "run", "--out=failure.simpack")
        os.remove("crash")
        os.remove("system.toml")
        self.debug(
            [("backtrace", r"round=20\)"), ("info sharedlibrary", r"Yes .*target:.*libc")], run="failure.simpack"
        )

    def test_archive_has_symbols_and_sources_at_the_end_of_the_run(self):
        Path("idle.c").write_text("#include <unistd.h>\nint main(void) { pause(); /* in the archive */ }\n")
        subprocess.run([*COMPILERS["c"], "-o", "idle", "idle.c"], check=True)
        Path("system.toml").write_text("copy = ['idle']\n[[server]]\ncommand = 'exec ./idle'")
        self.sim_exec(0, "--system=system.toml", "--seed=0", "--intensity=0", "--out=run")
        self.sim_exec(0, "pack", "run", "--include=idle.c")
        os.remove("idle")
        os.remove("idle.c")
        self.debug([("list main", "in the archive")], run="run.simpack")

    def test_tutorial(self):
        source = SOURCES.parents[2] / "exec/examples/reload/reload.c"
        subprocess.run([*COMPILERS["c"], "-o", "reload", source], check=True)
        found = self.sim_exec(1, "run", "--stop-at-first", "--", "./reload")
        os.rename(re.search(r"run directory (\S+)", found)[1], "run")
        self.sim_exec(0, "pack", "run", "--out=crash.simpack")
        os.remove("reload")
        self.debug(
            [
                ("backtrace 1", r"#0 +handle \(request="),
                # Under some schedules, the other thread has set the pointer again before the crash.
                ("watch config if config != 0", ""),
                ("reverse-continue", r"unload \(\) at .*\n.*config = NULL"),
            ],
            run="crash.simpack",
        )

    def test_deadlock_of_a_command(self):
        self.compile("c")
        self.sim_exec(1, "run", "--seeds=0..1", "--", "./crash", "hang")
        os.rename("runs/seed-0", "run")
        self.debug([("thread apply all backtrace", r"pthread_.*join[\s\S]*main \(argc=2")])


if __name__ == "__main__":
    unittest.main()
