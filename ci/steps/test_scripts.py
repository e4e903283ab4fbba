"""Tests the installers, lint-scripts.sh, samples.sh and the patching in mutants.sh, each in a small repository.

python3 -B ci/steps/test_scripts.py
"""

import os
import shutil
import subprocess
import tempfile
import unittest
from pathlib import Path

ROOT = Path(__file__).resolve().parents[2]
EXEMPTIONS = "ci/lint-exemptions.txt"
UNTYPED = "def double(number):\n    return 2 * number\n"


class Repository(unittest.TestCase):
    """A repository with the project's shared scripts. The programs in its bin/ replace the host's."""

    def setUp(self):
        self.root = Path(tempfile.mkdtemp())
        self.addCleanup(shutil.rmtree, self.root)
        self.copy(*(path.relative_to(ROOT) for path in ROOT.glob("ci/steps/*.sh")))
        self.write(".gitignore", "/target\n/bin\n")
        self.fake("cargo", """[ "$1" != metadata ] || echo '{"target_directory":"target"}'""")
        self.succeed("git init -q")

    def copy(self, *names):
        for name in names:
            self.write(name, (ROOT / name).read_text())

    def write(self, name, text):
        path = self.root / name
        path.parent.mkdir(parents=True, exist_ok=True)
        path.write_text(text)
        path.chmod(0o755)

    def fake(self, program, script):
        self.write(f"bin/{program}", f"#!/bin/bash\n{script}\n")

    def start(self, command):
        variables = {name: value for name, value in os.environ.items() if not name.startswith(("CARGO", "GIT_"))}
        variables["PATH"] = f"{self.root}/bin:{os.environ['PATH']}"
        streams = {"stdout": subprocess.PIPE, "stderr": subprocess.STDOUT}
        return subprocess.run(["bash", "-ec", command], cwd=self.root, env=variables, text=True, **streams)

    def succeed(self, command):
        done = self.start(command)
        self.assertEqual(done.returncode, 0, done.stdout)
        return done.stdout

    def fail_with(self, text, command):
        done = self.start(command)
        self.assertNotEqual(done.returncode, 0, done.stdout)
        self.assertIn(text, done.stdout)
        return done.stdout

    def commit(self):
        self.succeed("git add . && git -c user.name=Test -c user.email=test@example.com commit -qm change")

    def restore_cache(self):
        """Leaves what Swatinem/rust-cache keeps outside Cargo's profiles."""
        self.succeed("find target -type f -delete")


class MutantsTest(Repository):
    def setUp(self):
        super().setUp()
        self.copy("ci/mutants.sh", "ci/mutants/results.py")
        self.write("core/src/replication/lib.rs", "fn correct() {}\n")
        self.write("scenarios/regressions/bug.toml", "# mutant: none\n# seeds: 1\n")
        # Its simulator prints the source from which it was built.
        self.fake(
            "cargo",
            """mkdir -p "$CARGO_TARGET_DIR"; sim=$CARGO_TARGET_DIR/sim
            printf '#!/bin/sh\\necho "%s"\\n' "$(cat core/src/replication/lib.rs)" >"$sim"; chmod +x "$sim"
            printf '{"executable":"%s"}\\n' "$sim" """,
        )
        self.commit()

    def write_patch(self, function):
        path = "core/src/replication/lib.rs"
        hunk = f"@@ -1 +1 @@\n-fn correct() {{}}\n+fn {function}() {{}}\n"
        self.write("ci/mutants/01.patch", f"diff --git a/{path} b/{path}\n--- a/{path}\n+++ b/{path}\n{hunk}")

    def test_mutant_is_built_with_its_patch_after_the_cache_is_restored(self):
        self.write_patch("wrong")
        self.succeed("ci/mutants.sh --check")
        for _ in range(2):
            self.start("MUTANT_DIR=target/mutants ci/mutants.sh")
            self.assertEqual(self.succeed("target/mutants/mutated/sim"), "fn wrong() {}\n")
            self.restore_cache()

    def test_patch_that_changes_nothing_is_an_error(self):
        self.write_patch("correct")
        self.fail_with("changes nothing", "ci/mutants.sh --check")
        self.fail_with("NO LONGER APPLIES", "MUTANT_DIR=target/mutants ci/mutants.sh")


class InstallersTest(Repository):
    def test_python_finds_no_empty_package_after_the_cache_is_restored(self):
        install = "ci/steps/install-python.sh target/venv pip"
        self.succeed(f"{install}; cd target/venv/lib/*/site-packages; mkdir old; touch old/__init__.py")
        self.restore_cache()
        self.succeed(install)
        self.fail_with("No module named 'old'", "target/venv/bin/python -c 'import old'")

    def test_node_client_is_installed_again_after_the_cache_is_restored(self):
        self.copy("ci/server/install-clients.sh")
        client = "target/clients/node_modules/node-zookeeper-client"
        self.write("ci/steps/install-python.sh", "#!/bin/sh\n")
        self.write("ci/steps/cargo-output.sh", '#!/bin/sh\n[ "$1" = target ] && echo target || echo bin/go')
        for program in ("apt-get", "go", "node"):
            self.fake(program, "")
        self.fake("npm", f"mkdir -p {client}; touch {client}/index.js")
        for _ in range(2):
            self.succeed(f"ci/server/install-clients.sh; ls {client}/index.js")
            self.restore_cache()

    def test_node_before_26_is_replaced_or_rejected(self):
        self.copy("exec/ci/install-systems.sh")
        node = shutil.which("node")
        find = "source ci/steps/use-node.sh; command -v node"

        def pretend(version):
            self.write("bin/version.cjs", f"Object.defineProperty(process.versions, 'node', {{ value: '{version}' }})")
            self.fake("node", f'exec "{node}" --require ./bin/version.cjs "$@"')

        self.fake("micromamba", "exit 1")
        pretend("26.0.0")
        self.assertEqual(self.succeed(find), f"{self.root}/bin/node\n")
        pretend("25.9.0")
        self.fail_with("Node.js 26 or later is required", find)
        self.fake("micromamba", 'install -D /bin/true "$5/bin/node"')
        for _ in range(2):
            self.assertIn("target/systems/node/node", self.succeed(find))
            self.restore_cache()


class LintTest(Repository):
    LINT = "ci/steps/lint-scripts.sh"

    def setUp(self):
        super().setUp()
        self.copy("ci/mypy.ini", "ci/oxlint.json")
        # The checkout's tools are reused, and so installed only once.
        target = subprocess.check_output([ROOT / "ci/steps/cargo-output.sh", "target"], text=True).strip()
        self.write("ci/steps/cargo-output.sh", f"#!/bin/sh\necho '{target}'")
        self.write("old.py", f"{UNTYPED}count: int = 'one'\n")
        self.write("old.js", "missing();\n")
        self.write(EXEMPTIONS, "# Comment\nold.js\nold.py\n")
        self.commit()

    def test_exempt_files_correct_files_and_tests_without_annotations_pass(self):
        self.write("main.py", "import old\n\ndef run() -> None:\n    old.double(1)\n")
        self.write("other/main.py", "count: int = 1\n")
        self.write("test_new.py", UNTYPED)
        self.write("new.js", "console.log(process.argv);\n")
        self.succeed(self.LINT)

    def test_each_new_file_with_an_error_is_reported(self):
        files = {
            "untyped.py": UNTYPED,
            "with space/wrong.py": "count: int = 'one'\n",
            "test_wrong.py": "count: int = 'one'\n",
            "script": f"#!/usr/bin/env python3\n{UNTYPED}",
            "tests/undefined.test.js": "missing();\n",
            "unused.mjs": "const unused = 1;\n",
        }
        for name, text in files.items():
            self.write(name, text)
        output = self.fail_with("", self.LINT)
        for name in files:
            self.assertIn(f"{name}:", output)

    def test_javascript_alone_fails_the_check(self):
        self.write("new.js", "missing();\n")
        self.fail_with("new.js", self.LINT)

    def test_list_only_shrinks(self):
        (self.root / "old.py").unlink()
        self.fail_with("old.py no longer exists", self.LINT)
        self.write(EXEMPTIONS, "old.js\n")
        self.commit()
        self.succeed(self.LINT)
        self.write("old.py", UNTYPED)
        self.write(EXEMPTIONS, "old.js\nold.py\n")
        self.commit()
        self.fail_with("may only shrink", self.LINT)

    def test_shallow_clone_passes_but_not_with_a_longer_list_than_the_first(self):
        lint_clone = f"rm -rf target; git clone -q --depth 1 file://$PWD target; target/{self.LINT}"
        self.succeed(lint_clone)
        self.write(EXEMPTIONS, "old.js\nold.py\n" * 100)
        self.commit()
        self.fail_with("may only shrink", lint_clone)


class SamplesTest(Repository):
    CHECK = "ci/steps/samples.sh"
    LIST_ALL = "sha256sum samples/old/* >samples/SHA256SUMS"

    def setUp(self):
        super().setUp()
        self.copy(".gitattributes")
        self.write("samples/README.md", "")
        self.write("samples/old/one", "1\n")
        self.write("samples/old/and two", "2\n")
        self.succeed(self.LIST_ALL)
        self.commit()

    def test_new_sample_must_be_listed_and_survive_a_clone(self):
        self.write("samples/old/new.log", "3\n")
        self.write(".gitignore", "*.log\n")
        self.fail_with("add these samples", self.CHECK)
        self.fail_with("git ignores", f"{self.LIST_ALL}; {self.CHECK}")
        self.succeed(f"git add --force samples; {self.CHECK}")
        self.fail_with("line ends", f": >.gitattributes; {self.CHECK}")

    def test_sample_can_be_neither_changed_nor_removed(self):
        for edit in ("echo 3 >samples/old/one", "rm samples/old/one"):
            self.fail_with("must never change", f"{edit}; {self.CHECK}")
            self.succeed(self.LIST_ALL)
            self.commit()
            self.fail_with("may only grow", self.CHECK)
            self.succeed("git reset -q --hard HEAD^")

    def test_shallow_clone_fails_in_ci(self):
        self.succeed('git clone -q --depth 1 "file://$PWD" bin/clone')
        self.fail_with("--unshallow", f"CI=1 bin/clone/{self.CHECK}")


if __name__ == "__main__":
    unittest.main()
