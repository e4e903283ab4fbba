"""Usage: driver.py MODULE [TEST…]. Runs tests of a CPython module, or lists them if none is named.

The output has the format of `go test -v`, so that one parser reads both.
"""

import os
import sys
import tempfile
import unittest

from test import support


def report(text):
    # Tests replace sys.stdout, and leave lines unfinished.
    os.write(1, f"\n{text}\n".encode(errors="replace"))


def name_of(case):
    return f"{type(case).__name__}.{case.id().rpartition('.')[2]}"


def cases_in(suite):
    for member in suite:
        if isinstance(member, unittest.TestSuite):
            yield from cases_in(member)
        else:
            yield member


class Reporter(unittest.TestResult):
    def startTest(self, case):
        for earlier in (self.errors, self.failures, self.skipped):
            earlier.clear()
        report(f"=== RUN {name_of(case)}")

    def stopTest(self, case):
        status = "PASS"
        for _, reason in self.skipped:
            report(reason)
            status = "SKIP"
        for _, traceback in self.errors + self.failures:
            report(traceback)
            status = "FAIL"
        report(f"--- {status}: {name_of(case)}")


def main(module, *wanted):
    # Without resources, no test needs the internet or gigabytes of memory.
    support.use_resources = []
    support.verbose = 0
    os.chdir(tempfile.mkdtemp())
    cases = cases_in(unittest.defaultTestLoader.loadTestsFromName(f"test.{module}"))
    if wanted:
        unittest.TestSuite(case for case in cases if name_of(case) in wanted).run(Reporter())
    else:
        report("\n".join(map(name_of, cases)))


if __name__ == "__main__":
    main(*sys.argv[1:])
