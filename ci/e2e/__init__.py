"""End-to-end tests of real server processes.

ci/server/clients.sh runs the tests without the `nightly` marker for every change. ci/nightly.sh runs the others,
which need kazoo, pytest and a release build. They use fixed ports, so they cannot run in parallel:

    pytest -s -m nightly ci/e2e [-k WORD]

GAMEKEEPER selects the server binary (default: target/release/gamekeeper).
"""
