#!/usr/bin/env python3
"""Build the tests of concurrent libraries, and run them under many thread schedules.

Needs a checkout, cargo, apt-get and Go 1.20. Prints the summary of each test binary's sweep. Many
tests are expected to fail (see README.md), so only a failed build or a usage error ends the script.
"""

import argparse
import json
import os
import shutil
import subprocess
import sys
from dataclasses import dataclass
from pathlib import Path

ROOT = Path(__file__).resolve().parents[2]


def output(command, **options):
    """Return a command's standard output. Raises CalledProcessError if the command fails."""
    return subprocess.run(command, check=True, stdout=subprocess.PIPE, text=True, **options).stdout


@dataclass
class Crate:
    """A Rust crate. Tests whose names contain a word of `skip` are not run."""

    name: str
    version: str
    skip: str = ""
    flags: str = ""

    def build(self, work):
        """Build in the directory `work`, and yield the name and the command of each test binary."""
        release = f"{self.name}-{self.version}"
        source = work / release
        if not source.exists():
            # This downloads and unpacks the crate.
            output(["cargo", "info", "--quiet", f"{self.name}@{self.version}"], cwd=work)
            home = Path(os.environ.get("CARGO_HOME", Path.home() / ".cargo"))
            shutil.copytree(next(home.glob(f"registry/src/*/{release}")), source)
            # With current dependencies, the crates share most of their builds.
            (source / "Cargo.lock").unlink(missing_ok=True)
            with open(source / "Cargo.toml", "a") as manifest:
                manifest.write("\n[workspace]\n")
        env = os.environ | {"CARGO_TARGET_DIR": str(work / "target"), "CARGO_INCREMENTAL": "0", "RUSTFLAGS": "--cap-lints=allow"}
        build = ["cargo", "build", "--quiet", "--tests", "--message-format=json-render-diagnostics", *self.flags.split()]
        skips = [f"--skip={word}" for word in self.skip.split()]
        for message in map(json.loads, output(build, cwd=source, env=env).splitlines()):
            binary = message.get("executable")
            if binary and message["profile"]["test"] and output([binary, "--list", "--quiet", *skips]):
                yield message["target"]["name"], [binary, "--test-threads=1", *skips]


@dataclass
class GoLibrary:
    """A Go library of Debian 13, whose release pins the version.

    `debian` names its Debian package and dependencies, without `golang-` and `-dev`. `packages` are
    the Go packages to test. Tests whose names contain a word of `skip` are not run.
    """

    name: str
    debian: str
    packages: list[str]
    skip: str = ""

    def build(self, work):
        """Build in the directory `work`, and yield the name and the command of each test binary."""
        output([ROOT / "ci/steps/install-systems.sh", *(f"trixie/golang-{name}-dev" for name in self.debian.split())])
        if "go1.20" not in output(["go", "list", "-f={{context.ReleaseTags}}", "unsafe"]):
            sys.exit("hunt.py: this `go` cannot skip tests; put Go 1.20 or later first in PATH")
        gopath = (ROOT / "target/systems/trixie/usr/share/gocode").resolve()
        env = os.environ | {"GOPATH": str(gopath), "GO111MODULE": "off", "CGO_ENABLED": "0"}
        for package in self.packages:
            name = Path(package).name
            binary = work / f"{self.name}-{name}.test"
            output(["go", "test", "-c", "-vet=off", "-o", binary, package], cwd=work, env=env)
            yield name, [binary, "-test.timeout=10m", "-test.skip=" + "|".join(self.skip.split())]


# The skipped tests are stress tests or long computations, unless a comment gives another reason.
LIBRARIES = [
    Crate("bus", "2.4.1", skip="aggressive 10000 iterates"),
    Crate("poolite", "0.7.1", skip="main fib"),
    Crate("rsevents", "0.3.1", skip="coherence"),
    # These two tests also fail natively.
    Crate("rsevents-extra", "0.2.2", skip="negative_countdown reset_countdown"),
    Crate("rusty_pool", "1.0.0", skip="stress", flags="--no-default-features"),
    Crate("scheduled-thread-pool", "0.2.8"),
    Crate("scoped-pool", "1.0.0"),
    Crate("slave-pool", "0.4.0"),
    Crate("threadfin", "0.1.2"),
    Crate("threadpool", "1.8.1", skip="massive"),
    Crate("timer", "0.2.0"),
    # This test also hangs natively with few CPUs, because the pool does not replace panicked workers.
    Crate("yastl", "0.1.2", skip="scoped_panic_waits"),
    GoLibrary("channels", "gopkg-eapache-channels.v1 gopkg-eapache-queue.v1", ["gopkg.in/eapache/channels.v1"]),
    GoLibrary(
        "go-resiliency",
        "gopkg-eapache-go-resiliency.v1",
        [f"gopkg.in/eapache/go-resiliency.v1/{name}" for name in ("batcher", "breaker", "semaphore")],
    ),
    GoLibrary("go-cache", "github-patrickmn-go-cache", ["github.com/patrickmn/go-cache"]),
    GoLibrary("igm-pubsub", "github-igm-pubsub", ["github.com/igm/pubsub"]),
    GoLibrary("moby-pubsub", "github-moby-pubsub", ["github.com/moby/pubsub"], skip="Race"),
    GoLibrary("groupcache", "github-golang-groupcache", ["github.com/golang/groupcache/singleflight"]),
    GoLibrary("thales-pool", "github-thales-e-security-pool", ["github.com/thales-e-security/pool"]),
    GoLibrary("throttler", "github-nozzle-throttler", ["github.com/nozzle/throttler"]),
    GoLibrary("tomb", "gopkg-tomb.v2", ["gopkg.in/tomb.v2"]),
]


def main():
    libraries = {library.name: library for library in LIBRARIES}
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("names", nargs="*", metavar="LIBRARY", help=f"test only these, of: {', '.join(libraries)}")
    parser.add_argument("--sim", default=os.environ.get("SIM", "sim-exec"), help="use this simulator (default: $SIM, or sim-exec)")
    parser.add_argument("--seeds", default="0..10", help="run this range of seeds (default: %(default)s)")
    parser.add_argument("--out", type=Path, default=ROOT / "runs/libraries", help="keep the runs here (default: runs/libraries)")
    arguments = parser.parse_args()
    for name in arguments.names:
        if name not in libraries:
            parser.error(f"unknown library `{name}`; --help lists the names")
    sim = shutil.which(arguments.sim)
    if not sim:
        parser.error(f"`{arguments.sim}` is not an executable; give the path of sim-exec with --sim")

    work = ROOT / "target/libraries"
    work.mkdir(parents=True, exist_ok=True)
    for name in arguments.names or libraries:
        for binary, command in libraries[name].build(work):
            print(f"== {name}: {binary}", flush=True)
            runs = arguments.out.resolve() / name / binary
            flags = ["--jobs=1", "--cpu-limit-s=6", f"--seeds={arguments.seeds}", f"--out={runs}"]
            sweep = subprocess.run([os.path.abspath(sim), "run", *flags, "--", *command], cwd=work)
            # The other exit codes are verdicts.
            if sweep.returncode not in (0, 1, 3):
                sweep.check_returncode()


if __name__ == "__main__":
    try:
        main()
    except (OSError, subprocess.CalledProcessError) as error:
        sys.exit(f"hunt.py: {error}")
