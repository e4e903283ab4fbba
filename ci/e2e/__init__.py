"""End-to-end tests of real server processes.

ci/server/clients.sh runs the tests without the `weekly` marker for every change. ci/weekly.sh runs the others,
which need kazoo, pytest and a release build:

    pytest -s -m weekly ci/e2e [-k WORD]

GAMEKEEPER selects the server binary (default: target/release/gamekeeper). The tests use the 100 loopback ports from
ZOOKEEPER_PORT_OFFSET (default: 20000), so concurrent runs need different offsets.

ensemble.py starts the servers, unless they belong to the image, the Helm chart or kazoo's test harness. Code that
several test files need goes into a module without the prefix `test_`.
"""

import pytest

pytest.register_assert_rewrite(f"{__name__}.wire")
